"""A MySQL group beside a DBA: backups, schema changes, planned stops, and statements on the wrong server."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftctl.client.api import CallError
from raftctl.client.dial import api_of
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.accounts import replication_user, unlogged_and_writable
from raftctl.mysql.binlog.saved import saved_in
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.connection.errors import ConnectionLost, ReadOnly
from raftctl.mysql.group.plugin import read_view
from raftctl.reports.group_view import GroupState
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.secret import Secret
from tests.support.dba import dba_of
from tests.support.sandboxes import mysqld_pid
from tests.support.stage import CALM, Stage, connect_soon, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]


@pytest.fixture(scope="module")
def stage(distribution: MySQLDistribution) -> Iterator[Stage]:
    with start_stage(namespaces=False, settings=("engine=group", *CALM)) as made:
        yield made


def roles(stage: Stage) -> tuple[str, ...]:
    """Return the primary of the healthy cluster, and then the secondaries."""
    primary = stage.healthy_primary()
    return (primary, *(name for name in stage.sandbox.layout.names if name != primary))


def admin(stage: Stage, member: str) -> Connection:
    return connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=60.0)


def root(stage: Stage, member: str) -> Connection:
    endpoint = dataclasses.replace(stage.own_endpoint(member), user="root", password=Secret(""))
    return connect(endpoint, connect_timeout=10.0, timeout=60.0)


def serves_as_primary(stage: Stage, member: str) -> bool:
    api, place = api_of(stage.cluster.inventory), stage.cluster.inventory.members()[member]
    return api.call(place, "GET", "/primary", timeout=10.0).status == 200


def entries(stage: Stage, kind: str, member: str) -> int:
    return sum((entry.kind, entry.member) == (kind, member) for entry in stage.history())


def test_a_switchover_is_refused_during_a_schema_change_and_ends_one_that_it_has_missed(stage: Stage) -> None:
    old, new, _ = roles(stage)
    with stage.writing() as writer, connect_soon(stage) as reader, ThreadPoolExecutor(1) as pool:
        reader.execute("CREATE TABLE altered (n INT PRIMARY KEY)")
        reader.execute(f"INSERT INTO altered VALUES {', '.join(f'({n})' for n in range(20_000))}")
        reader.execute("BEGIN")
        reader.query("SELECT * FROM altered")  # the ALTER TABLE waits for this transaction
        with connect_soon(stage) as changer:
            change = pool.submit(changer.execute, "ALTER TABLE altered ADD m INT, ALGORITHM=COPY", timeout=90.0)
            wait_until(
                lambda: "altered" in stage.raftctl("switchover", "--dry-run").stderr, what="a refusal", timeout=30
            )
            refused = stage.raftctl("switchover", "--to", new, "--yes")
            assert (refused.returncode, "change-under-way" in refused.stderr) == (1, True), refused
            assert writer.wait_for(20, 30), stage.story()
            reader.execute("COMMIT")
            change.result()
        assert (stage.healthy_primary(), entries(stage, "begin-switchover", new)) == (old, 0)

        stage.stop_controller_for_upgrade(old)  # so nobody sees the next one in time
        slow = "ALTER TABLE altered ADD digest CHAR(128) AS (SHA2(REPEAT('x', 3000000 + n), 512)) STORED"
        change = pool.submit(reader.execute, slow, timeout=40.0)
        wait_until(lambda: stage.raftctl("failover", "--dry-run").returncode == 0, what="its silence", timeout=40)
        stage.cluster.post(stage.status(), "/v1/switchover", {"target": new, "by": "test"}, 10.0)
        stage.sandbox.start(old, Target.CONTROLLER)
        with pytest.raises(ConnectionLost):
            change.result()
        assert stage.wait_new_primary(old).primary == new
        wait_until(lambda: entries(stage, "sessions-ended", old), what="its entry in the history", timeout=20)
        assert writer.wait_for(20, 30), stage.story()
    assert "abort-switchover" not in {entry.kind for entry in stage.history()}
    stage.verify(writer)


def test_a_primary_without_a_controller_is_moved(stage: Stage) -> None:
    """By `failover` while automatic failover is paused, and then by itself."""
    first, second, _ = roles(stage)
    with stage.writing() as writer:
        assert stage.raftctl("pause").returncode == 0
        stage.sandbox.stop(first, Target.CONTROLLER)
        wait_until(lambda: stage.raftctl("failover", "--dry-run").returncode == 0, what="its silence", timeout=40)
        assert stage.raftctl("switchover", "--dry-run").returncode == 0
        done = stage.raftctl("failover", "--to", second, "--yes")
        assert done.returncode == 0, (done, stage.story())
        stage.sandbox.start(first, Target.CONTROLLER)
        assert stage.raftctl("resume").returncode == 0
        assert stage.healthy_primary() == second

        stage.sandbox.kill(second, Target.CONTROLLER, restart=False)
        third = str(stage.wait_new_primary(second).primary)
        wait_until(lambda: serves_as_primary(stage, third), what="a primary for load balancers")
        assert writer.wait_for(20, 30), stage.story()
        stage.sandbox.start(second, Target.CONTROLLER)
    stage.verify(writer)


def test_with_strict_the_primary_does_not_acknowledge_alone(stage: Stage) -> None:
    primary, first, last = roles(stage)
    before = mysqld_pid(stage.sandbox, primary)
    with stage.writing() as writer:
        stage.sandbox.stop(first, Target.MYSQLD)
        assert writer.wait_for(20, 30), stage.story()
        assert stage.raftctl("pause").returncode == 0
        stage.sandbox.stop(last, Target.MYSQLD)
        assert f"writes stop on {primary}" in (stage.data_directory(last).parent / "log" / "mysqld.log").read_text()
        stage.wait(lambda s: s.durability.sync_set == (primary,) and s.health == "critical", "status to say so")
        assert not serves_as_primary(stage, primary)
        with root(stage, primary) as conn, pytest.raises(ReadOnly):
            conn.execute("CREATE DATABASE alone")
        wait_until(lambda: can_read(stage, primary), what="reads to work", timeout=30)
        stage.sandbox.stop(primary, Target.CONTROLLER)
        stage.sandbox.start(last, Target.MYSQLD)
        stage.sandbox.start(primary, Target.CONTROLLER)
        assert writer.wait_for(20, 60), stage.story()
        assert stage.raftctl("resume").returncode == 0
        stage.sandbox.start(first, Target.MYSQLD)
    assert (stage.healthy_primary(), mysqld_pid(stage.sandbox, primary)) == (primary, before)
    stage.verify(writer)


def can_read(stage: Stage, member: str) -> bool:
    with contextlib.suppress(MySQLError), connect(stage.endpoint(member), connect_timeout=10.0) as conn:
        return bool(conn.scalar(f"SELECT COUNT(*) FROM `{stage.database}`.raftctl_written"))
    return False


def test_a_slow_start_and_a_backup_do_not_cost_the_next_failover(stage: Stage) -> None:
    """One secondary restarts slowly. The other one has locked its account, and a backup prevents the unlock."""
    primary, backed_up, restarted = roles(stage)
    locked = f"SELECT account_locked = 'Y' FROM mysql.user WHERE user = '{replication_user(restarted)}'"
    dba = dba_of(stage, backed_up)
    with stage.writing() as writer, connect(dba, connect_timeout=10.0, timeout=30.0) as backup:
        with slow_start(stage, restarted, seconds=12), admin(stage, backed_up) as conn:
            stage.sandbox.kill(restarted, Target.HOST)
            wait_until(lambda: conn.scalar(locked), what="its account to be locked", timeout=60)
            backup.execute("LOCK INSTANCE FOR BACKUP")
            stage.sandbox.start(restarted, Target.HOST)
            started = wait_until(lambda: mysqld_pid(stage.sandbox, restarted), what="mysqld to start", timeout=60)
            stage.wait(lambda s: "mysqld-unresponsive" in {issue.code for issue in s.issues}, "a slow start")
            stage.wait_healthy()
        assert mysqld_pid(stage.sandbox, restarted) == started
        stage.sandbox.kill(primary, Target.HOST)
        stage.wait_new_primary(primary)
        assert writer.wait_for(20, 60), stage.story()
        stage.sandbox.start(primary, Target.HOST)
    assert entries(stage, "sessions-ended", backed_up)
    stage.verify(writer)


@contextlib.contextmanager
def slow_start(stage: Stage, member: str, *, seconds: int) -> Iterator[None]:
    """Let mysqld's next start wait between opening its socket and answering, as a long relay log does."""
    script = stage.data_directory(member) / "slow.sql"
    script.write_text(f"DO SLEEP({seconds});\n")
    script.chmod(0o644)
    options = stage.data_directory(member).parent / "my.cnf"
    before = options.read_text()
    options.write_text(f"{before}\n[mysqld]\ninit_file = {script}\n")
    try:
        yield
    finally:
        options.write_text(before)


