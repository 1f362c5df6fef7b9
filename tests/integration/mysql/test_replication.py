"""Receiving, applying and changing the source (rules R3 and R5)."""

from __future__ import annotations

from dataclasses import replace

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.mysql.connection.errors import NotApplied, StatementTimeout
from raftctl.mysql.connection.sessions import WATCHER, end_own_sessions
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.replication.existing_setup import set_source
from raftctl.mysql.replication.replica import (
    HEARTBEAT_SECONDS,
    applier_state,
    forget_source,
    point_to,
    receiver_state,
    start_applier,
    start_receiver,
    stop_receiver,
    stop_replica,
    unapplied,
    wait_applied,
)
from raftctl.secret import Secret
from tests.support.mysql_members import (
    DEADLINE_S,
    MySQLMember,
    Writers,
    follow,
    start_members,
    values,
    wait_receiving,
    wait_until_alone,
)
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.quick]


def executed(member: MySQLMember) -> GTIDSet:
    with member.admin() as admin:
        return observe(admin).gtid_executed


def catch_up(replica: Connection, source: MySQLMember) -> None:
    assert wait_applied(replica, executed(source), timeout=DEADLINE_S)


def test_an_earlier_start_does_not_undo_stop_receiver(mysqld_factory: MySQLFactory) -> None:
    """A START REPLICA that was sent to a frozen mysqld must not run after the proof."""
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    with db2.admin() as abandoned, db2.admin() as monitor, db2.admin() as conn:
        stop_replica(conn, timeout=DEADLINE_S)
        db2.server.freeze()
        with pytest.raises(StatementTimeout):
            abandoned.execute("START REPLICA IO_THREAD", timeout=0.05)
        db2.server.thaw()

        stop_receiver(conn, spare=[monitor.thread_id], timeout=DEADLINE_S)

        sessions = conn.query("SELECT ID AS id FROM performance_schema.processlist WHERE USER = 'raftctl'")
        assert {row["id"] for row in sessions} == {conn.thread_id, monitor.thread_id}
        assert receiver_state(monitor) == "OFF"
        promised = observe(conn).holds
        with db1.app() as app:
            app.execute("INSERT INTO t.t (v) VALUES (1)")
        assert observe(monitor).holds == promised


def test_sessions_that_only_watch_are_no_reason_to_stop_again(standing: MySQLMember) -> None:
    """Those of the watchdog, for example. Without them, `stop_receiving` has no reason to expect a late start."""
    with standing.root() as root:
        wait_until_alone(root)
    with standing.admin() as conn, connect(replace(conn.endpoint, program=WATCHER)) as watcher:
        assert not end_own_sessions(conn, spare=(), timeout=DEADLINE_S)
        assert not watcher.has_hung_up()
        with standing.admin() as other:
            assert end_own_sessions(conn, spare=(), timeout=DEADLINE_S)
            assert other.has_hung_up()
        assert not watcher.has_hung_up()


