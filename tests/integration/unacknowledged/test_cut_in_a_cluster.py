"""An old primary with unacknowledged commits replicates again without a CLONE."""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pymysql
import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import HistoryEntry
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.controller.mysqld_unit.pre_start_protocol import SAVED
from raftctl.errors import HostError, MySQLError
from raftctl.hosts.services import Unit
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.connection.client import connect
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.status.model import ClusterStatus
from tests.support.faults.packages import run_own_mysqld
from tests.support.sandboxes import mysqld_pid, query, wait_for_mysqld
from tests.support.stage import Stage, connect_soon, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]

WRITERS = 16
WAITING = (
    "SELECT VARIABLE_VALUE FROM performance_schema.global_status"
    " WHERE VARIABLE_NAME = 'Rpl_semi_sync_source_wait_sessions'"
)


@pytest.fixture(scope="module")
def cluster(distribution: MySQLDistribution) -> Iterator[Stage]:
    """A cluster with long leases: a primary keeps its own while the other controllers are frozen."""
    with start_stage(namespaces=False, settings=("raft.election_timeout=4s",)) as made:
        yield made


def start(stage: Stage, member: str, sql: str) -> None:
    """Run one statement as root, in a client that waits until the server dies."""

    def run() -> None:
        with contextlib.suppress(pymysql.MySQLError):
            query(stage.sandbox, member, sql)

    threading.Thread(target=run, daemon=True).start()


def write_on(stage: Stage, member: str) -> None:
    """Start clients that write until the server dies."""

    def run() -> None:
        with (
            contextlib.suppress(MySQLError),
            connect(stage.endpoint(member), connect_timeout=10.0, timeout=60.0) as conn,
        ):
            while True:
                conn.execute(f"INSERT INTO `{stage.database}`.rows_ (v) VALUES (1)")

    for _ in range(WRITERS):
        threading.Thread(target=run, daemon=True).start()


def let_commits_wait(stage: Stage, member: str) -> None:
    write_on(stage, member)
    wait_until(lambda: int(query(stage.sandbox, member, WAITING)) > 0, what="commits wait", timeout=30)


@contextlib.contextmanager
def nobody_acknowledges(stage: Stage, primary: str) -> Iterator[None]:
    """Stop all receivers, and freeze their controllers. Undo both at the end.

    The watchdogs are frozen, too: they would replace the controllers, which start the receivers again."""
    others = [name for name in stage.sandbox.layout.names if name != primary]
    for name in others:
        stage.sandbox.freeze(name, Target.WATCHDOG)
        stage.sandbox.freeze(name, Target.CONTROLLER)
    try:
        for name in others:
            query(stage.sandbox, name, "STOP REPLICA IO_THREAD")
        yield
    finally:
        for name in others:
            stage.sandbox.thaw(name, Target.CONTROLLER)
            stage.sandbox.thaw(name, Target.WATCHDOG)


def last_binlog(stage: Stage, member: str) -> Path:
    return max((stage.sandbox.directory / member / "data").glob("binlog.0*"))


def state_directory(stage: Stage, member: str) -> Path:
    return Path(HostLayout(str(stage.sandbox.directory / member)).state)


def saved_files(stage: Stage, member: str) -> set[Path]:
    return set((state_directory(stage, member) / SAVED).glob("*"))


def wait_rejoined(stage: Stage, old: str) -> ClusterStatus:
    return stage.wait(lambda s: s.primary not in (None, old) and s.health == "ok", f"{old} is a replica")


def since(stage: Stage, before: list[HistoryEntry]) -> list[HistoryEntry]:
    return [entry for entry in stage.history() if entry.index > max(e.index for e in before)]


def crash(stage: Stage, *, waiting: Callable[[str], object], restart: bool = True) -> tuple[str, list[HistoryEntry]]:
    """Kill the primary's mysqld after `waiting` has made commits wait.

    Return its name and the history before."""
    before = stage.history()
    old = stage.healthy_primary()
    with nobody_acknowledges(stage, old):
        waiting(old)
        stage.sandbox.kill(old, Target.MYSQLD, restart=restart)
    return old, before


