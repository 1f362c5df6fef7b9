"""The observer's trials in which nothing breaks: a change is taken back, or a restart meets other work."""

from __future__ import annotations

import contextlib
import functools
import time
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Final

from raftctl.client.api import CallError
from raftctl.cluster.state import Phase
from raftctl.errors import MySQLError
from raftctl.hosts.services import Unit
from raftctl.sandbox.base import Target
from tests.chaos.administrator.scene import ONE, PRIMARY, Fault, Scene
from tests.support.faults.name_service import add_addresses, remove_addresses, wait_until_stored
from tests.support.stage import WAIT_SECONDS
from tests.support.waiting import wait_until

DOWN_SECONDS: Final = (2.0, 10.0)
SLOW_FSYNC_SECONDS: Final = 0.1  # each step of a switchover then lasts long enough for a stop to arrive in it
STEPS: Final = (Phase.PREPARING, Phase.SWITCHOVER, Phase.PROMOTING)
_ANSWER_SECONDS: Final = 5.0
_SLEEPING: Final = "SELECT COUNT(*) FROM performance_schema.threads WHERE processlist_state = 'User sleep'"
_WHILE_FILE_EXISTS: Final = """
CREATE FUNCTION {name}() RETURNS INT DETERMINISTIC BEGIN
  WHILE LOAD_FILE(CONCAT(@@secure_file_priv, '{name}')) IS NOT NULL DO DO SLEEP(0.5); END WHILE;
  RETURN 1;
END"""


def planned_work() -> list[Fault]:
    partial = functools.partial
    orderly = partial(Fault, is_short=True, is_orderly=True)
    renumbering = partial(Fault, whom=("all",), is_short=True, lasting=True, needs_names=True, acts_late=True)
    work = partial(Fault, whom=PRIMARY, is_short=True, engine="semi-sync")  # a group replicates no statement as such
    return [
        renumbering("taken-back:renumbering", _renumber),
        renumbering("taken-back:renumbering-with-restarts", _renumber_and_restart),
        orderly("taken-back:drain", _drain, ONE),
        orderly("taken-back:setting", _change_setting, PRIMARY, engine="semi-sync"),
        orderly("taken-back:switchover", _switch_over, ("replica",)),
        work("long-statement:mysqld-restarted", partial(_restart_during_statement, Target.MYSQLD)),
        work("long-statement:host-rebooted", partial(_restart_during_statement, Target.HOST)),
        orderly("controller-stop:preparing", partial(_stop_in, Phase.PREPARING), ONE, engine="semi-sync"),
        orderly("controller-stop:switchover", partial(_stop_in, Phase.SWITCHOVER), ONE),
        orderly("controller-stop:promoting", partial(_stop_in, Phase.PROMOTING), ONE, engine="semi-sync"),
    ]


# --- changes that are taken back ----------------------------------------------------------------------


def _renumber(scene: Scene) -> None:
    """Each name moves to a second address of its host. The undo removes those addresses, and moves the names back."""
    names, stage = scene.names, scene.stage
    assert names
    first, second = add_addresses(stage)
    wait_until_stored(stage, first)

    def move_names(addresses: dict[str, str]) -> None:
        for member, address in addresses.items():
            names.register(member, address)

    move_names(second)
    scene.to_undo(functools.partial(move_names, first))
    scene.to_undo(functools.partial(remove_addresses, stage, second))
    wait_until_stored(stage, second)
    scene.say(f"the members have followed the names to {', '.join(second.values())}")


def _renumber_and_restart(scene: Scene) -> None:
    """The controllers' own connections then lead to the second addresses too."""
    _renumber(scene)
    for member in scene.members:
        scene.stage.stop_controller_for_upgrade(member)
        scene.start(member)
        scene.stage.wait_healthy()


def _drain(scene: Scene) -> None:
    for member in scene.targets:
        scene.succeed("member", "drain", member)
        scene.to_undo(functools.partial(scene.succeed, "member", "undrain", member))


def _change_setting(scene: Scene) -> None:
    scene.succeed("config", "set", "acknowledge_from=memory", "--yes")
    scene.to_undo(functools.partial(scene.succeed, "config", "undo", "--yes"))


