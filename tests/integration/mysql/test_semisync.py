"""Semi-synchronous replication: which commits wait, and for which replicas."""

from __future__ import annotations

from concurrent.futures import Future

import pytest

from raftctl.mysql.accounts import replication_user
from raftctl.mysql.connection.sessions import sessions_of
from raftctl.mysql.fencing import set_super_read_only
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.replication.replica import start_receiver, stop_receiver
from raftctl.mysql.replication.semisync import (
    become_replica,
    flush_pending_acks,
    source_off_if_idle,
    stop_waiting,
    waiting_sessions,
    waits_for,
)
from tests.support.mysql_members import DEADLINE_S, MySQLMember, Writers, start_members, wait_for_acks, wait_receiving
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.quick]


def wait_for_waiting(member: MySQLMember, commit: Future[int]) -> None:
    with member.admin() as admin:
        wait_until(lambda: waiting_sessions(admin) == 1, what="the commit to wait")
    assert not commit.done()


def disconnect(source: MySQLMember, *replicas: MySQLMember) -> None:
    for replica in replicas:
        with replica.admin() as admin:
            stop_receiver(admin, spare=[], timeout=DEADLINE_S)
    with source.admin() as admin:
        wait_until(lambda: observe(admin).semi_sync.clients == 0, what="the source to notice")


def connect_again(replica: MySQLMember) -> None:
    with replica.admin() as admin:
        start_receiver(admin, timeout=DEADLINE_S)
        wait_receiving(admin)


def test_a_new_number_of_acknowledgements_applies_to_waiting_commits(
    mysqld_factory: MySQLFactory, writers: Writers
) -> None:
    db1, db2, db3 = start_members(mysqld_factory, "db1", "db2", "db3", required_acks=1)
    disconnect(db1, db2, db3)
    with db1.admin() as primary:
        commit = writers.write(db1, 1)
        wait_for_waiting(db1, commit)
        wait_for_acks(primary, 2)
        connect_again(db2)
        with db2.admin() as admin:
            wait_until(lambda: observe(primary).gtid_owned <= observe(admin).gtid_received, what="db2 to receive it")
        wait_for_waiting(db1, commit)
        connect_again(db3)
        assert commit.result(timeout=DEADLINE_S) == 1

        disconnect(db1, db3, db2)
        connect_again(db2)
        commit = writers.write(db1, 2)
        wait_for_waiting(db1, commit)
        wait_for_acks(primary, 1)
        assert commit.result(timeout=DEADLINE_S) == 1