def check_cut(stage: Stage, old: str, before: list[HistoryEntry], saved_before: set[Path], at_least: int) -> GTIDSet:
    """Check the cut, the copy, the history, and that all members are equal."""
    status = wait_rejoined(stage, old)
    assert status.primary
    stage.wait_equal(status.primary)
    outcome = ("unacknowledged-removed", "unacknowledged-kept", "rebuild-started")
    # the controller may record it after mysqld has started
    entries = wait_until(
        lambda: [entry for entry in since(stage, before) if entry.kind in outcome],
        what=f"{old} says what was cut",
    )
    assert [(entry.kind, entry.member) for entry in entries] == [("unacknowledged-removed", old)], stage.story()
    (saved,) = saved_files(stage, old) - saved_before
    assert str(saved) == entries[0].detail["saved"]
    removed = GTIDSet.parse(entries[0].detail["gtids"])
    assert removed.count() == entries[0].detail["count"] >= at_least
    assert not removed & stage.executed(status.primary)
    assert saved.stat().st_size > 0
    with connect_soon(stage) as conn:
        conn.execute("CREATE TABLE IF NOT EXISTS after_ (id INT PRIMARY KEY)")
        conn.execute("DROP TABLE after_")
    stage.wait_equal(status.primary)
    return removed


@pytest.mark.quick
def test_a_primary_that_returns_after_the_failover_is_cut(cluster: Stage) -> None:
    """Its mysqld starts only when there is another primary, so this does not depend on how fast the failover is."""
    with connect_soon(cluster) as conn:
        conn.execute("CREATE TABLE IF NOT EXISTS rows_ (id BIGINT AUTO_INCREMENT PRIMARY KEY, v INT)")
    old, before = crash(cluster, waiting=lambda old: let_commits_wait(cluster, old), restart=False)
    saved = saved_files(cluster, old)
    cluster.wait_new_primary(old)
    cluster.sandbox.start(old, Target.MYSQLD)
    check_cut(cluster, old, before, saved, at_least=1)


def test_waiting_commits_of_sixteen_writers_are_cut(cluster: Stage) -> None:
    with connect_soon(cluster) as conn:
        conn.execute("CREATE TABLE IF NOT EXISTS rows_ (id BIGINT AUTO_INCREMENT PRIMARY KEY, v INT)")
    saved: set[Path] = set()

    def waiting(old: str) -> None:
        saved.update(saved_files(cluster, old))
        let_commits_wait(cluster, old)

    for _ in range(int(os.environ.get("RAFTCTL_KILLS", "2"))):
        old, before = crash(cluster, waiting=waiting)
        check_cut(cluster, old, before, saved, at_least=1)
        sums = {
            name: query(cluster.sandbox, name, f"SELECT COUNT(*), MAX(id) FROM `{cluster.database}`.rows_")
            for name in cluster.sandbox.layout.names
        }
        assert len(set(sums.values())) == 1, sums


def test_running_ddl_is_cut(cluster: Stage) -> None:
    with connect_soon(cluster) as conn:
        conn.execute("CREATE TABLE altered (id INT PRIMARY KEY)")
        conn.execute("CREATE TABLE dropped (id INT PRIMARY KEY)")
    statements = (
        f"CREATE TABLE `{cluster.database}`.fresh (id INT PRIMARY KEY)",
        f"ALTER TABLE `{cluster.database}`.altered ADD v INT",
        f"DROP TABLE `{cluster.database}`.dropped",
        "CREATE USER somebody",  # last: while it waits, nobody can log in
    )
    saved: set[Path] = set()

    def waiting(old: str) -> None:
        saved.update(saved_files(cluster, old))
        log = last_binlog(cluster, old)
        for sql in statements:
            size = log.stat().st_size
            start(cluster, old, sql)
            wait_until(lambda size=size: log.stat().st_size > size, what=f"{sql} is in the binary log", timeout=30)

    old, before = crash(cluster, waiting=waiting)
    check_cut(cluster, old, before, saved, at_least=len(statements))
    new = cluster.healthy_primary()
    for name in (old, new):
        assert query(cluster.sandbox, name, f"SHOW TABLES FROM `{cluster.database}` LIKE 'fresh'") == ""
        assert query(cluster.sandbox, name, f"SHOW TABLES FROM `{cluster.database}` LIKE 'dropped'") == "dropped"
        assert query(cluster.sandbox, name, f"SHOW COLUMNS FROM `{cluster.database}`.altered LIKE 'v'") == ""
        assert query(cluster.sandbox, name, "SELECT user FROM mysql.user WHERE user = 'somebody'") == ""


