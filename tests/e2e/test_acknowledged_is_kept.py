"""Acknowledged transactions that no replica has applied yet are not lost."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.sessions import kill
from raftctl.mysql.observe.probe import observe
from raftctl.planner.semi_sync.diagnosis import RESTART_SECONDS
from raftctl.sandbox.cluster import Target
from raftctl.status.model import ClusterStatus
from tests.support.dba import dba_of
from tests.support.faults.locks import appliers_held, writes_held
from tests.support.hand_made import sandbox_sql
from tests.support.stage import Stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

APPLIER_ERRORS = "SELECT MAX(LAST_ERROR_NUMBER) FROM performance_schema.replication_applier_status_by_worker"


def replicas_of(stage: Stage, primary: str) -> list[str]:
    return [m for m in stage.sandbox.layout.names if m != primary]


@contextlib.contextmanager
def transaction_held(stage: Stage, member: str) -> Iterator[GTIDSet]:
    """Start a transaction with the GTID of a later one, so that the applier waits for it.

    This is not a lock, and the session is busy, so raftctl does not end it."""
    primary = stage.status().primary
    assert primary
    with connect(stage.own_endpoint(primary), connect_timeout=10.0, timeout=10.0) as conn:
        uuid = conn.scalar("SELECT @@server_uuid")
    with connect(dba_of(stage, member), connect_timeout=10.0, timeout=400.0) as conn, ThreadPoolExecutor(1) as thread:
        session = conn.thread_id
        with writes_held(stage, primary):
            number = max(i.last for i in stage.executed(primary).restrict(uuid).intervals()) + 100
            conn.execute("SET gtid_next = %s", (f"{uuid}:{number}",))
            conn.execute("BEGIN")
            thread.submit(conn.execute, "DO SLEEP(300)")
        try:
            yield GTIDSet.parse(f"{uuid}:{number}")
        finally:
            with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0) as own:
                kill(own, session)


def has_received(stage: Stage, member: str, gtids: GTIDSet) -> bool:
    with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0) as conn:
        return gtids <= observe(conn).gtid_received


def unapplied(stage: Stage, member: str) -> int:
    with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0) as conn:
        seen = observe(conn)
        return (seen.gtid_received - seen.gtid_executed).count()


def test_the_primary_dies_while_no_replica_applies(stage: Stage) -> None:
    """raftctl ends the client's table lock that delays the next primary."""
    primary = stage.healthy_primary()
    with stage.writing() as writer:
        with appliers_held(stage, *replicas_of(stage, primary)):
            assert writer.wait_for(50, 60)
            stage.sandbox.kill(primary, Target.MYSQLD, restart=False)  # the replicas may be so late that it could go on
            status = stage.wait_new_primary(primary)
            assert writer.wait_for(20, 60)
        stage.sandbox.start(primary, Target.MYSQLD)
        ended = [e for e in stage.history() if e.kind == "sessions-ended" and e.member == status.primary]
        assert len(ended) == 1, stage.story()
        assert "app@" in ended[0].why
        stage.wait_healthy()
    stage.verify(writer)


def test_the_primary_dies_while_the_replicas_are_backed_up(stage: Stage) -> None:
    """A backup lock prevents locking accounts.

    raftctl ends the backup, because a new primary is more important."""
    primary = stage.healthy_primary()
    with contextlib.ExitStack() as close:
        writer = close.enter_context(stage.writing())
        logins = [dba_of(stage, member) for member in replicas_of(stage, primary)]  # made before anything is locked
        for login in logins:
            close.enter_context(connect(login, connect_timeout=10.0, timeout=60.0)).execute("LOCK INSTANCE FOR BACKUP")
        stage.sandbox.kill(primary, Target.MYSQLD, restart=False)  # back, it would not have to be locked out
        chosen = stage.wait_new_primary(primary).primary
        assert writer.wait_for(20, 60)
        ended = [e.why for e in stage.history() if e.kind == "sessions-ended" and e.member == chosen]
        assert any("dba@" in why for why in ended), stage.story()
        stage.sandbox.start(primary, Target.MYSQLD)
        stage.wait_healthy()
    stage.verify(writer)


