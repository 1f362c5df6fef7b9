"""A cluster with the engine `group`: MySQL's group elects the primary, raftctl founds it again after an outage.

Most faults are the commands of docs/understand/group-replication.md, so the tests also show that these work."""

from __future__ import annotations

import contextlib
import dataclasses
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftctl.cli.options import Options
from raftctl.client.cluster import open_cluster
from raftctl.errors import MySQLError
from raftctl.mysql.accounts import replication_user
from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.errors import OfflineMode
from raftctl.mysql.group.plugin import read_view
from raftctl.reports.group_view import GroupState
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.status.model import ClusterStatus
from tests.support.faults.locks import account_statement, appliers_held
from tests.support.faults.own_disk import own_disk
from tests.support.programs.group_page import fault
from tests.support.stage import CALM, Stage, clients_of, connect_soon, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

SPACE_NOTICED_SECONDS = 240.0  # MySQL looks for space once a minute, for each file that it waits for


@pytest.fixture(scope="module")
def stage(distribution: MySQLDistribution) -> Iterator[Stage]:
    with start_stage(settings=("engine=group", *CALM)) as made:
        yield made


def states(status: ClusterStatus) -> list[str | None]:
    return sorted(str(member.mysql.state) for member in status.members if member.mysql)


def test_a_new_group_has_all_members(stage: Stage) -> None:
    status = stage.wait_healthy()
    assert (status.engine, status.failures_tolerated) == ("group", 1)
    assert states(status) == ["primary", "replica", "replica"]


@contextlib.contextmanager
def schema_change(stage: Stage) -> Iterator[None]:
    """Change a table until the primary dies: an open transaction holds the ALTER TABLE up at its end."""
    with connect_soon(stage) as reader, connect_soon(stage) as changer, ThreadPoolExecutor(1) as pool:
        reader.execute("CREATE TABLE IF NOT EXISTS changed (n INT PRIMARY KEY)")
        reader.execute("BEGIN")
        reader.query("SELECT * FROM changed")
        change = pool.submit(changer.execute, "ALTER TABLE changed ADD COLUMN m INT, ALGORITHM=COPY", timeout=60.0)
        waits = "SELECT COUNT(*) FROM performance_schema.processlist WHERE STATE LIKE 'Waiting for table metadata%%'"
        wait_until(lambda: reader.scalar(waits), what="the change to wait for its last step")
        yield
        with pytest.raises(MySQLError):
            change.result()
    with connect_soon(stage) as conn:
        conn.execute("ALTER TABLE changed ADD COLUMN m INT")  # nothing of the first attempt is left
        conn.execute("DROP TABLE changed")


def test_the_group_replaces_a_primary_that_is_killed_during_a_schema_change(stage: Stage) -> None:
    old = stage.healthy_primary()
    with stage.writing() as writer, schema_change(stage):
        stage.sandbox.kill(old, Target.MYSQLD)
        stage.wait_new_primary(old)
        assert writer.wait_for(20, 60), stage.story()
    stage.verify(writer)


def test_a_frozen_mysqld_is_replaced_and_restarted(stage: Stage) -> None:
    old = stage.healthy_primary()
    with stage.writing() as writer:
        stage.sandbox.freeze(old, Target.MYSQLD)
        stage.wait_new_primary(old)
        assert writer.wait_for(20, 60), stage.story()
        stage.wait_healthy()
    assert stage.wait_for_entries("mysqld-killed", old)
    stage.verify(writer)


def test_a_lost_host_returns_to_the_group(stage: Stage) -> None:
    with stage.writing() as writer:
        with fault(stage, "The primary's host is lost"):
            stage.wait_new_primary("db1")
            assert writer.wait_for(20, 60), stage.story()
        stage.wait_healthy()
    stage.verify(writer)


