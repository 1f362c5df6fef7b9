"""raftctl's sessions leave no trace in the slow log, the error log, or the counters that DBAs alert on."""

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.binlog.unacknowledged import last_file
from raftctl.mysql.connection import session_settings
from raftctl.mysql.connection.errors import StatementTimeout
from raftctl.mysql.observe.files import server_files
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.replication.dump_request import ask_for_binary_log, rotate_binary_log, surely_serves
from tests.support.mysql_members import start_members
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql


@pytest.fixture
def db1(mysqld_factory):
    return start_members(mysqld_factory, "db1")[0]


def counter(conn, name):
    return int(conn.query("SHOW GLOBAL STATUS LIKE %s", (name,))[0]["Value"])


def wait_until_gone(root, session):
    sessions = "SELECT ID FROM performance_schema.processlist WHERE ID = %s"
    wait_until(lambda: not root.query(sessions, (session.thread_id,)), what="the session has ended")


def test_no_probe_is_a_slow_query(db1):
    with db1.root() as root:
        root.execute("SET GLOBAL log_queries_not_using_indexes = ON, GLOBAL long_query_time = 0")
        with db1.admin() as admin:
            before = counter(root, "Slow_queries")
            observe(admin)
            assert counter(root, "Slow_queries") == before
            admin.execute("SET min_examined_row_limit = DEFAULT")
            observe(admin)
            assert counter(root, "Slow_queries") > before


def test_the_controller_logs_in_without_the_privilege_to_keep_out_of_the_slow_log(db1):
    with db1.root() as root:
        root.execute("REVOKE SYSTEM_VARIABLES_ADMIN ON *.* FROM raftctl@localhost")
    with db1.admin() as admin:
        assert admin.scalar("SELECT @@wait_timeout") == session_settings.WAIT_SECONDS


def test_a_session_that_is_closed_is_not_aborted_also_after_an_error(db1):
    with db1.root() as root:
        before = counter(root, "Aborted_clients")
        with db1.admin() as first, db1.admin() as second, pytest.raises(MySQLError):
            second.execute("no statement")
        wait_until_gone(root, first)
        wait_until_gone(root, second)
        assert counter(root, "Aborted_clients") == before


def test_a_statement_that_is_given_up_stops_waiting_for_its_lock(db1):
    with db1.root() as root, db1.root() as holder, db1.root() as waiting:
        holder.execute("DO GET_LOCK('held', 0)")
        with pytest.raises(StatementTimeout):
            waiting.execute("DO GET_LOCK('held', 600)", timeout=0.2)
        wait_until_gone(root, waiting)


def test_a_rehearsal_is_not_aborted_however_much_the_server_would_skip(db1):
    with db1.root() as root:
        root.execute("CREATE TABLE t.wide (v TEXT) ENGINE = BLACKHOLE")
        for _ in range(2000):
            root.execute("INSERT INTO t.wide VALUES ('x')")
        before, asking = counter(root, "Aborted_clients"), db1.root()
        assert surely_serves(asking, observe(root).gtid_executed)
        wait_until_gone(root, asking)
        assert counter(root, "Aborted_clients") == before


@pytest.mark.parametrize("fault", ["purged", "overwritten", "ahead"])
def test_the_quiet_request_misses_no_fault_that_a_real_one_finds(db1, fault):
    with db1.root() as root:
        rotate_binary_log(root)
        has, needed = observe(root).gtid_executed, last_file(files := server_files(root, timeout=30))
        root.execute("CREATE TABLE t.later (n INT PRIMARY KEY)")
        rotate_binary_log(root)
        assert surely_serves(db1.root(), has)
        match fault:
            case "purged":
                wait_until(lambda: not observe(root).readers, what="the end of the dump thread")
                root.execute("PURGE BINARY LOGS TO %s", (last_file(files).name,))
            case "overwritten":
                needed.write_bytes(needed.read_bytes()[:4] + bytes(1000))
            case "ahead":
                has |= GTIDSet.parse(f"{root.scalar('SELECT @@server_uuid')}:9999")
        with pytest.raises(MySQLError):
            ask_for_binary_log(db1.root(), has)
        assert not surely_serves(db1.root(), has)