def test_secondaries_that_cannot_apply_a_grant_are_rebuilt(stage: Stage) -> None:
    primary, *secondaries = roles(stage)
    repairs = [entries(stage, "accounts-repaired", name) for name in secondaries]
    with stage.writing() as writer:
        with root(stage, primary) as conn:
            with unlogged_and_writable(conn):
                conn.execute("CREATE USER only_here ACCOUNT LOCK")
            conn.execute("GRANT PROCESS ON *.* TO only_here")
        stage.wait(
            lambda s: any(row.mysql and "(MySQL error 1410)" in (row.mysql.error or "") for row in s.members),
            "status to show the applier's error",
        )
        # Each keeps a copy of its data first, which takes a restart, and the donor serves one CLONE at a time.
        for step in ("rebuild-started", "rebuilt"):
            for name in secondaries:
                stage.wait_for_entries(step, name)
        assert writer.wait_for(20, 60), stage.story()
    stage.verify(writer)
    assert entries(stage, "writes-held", primary)
    assert [entries(stage, "rebuilt", name) for name in secondaries] == [1, 1]
    assert [entries(stage, "accounts-repaired", name) for name in secondaries] == repairs, "offline_mode refuses them"


@pytest.mark.parametrize("has_ended", [False, True], ids=["it runs", "it has ended unseen"])
def test_a_second_group_is_fenced_and_its_member_is_rebuilt(stage: Stage, has_ended: bool) -> None:
    primary, member, _ = roles(stage)
    rebuilds = entries(stage, "rebuilt", member)
    with stage.writing() as writer:
        stage.sandbox.stop(member, Target.CONTROLLER)
        with root(stage, member) as conn:
            conn.execute("STOP GROUP_REPLICATION")
            conn.execute("SET GLOBAL group_replication_bootstrap_group = ON")
            conn.execute("START GROUP_REPLICATION")
            wait_until(lambda: not conn.scalar("SELECT @@GLOBAL.read_only"), what="the second group to be writable")
            before = stage.executed(member)
            conn.execute("CREATE DATABASE second_group")
            written = stage.executed(member) - before
            if has_ended:
                conn.execute("STOP GROUP_REPLICATION")
                assert read_view(conn).state is GroupState.OFFLINE
        wait_until(lambda: written <= stage.executed(primary), what="the primary to use the same GTID")
        stage.sandbox.start(member, Target.CONTROLLER)

        def is_rebuilt() -> bool:
            with contextlib.suppress(CallError):  # the controller is still starting
                assert not serves_as_primary(stage, member)
            return entries(stage, "rebuilt", member) > rebuilds

        wait_until(is_rebuilt, what="the rebuild", timeout=90)
    stage.verify(writer)
    assert stage.healthy_primary() == primary
    with root(stage, member) as conn:
        assert not conn.query("SHOW DATABASES LIKE 'second_group'")
    saved = [entry.detail for entry in stage.history() if (entry.kind, entry.member) == ("errant-saved", member)][-1]
    file = Path(saved["saved"])
    origin = int(file.name.removeprefix("second-group-").partition("-")[0])
    assert written <= GTIDSet.parse(saved["gtids"]) <= saved_in(file.parent, second_group=origin)
    assert b"second_group" in file.read_bytes()