def test_switchover_loses_nothing(stage: Stage) -> None:
    old = stage.healthy_primary()
    new = next(name for name in stage.sandbox.layout.names if name != old)
    with stage.writing() as writer, connect_soon(stage) as client:
        client.execute("CREATE TABLE IF NOT EXISTS locked (n INT PRIMARY KEY)")
        client.execute("LOCK TABLES locked WRITE")  # MySQL waits for it, without end
        done = stage.raftctl("switchover", "--to", new, "--yes")
        assert done.returncode == 0, done.stderr
        assert writer.wait_for(20, 60), stage.story()
    assert stage.healthy_primary() == new
    stage.verify(writer)


def test_a_client_that_locks_tables_on_the_target_does_not_hold_a_switchover_up(stage: Stage) -> None:
    old = stage.healthy_primary()
    new = next(name for name in stage.sandbox.layout.names if name != old)

    def is_done() -> bool:  # it is refused if the target is too far behind
        with appliers_held(stage, new):
            return stage.raftctl("switchover", "--to", new, "--yes").returncode == 0 and writer.wait_for(20, 60)

    with stage.writing() as writer:
        wait_until(is_done, what="the switchover, and writes", timeout=90)
        assert stage.healthy_primary() == new
    stage.verify(writer)


def accepts_logins(stage: Stage, member: str) -> bool:
    try:
        with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0):
            return True
    except MySQLError:
        return False


def test_the_group_is_founded_again_after_a_complete_outage(stage: Stage) -> None:
    stage.make_primary("db1")  # the fault would do so too, and thereby raise the epoch
    with stage.writing() as writer:
        epoch = stage.status().epoch or 0
        with fault(stage, "All hosts are lost"):
            pass
        founded = stage.wait(lambda s: s.phase == "steady" and (s.epoch or 0) > epoch, "another group")
        assert founded.primary
        stage.sandbox.kill(founded.primary, Target.MYSQLD)  # while the others join it: MySQL waits a minute for that
        wait_until(lambda: accepts_logins(stage, founded.primary), what="the founder's restart", timeout=120)
        assert writer.wait_for(20, 50), stage.story()
    stage.verify(writer)


def test_a_member_is_cut_off_as_soon_as_it_has_to_found_the_group(stage: Stage) -> None:
    """It accepts no writes alone. The others do not found another group, and join it later."""
    epoch = stage.status().epoch or 0
    names = stage.sandbox.layout.names
    with stage.writing() as writer:
        with ThreadPoolExecutor(len(names)) as pool:
            list(pool.map(lambda name: stage.sandbox.kill(name, Target.MYSQLD), names))
        founder = stage.wait(lambda s: s.primary and (s.epoch or 0) > epoch, "a founder").primary
        assert founder
        stage.sandbox.partition([[founder]], one_way=False)
        with connect(stage.own_endpoint(founder), connect_timeout=10.0, timeout=30.0) as conn:
            wait_until(lambda: read_view(conn).state is GroupState.ONLINE, what="its group", timeout=60)
        assert not stage.takes_a_write(founder)
        assert stage.status().primary == founder
        stage.sandbox.heal()
        assert writer.wait_for(20, 90), stage.story()
        stage.wait_healthy()
    stage.verify(writer)


def test_clients_that_lock_tables_do_not_hold_a_new_primary_up(stage: Stage) -> None:
    """MySQL lets it accept writes only when it has applied everything."""
    old = stage.healthy_primary()
    others = [name for name in stage.sandbox.layout.names if name != old]
    with stage.writing() as writer:
        with appliers_held(stage, *others):
            assert writer.wait_for(50, 60)
            stage.sandbox.kill(old, Target.MYSQLD)
            new = stage.wait_new_primary(old).primary
            assert writer.wait_for(20, 60), stage.story()
        assert [e.member for e in stage.history() if e.kind == "sessions-ended"][-1] == new
        stage.wait_healthy()
    stage.verify(writer)


