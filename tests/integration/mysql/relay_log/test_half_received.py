"""Replicas with the beginning of a transaction whose source died while sending it.

Their appliers have started it. That must delay nobody, and the transaction must not count as received."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import replace

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.erasing import NOTHING, clear
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.replication.clone import AfterClone, clone_from
from raftctl.mysql.replication.replica import (
    HEARTBEAT_SECONDS,
    end_applier,
    forget_source,
    point_receiver_to,
    point_to,
    receiver_state,
    start_applier,
    start_receiver,
    stop_receiver,
    stop_replica,
    wait_applied,
)
from tests.support.faults.cut_connection import CutConnection
from tests.support.mysql_members import DEADLINE_S, MySQLMember, executed, start_members, wait_receiving
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

# A transaction of 10 MB, of which each replica receives the first 3 MB.
INSERT = "INSERT INTO t.big (text) SELECT REPEAT('x', 100000) FROM information_schema.columns LIMIT 100"
RECEIVED_BYTES = 3_000_000

# Not information_schema.innodb_trx: MySQL refreshes that copy only after a tenth of a second without readers. Frequent
# readers always see the first answer.
LOCKS = "SELECT COUNT(*) FROM performance_schema.data_locks WHERE OBJECT_SCHEMA = 't' AND OBJECT_NAME = 'big'"


@contextlib.contextmanager
def receiving_through(
    connection: CutConnection, replica: MySQLMember, source: MySQLMember, *, applies: bool = True
) -> Iterator[None]:
    """Cut the replica's connection in the middle of the transaction that is written."""
    with replica.admin() as admin:
        point_to(admin, replace(source.as_source_of(replica), port=connection.port), timeout=20.0)
        start_receiver(admin, timeout=DEADLINE_S)
        wait_receiving(admin)
        connection.cut_after(RECEIVED_BYTES)
        yield
        wait_until(lambda: receiver_state(admin) == "CONNECTING", what="the receiver to read everything that arrived")
        stop_receiver(admin, spare=(), timeout=DEADLINE_S)
    if applies:
        wait_until(lambda: has_begun(replica), what="the applier to start the transaction")


def with_a_big_table(make: MySQLFactory, *names: str) -> list[MySQLMember]:
    """Start servers that replicate from the first one. All have the table `t.big`."""
    source, *replicas = members = start_members(make, *names)
    with source.root() as root:
        root.execute("CREATE TABLE t.big (id INT PRIMARY KEY AUTO_INCREMENT, text LONGTEXT)")
    catch_up(source, *replicas)
    return members


def catch_up(source: MySQLMember, *replicas: MySQLMember) -> None:
    everything = GTIDSet.parse(executed(source))
    for replica in replicas:
        with replica.admin() as admin:
            assert wait_applied(admin, everything, timeout=DEADLINE_S)


def write(source: MySQLMember) -> None:
    with source.root() as root:
        root.execute(INSERT, timeout=DEADLINE_S)


def half_received(make: MySQLFactory, *names: str) -> list[MySQLMember]:
    """Return replicas whose source died while it sent a transaction.

    All appliers have started it."""
    source, *replicas = with_a_big_table(make, "source", *names)
    everything = GTIDSet.parse(executed(source))
    with contextlib.ExitStack() as connections:
        for replica in replicas:
            connection = connections.enter_context(contextlib.closing(CutConnection(source.server.port)))
            connections.enter_context(receiving_through(connection, replica, source))
        write(source)
    source.server.kill()
    for replica in replicas:
        with replica.admin() as admin:
            assert observe(admin).holds == everything
    return replicas


def repoint(replica: MySQLMember, source: MySQLMember) -> None:
    with replica.admin() as admin:
        point_to(admin, source.as_source_of(replica), timeout=20.0)
        start_receiver(admin, timeout=DEADLINE_S)
        wait_receiving(admin)


def checksum(member: MySQLMember) -> int:
    with member.root() as root:
        return int(root.query("CHECKSUM TABLE t.big")[0]["Checksum"])


def has_begun(member: MySQLMember) -> bool:
    with member.root() as root:
        return root.scalar(LOCKS) > 0


def test_a_half_received_transaction_is_not_held_and_delays_nobody(mysqld_factory: MySQLFactory) -> None:
    """STOP REPLICA alone waits a minute for the rest. The rows stay locked, so clients would wait too."""
    promoted, replica, customized = half_received(mysqld_factory, "db1", "db2", "db3")
    with promoted.admin() as admin:
        check_owned_but_not_held(admin)
        check_applier_stops_at_once(admin, promoted)
        start_applier(admin, timeout=DEADLINE_S)
        wait_until(lambda: has_begun(promoted), what="the applier to start the transaction")
        forget_source(admin, timeout=20.0)
        assert observe(admin).channel is None
    assert not has_begun(promoted)

    repoint(replica, promoted)
    wait_until(lambda: not has_begun(replica), what="the applier to drop what the next source lacks")

    with customized.root() as root:
        root.execute("STOP REPLICA IO_THREAD")
        root.execute("CHANGE REPLICATION SOURCE TO SOURCE_CONNECT_RETRY = 7")
    repoint(customized, promoted)  # this stops the applier
    with customized.admin() as admin:
        start_applier(admin, timeout=DEADLINE_S)
    assert not has_begun(customized)