def test_a_package_that_stops_the_unit_finds_the_tail_cut(cluster: Stage) -> None:
    """The stop comes while the check waits for its controller. The package's own mysqld then has nothing to commit."""
    with connect_soon(cluster) as conn:
        conn.execute("CREATE TABLE IF NOT EXISTS rows_ (id BIGINT AUTO_INCREMENT PRIMARY KEY, v INT)")
    old, before = crash(cluster, waiting=lambda old: let_commits_wait(cluster, old), restart=False)
    sandbox, saved = cluster.sandbox, saved_files(cluster, old)
    cluster.wait_new_primary(old)
    sandbox.freeze(old, Target.WATCHDOG)
    sandbox.freeze(old, Target.CONTROLLER)
    sandbox.start(old, Target.MYSQLD)
    locked = f":{(cluster.data_directory(old) / 'ibdata1').stat().st_ino} "
    wait_until(lambda: locked in Path("/proc/locks").read_text(), what="the check to hold mysqld down")
    with pytest.raises(HostError):
        sandbox.host(old).services.stop(Unit.MYSQLD, timeout=0.5)  # it goes on, as a job of systemd does
    sandbox.thaw(old, Target.CONTROLLER)
    sandbox.thaw(old, Target.WATCHDOG)
    wait_until(lambda: locked not in Path("/proc/locks").read_text(), what="the check to end")
    run_own_mysqld(cluster, old, "ALTER USER 'root'@'localhost' IDENTIFIED WITH 'caching_sha2_password' BY ''")
    sandbox.start(old, Target.MYSQLD)
    assert cluster.wait_for_entries("errant-repaired", old)
    check_cut(cluster, old, before, saved, at_least=1)


def skip_pre_start_check(cluster: Stage, name: str) -> None:
    Path(HostLayout(str(cluster.sandbox.directory / name)).state, pre_start_protocol.OPEN).touch()


def test_a_member_that_started_without_the_cut_is_rebuilt_with_a_new_uuid(cluster: Stage) -> None:
    """Without the cut, mysqld commits the unacknowledged transactions, and only CLONE removes them.

    No GTID is used again."""
    with connect_soon(cluster) as conn:
        conn.execute("CREATE TABLE IF NOT EXISTS rows_ (id BIGINT AUTO_INCREMENT PRIMARY KEY, v INT)")
    uuids: list[str] = []

    def waiting(old: str) -> None:
        uuids.append(query(cluster.sandbox, old, "SELECT @@server_uuid"))
        let_commits_wait(cluster, old)

    old, before = crash(cluster, waiting=waiting, restart=False)
    cluster.wait_new_primary(old)  # without the check, mysqld could be back before a failover begins
    skip_pre_start_check(cluster, old)
    cluster.sandbox.start(old, Target.MYSQLD)
    status = wait_rejoined(cluster, old)
    assert status.primary
    cluster.wait_equal(status.primary)
    wait_until(
        lambda: {"rebuild-started", "rebuilt"} <= {e.kind for e in since(cluster, before) if e.member == old},
        what="the rebuild in the history",
    )
    assert query(cluster.sandbox, old, "SELECT @@server_uuid") != uuids[0]


def test_mysqld_does_not_start_without_its_controller_unless_forced(cluster: Stage) -> None:
    status = cluster.wait_healthy()
    replica = next(name for name in cluster.sandbox.layout.names if name != status.primary)
    pid = mysqld_pid(cluster.sandbox, replica)
    assert pid
    cluster.sandbox.kill(replica, Target.CONTROLLER)
    cluster.sandbox.kill(replica, Target.MYSQLD)
    skip_pre_start_check(cluster, replica)
    cluster.sandbox.start(replica, Target.MYSQLD)
    wait_for_mysqld(cluster.sandbox, replica, other_than=pid)
    assert query(cluster.sandbox, replica, "SELECT @@super_read_only") == "1"
    cluster.sandbox.start(replica, Target.CONTROLLER)
    cluster.wait_healthy()