def test_settings_and_accounts_that_somebody_changed_are_restored(stage: Stage) -> None:
    """DROP USER replicates. Without these accounts, no member could join the group again."""
    primary = stage.healthy_primary()
    names = stage.sandbox.layout.names
    member = next(name for name in names if name != primary)
    with stage.writing(patience=30.0) as writer:
        with connect(stage.own_endpoint(primary), connect_timeout=10.0, timeout=30.0) as conn:
            conn.execute("SET GLOBAL sync_binlog = 0")
            conn.execute(f"DROP USER {', '.join(map(replication_user, names))}")

        def restored() -> bool:
            found = {(e.kind, e.member) for e in stage.history()}
            return found >= {("settings-restored", primary), *(("accounts-missing", name) for name in names)}

        wait_until(restored, what="all members miss the accounts", timeout=120)
        stage.sandbox.kill(member, Target.MYSQLD)
        stage.wait_healthy()
    assert writer.errors == []
    stage.verify(writer)


def test_a_primary_that_somebody_made_read_only_accepts_writes_again(stage: Stage) -> None:
    primary = stage.healthy_primary()
    with stage.writing() as writer:
        with connect(stage.own_endpoint(primary), connect_timeout=10.0, timeout=30.0) as conn:
            conn.execute("SET GLOBAL super_read_only = ON")
        assert writer.wait_for(20, 60), stage.story()
    assert stage.healthy_primary() == primary
    stage.verify(writer)


def test_writes_go_on_without_any_controller(stage: Stage) -> None:
    stage.make_primary("db1")
    with stage.writing(patience=30.0) as writer:
        with fault(stage, "All controllers are lost"):
            assert writer.wait_for(300, 60)
        stage.wait_healthy()
    assert writer.errors == []
    stage.verify(writer)


@pytest.mark.core
def test_an_isolated_primary_acknowledges_nothing(stage: Stage) -> None:
    with clients_of(stage, "db1") as minority, stage.writing() as writer:
        with fault(stage, "The primary is cut off"):
            isolated = time.monotonic()
            stage.wait_new_primary("db1")
            replaced = time.monotonic()
            assert writer.wait_for(20, 60), stage.story()
        stage.wait_healthy()
        late = [t for t in minority.acknowledged if t > isolated]
        assert len(late) <= 1, "only a write on which the group had agreed before the partition"
        assert [t for t in late if t > replaced] == []
    stage.verify(writer)


def answers(stage: Stage, member: str) -> bool:
    try:
        with connect(stage.endpoint(member), connect_timeout=5.0, timeout=5.0) as conn:
            return bool(conn.scalar("SELECT 1"))
    except OfflineMode:
        return False


@pytest.mark.parametrize(("claim", "member"), [("The primary is cut off", "db1"), ("A replica is cut off", "db3")])
def test_an_isolated_member_serves_nobody_until_it_is_back(stage: Stage, claim: str, member: str) -> None:
    stage.make_primary("db1")
    with stage.writing() as writer, connect(stage.endpoint(member), connect_timeout=10.0, timeout=10.0) as reader:
        with fault(stage, claim):
            wait_until(reader.has_hung_up, what="its reader is disconnected", timeout=60)
            assert not answers(stage, member)
            assert writer.wait_for(20, 60), stage.story()
            assert not answers(stage, member)
        stage.wait_healthy()
        assert answers(stage, member)
    stage.verify(writer)


def test_one_way_loss_from_the_primary(stage: Stage) -> None:
    with stage.writing() as writer:
        with fault(stage, "The others do not hear the primary"):
            stage.wait_new_primary("db1")
            assert writer.wait_for(20, 60), stage.story()
        stage.wait_healthy()
    stage.verify(writer)


def test_without_a_majority_writes_wait(stage: Stage) -> None:
    with clients_of(stage, "db1") as client, stage.writing() as writer:
        with fault(stage, "Nobody has a majority"):
            isolated = time.monotonic()
            wait_until(lambda: stage.raftctl("check", "quorum").returncode == 2, what="`check` to report it")
            late = [t for t in client.acknowledged if t > isolated]
            assert len(late) <= 1, "only a write on which the group had agreed before the partition"
        assert writer.wait_for(20, 120), stage.story()
    stage.verify(writer)