def _switch_over(scene: Scene) -> None:
    scene.stage.make_primary(scene.targets[0])
    scene.to_undo(functools.partial(scene.stage.make_primary, scene.primary))


# --- work of unknown length ---------------------------------------------------------------------------


def _restart_during_statement(target: Target, scene: Scene) -> None:
    _begin_long_statement(scene)
    scene.stage.sandbox.stop(scene.primary, target)
    scene.say(f"{scene.primary}: its {target} has stopped in order")
    time.sleep(scene.draws("down").uniform(*DOWN_SECONDS))
    scene.start(scene.primary)

    def answers() -> bool:
        with contextlib.suppress(MySQLError, CallError), scene.root(scene.primary):
            return bool(_phase_at(scene, scene.primary))
        return False

    wait_until(answers, what=f"mysqld and controller of {scene.primary}", timeout=WAIT_SECONDS)
    scene.say(f"{scene.primary} is back")


def _begin_long_statement(scene: Scene) -> None:
    """Run a statement that ends at once on the primary, and on each replica only with the undo.

    It stands for an ALTER TABLE of hours, but needs no CPU. It waits for no lock, so ending sessions does not help."""
    name, replicas = f"work{time.monotonic_ns()}", [member for member in scene.members if member != scene.primary]
    for member in replicas:
        with scene.root(member) as conn:
            file = Path(conn.scalar("SELECT @@secure_file_priv"), name)
        file.touch()
        file.chmod(0o644)  # LOAD_FILE reads only what everybody may read
        scene.to_undo(file.unlink)
    with scene.root(scene.primary) as conn:
        conn.execute(f"USE `{scene.stage.database}`")
        conn.execute(f"CREATE TABLE {name}_done (id INT PRIMARY KEY)")
        conn.execute(_WHILE_FILE_EXISTS.format(name=name))
        conn.execute("SET SESSION binlog_format = STATEMENT")
        conn.execute(f"INSERT INTO {name}_done VALUES ({name}())")
    rows = len(scene.ledger.replicated)
    for member in replicas:
        with scene.root(member) as conn:
            wait_until(functools.partial(conn.scalar, _SLEEPING), what=f"{member} applies it", timeout=WAIT_SECONDS)
    wait_until(lambda: len(scene.ledger.replicated) > rows + 20, what="later writes", timeout=WAIT_SECONDS)
    scene.say(f"{', '.join(replicas)} apply one long statement")


# --- a controller's stop in a switchover --------------------------------------------------------------


def _stop_in(step: Phase, scene: Scene) -> None:
    """Stop a controller in order. A replica is the switchover's target two times out of three."""
    stage, member = scene.stage, scene.targets[0]
    replicas = [one.name for one in stage.sandbox.layout.members if one.vote and one.name != scene.primary]
    is_target = member in replicas and scene.draws("target").random() < 2 / 3
    target = member if is_target else next(name for name in replicas if name != member)
    with contextlib.ExitStack() as slow, ThreadPoolExecutor(1) as pool:
        for name in scene.members:
            stage.slow_disk(name, SLOW_FSYNC_SECONDS)
            slow.callback(stage.slow_disk, name, 0.0)
        command = pool.submit(stage.raftctl, "switchover", "--to", target, "--yes")
        if phase := _await_step(scene, member, step, command):
            scene.stop(member, Unit.CONTROLLER)
            scene.to_undo(functools.partial(scene.start, member))
            scene.say(f"the controller of {member} was stopped in the phase {phase} of a switchover to {target}")
        else:
            scene.without_effect.append(f"controller-stop:{step}")
        done = command.result()
    scene.say(f"switchover: exit code {done.returncode}: {(done.stdout + done.stderr).strip()}")


def _await_step(scene: Scene, member: str, step: Phase, command: Future[object]) -> Phase | None:
    """Return `step` when this member knows of it, or a later one if it was missed. None if the command has ended."""
    while not command.done():
        if (phase := _phase_at(scene, member)) in STEPS[STEPS.index(step) :]:
            return phase
        time.sleep(0.01)
    return None


def _phase_at(scene: Scene, member: str) -> Phase:
    """Ask this member's controller. Raises CallError."""
    cluster = scene.stage.cluster
    return cluster.ask(cluster.inventory.members()[member], _ANSWER_SECONDS).state.phase
