"""What a real mysqld tells of its sessions, and that only an idle one is closed."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pymysql
import pytest

from raftctl.mysql.client_sessions import (
    close_dormant,
    close_if_idle,
    last_session_id,
    lock_holders,
    not_recorded,
    read_sessions,
    writing_threads,
)
from raftctl.mysql.observe.client_usage import users_without_tls
from tests.support.mysql_members import PASSWORD, start_members
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.quick]

INSERT = "INSERT INTO t.t (v) VALUES (1)"
RECORD = "UPDATE performance_schema.setup_consumers SET ENABLED = %s WHERE NAME = 'events_transactions_current'"


@pytest.fixture(scope="module")
def server(module_mysqld_factory):
    return start_members(module_mysqld_factory, "db1")[0]


@pytest.fixture
def admin(server):
    with server.admin() as conn:
        conn.allow_several_statements()
        yield conn


def seen(admin, conn):
    """A thread goes to sleep a moment after its answer."""
    command = "SELECT COMMAND FROM performance_schema.processlist WHERE ID = %s"
    wait_until(lambda: admin.scalar(command, (conn.thread_id,)) == "Sleep", what="the session sleeps")
    return next(one for one in read_sessions(admin) if one.id == conn.thread_id)


@pytest.mark.parametrize(
    ("recorded", "statements", "is_busy", "writes"),
    [
        ("NO", ["BEGIN", INSERT], True, True),
        ("NO", ["BEGIN", INSERT, "COMMIT"], False, False),
        ("YES", [], False, False),
        ("YES", [INSERT], False, False),
        ("YES", [f"PREPARE one FROM '{INSERT}'"], False, False),
        ("YES", ["BEGIN"], True, False),
        ("YES", ["BEGIN", INSERT], True, True),
        ("YES", ["BEGIN", INSERT, "ROLLBACK"], False, False),
        ("YES", ["SET autocommit = 0", "SELECT * FROM t.t"], True, False),
        ("YES", ["SET autocommit = 0", INSERT, "COMMIT", "SELECT 1"], False, False),
        ("YES", ["LOCK TABLES t.t WRITE"], True, True),
    ],
)
def test_a_session_is_closed_only_outside_a_transaction(server, admin, recorded, statements, is_busy, writes):
    with server.root() as root:
        root.execute(RECORD, (recorded,))
    with server.app() as app:
        for statement in statements:
            app.execute(statement)
        found = seen(admin, app)
        assert (found.is_client, found.busy_seconds is not None, found.writes) == (True, is_busy, writes)
        assert close_if_idle(admin, found, within=60.0, after_ping=False) is app.has_hung_up() is (not is_busy)


def test_neither_a_stale_look_nor_a_ping_is_followed_by_a_kill(server, admin):
    with server.app() as app:
        assert last_session_id(admin) == app.thread_id
        assert not close_if_idle(admin, seen(admin, app), within=0.0, after_ping=True)
        app._session.ping(reconnect=False)
        assert not close_if_idle(admin, seen(admin, app), within=60.0, after_ping=False)
        assert close_if_idle(admin, seen(admin, app), within=60.0, after_ping=True)


@pytest.mark.parametrize(
    ("table", "name"),
    [
        ("consumers", "thread_instrumentation"),
        ("consumers", "events_transactions_current"),
        ("consumers", "events_statements_current"),
        ("instruments", "transaction"),
        ("instruments", "statement/abstract/new_packet"),
        ("instruments", "statement/com/Ping"),
    ],
)
def test_each_switch_that_hides_a_begin_or_a_ping_is_named(server, admin, table, name):
    def spares_both():
        with server.app() as begun, server.app() as pinged:
            begun.execute("BEGIN")
            pinged._session.ping(reconnect=False)
            return not any(
                close_if_idle(admin, seen(admin, one), within=60.0, after_ping=False) for one in (begun, pinged)
            )

    switch = f"UPDATE performance_schema.setup_{table} SET ENABLED = %s WHERE NAME = %s"
    assert (not_recorded(admin), spares_both()) == ((), True)
    with server.root() as root:
        root.execute(switch, ("NO", name))
        try:
            assert (not_recorded(admin), spares_both()) == ((name,), False)
        finally:
            root.execute(switch, ("YES", name))


@pytest.mark.parametrize("statements", [["BEGIN"], ["SET timestamp = 1000", "BEGIN", INSERT]])
def test_dormant_sessions_are_closed_up_to_one_that_has_woken_up(server, admin, statements):
    with server.app() as first, server.app() as second:
        wait_until(lambda: seen(admin, second).is_dormant, what="a second without a statement")
        both = [seen(admin, first), seen(admin, second)]
        for statement in statements:
            second.execute(statement)
        assert not seen(admin, second).is_dormant
        assert not close_dormant(admin, both, within=60.0)
        assert (first.has_hung_up(), second.has_hung_up()) == (True, False)


def test_a_schema_change_counts_once_it_works(server, admin):
    def changes():
        return [one.id for one in read_sessions(admin) if one.changes_schema]

    with server.app() as app, ThreadPoolExecutor(1) as thread:
        thread.submit(app.execute, "CREATE TABLE t.slow AS SELECT SLEEP(60) AS v")
        assert wait_until(changes, what="the schema change") == [app.thread_id]
        admin.execute("KILL %s", (app.thread_id,))


@pytest.mark.parametrize(
    ("statements", "has_written"),
    [
        (["SELECT v FROM t.t GROUP BY v"], False),
        (["START TRANSACTION WITH CONSISTENT SNAPSHOT", "SAVEPOINT one", "SELECT * FROM t.t"], False),
        (["LOCK TABLES t.t READ"], False),
        (["CREATE TEMPORARY TABLE t.own (v INT)", "BEGIN", "INSERT INTO t.own VALUES (1)"], False),
        ([INSERT, "SELECT 1"], True),
        (["BEGIN", INSERT], True),
        (["BEGIN", "SELECT * FROM t.t FOR UPDATE"], True),
    ],
)
def test_readers_and_backups_do_not_count_as_writers(server, admin, statements, has_written):
    with server.app() as app:
        for statement in statements:
            app.execute(statement)
        assert (seen(admin, app).thread in writing_threads(admin)) is has_written


def test_a_session_that_waits_for_a_named_lock_comes_before_its_holder(server, admin):
    with server.app() as holder, server.app() as waiter, ThreadPoolExecutor(1) as thread:
        threads = [seen(admin, one).thread for one in (waiter, holder)]
        holder.execute("DO GET_LOCK('job', 0)")
        thread.submit(waiter.execute, "DO GET_LOCK('job', 30)")
        wait_until(lambda: len(lock_holders(admin)) == 2, what="the second session waits")
        assert lock_holders(admin) == threads
        holder.execute("DO RELEASE_ALL_LOCKS()")


def test_only_a_client_without_tls_is_named(server, admin):
    login = {"host": server.server.address, "port": server.server.port, "user": "app", "password": PASSWORD.reveal()}
    with server.root() as root, server.app(), pymysql.connect(**login, ssl={"verify_mode": "none"}):
        assert users_without_tls(admin) == ()
        with pymysql.connect(**login, ssl_disabled=True):
            wait_until(lambda: users_without_tls(admin) == users_without_tls(root) == ("app",), what="it is named")