def test_an_old_primary_wakes_up_beside_a_newly_founded_group(stage: Stage) -> None:
    """The others lost their group while it slept, and founded another one."""
    with clients_of(stage, "db1") as sleeping, stage.writing() as writer:
        with fault(stage, "The primary sleeps"):
            lost = stage.wait(
                lambda s: s.primary and "db1" not in (s.durability.sync_set or "db1"), "db1 to be locked out"
            )
            for name in ("db2", "db3"):
                stage.sandbox.kill(name, Target.MYSQLD)
            stage.wait(lambda s: s.phase == "steady" and (s.epoch or 0) > (lost.epoch or 0), "another group")
            assert writer.wait_for(20, 60), stage.story()
            awake = time.monotonic()
        stage.wait_healthy()
        assert [t for t in sleeping.acknowledged if t > awake] == []
    stage.verify(writer)


def test_an_account_statement_that_waits_for_a_majority_blocks_nobody(stage: Stage) -> None:
    stage.make_primary("db1")
    with stage.writing() as writer:
        for lost in ("db2", "db3"):
            stage.sandbox.kill(lost, Target.HOST)
        with account_statement(stage, "db1"):
            stage.wait(lambda s: not s.quorum.ok, "the majority is lost")
            stage.sandbox.kill("db1", Target.CONTROLLER)  # the next one cannot log in
            stage.sandbox.start("db1", Target.CONTROLLER)
            for lost in ("db2", "db3"):
                stage.sandbox.start(lost, Target.HOST)
            assert writer.wait_for(20, 120), stage.story()
        stage.wait_healthy()
    stage.verify(writer)


APPLIERS = """
SELECT PROCESSLIST_ID AS id FROM performance_schema.threads
JOIN performance_schema.replication_applier_status_by_worker USING (THREAD_ID)
WHERE CHANNEL_NAME = 'group_replication_applier'
"""


def test_a_member_returns_with_new_certificates_and_passwords(stage: Stage) -> None:
    """All are replaced under load. Then somebody kills a member's applier, so it leaves the group."""
    primary = stage.healthy_primary()
    member = next(name for name in stage.sandbox.layout.names if name != primary)
    with stage.writing(patience=30.0) as writer:
        for what in (("certificates", "--authority"), ("passwords",)):
            rotated = stage.raftctl("rotate", *what, "--yes", timeout=180.0)
            assert rotated.returncode == 0, (rotated, stage.story())
        stage = dataclasses.replace(stage, cluster=open_cluster(Options(inventory=stage.sandbox.inventory)))
        stage.wait_healthy()
        with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=30.0) as conn:

            def has_left() -> bool:
                for row in conn.query(APPLIERS):
                    with contextlib.suppress(MySQLError):  # the first one that ends takes the others with it
                        conn.execute(f"KILL {row['id']}")
                return read_view(conn).state is not GroupState.ONLINE

            wait_until(has_left, what="the member leaves the group")
        stage.wait_healthy()
        assert writer.wait_for(20, 60), stage.story()
    assert writer.errors == []
    stage.verify(writer)


@pytest.mark.long
def test_a_primary_without_space_is_replaced(stage: Stage) -> None:
    """Its group does not notice that commits wait for space."""
    stage = dataclasses.replace(stage, cluster=open_cluster(Options(inventory=stage.sandbox.inventory)))
    member = stage.healthy_primary()
    with own_disk(stage, member) as disk:
        stage.make_primary(member)
        with stage.writing() as writer:
            with disk.full():
                stage.wait_new_primary(member)
                assert writer.wait_for(20, 60), stage.story()
            stage.wait(lambda s: s.health == "ok", "it has found space", timeout=SPACE_NOTICED_SECONDS)
        stage.verify(writer)
    stage.wait_healthy()