def check_owned_but_not_held(admin: Connection) -> None:
    seen = observe(admin)
    assert not seen.gtid_owned <= seen.holds
    assert not seen.gtid_owned.restrict(seen.server_uuid)


def check_applier_stops_at_once(admin: Connection, replica: MySQLMember) -> None:
    """STOP REPLICA also waits a minute for an applier that was just killed."""
    for _ in range(50):
        start_applier(admin, timeout=DEADLINE_S)
        wait_until(lambda: has_begun(replica), what="the applier to start the transaction")
        end_applier(admin, timeout=20.0)
        assert not has_begun(replica)
        stop_replica(admin, timeout=20.0)


def test_a_half_received_transaction_is_applied_if_the_next_source_has_it(mysqld_factory: MySQLFactory) -> None:
    source, promoted, replica = with_a_big_table(mysqld_factory, "db1", "db2", "db3")
    with (
        contextlib.closing(CutConnection(source.server.port)) as connection,
        receiving_through(connection, replica, source),
    ):
        write(source)
    catch_up(source, promoted)
    source.server.kill()
    with promoted.admin() as admin:
        forget_source(admin, timeout=20.0)
    repoint(replica, promoted)
    catch_up(promoted, replica)
    assert len({checksum(server) for server in (promoted, replica)}) == 1


@pytest.mark.parametrize("next_has_it", [True, False])
def test_a_backlog_may_end_in_half_a_transaction(mysqld_factory: MySQLFactory, next_has_it: bool) -> None:
    """The new source's writes come to lie behind it, and mysqld crashes before the applier gets there."""
    source, promoted, replica = with_a_big_table(mysqld_factory, "db1", "db2", "db3")
    small = "INSERT INTO t.big (text) VALUES ('small')"
    with replica.root() as lock, promoted.admin() as admin:
        lock.execute("LOCK TABLES t.big READ")
        with (
            contextlib.closing(CutConnection(source.server.port)) as connection,
            receiving_through(connection, replica, source, applies=False),
            source.root() as root,
        ):
            for _ in range(3):
                root.execute(small)
                root.execute("UPDATE t.big SET text = CONCAT(text, '+')")
            catch_up(source, promoted)
            if not next_has_it:
                forget_source(admin, timeout=20.0)
            write(source)
        if next_has_it:
            catch_up(source, promoted)
        source.server.kill()
        with promoted.root() as root:
            root.execute("SET GLOBAL read_only = OFF")
            root.execute(small)
        with replica.admin() as own:
            point_receiver_to(own, promoted.as_source_of(replica), timeout=20.0)
            start_receiver(own, timeout=DEADLINE_S)
            wait_until(lambda: observe(own).holds == observe(admin).gtid_executed, what="it has received everything")
            backlog = observe(own).backlog
        replica.server.kill()
    replica.server.start()
    with replica.admin() as own:
        assert observe(own).backlog == backlog
        assert backlog.count() == 7 + next_has_it
        start_applier(own, timeout=DEADLINE_S)
    catch_up(promoted, replica)
    assert (executed(replica), checksum(replica)) == (executed(promoted), checksum(promoted))


def test_changing_the_source_keeps_our_options_and_a_running_applier(mysqld_factory: MySQLFactory) -> None:
    """This applies to the first change and to all later ones."""
    db1, db2, db3 = start_members(mysqld_factory, "db1", "db2", "db3")
    query = "SELECT HEARTBEAT_INTERVAL FROM performance_schema.replication_connection_configuration"
    applier = "SELECT THREAD_ID FROM performance_schema.replication_applier_status_by_coordinator"
    with db3.admin() as admin:
        assert wait_applied(admin, GTIDSet.parse(executed(db1)), timeout=DEADLINE_S)
        before = admin.scalar(applier)
        for source in (db2, db1, db2):
            point_to(admin, source.as_source_of(db3), timeout=DEADLINE_S)
            start_receiver(admin, timeout=DEADLINE_S)
            wait_receiving(admin)
            assert admin.scalar(query) == HEARTBEAT_SECONDS
        assert admin.scalar(applier) == before


def test_a_rebuild_does_not_wait_for_a_half_received_transaction(mysqld_factory: MySQLFactory) -> None:
    """CLONE itself stops replication first, and would wait for the rest without limit."""
    source, replica = with_a_big_table(mysqld_factory, "db1", "db2")
    with (
        contextlib.closing(CutConnection(source.server.port)) as connection,
        receiving_through(connection, replica, source),
    ):
        write(source)
    with replica.admin() as admin:
        assert (
            clone_from(admin, source.as_source_of(replica), clear(NOTHING), timeout=DEADLINE_S) is AfterClone.RESTARTS
        )
    assert replica.server.wait_exit() == 16
    replica.server.start()
    assert checksum(replica) == checksum(source)