def test_the_applier_continues_without_the_receiver(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    with db2.admin() as conn:
        writers.write(db1, 1).result()
        stop_receiver(conn, spare=[], timeout=DEADLINE_S)
        stop_receiver(conn, spare=[], timeout=DEADLINE_S)
        assert applier_state(conn) == "ON"
        writers.write(db1, 2).result()
        assert not wait_applied(conn, executed(db1), timeout=0.1)
        start_receiver(conn, timeout=DEADLINE_S)
        wait_receiving(conn)
        assert wait_applied(conn, executed(db1), timeout=DEADLINE_S)
    assert values(db2) == [1, 2]


def test_waiting_for_a_stopped_applier_reports_its_error(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    with db2.root() as root, db2.admin() as conn:
        catch_up(conn, db1)
        root.execute("SET GLOBAL super_read_only = OFF")
        root.execute("SET SESSION sql_log_bin = 0")
        root.execute("DROP TABLE t.t")
        writers.write(db1, 1).result()
        with pytest.raises(MySQLError, match=r"applier has stopped: .*t\.t"):
            wait_applied(conn, executed(db1), timeout=DEADLINE_S)


def test_received_transactions_are_applied_before_the_source_changes(
    mysqld_factory: MySQLFactory, writers: Writers
) -> None:
    """Rule R5: the source changes only after everything received is applied."""
    db1, db2, db3 = start_members(mysqld_factory, "db1", "db2", "db3")
    with db2.admin() as admin:
        catch_up(admin, db1)
    with db3.admin() as conn:
        catch_up(conn, db1)
        conn.execute("STOP REPLICA SQL_THREAD")
        writers.write(db1, 1).result()
        wait_until(lambda: unapplied(conn).count() == 1, what="db3 to receive the row")

        with pytest.raises(NotApplied, match="1 received transactions"):
            point_to(conn, db2.as_source_of(db3), timeout=DEADLINE_S)
        with pytest.raises(NotApplied):
            forget_source(conn, timeout=DEADLINE_S)
        assert unapplied(conn).count() == 1

        start_applier(conn, timeout=DEADLINE_S)
        catch_up(conn, db1)
        for source in (db2, db1, db2):
            point_to(conn, source.as_source_of(db3), timeout=DEADLINE_S)
            assert applier_state(conn) == "ON", "only the address changes, so the applier is left running"
        start_receiver(conn, timeout=DEADLINE_S)
        wait_receiving(conn)
        channel = observe(conn).channel
        assert channel is not None
        assert channel.source_port == db2.server.port
    assert values(db3) == [1]


@pytest.mark.parametrize("primary_lives", [True, False])
def test_an_undo_applies_what_its_dead_primary_cannot_send_again(
    mysqld_factory: MySQLFactory, writers: Writers, primary_lives: bool
) -> None:
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    with db2.admin() as conn:
        catch_up(conn, db1)
        conn.execute("STOP REPLICA SQL_THREAD")
        writers.write(db1, 1).result()
        wait_until(lambda: unapplied(conn).count() == 1, what="db2 to receive the row")
    with connect(Endpoint(user="root", password=Secret(""), unix_socket=str(db2.server.socket))) as conn:
        set_source(conn, None, lambda: executed(db1) if primary_lives else GTIDSet())
        assert observe(conn).channel is None
    assert values(db2) == ([] if primary_lives else [1])


def test_other_replication_options_are_replaced(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    """Somebody may have configured an adopted replica with file and position."""
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    with db2.admin() as conn:
        catch_up(conn, db1)
        stop_replica(conn, timeout=DEADLINE_S)
        conn.execute("CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 0, SOURCE_HEARTBEAT_PERIOD = 30")
    follow(db2, db1)
    with db2.admin() as conn:
        row = conn.query("SELECT * FROM performance_schema.replication_connection_configuration")[0]
        assert (row["AUTO_POSITION"], row["HEARTBEAT_INTERVAL"], row["SSL_ALLOWED"]) == ("1", HEARTBEAT_SECONDS, "YES")
        writers.write(db1, 1).result()
        catch_up(conn, db1)


def test_a_promoted_server_has_no_replication_channel(mysqld_factory: MySQLFactory) -> None:
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    with db2.admin() as conn:
        catch_up(conn, db1)
        forget_source(conn, timeout=DEADLINE_S)
        assert observe(conn).channel is None
        assert not observe(conn).gtid_received
        assert (receiver_state(conn), applier_state(conn)) == ("OFF", "OFF")
        with pytest.raises(MySQLError):
            start_receiver(conn, timeout=DEADLINE_S)
        forget_source(conn, timeout=DEADLINE_S)


def test_received_transactions_survive_a_crash(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    """Rule R2: an acknowledged transaction must survive the replica's restart."""
    db1, db2 = start_members(mysqld_factory, "db1", "db2", required_acks=1)
    with db2.admin() as conn:
        catch_up(conn, db1)
        conn.execute("STOP REPLICA SQL_THREAD")
    writers.write(db1, 1).result()
    db2.server.restart()
    with db2.admin() as conn:
        after = observe(conn)
        assert executed(db1) <= after.holds
        assert not executed(db1) <= after.gtid_executed
        start_applier(conn, timeout=DEADLINE_S)
        catch_up(conn, db1)
    assert values(db2) == [1]
