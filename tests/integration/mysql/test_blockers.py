"""Client sessions that block a change of primary are ended, and no others."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.accounts import keep_accounts, lock_exactly, remote_users, replication_user
from raftctl.mysql.blockers import end_queries, free_accounts, free_applier, free_writers
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import LockWaitTimeout
from raftctl.mysql.fencing import set_super_read_only, stop_writes
from raftctl.mysql.replication.replica import forget_source, point_to, wait_applied
from tests.support.mysql_members import (
    DEADLINE_S,
    PASSWORD,
    MySQLMember,
    Writers,
    allow_writes,
    executed,
    follow,
    locked_out,
    new_table,
    start_members,
)
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

NAMES = ("db1", "db2")
SOURCES = "SELECT COUNT(*) FROM performance_schema.replication_connection_configuration"
WANTED_TABLE_LOCKS = """
SELECT COUNT(*) FROM performance_schema.metadata_locks WHERE OBJECT_TYPE = 'TABLE' AND LOCK_STATUS = 'PENDING'
"""


@pytest.fixture(scope="module")
def servers(module_mysqld_factory: MySQLFactory) -> list[MySQLMember]:
    return start_members(module_mysqld_factory, *NAMES)


@pytest.fixture
def pair(servers: list[MySQLMember]) -> list[MySQLMember]:
    """A writable server and its replica, with an empty table `t.t`."""
    source, replica = servers
    with source.admin() as conn:
        allow_writes(conn)
    with source.root() as root:
        new_table(root)
    catch_up(replica, source)
    return servers


def reset_accounts(conn: Connection) -> None:
    """Undo what `lock_db1` and `keep_db3` do."""
    keep_accounts(conn, dict.fromkeys(remote_users(dict.fromkeys(NAMES, "")), PASSWORD), timeout=DEADLINE_S)
    lock_exactly(conn, (), known=NAMES, timeout=DEADLINE_S)


def lock_db1(conn: Connection) -> None:
    lock_exactly(conn, ("db1",), known=NAMES, timeout=3.0)


def keep_db3(conn: Connection) -> None:
    keep_accounts(conn, {replication_user(name): PASSWORD for name in (*NAMES, "db3")}, timeout=3.0)


def impatient(member: MySQLMember) -> Connection:
    conn = member.admin()
    conn.timeout = 3.0
    return conn


def catch_up(replica: MySQLMember, source: MySQLMember) -> None:
    with replica.admin() as conn:
        assert wait_applied(conn, GTIDSet.parse(executed(source)), timeout=DEADLINE_S)


@pytest.mark.parametrize("backup", ["LOCK INSTANCE FOR BACKUP", "FLUSH TABLES WITH READ LOCK"])
@pytest.mark.parametrize("statement", [lock_db1, keep_db3])
def test_account_statements_succeed_after_the_blocking_backup_is_ended(
    backup: str, statement: Callable[[Connection], None], pair: list[MySQLMember]
) -> None:
    member, _ = pair
    with member.admin() as conn:
        reset_accounts(conn)
    with member.root() as holder, member.app() as reader, impatient(member) as conn:
        holder.execute(backup)
        with pytest.raises(LockWaitTimeout):
            statement(conn)
        assert conn.is_open, "nothing of the statement is executed later"
        assert locked_out(conn) == frozenset()
        assert free_applier(conn, timeout=DEADLINE_S) == [], "the applier does not wait for the backup"
        assert free_accounts(conn, timeout=DEADLINE_S) == ["root@localhost"]
        statement(conn)
        assert reader.scalar("SELECT 1") == 1
        assert free_accounts(conn, timeout=DEADLINE_S) == []


@pytest.mark.parametrize(
    ("lock", "written"),
    [
        ("FLUSH TABLES WITH READ LOCK", "INSERT INTO t.t (v) VALUES (1)"),
        ("LOCK TABLES t.t READ", "INSERT INTO t.t (v) VALUES (1)"),
        ("SELECT COUNT(*) FROM t.t", "ALTER TABLE t.t ADD COLUMN w INT"),
        ("SELECT * FROM t.t WHERE id = 1 FOR SHARE", "UPDATE t.t SET v = 1 WHERE id = 1"),
    ],
)
def test_only_sessions_that_block_the_applier_are_ended(
    lock: str, written: str, pair: list[MySQLMember], writers: Writers
) -> None:
    source, replica = pair
    writers.write(source, 0).result()
    catch_up(replica, source)
    with replica.root() as holder, replica.app() as reader, replica.admin() as conn:
        reader.execute("BEGIN")
        reader.query("SELECT 1")
        holder.execute("BEGIN")
        holder.execute(lock)
        with source.root() as root:
            root.execute(written)
        everything = GTIDSet.parse(executed(source))
        assert not wait_applied(conn, everything, timeout=1.0)
        ended = wait_until(lambda: free_applier(conn, timeout=DEADLINE_S), what="the applier waits for it")
        assert ended == ["root@localhost"]
        assert wait_applied(conn, everything, timeout=DEADLINE_S)
        assert reader.query("SELECT 1")


def test_a_long_query_is_ended_but_its_session_stays(pair: list[MySQLMember], writers: Writers) -> None:
    member, _ = pair
    writers.write(member, 0).result()
    with member.app() as reader, member.app() as idle, member.admin() as conn:
        idle.execute("BEGIN")
        idle.query("SELECT * FROM t.t")
        query = writers.execute(reader, f"SELECT SLEEP({DEADLINE_S}) FROM t.t")
        with pytest.raises(LockWaitTimeout):
            wait_until(lambda: stop_writes(conn, timeout=DEADLINE_S), what="the query runs")
        assert end_queries(conn, timeout=DEADLINE_S) == ["app@localhost"]
        stop_writes(conn, timeout=DEADLINE_S)
        query.exception(timeout=DEADLINE_S)  # SLEEP answers 1, other queries error 1317
        assert reader.scalar("SELECT 1") == idle.scalar("SELECT 1") == 1


def test_an_open_handler_is_ended_and_a_failed_stop_leaves_no_lock_behind(pair: list[MySQLMember]) -> None:
    member, _ = pair
    locks = "SELECT COUNT(*) FROM performance_schema.metadata_locks WHERE OBJECT_TYPE IN ('GLOBAL', 'COMMIT')"
    with member.app() as handler, member.app() as idle, member.admin() as conn:
        idle.execute("BEGIN")
        idle.query("SELECT * FROM t.t")
        handler.execute("HANDLER t.t OPEN")
        with pytest.raises(LockWaitTimeout):
            stop_writes(conn, timeout=DEADLINE_S)
        assert conn.scalar(locks) == 0
        assert end_queries(conn, timeout=DEADLINE_S) == ["app@localhost"]
        stop_writes(conn, timeout=DEADLINE_S)
        assert (handler.has_hung_up(), idle.has_hung_up()) == (True, False)


def test_readers_stay_when_another_session_blocks_the_applier(pair: list[MySQLMember], writers: Writers) -> None:
    source, replica = pair
    with replica.root() as holder, replica.app() as reader, replica.admin() as conn:
        reader.execute("BEGIN")
        reader.query("SELECT * FROM t.t")
        holder.execute("LOCK TABLES t.t READ")
        writers.write(source, 0).result()
        ended = wait_until(lambda: free_applier(conn, timeout=DEADLINE_S), what="the applier waits for it")
        assert ended == ["root@localhost"]
        assert wait_applied(conn, GTIDSet.parse(executed(source)), timeout=DEADLINE_S)
        assert reader.query("SELECT * FROM t.t") == []


@pytest.mark.parametrize(
    "lock",
    ["LOCK TABLES t.t WRITE", "LOCK TABLES t.t READ", "FLUSH TABLES t.t WITH READ LOCK", "FLUSH TABLES t.t FOR EXPORT"],
)
def test_a_table_lock_does_not_keep_a_server_from_becoming_read_only(lock: str, pair: list[MySQLMember]) -> None:
    member, _ = pair
    with member.root() as holder, member.app() as idle, member.admin() as conn:
        idle.execute("BEGIN")
        idle.query("SELECT * FROM t.t")
        if lock.endswith("WRITE"):
            idle.execute("ROLLBACK")  # otherwise LOCK TABLES would wait for this transaction
        holder.execute(lock)
        assert not is_quiet(conn)
        assert free_writers(conn, timeout=DEADLINE_S) == ["root@localhost"]
        wait_until(lambda: is_quiet(conn), what="it is read-only and quiet")
        assert idle.scalar("SELECT 1") == 1
        assert free_writers(conn, timeout=DEADLINE_S) == []


def is_quiet(conn: Connection) -> bool:
    try:
        stop_writes(conn, timeout=DEADLINE_S)
    except LockWaitTimeout:
        return False
    return True


def test_a_statement_that_only_waits_for_a_transaction_is_ended_and_the_transaction_stays(
    pair: list[MySQLMember], writers: Writers
) -> None:
    member, _ = pair
    with member.app() as idle, member.root() as dba, member.admin() as conn:
        idle.execute("BEGIN")
        idle.query("SELECT * FROM t.t")
        alter = writers.execute(dba, "ALTER TABLE t.t ADD COLUMN w INT")
        # super_read_only must come second: once it is ON, the server refuses the ALTER TABLE
        wait_until(lambda: bool(conn.scalar(WANTED_TABLE_LOCKS)), what="the ALTER TABLE waits")
        assert not set_super_read_only(conn, timeout=DEADLINE_S)
        assert free_writers(conn, timeout=DEADLINE_S) == ["root@localhost"]
        assert alter.exception(timeout=DEADLINE_S) is not None
        assert is_quiet(conn)
        assert dba.scalar("SELECT 1") == idle.scalar("SELECT 1") == 1


def test_a_server_can_change_its_source_during_a_backup(pair: list[MySQLMember]) -> None:
    """The former primary follows a new one, and the new primary removes its channel."""
    source, replica = pair
    with source.root() as backup, source.admin() as conn:
        backup.execute("LOCK INSTANCE FOR BACKUP")
        point_to(conn, source.as_source_of(replica), timeout=DEADLINE_S)
        assert conn.scalar(SOURCES) == 1
        forget_source(conn, timeout=DEADLINE_S)
        assert conn.scalar(SOURCES) == 0
    with replica.root() as backup, replica.admin() as conn:
        backup.execute("LOCK INSTANCE FOR BACKUP")
        assert conn.scalar(SOURCES) == 1
        forget_source(conn, timeout=DEADLINE_S)
        assert conn.scalar(SOURCES) == 0
    follow(replica, source)