def test_another_target_is_chosen_when_it_has_applied(stage: Stage) -> None:
    before = stage.wait_healthy()
    primary = before.primary
    assert primary
    first, second = sorted(replicas_of(stage, primary))
    with stage.writing() as writer:
        with transaction_held(stage, first) as held:
            wait_until(lambda: has_received(stage, first, held), what=f"{first} to stand still", timeout=60)
            # Whatever only `first` had received could only come from it: nobody else could take over then.
            with writes_held(stage, primary):
                wait_until(lambda: stage.executed(second) == stage.executed(primary), what=f"{second} to have all")
                stage.sandbox.kill(primary, Target.MYSQLD, restart=False)  # back in time, it could go on
            stage.wait(lambda s: s.primary == second, f"{second} is chosen")
            stage.sandbox.start(primary, Target.MYSQLD)  # it must acknowledge, because `first` cannot
            status = stage.wait(lambda s: s.primary == second and s.phase == "steady", f"{second} takes over")
            assert status.primary == second
            opened = [e.member for e in stage.history() if e.kind == "opened" and e.epoch > before.epoch]
            assert first not in opened, "it had not applied all that it received"
        assert writer.wait_for(20, 60)
        stage.wait_healthy()
    stage.verify(writer)


def test_a_primary_restarts_while_all_replicas_lag(stage: Stage) -> None:
    """Its mysqld is back sooner than another member could apply everything."""
    before = stage.wait_healthy()
    primary = before.primary
    assert primary
    first, second = replicas_of(stage, primary)
    with stage.writing() as writer:
        with transaction_held(stage, first), transaction_held(stage, second):
            far = RESTART_SECONDS + 5  # `status` asks the replicas, but the leader decides on their older reports
            stage.wait(lambda s: all(lag(s, m) > far for m in (first, second)), "both replicas lag")
            stage.sandbox.kill(primary, Target.MYSQLD)
            assert writer.wait_for(20, 60), stage.story()
        after = stage.wait_healthy()
        assert (after.primary, after.epoch) == (primary, before.epoch)
    stage.verify(writer)


def test_the_old_primary_takes_over_from_one_that_cannot_apply(stage: Stage) -> None:
    """Only a replica with a stray row has the last write, and finds that out after its promotion."""
    primary, sql = stage.healthy_primary(), sandbox_sql(stage.sandbox)
    first, second = replicas_of(stage, primary)
    table = f"`{stage.database}`.last"
    sql(primary, f"CREATE TABLE {table} (id INT PRIMARY KEY)")
    stage.wait_equal(primary)
    stray = f"SET sql_log_bin = 0; SET GLOBAL super_read_only = OFF; INSERT INTO {table} VALUES (1)"
    sql(first, f"{stray}; SET GLOBAL super_read_only = ON")
    with connect(stage.endpoint(first), connect_timeout=10.0, timeout=60.0) as holder:
        holder.execute(f"LOCK TABLES {table} READ")
        stage.sandbox.freeze(second, Target.CONTROLLER)  # it would start the receiver again
        sql(second, "STOP REPLICA IO_THREAD")
        sql(primary, f"INSERT INTO {table} VALUES (1), (2)")
        stage.sandbox.kill(primary, Target.MYSQLD, restart=False)
        stage.sandbox.thaw(second, Target.CONTROLLER)
        stage.wait(lambda s: s.primary == first, f"{first} is chosen")
        wait_until(lambda: sql(first, APPLIER_ERRORS) != "0", what="its applier stops", timeout=60)
    stage.sandbox.start(primary, Target.MYSQLD)
    stage.wait(lambda s: (s.primary, s.phase) == (primary, "steady"), f"{primary} takes over")
    assert sql(primary, f"SELECT COUNT(*) FROM {table}") == "2"
    assert stage.raftctl("member", "rebuild", first, "--yes").returncode == 0
    stage.wait_healthy()


def lag(status: ClusterStatus, member: str) -> float:
    return next((row.mysql.lag_seconds or 0.0 for row in status.members if row.name == member and row.mysql), 0.0)


def test_everything_crashes_and_the_primarys_disk_is_gone(stage: Stage) -> None:
    """Only the replicas' relay logs have some acknowledged writes."""
    primary = stage.healthy_primary()
    others = replicas_of(stage, primary)
    with stage.writing() as writer:
        with appliers_held(stage, *others):
            assert writer.wait_for(50, 60)
            wait_until(lambda: all(unapplied(stage, m) >= 40 for m in others), what="relay logs to fill", timeout=60)
            threads = [
                threading.Thread(target=stage.sandbox.kill, args=(m, Target.MYSQLD), kwargs={"restart": False})
                for m in stage.sandbox.layout.names
            ]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
        stage.data_directory(primary).rename(stage.data_directory(primary).with_suffix(".gone"))
        for member in others:
            stage.sandbox.start(member, Target.MYSQLD)
        stage.wait_new_primary(primary)
        assert writer.wait_for(20, 60), stage.story()
    status = stage.status()
    assert status.primary in others
    tally = writer.tally(stage.endpoint(status.primary))
    assert (tally.lost, tally.twice) == (0, 0), (tally, stage.story())
