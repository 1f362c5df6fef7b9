"""Cutting unacknowledged transactions off real servers: InnoDB rolls back exactly what is cut."""

from __future__ import annotations

import subprocess
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import HostError
from raftctl.mysql.binlog import unacknowledged
from raftctl.mysql.binlog.events import EMPTY_TRANSACTION
from raftctl.mysql.binlog.reader import open_binlog
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.observe.files import ServerFiles, server_files
from raftctl.mysql.observe.probe import parse_owned
from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.builders.binlog_files import held
from tests.support.mysql_members import (
    DEADLINE_S,
    MySQLMember,
    allow_writes,
    executed,
    follow,
    start_members,
    values,
    wait_for_acks,
)
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

WRITERS = 16

# Statements that run when the server dies, a query that shows whether they were undone, and its expected row count.
STATEMENTS = {
    "create-table": ("CREATE TABLE t.new (id INT PRIMARY KEY)", "SHOW TABLES FROM t LIKE 'new'", 0),
    "create-select": ("CREATE TABLE t.new SELECT * FROM t.t", "SHOW TABLES FROM t LIKE 'new'", 0),
    "alter-instant": ("ALTER TABLE t.t ADD w INT, ALGORITHM=INSTANT", "SHOW COLUMNS FROM t.t LIKE 'w'", 0),
    "alter-copy": ("ALTER TABLE t.t ADD w INT, ALGORITHM=COPY", "SHOW COLUMNS FROM t.t LIKE 'w'", 0),
    "truncate": ("TRUNCATE TABLE t.t", "SELECT * FROM t.t LIMIT 1", 1),
    "drop-table": ("DROP TABLE t.t", "SHOW TABLES FROM t LIKE 't'", 1),
    "create-database": ("CREATE DATABASE other", "SHOW DATABASES LIKE 'other'", 0),
    "create-user": ("CREATE USER other", "SELECT 1 FROM mysql.user WHERE user = 'other'", 0),
    "empty": (EMPTY_TRANSACTION, "SELECT 1 FROM t.t LIMIT 1", 1),  # raftctl writes one when commits wait for long
    "big-transaction": ("UPDATE t.t SET v = v + 1000", "SELECT 1 FROM t.t WHERE v >= 1000 LIMIT 1", 0),
}


class Clients:
    """Sessions whose statements do not return until the server dies."""

    def __init__(self, count: int) -> None:
        self._threads = ThreadPoolExecutor(max_workers=count)
        self._connections: list[Connection] = []

    def run(self, member: MySQLMember, sql: str) -> Future[int]:
        conn = member.root()
        self._connections.append(conn)
        return self._threads.submit(conn.execute, sql, timeout=10 * DEADLINE_S)

    def close(self) -> None:
        self._threads.shutdown(wait=True)


def written(member: MySQLMember) -> GTIDSet:
    """Return what is in the binary log, or about to be."""
    with member.admin() as admin:
        return parse_owned(admin.scalar("SELECT @@GLOBAL.gtid_owned")) | GTIDSet.parse(executed(member))


def files_of(member: MySQLMember) -> ServerFiles:
    with member.admin() as admin:
        files = server_files(admin, timeout=DEADLINE_S)
    assert files is not None
    return files


def source_without_replicas(make: MySQLFactory) -> tuple[MySQLMember, GTIDSet, ServerFiles]:
    """Return a primary whose commits now wait, its transactions so far, and its files."""
    member = server_with_rows(make)
    with member.admin() as admin:
        wait_for_acks(admin, 1)
    return member, GTIDSet.parse(executed(member)), files_of(member)


def server_with_rows(make: MySQLFactory) -> MySQLMember:
    (member,) = start_members(make, "db1")
    with member.root() as root:
        root.execute("INSERT INTO t.t (v) VALUES (1), (2), (3)")
    return member


def crash_with(member: MySQLMember, statements: list[str], kept: GTIDSet) -> GTIDSet:
    """Kill the server while each statement waits for its acknowledgement.

    Return the unacknowledged transactions."""
    files, clients = files_of(member), Clients(len(statements))
    answers = [clients.run(member, sql) for sql in statements]
    lacking = wait_until(
        lambda: (extra := written(member) - kept).count() >= len(statements) and extra, what="all wait", timeout=30
    )
    wait_until(lambda: lacking <= held(files), what="all are in the binary log")
    member.server.kill()
    clients.close()
    assert all(answer.exception() is not None for answer in answers)
    return lacking


def cut(files: ServerFiles, keep: GTIDSet, directory: Path) -> unacknowledged.Cut:
    with unacknowledged.held_down(files), unacknowledged.last_binlog(files) as binlog:
        plan = unacknowledged.plan_cut(binlog, keep)
        unacknowledged.apply(binlog, plan, files, unacknowledged.save(binlog, plan, directory))
        return plan


def reason_for_no_cut(files: ServerFiles, keep: GTIDSet) -> unacknowledged.NotCutReason:
    with pytest.raises(unacknowledged.NotCut) as caught, unacknowledged.last_binlog(files) as binlog:
        unacknowledged.plan_cut(binlog, keep)
    return caught.value.reason


