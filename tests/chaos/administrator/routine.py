"""Ordinary administration without any fault: whatever goes wrong then is raftctl's own doing (rule R23).

The cluster has the default timers. For the second half of the run, programs that only compute overload the machine."""

from __future__ import annotations

import contextlib
import dataclasses
import random
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from raftctl.cluster.events import Event
from raftctl.cluster.state import HistoryEntry
from raftctl.sandbox.base import Target
from raftctl.status.mishaps import failovers_after
from tests.chaos.administrator.run import Plan
from tests.support.sandboxes import query
from tests.support.stage import Stage, start_stage

LOAD: Final = 30
COMMAND_SECONDS: Final = 900.0
WARNING_SECONDS: Final = 120.0  # a problem that stays for so long after a task counts as lasting
_TAKEN: Final = (Event.MYSQLD_KILLED, Event.FENCED, Event.REBUILD_STARTED)


@dataclasses.dataclass(frozen=True)
class Desk:
    """`refusals`: a command that refuses does no harm, but the report shows it."""

    stage: Stage
    primary: str
    replica: str
    refusals: list[str]

    def run(self, *lines: str) -> None:
        for line in lines:
            if (done := self.stage.raftctl(*line.split(), timeout=COMMAND_SECONDS)).returncode:
                self.refusals.append(f"{line}: {done.stderr.strip()}")
                return

    def sql(self, member: str, *statements: str) -> None:
        query(self.stage.sandbox, member, *statements)

    def restart(self, member: str, target: Target) -> None:
        self.stage.sandbox.stop(member, target)
        self.stage.sandbox.start(member, target)


TASKS: Final[dict[str, Callable[[Desk], None]]] = {
    "switchover": lambda at: at.run("switchover --yes"),
    "rolling restart": lambda at: at.run("restart --yes"),
    "bootstrap": lambda at: at.run("bootstrap --yes"),
    "setting": lambda at: at.run("config set mysqld.wait_timeout=900 --yes", "config undo --yes"),
    "passwords": lambda at: at.run("rotate passwords --yes"),
    "certificates": lambda at: at.run("rotate certificates --yes"),
    "drain": lambda at: at.run(f"member drain {at.replica}", f"member undrain {at.replica}"),
    "checksum": lambda at: at.run("checksum"),
    "restart of the primary's controller": lambda at: at.restart(at.primary, Target.CONTROLLER),
    "restart of the primary's mysqld": lambda at: at.restart(at.primary, Target.MYSQLD),
    "restart of a replica's mysqld": lambda at: at.restart(at.replica, Target.MYSQLD),
    "log rotation": lambda at: at.sql(at.replica, "FLUSH LOGS"),
    "purge": lambda at: at.sql(at.primary, "FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE NOW() - INTERVAL 3 MINUTE"),
    "account": lambda at: at.sql(at.primary, "CREATE USER guest", "GRANT SELECT ON app.* TO guest", "DROP USER guest"),
    "schema change": lambda at: at.sql(at.primary, "ALTER TABLE app.raftctl_written FORCE"),
}


def harm_in(history: Sequence[HistoryEntry], after_index: int) -> list[str]:
    taken = [entry for entry in history if entry.index > after_index and entry.kind in _TAKEN]
    return [f"{entry.kind} {entry.member}: {entry.why}" for entry in (*failovers_after(after_index, history), *taken)]


def run_routine(plan: Plan, tell: Callable[[str], None]) -> list[str]:
    """Return the harm: each kill, fence, failover, copy and lasting warning. A lost write raises AssertionError."""
    draws, harm = random.Random(plan.seed), []
    with start_stage(settings=(f"engine={plan.engine}", *plan.settings)) as stage:
        with stage.writing(patience=30) as writer:
            deck: list[str] = []
            for load in (0, LOAD):
                end = time.monotonic() + 30 * plan.minutes
                with _computing(load):
                    while time.monotonic() < end:
                        deck = deck or draws.sample(sorted(TASKS), len(TASKS))
                        harm += _do(stage, deck.pop(), draws, lambda text, load=load: tell(f"load {load}: {text}"))
        tell(str(stage.verify(writer)))
    return harm


def _do(stage: Stage, task: str, draws: random.Random, tell: Callable[[str], None]) -> list[str]:
    primary = stage.wait(lambda now: now.primary, "a primary").primary
    desk = Desk(stage, primary, draws.choice([name for name in stage.sandbox.layout.names if name != primary]), [])
    index, harm = stage.cluster.history(COMMAND_SECONDS)[-1].index, []
    TASKS[task](desk)
    try:
        stage.wait(lambda now: now.health == "ok", "no warning is left", WARNING_SECONDS)
    except AssertionError as error:
        harm.append(str(error))
    harm += harm_in(stage.cluster.history(COMMAND_SECONDS), index)
    tell(f"{task}: {'; '.join([*harm, *desk.refusals]) or 'ok'}")
    return [f"{task}: {text}" for text in harm]


@contextlib.contextmanager
def _computing(programs: int) -> Iterator[None]:
    """Each has a session of its own, because Linux shares the processors among sessions first."""
    command = ["setpriv", "--pdeathsig", "KILL", "sh", "-c", "while :; do :; done"]
    with contextlib.ExitStack() as running:
        for _ in range(programs):
            running.callback(running.enter_context(subprocess.Popen(command, start_new_session=True)).kill)
        yield