def test_only_an_acknowledging_replica_counts(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    """Transactions that a replica received before it acknowledged need a flush.

    This is also true in a switchover: they keep the server from becoming read-only."""
    db1, db2 = start_members(mysqld_factory, "db1", "db2", required_acks=1)
    with db1.admin() as primary, db2.admin() as replica:
        become_replica(replica, acknowledging=False, timeout=DEADLINE_S)
        wait_receiving(replica)
        assert not observe(replica).semi_sync.replica_status
        commit = writers.write(db1, 1)
        wait_for_waiting(db1, commit)
        wait_until(lambda: observe(primary).gtid_owned <= observe(replica).gtid_received, what="db2 to receive it")

        become_replica(replica, acknowledging=True, timeout=DEADLINE_S)
        wait_until(lambda: observe(replica).semi_sync.replica_status, what="the replica to acknowledge")
        wait_until(lambda: observe(primary).semi_sync.clients == 1, what="the primary to count on it")
        wait_for_waiting(db1, commit)
        assert not set_super_read_only(primary, timeout=DEADLINE_S)
        assert observe(primary).writable
        flush_pending_acks(primary, timeout=DEADLINE_S)
        assert commit.result(timeout=DEADLINE_S) == 1
        assert set_super_read_only(primary, timeout=DEADLINE_S)


def test_acknowledged_transactions_are_on_disk(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    """Every event is synced.

    Events that were received earlier without a sync are synced when acknowledging starts."""
    db1, db2 = start_members(mysqld_factory, "db1", "db2", required_acks=1)
    with db2.admin() as replica:
        assert observe(replica).relay_log_synced
        become_replica(replica, acknowledging=False, timeout=DEADLINE_S)
        assert not observe(replica).relay_log_synced
        become_replica(replica, acknowledging=True, timeout=DEADLINE_S)
        assert observe(replica).relay_log_synced
        wait_receiving(replica)
        replica.execute("SET GLOBAL sync_relay_log = 10000")  # as if somebody else had changed it
        connected = replica.scalar("SELECT THREAD_ID FROM performance_schema.replication_connection_status")
        become_replica(replica, acknowledging=True, timeout=DEADLINE_S)
        assert observe(replica).relay_log_synced
        wait_receiving(replica)
        again = replica.scalar("SELECT THREAD_ID FROM performance_schema.replication_connection_status")
        assert again != connected, "the receiver must restart after the sync before it acknowledges"
    assert writers.write(db1, 1).result(timeout=DEADLINE_S) == 1


def test_the_source_flag_stays_on_while_a_commit_can_wait(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    """Rule R8: turning it off acknowledges waiting commits falsely."""
    db1, db2 = start_members(mysqld_factory, "db1", "db2", required_acks=1)
    with db1.admin() as primary:
        assert not source_off_if_idle(primary, timeout=DEADLINE_S), "a commit could start"
        disconnect(db1, db2)
        commit = writers.write(db1, 1)
        wait_for_waiting(db1, commit)
        assert not set_super_read_only(primary, timeout=DEADLINE_S), "a commit is in progress"
        assert not source_off_if_idle(primary, timeout=DEADLINE_S)
        assert not commit.done()

        connect_again(db2)
        assert commit.result(timeout=DEADLINE_S) == 1
        assert set_super_read_only(primary, timeout=DEADLINE_S)
        dump_threads = sessions_of(primary, replication_user("db2"))
        assert source_off_if_idle(primary, timeout=DEADLINE_S, needless=replication_user("db2"))
        wait_until(lambda: dump_threads - sessions_of(primary, replication_user("db2")), what="the dump thread ends")
        assert not observe(primary).semi_sync.source_enabled
        assert source_off_if_idle(primary, timeout=DEADLINE_S)


def test_become_source_overrides_settings_that_would_lose_writes(mysqld_factory: MySQLFactory) -> None:
    member = MySQLMember("db1", mysqld_factory("db1"))
    with member.root() as root:
        root.execute("SET GLOBAL rpl_semi_sync_source_timeout = 1000")
        root.execute("SET GLOBAL rpl_semi_sync_source_wait_no_replica = OFF")
        root.execute("SET GLOBAL rpl_semi_sync_source_wait_point = AFTER_COMMIT")
        wait_for_acks(root, 2)
        assert observe(root).semi_sync.source_status
        assert observe(root).semi_sync.required_acks == 2


def test_a_source_that_fell_back_waits_again(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    """Somebody shortened the timeout, and it expired once.

    Only the status shows that commits no longer wait."""
    db1, db2 = start_members(mysqld_factory, "db1", "db2", required_acks=1)
    with db1.admin() as primary, db1.root() as root:
        disconnect(db1, db2)
        root.execute("SET GLOBAL rpl_semi_sync_source_timeout = 10")
        assert writers.write(db1, 1).result(timeout=DEADLINE_S) == 1, "acknowledged by nobody"
        seen = observe(primary).semi_sync
        assert (seen.source_enabled, seen.required_acks, seen.waits_for) == (True, 1, 0)
        assert waits_for(primary, timeout=DEADLINE_S) == 0
        wait_for_acks(primary, 1)
        assert observe(primary).semi_sync.waits_for == waits_for(primary, timeout=DEADLINE_S) == 1
        wait_for_waiting(db1, writers.write(db1, 2))


def test_acknowledgements_can_be_switched_off_and_on_during_writes(
    mysqld_factory: MySQLFactory, writers: Writers
) -> None:
    """k = 0 releases waiting commits.

    A replica that stayed connected acknowledges again afterwards."""
    db1, db2 = start_members(mysqld_factory, "db1", "db2", required_acks=1)
    with db1.admin() as primary:
        disconnect(db1, db2)
        commit = writers.write(db1, 1)
        wait_for_waiting(db1, commit)
        stop_waiting(primary, timeout=DEADLINE_S)
        assert commit.result(timeout=DEADLINE_S) == 1
        assert waits_for(primary, timeout=DEADLINE_S) == 0
        assert writers.write(db1, 2).result(timeout=DEADLINE_S) == 1

        connect_again(db2)
        with db2.admin() as replica:
            wait_until(lambda: observe(replica).semi_sync.replica_status, what="the replica to be ready to acknowledge")
        wait_for_acks(primary, 1)
        assert waits_for(primary, timeout=DEADLINE_S) == 1
        assert writers.write(db1, 3).result(timeout=DEADLINE_S) == 1
        disconnect(db1, db2)
        wait_for_waiting(db1, writers.write(db1, 4))