def test_inserts_of_many_sessions_are_cut(mysqld_factory: MySQLFactory, tmp_path: Path) -> None:
    member, kept, files = source_without_replicas(mysqld_factory)
    lacking = crash_with(member, [f"INSERT INTO t.t (v) VALUES ({100 + n})" for n in range(WRITERS)], kept)
    plan = cut(files, kept, tmp_path)
    assert plan.gtids == lacking
    member.server.start()
    assert GTIDSet.parse(executed(member)) == kept
    assert values(member) == [1, 2, 3]


@pytest.fixture(scope="module")
def cut_often(module_mysqld_factory: MySQLFactory) -> MySQLMember:
    """A server that is as before after each cut."""
    return server_with_rows(module_mysqld_factory)


@pytest.mark.parametrize("name", STATEMENTS)
def test_a_running_statement_of_each_kind_is_cut(cut_often: MySQLMember, tmp_path: Path, name: str) -> None:
    sql, question, rows = STATEMENTS[name]
    member = cut_often
    with member.admin() as admin:
        allow_writes(admin)
        wait_for_acks(admin, 1)
    kept, files = GTIDSet.parse(executed(member)), files_of(member)
    # A waiting CREATE USER blocks all logins, so read the file: everything new in it is waiting.
    last = unacknowledged.last_file(files)
    before = last.stat().st_size
    clients = Clients(1)
    answer = clients.run(member, sql)
    wait_until(lambda: last.stat().st_size > before, what="it is in the binary log", timeout=30)
    member.server.kill()
    clients.close()
    assert answer.exception() is not None
    plan = cut(files, kept, tmp_path)
    assert plan.gtids.count() == 1
    member.server.start()
    assert GTIDSet.parse(executed(member)) == kept
    with member.root() as root:
        assert len(root.query(question)) == rows


def test_only_missing_transactions_are_cut_and_the_server_replicates(
    mysqld_factory: MySQLFactory, distribution: MySQLDistribution, tmp_path: Path
) -> None:
    """The new primary has the first waiting transaction, and accepts new writes."""
    old, new = start_members(mysqld_factory, "db1", "db2")
    with old.admin() as admin:
        wait_for_acks(admin, 2)  # there is only one replica, so every commit waits
    shared = GTIDSet.parse(executed(old))
    wait_until(lambda: shared <= GTIDSet.parse(executed(new)), what="the replica to catch up")
    clients = Clients(WRITERS + 1)
    clients.run(old, "INSERT INTO t.t (v) VALUES (1)")
    wait_until(lambda: values(new) == [1], what="the new primary to have the first transaction")
    with new.root() as root:
        root.execute("STOP REPLICA")
        root.execute("RESET REPLICA ALL")
    for n in range(WRITERS):
        clients.run(old, f"INSERT INTO t.t (v) VALUES ({100 + n})")
    files = files_of(old)
    wait_until(lambda: (held(files) - shared).count() == WRITERS + 1, what="all are in the binary log")
    old_uuid = (old.server.datadir / "auto.cnf").read_text()
    old.server.kill()
    clients.close()
    with new.admin() as admin:
        allow_writes(admin)
    with new.root() as root:
        root.execute("INSERT INTO t.t (v) VALUES (2)")

    plan = cut(files, GTIDSet.parse(executed(new)), tmp_path)
    assert plan.gtids.count() == WRITERS
    old.server.start()
    follow(old, new)
    wait_until(lambda: values(old) == [1, 2], what="the old primary to catch up")
    assert GTIDSet.parse(executed(old)) == GTIDSet.parse(executed(new))
    assert (old.server.datadir / "auto.cnf").read_text() != old_uuid

    (saved,) = tmp_path.iterdir()
    assert_mysqlbinlog_reads(distribution, saved, plan.gtids)


