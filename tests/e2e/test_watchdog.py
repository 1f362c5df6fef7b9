"""A controller that dies, hangs or stops leaves no writable orphan behind.

A planned stop acknowledges no write falsely."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.cluster.state import HistoryEntry
from raftctl.controller.mysqld_unit.pre_stop import pre_stop
from raftctl.controller.watchdog.watchdog import OWN_ESCALATION_SECONDS, SPEAKS_SECONDS
from raftctl.errors import MySQLError
from raftctl.hosts.held_process import is_dying
from raftctl.hosts.services import Unit
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.errors import ConnectionLost, OfflineMode, ServerGone
from raftctl.mysql.observe.probe import observe
from raftctl.planner.view import ANNOUNCED_SECONDS
from raftctl.sandbox.cluster import Target
from raftctl.status.model import ClusterStatus
from tests.shards.tracer import LINES_VARIABLE
from tests.support.faults.own_disk import own_disk
from tests.support.stage import CALM, SideClient, Stage, connect_soon, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

SETTINGS = ("failover.cooldown=1s",)  # the default timeouts: detection is the subject here

WATCHDOG_MB_MAX = 27.5
CONTROLLER_MB_MAX = 70
CALL_SECONDS = 10.0


@pytest.fixture(autouse=True)
def _leaves_everything_running(stage: Stage) -> Iterator[None]:
    """Restore the cluster, so that one failure does not cause others."""
    yield
    stage.sandbox.heal()
    for name in stage.sandbox.layout.names:
        stage.sandbox.start(name, Target.HOST)


def services(stage: Stage, member: str):
    return stage.sandbox.host(member).services


def pid_of(stage: Stage, member: str, unit: Unit) -> int:
    pid = wait_until(
        lambda: services(stage, member).main_pid(unit, timeout=CALL_SECONDS), what=f"{unit} of {member} runs"
    )
    assert pid is not None
    return pid


def megabytes(pid: int, kind: str = "VmRSS") -> float:
    fields = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return int(fields[kind].split()[0]) / 1024


def kinds_since(stage: Stage, count: int, member: str) -> list[str]:
    return [entry.kind for entry in stage.history()[count:] if entry.member == member]


def other_is_primary(status: ClusterStatus, old: str) -> bool:
    return any(m.name == status.primary != old and m.mysql and m.mysql.writable for m in status.members)


@contextlib.contextmanager
def clients_of(stage: Stage, member: str) -> Iterator[SideClient]:
    """Run a client that writes only to this member, like one behind a stale load balancer."""
    with connect_soon(stage) as conn:
        conn.execute("CREATE TABLE IF NOT EXISTS side (n BIGINT AUTO_INCREMENT PRIMARY KEY) ENGINE=InnoDB")
    with SideClient(stage.endpoint(member), stage.database, time.monotonic) as client:
        wait_until(lambda: len(client.acknowledged) >= 5, what=f"a client writes to {member}")
        yield client


def wait_until_closed(stage: Stage, member: str, pid: int | None = None) -> None:
    """Wait until the member's mysqld itself refuses writes, or its process `pid` has got SIGKILL.

    A killed process runs no more, but keeps its sockets while one of its threads waits for a stalled disk."""

    def closed() -> bool:
        if pid is not None and is_dying(pid):
            return True
        try:
            with connect(stage.endpoint(member), connect_timeout=10.0, timeout=CALL_SECONDS) as conn:
                return bool(conn.scalar("SELECT @@GLOBAL.super_read_only"))
        except OfflineMode, ServerGone:
            return True
        except MySQLError:  # it is being killed, perhaps
            return False

    wait_until(closed, what=f"{member} is fenced", timeout=60)


def newest_of(stage: Stage, kind: str) -> HistoryEntry | None:
    return next((entry for entry in reversed(stage.history()) if entry.kind == kind), None)


def test_controller_killed_for_good(stage: Stage) -> None:
    """Nothing restarts it. The others fail over, which ends the failsafe, and mysqld is fenced."""
    old = stage.healthy_primary()
    with stage.writing() as writer, clients_of(stage, old):
        stage.sandbox.kill(old, Target.CONTROLLER)
        stage.wait(lambda s: other_is_primary(s, old), "another primary")
        wait_until_closed(stage, old)
        assert writer.wait_for(20, 60), stage.story()
        tried = wait_until(lambda: newest_of(stage, "fence-from-outside"), what="the leader's attempt", timeout=60)
        assert (tried.member, tried.epoch) == (old, stage.status().epoch), stage.story()
        assert "its mysqld" in tried.why, tried  # the watchdog may have killed it in the middle
        stage.sandbox.start(old, Target.CONTROLLER)
        stage.wait_healthy()
    stage.verify(writer)


def test_controller_told_to_stop_is_not_restarted_by_the_watchdog(stage: Stage) -> None:
    old = stage.healthy_primary()
    count = len(stage.history())
    with stage.writing() as writer, clients_of(stage, old):
        stage.stop_controller_for_upgrade(old)
        stage.wait(lambda s: other_is_primary(s, old), "another primary", timeout=ANNOUNCED_SECONDS + 90)
        wait_until_closed(stage, old)
        assert not services(stage, old).is_active(Unit.CONTROLLER, timeout=CALL_SECONDS)
        stage.sandbox.start(old, Target.CONTROLLER)
        stage.wait_healthy()
        assert writer.wait_for(20, 60), stage.story()
    assert {"begin-failover", "fenced"} & {entry.kind for entry in stage.history()[count:]}
    stage.verify(writer)


def test_a_read_only_primary_without_a_quorum_is_not_killed_for_answering_late(stage: Stage) -> None:
    """`force-members` needs that mysqld. The controller is stopped, so that only the watchdog judges."""
    old = stage.healthy_primary()
    for name in set(stage.sandbox.layout.names) - {old}:
        stage.sandbox.kill(name, Target.HOST)
    stage.wait(
        lambda now: any(m.name == now.primary == old and m.mysql and m.mysql.writable is False for m in now.members),
        f"{old} is the primary, and read-only",
    )
    stage.sandbox.stop(old, Target.CONTROLLER)
    mysqld = pid_of(stage, old, Unit.MYSQLD)
    stage.sandbox.freeze(old, Target.MYSQLD)
    time.sleep(2 * (SPEAKS_SECONDS + OWN_ESCALATION_SECONDS))
    survived = Path(f"/proc/{mysqld}").exists() and not is_dying(mysqld)
    stage.sandbox.thaw(old, Target.MYSQLD)
    assert survived
    for name in stage.sandbox.layout.names:
        stage.sandbox.start(name, Target.HOST)
    stage.wait_healthy()


def test_fencing_waits_for_no_log_and_no_service_manager(stage: Stage) -> None:
    """The disk of the logs stalls, the controller is dead, and the host is cut off."""
    old = stage.healthy_primary()
    with own_disk(stage, old, stage.sandbox.directory / old / "log") as disk:
        for mysqld_answers in (True, False):
            stage.make_primary(old)
            mysqld = pid_of(stage, old, Unit.MYSQLD)
            with stage.writing() as writer, disk.stalled():
                cut_off_without_controller(stage, old, mysqld_answers=mysqld_answers)
                stage.wait(lambda s: other_is_primary(s, old), "another primary")
                wait_until_closed(stage, old, mysqld)
                assert writer.wait_for(20, 60), stage.story()
            stage.sandbox.heal()
            stage.wait_healthy()
            stage.verify(writer)
    stage.wait_healthy()


def cut_off_without_controller(stage: Stage, old: str, *, mysqld_answers: bool) -> None:
    controller = pid_of(stage, old, Unit.CONTROLLER)
    stage.sandbox.partition([[old], [name for name in stage.sandbox.layout.names if name != old]], one_way=False)
    if not mysqld_answers:
        os.kill(pid_of(stage, old, Unit.MYSQLD), signal.SIGSTOP)
    os.kill(controller, signal.SIGKILL)  # the supervisor waits for its own log, too, and does nothing any more


def test_killed_watchdog_is_back_and_in_the_history(stage: Stage) -> None:
    primary = stage.healthy_primary()
    before, count = pid_of(stage, primary, Unit.WATCHDOG), len(stage.history())
    stage.sandbox.kill(primary, Target.WATCHDOG)
    wait_until(
        lambda: "watchdog-restarted" in kinds_since(stage, count, primary), what="the history says it", timeout=60
    )
    assert pid_of(stage, primary, Unit.WATCHDOG) != before
    assert stage.wait_healthy().primary == primary


def test_frozen_watchdog_is_replaced(stage: Stage) -> None:
    primary = stage.healthy_primary()
    before, count = pid_of(stage, primary, Unit.WATCHDOG), len(stage.history())
    os.kill(before, signal.SIGSTOP)
    wait_until(
        lambda: "watchdog-restarted" in kinds_since(stage, count, primary), what="the history says it", timeout=60
    )
    assert pid_of(stage, primary, Unit.WATCHDOG) != before


def test_missing_watchdog_is_said(stage: Stage) -> None:
    primary = stage.healthy_primary()
    count = len(stage.history())
    stage.sandbox.kill(primary, Target.WATCHDOG, restart=False)
    wait_until(lambda: "watchdog-down" in kinds_since(stage, count, primary), what="the history says it", timeout=60)
    stage.sandbox.start(primary, Target.WATCHDOG)
    wait_until(
        lambda: {"watchdog-back", "watchdog-restarted"} & set(kinds_since(stage, count, primary)),
        what="the history says that it is back",
        timeout=60,
    )


def test_both_killed_at_once(stage: Stage) -> None:
    old = stage.healthy_primary()
    before = {unit: pid_of(stage, old, unit) for unit in (Unit.CONTROLLER, Unit.WATCHDOG)}
    with stage.writing() as writer:
        for pid in before.values():
            os.kill(pid, signal.SIGKILL)
        stage.wait_healthy()
        assert writer.wait_for(20, 60), stage.story()
        for unit, pid in before.items():
            assert pid_of(stage, old, unit) != pid
    stage.verify(writer)


def test_both_killed_and_the_controller_stays_away(stage: Stage) -> None:
    """A restarted watchdog remembers that it must watch mysqld."""
    old = stage.healthy_primary()
    with stage.writing() as writer, clients_of(stage, old):
        stage.sandbox.kill(old, Target.CONTROLLER)
        stage.sandbox.kill(old, Target.WATCHDOG)
        wait_until_closed(stage, old)
        stage.wait(lambda s: other_is_primary(s, old), "another primary")
        stage.sandbox.start(old, Target.CONTROLLER)
        stage.wait_healthy()
        assert writer.wait_for(20, 60), stage.story()
    stage.verify(writer)


def test_a_watchdog_without_its_secrets_fences_all_the_same(stage: Stage) -> None:
    """It cannot log in, so it uses SIGKILL. The controllers are down."""
    old = stage.healthy_primary()
    names, count = stage.sandbox.layout.names, len(stage.history())
    secrets = Path(HostLayout(str(stage.sandbox.directory / old)).secrets)
    whole = secrets.read_bytes()
    mysqld = pid_of(stage, old, Unit.MYSQLD)
    with clients_of(stage, old):
        for name in names:
            stage.sandbox.kill(name, Target.CONTROLLER)
        secrets.write_bytes(whole[: len(whole) // 2])
        stage.sandbox.kill(old, Target.WATCHDOG)
        wait_until(
            lambda: services(stage, old).main_pid(Unit.MYSQLD, timeout=CALL_SECONDS) != mysqld,
            what="mysqld is killed",
            timeout=60,
        )
    secrets.write_bytes(whole)
    for name in names:
        stage.sandbox.start(name, Target.CONTROLLER)
    stage.wait_healthy()
    fenced = wait_until(
        lambda: [e for e in stage.history()[count:] if e.kind == "fenced" and e.detail["program"] == "watchdog"],
        what="the watchdog's fencing in the history",
        timeout=60,
    )
    assert [entry.detail["killed"] for entry in fenced] == [True], fenced


def test_planned_stop_of_the_primarys_mysqld_hands_over(stage: Stage) -> None:
    old = stage.healthy_primary()
    count = len(stage.history())
    with stage.writing(patience=30.0) as writer:
        stage.sandbox.stop(old, Target.MYSQLD)
        status = stage.status()
        assert status.primary != old
        assert writer.wait_for(20, 60), stage.story()
        stage.sandbox.start(old, Target.MYSQLD)
        stage.wait_healthy()
    kinds = [entry.kind for entry in stage.history()[count:]]
    assert "begin-switchover" in kinds
    assert "begin-failover" not in kinds
    assert stage.verify(writer).unsure_present == 0


def test_the_primarys_mysqld_gets_no_sigterm_before_it_replicates(stage: Stage) -> None:
    """A mysqld that stops while its replication starts can hang for minutes."""
    old = stage.healthy_primary()
    steps = pre_stop(stage.sandbox.directory / old / "controller.yaml", stop=False, timeout=60.0)
    assert "is the primary now" in next(steps)
    with connect(stage.own_endpoint(old), connect_timeout=10.0, timeout=CALL_SECONDS) as conn:
        channel = observe(conn).channel
    assert channel
    assert channel.applier_running
    stage.wait_healthy()


def test_a_mysqld_without_its_socket_is_killed_at_a_planned_stop(stage: Stage) -> None:
    """It still serves clients over TCP, and nobody can ask it whether commits wait. So SIGTERM is not safe."""
    primary = stage.healthy_primary()
    replica = next(name for name in stage.sandbox.layout.names if name != primary)
    count = len(stage.history())
    Path(stage.own_endpoint(replica).unix_socket).unlink()
    stage.sandbox.stop(replica, Target.MYSQLD)
    stage.sandbox.start(replica, Target.MYSQLD)
    stage.wait_healthy()
    wait_until(
        lambda: (replica, "pre-stop command") in [(e.member, e.detail.get("program")) for e in stage.history()[count:]],
        what="the fencing is recorded",
    )


def test_a_primary_without_its_socket_is_fenced_and_not_taken_for_dead(stage: Stage) -> None:
    """Nobody fences a dead mysqld, and with `durability: async` a failover does not wait for its lease."""
    old = stage.healthy_primary()
    count = len(stage.history())
    with connect(stage.own_endpoint(old), connect_timeout=10.0, timeout=CALL_SECONDS) as conn:
        Path(stage.own_endpoint(old).unix_socket).unlink()
        own = "SELECT id AS id FROM information_schema.processlist WHERE user = %s AND id != CONNECTION_ID()"
        for row in conn.query(own, (conn.endpoint.user,)):
            with contextlib.suppress(MySQLError):  # the session may have ended
                conn.execute("KILL %s", (row["id"],))

    def is_fenced_by_its_controller() -> bool:
        fencings = [entry for entry in stage.history()[count:] if entry.kind == "fenced"]
        return any((entry.member, entry.detail["program"]) == (old, "controller") for entry in fencings)

    wait_until(is_fenced_by_its_controller, what=f"the controller of {old} fences mysqld", timeout=60)
    stage.wait_healthy()


def test_planned_stop_while_commits_wait_acknowledges_nothing(stage: Stage) -> None:
    """No member can take over, so the waiting client gets an error.

    SIGTERM would send it a false OK."""
    old = stage.healthy_primary()
    others = [name for name in stage.sandbox.layout.names if name != old]
    outcome: list[str] = []

    def write() -> None:
        with connect(stage.endpoint(old), connect_timeout=10.0, timeout=120.0) as conn:
            conn.execute(f"USE `{stage.database}`")
            ready.set()
            cut.wait()
            try:
                conn.execute("INSERT INTO side VALUES ()")
                outcome.append("OK")
            except ConnectionLost:
                outcome.append("lost")

    with connect_soon(stage) as conn:
        conn.execute("CREATE TABLE IF NOT EXISTS side (n BIGINT AUTO_INCREMENT PRIMARY KEY) ENGINE=InnoDB")
    ready, cut = threading.Event(), threading.Event()
    client = threading.Thread(target=write, daemon=True)
    client.start()
    assert ready.wait(60)
    stage.sandbox.partition([[old], others], one_way=False)
    cut.set()
    stage.sandbox.stop(old, Target.MYSQLD)
    client.join(60)
    assert outcome == ["lost"]
    stage.sandbox.heal()
    stage.sandbox.start(old, Target.MYSQLD)
    stage.wait_healthy()


def test_memory(distribution, monkeypatch) -> None:
    """It has a cluster of its own, because coverage.py would add 10 MB to each process."""
    monkeypatch.delenv(LINES_VARIABLE, raising=False)
    with start_stage(settings=CALM) as stage:
        with stage.writing():
            stage.switch_over()
        for member in stage.sandbox.layout.names:
            watchdog = pid_of(stage, member, Unit.WATCHDOG)
            assert megabytes(watchdog) <= WATCHDOG_MB_MAX
            assert megabytes(watchdog, "VmLck") > 0, "it cannot be swapped out"
            assert megabytes(pid_of(stage, member, Unit.CONTROLLER)) <= CONTROLLER_MB_MAX