def assert_mysqlbinlog_reads(distribution: MySQLDistribution, saved: Path, gtids: GTIDSet) -> None:
    argv = [*distribution.client_argv[:-1], str(Path(distribution.client_argv[-1]).with_name("mysqlbinlog"))]
    if not Path(argv[-1]).exists():
        return  # a client package may lack mysqlbinlog; other tests let the server read the file
    done = subprocess.run([*argv, str(saved)], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done
    told = [line.split("'")[1] for line in done.stdout.splitlines() if "SET @@SESSION.GTID_NEXT= '" in line]
    assert GTIDSet.parse(",".join(gtid for gtid in told if gtid != "AUTOMATIC")) == gtids


def test_a_commit_that_innodb_finished_is_found_after_the_start(mysqld_factory: MySQLFactory, tmp_path: Path) -> None:
    """Cutting does not undo it, but its GTID is still there, so the member is rebuilt."""
    (member,) = start_members(mysqld_factory, "db1")
    kept = GTIDSet.parse(executed(member))
    files = files_of(member)
    with member.root() as root:
        root.execute("INSERT INTO t.t (v) VALUES (1)")
    finished = GTIDSet.parse(executed(member)) - kept
    member.server.kill()
    assert cut(files, kept, tmp_path).gtids == finished
    member.server.start()
    if values(member):
        assert finished <= GTIDSet.parse(executed(member))


def test_a_running_servers_binary_log_is_not_cut(mysqld_factory: MySQLFactory) -> None:
    (member,) = start_members(mysqld_factory, "db1")
    with pytest.raises(HostError, match="a running mysqld uses"), unacknowledged.held_down(files_of(member)):
        pass
    member.server.restart()


def test_after_a_clean_shutdown_nothing_is_cut(mysqld_factory: MySQLFactory) -> None:
    (member,) = start_members(mysqld_factory, "db1")
    files = files_of(member)
    with member.root() as root:
        root.execute("SHUTDOWN")
    member.server.wait_exit()
    assert reason_for_no_cut(files, GTIDSet()) is unacknowledged.NotCutReason.CLEAN_SHUTDOWN


def test_transactions_that_a_start_committed_are_in_an_older_file(mysqld_factory: MySQLFactory) -> None:
    member, kept, files = source_without_replicas(mysqld_factory)
    crash_with(member, ["INSERT INTO t.t (v) VALUES (9)"], kept)
    member.server.start()
    member.server.kill()
    assert reason_for_no_cut(files, kept) is unacknowledged.NotCutReason.OLDER_FILE


def test_writes_outside_of_innodb_are_not_cut(mysqld_factory: MySQLFactory) -> None:
    (member,) = start_members(mysqld_factory, "db1")
    kept = GTIDSet.parse(executed(member))
    files = files_of(member)
    with member.root() as root:
        root.execute("CREATE TABLE t.old (v INT) ENGINE=MyISAM")
        root.execute("INSERT INTO t.old VALUES (1)")
    member.server.kill()
    assert reason_for_no_cut(files, kept) is unacknowledged.NotCutReason.NOT_TRANSACTIONAL


def test_the_parser_finds_exactly_the_executed_transactions(mysqld_factory: MySQLFactory, tmp_path: Path) -> None:
    """Compare the parser with the server, then cut one file at many places.

    The statements are of all kinds, in rotated files, with tagged GTIDs, compression, with and without checksums, and
    from many sessions."""
    (member,) = start_members(mysqld_factory, "db1")
    files = files_of(member)
    with member.root() as root:
        tags = tuple(map(int, str(root.scalar("SELECT VERSION()")).split("-")[0].split("."))) >= (8, 3, 0)
        for checksum in ("CRC32", "NONE", "CRC32"):
            root.execute(f"SET GLOBAL binlog_checksum = {checksum}")  # rotates
            write_everything(root, tagged=tags)
            assert read_last(files) == GTIDSet.parse(executed(member))
        root.execute("FLUSH BINARY LOGS")
        assert read_last(files) == GTIDSet.parse(executed(member))
        write_everything(root, tagged=tags)
    with ThreadPoolExecutor(WRITERS) as sessions:
        for _ in range(WRITERS):
            sessions.submit(insert_often, member)
    wanted = GTIDSet.parse(executed(member))
    assert read_last(files) == wanted
    member.server.kill()
    contents = unacknowledged.last_file(files).read_bytes()
    check_every_cut(contents, tmp_path / "short")


def write_everything(root: Connection, *, tagged: bool) -> None:
    for sql in (
        "CREATE TABLE t.a (id INT PRIMARY KEY AUTO_INCREMENT, text LONGTEXT)",
        "INSERT INTO t.a (text) VALUES (REPEAT('x', 100000)), ('y')",
        "SET SESSION binlog_transaction_compression = ON",
        "INSERT INTO t.a (text) SELECT text FROM t.a",
        "SET SESSION binlog_transaction_compression = OFF",
        *(("SET gtid_next = 'AUTOMATIC:tag_1'",) if tagged else ()),
        "UPDATE t.a SET text = id",
        "ALTER TABLE t.a ADD b INT",
        "SET gtid_next = 'AUTOMATIC'",
        "CREATE USER someone",
        "DROP USER someone",
        "XA START 'x'",
        "INSERT INTO t.a (text) VALUES ('z')",
        "XA END 'x'",
        "XA PREPARE 'x'",
        "XA COMMIT 'x'",
        "ANALYZE TABLE t.a",
        "DROP TABLE t.a",
    ):
        root.execute(sql)


def insert_often(member: MySQLMember) -> None:
    with member.root() as root:
        for n in range(20):
            root.execute(f"INSERT INTO t.t (v) VALUES ({n})")


def read_last(files: ServerFiles) -> GTIDSet:
    with open_binlog(unacknowledged.last_file(files)) as binlog:
        for found in binlog.transactions():
            assert binlog.last_event(found), found
    return held(files)


def check_every_cut(contents: bytes, path: Path) -> None:
    path.write_bytes(contents)
    with open_binlog(path) as binlog:
        transactions = list(binlog.transactions())
    begin, end = transactions[-40].offset, transactions[-1].end
    for length in range(begin, end, 7):
        path.write_bytes(contents[:length])
        with open_binlog(path) as binlog:
            assert list(binlog.transactions()) == [t for t in transactions if t.end <= length]
