"""The comparison of rows, on three replicating servers without controllers."""

from __future__ import annotations

import contextlib
import dataclasses
import threading
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftctl.checksum import table
from raftctl.checksum.limits import STATEMENT_SECONDS, Limits
from raftctl.checksum.members import Members, Roles
from raftctl.checksum.report import KeyRange, Report
from raftctl.checksum.run import compare
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import RaftctlError
from raftctl.mysql.checksum import Order, Reader, TooMuch, prepare
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.variables import gtid_executed
from raftctl.mysql.table_definitions import TableName, definition
from tests.support.mysql_members import MySQLMember, start_members
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

PATIENT = Limits(statement_seconds=30.0, lag_seconds=60.0)
PLAIN = "CREATE TABLE a (id INT PRIMARY KEY, v INT NOT NULL DEFAULT 0, w INT NOT NULL DEFAULT 0)"


def numbers(last: int) -> str:
    return f"(WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < {last}) SELECT n FROM s) AS s"


def filled(rows: int) -> tuple[str, str]:
    return PLAIN, f"INSERT INTO a (id) SELECT n FROM {numbers(rows)}"


@dataclasses.dataclass
class Servers:
    """db1 is the primary. Tests use the database `t`."""

    all: dict[str, MySQLMember]
    roles: Roles = dataclasses.field(default_factory=lambda: Roles("db1"))

    def session(self, name: str) -> Connection:
        conn = self.all[name].root()
        conn.execute("SET sql_mode = 'ALLOW_INVALID_DATES', cte_max_recursion_depth = 1000000")
        conn.execute("USE t")
        return conn

    def on(self, name: str, *statements: str) -> None:
        with self.session(name) as conn:
            for sql in statements:
                conn.execute(sql)

    def everywhere(self, *statements: str) -> None:
        self.on("db1", *statements)
        with self.all["db1"].root() as conn:
            written = str(gtid_executed(conn))
        for member in self.all.values():
            with member.root() as conn:
                assert conn.scalar("SELECT WAIT_FOR_EXECUTED_GTID_SET(%s, 50)", (written,)) == 0

    def only_on(self, name: str, *statements: str) -> None:
        self.on(name, "SET sql_log_bin = 0", *statements)

    def members(self, limits: Limits = PATIENT) -> Members:
        return Members(list(self.all), lambda name: self.all[name].root(), lambda: self.roles, limits)

    def compare(self, limits: Limits = PATIENT, meanwhile: Callable[[], object] | None = None) -> Report:
        """`meanwhile` is called once, after the first range."""
        calls = [lambda: None, meanwhile] if meanwhile else []
        return compare(self.members(limits), ["t"], lambda *_: calls and calls.pop(0)())

    @contextlib.contextmanager
    def repeating(self, *statements: str) -> Iterator[None]:
        stop = threading.Event()

        def write() -> None:
            with self.session("db1") as conn:
                while not stop.wait(0.002):
                    for sql in statements:
                        conn.execute(sql)

        with ThreadPoolExecutor() as pool:
            writing = pool.submit(write)
            try:
                yield
            finally:
                stop.set()
            writing.result()

    def delay(self, name: str, seconds: int) -> None:
        self.on(
            name, "STOP REPLICA SQL_THREAD", f"CHANGE REPLICATION SOURCE TO SOURCE_DELAY={seconds}", "START REPLICA"
        )


@pytest.fixture(scope="module")
def started(module_mysqld_factory: MySQLFactory) -> dict[str, MySQLMember]:
    members = start_members(module_mysqld_factory, "db1", "db2", "db3")
    for member in members:
        with member.root() as root:
            root.execute("SET GLOBAL super_read_only = OFF")
    found = {member.name: member for member in members}
    Servers(found).everywhere()
    return found


@pytest.fixture
def servers(started: dict[str, MySQLMember]) -> Servers:
    made = Servers(started)
    made.delay("db3", 0)
    made.everywhere("DROP DATABASE t", "CREATE DATABASE t")
    return made


@pytest.fixture
def small_ranges(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(table, "RANGE_ROWS_MAX", 2)


def found(report: Report) -> set[tuple[object, ...]]:
    assert report.unsettled == ()
    return {(one.member, one.table, one.kind, *one.keys) for one in report.differences}


def gaps(report: Report) -> list[tuple[object, ...]]:
    return [(gap.reason, gap.member, gap.table) for gap in report.unsettled]


# --- what is found ---------------------------------------------------------------------------------------------------

NEARLY_EQUAL = [
    ("VARCHAR(9)", "NULL", "''"),
    ("VARCHAR(9)", "NULL", "'N'"),
    ("VARCHAR(9) COLLATE latin1_swedish_ci", "'a'", "'A'"),
    ("VARCHAR(9) COLLATE utf8mb4_general_ci", "'a'", "'a '"),
    ("TEXT CHARSET utf16", "'é'", "'e'"),
    ("CHAR(3) CHARSET gbk", "'中'", "'文'"),
    ("VARBINARY(9)", "X'FF'", "X'FE'"),
    ("INT", "NULL", "0"),
    ("BIGINT UNSIGNED", "18446744073709551615", "18446744073709551614"),
    ("DECIMAL(65, 30)", f"{'9' * 35}.{'0' * 29}1", "9" * 35),
    ("FLOAT", "1.0000001", "1.0000002"),
    ("DOUBLE", "0.3e0", "0.1e0 + 0.2e0"),
    ("BIT(64)", "X'FFFFFFFFFFFFFFFF'", "X'FFFFFFFFFFFFFFFE'"),
    ("ENUM('', 'a')", "0", "1"),
    (f"SET({', '.join(repr(f's{n}') for n in range(64))})", "'s63'", "'s0,s63'"),
    ("TIMESTAMP(6)", "'2020-01-01 00:00:00.000001'", "'2020-01-01'"),
    ("DATE", "NULL", "'0000-00-00'"),
    ("TIME(6)", "'-00:00:00.000001'", "'00:00:00.000001'"),
    ("JSON", "NULL", "'null'"),
    ("JSON", "'[1]'", """'["1"]'"""),
    ("GEOMETRY", "POINT(1, 2)", "ST_SRID(POINT(1, 2), 3857)"),
    ("INT INVISIBLE", "1", "2"),
    ("LONGBLOB", "REPEAT('a', 2000000)", "CONCAT(REPEAT('a', 1999999), 'b')"),
]


@contextlib.contextmanager
def packets_of(servers: Servers, size: int) -> Iterator[None]:
    try:
        for name in servers.all:
            servers.on(name, f"SET GLOBAL max_allowed_packet = {size}")
        yield
    finally:
        for name in servers.all:
            servers.on(name, "SET GLOBAL max_allowed_packet = DEFAULT")


def test_the_smallest_difference_of_each_type_is_found(servers: Servers) -> None:
    with servers.session("db1") as conn:
        has_vectors = not conn.scalar("SELECT VERSION()").startswith("8.")
    cases = list(enumerate(NEARLY_EQUAL + [("VECTOR(1)", "TO_VECTOR('[1]')", "TO_VECTOR('[2]')")] * has_vectors))
    servers.everywhere(
        f"CREATE TABLE a (id INT PRIMARY KEY, {', '.join(f'c{n} {kind}' for n, (kind, _, _) in cases)})",
        *(f"INSERT INTO a (id, c{n}) VALUES ({n}, {value})" for n, (_, value, _) in cases),
    )
    assert servers.compare().result == "equal"
    servers.only_on("db2", *(f"UPDATE a SET c{n} = {value} WHERE id = {n}" for n, (_, _, value) in cases))
    with packets_of(servers, 1 << 20):
        [one] = servers.compare().differences
    assert (one.member, one.columns, one.rows) == ("db2", tuple(f"c{n}" for n, _ in cases), len(cases))


def test_text_that_has_moved_to_the_next_column_is_found(servers: Servers) -> None:
    servers.everywhere(
        "CREATE TABLE a (id INT PRIMARY KEY, l VARCHAR(9), r VARCHAR(9))", "INSERT INTO a VALUES (1, 'a,:b', 'c')"
    )
    servers.only_on("db2", "UPDATE a SET l = 'a', r = 'b,:c'")
    assert [(one.member, one.columns) for one in servers.compare().differences] == [("db2", ("l", "r"))]


def test_a_document_that_mysql_truncates_is_unsettled_and_the_rest_is_compared(servers: Servers) -> None:
    rows = "(1, '1'), (2, JSON_ARRAY(REPEAT('a', 2000000))), (3, '1')"
    servers.everywhere("CREATE TABLE a (id INT PRIMARY KEY, j JSON)", f"INSERT INTO a VALUES {rows}")
    with packets_of(servers, 1 << 20):
        report = servers.compare(Limits(30.0, 2.0))
    assert (report.rows, [gap.range for gap in report.unsettled]) == (2, [KeyRange("id = 1", "id = 2")])


KEYS = {
    "BIGINT UNSIGNED": "0; 18446744073709551613; 18446744073709551614; 18446744073709551615",
    "DECIMAL(30, 20)": "-1.5; 1.00000000000000000001; 1.00000000000000000002",
    "VARCHAR(9) COLLATE utf8mb4_general_ci": r"""''; 'a'; 'B'; 'c\\'; "d'%s"; 'é,='; 'a\t'; '😀'""",
    "CHAR(9) COLLATE latin1_german2_ci": "''; 'ä'; 'Ad'; 'af'; '€'",
    "VARCHAR(9) COLLATE utf16_bin": "''; 'a'; 'B'",
    "VARCHAR(9) COLLATE utf8mb3_unicode_ci": "''; 'ß'; 'St'",
    "BINARY(2)": "X'0000'; X'27'; X'5C00'; X'FFFE'",
    "ENUM('z', 'it''s', '1', 'a')": "0; 1; 2; 3; 4",
    "BIT(64)": "0; 1; 256; X'FFFFFFFFFFFFFFFF'",
    "DATETIME(6)": "'0000-00-00'; '2020-00-00'; '2020-02-31'; '2021-01-01 00:00:00.000001'",
    "TIMESTAMP": "0; '2020-10-25 00:30:00'; '2020-10-25 01:30:00'",
    "TIME(1)": "'-100:00:00'; '-00:00:00.1'; '20:00:00'; '100:00:00'",
    "YEAR": "0; 1999; 2000",
    "FLOAT": "0.1; 0.2; 0.3",
    "SET('b', 'a')": "0; 1; 2; 3",
}


@pytest.mark.parametrize("kind", KEYS)
@pytest.mark.parametrize("key", ["k, n", "n, k DESC"])
def test_ranges_and_lookups_reach_each_row_once(servers: Servers, kind: str, key: str) -> None:
    rows = [f"({value}, {n})" for value in KEYS[kind].split("; ") for n in (1, 2)]
    servers.on("db1", f"CREATE TABLE a (k {kind}, n INT, PRIMARY KEY ({key}))", f"INSERT a VALUES {', '.join(rows)}")
    with servers.session("db1") as conn:
        reader = reader_of(conn)
        order, every = reader.order, reader.rows("TRUE")
        ranges, after = [], None
        for _ in range(len(rows) + 1):
            through = reader.key_after(after, 1)
            ranges.append(reader.rows(order.between(after, through)))
            if (after := through) is None:
                break
        assert len(every) == len(rows)
        assert sorted(row for one in ranges for row in one) == sorted(every)
        assert max(map(len, ranges)) == 1 or not order.unique
        assert reader.rows(order.among({one for one, _ in every})) == every
        for row in every:
            assert row in reader.rows(order.among([row[0]]))
            assert row in reader.rows(order.text(row[0]) or "TRUE")


def reader_of(conn: Connection, limit_seconds: float = 30.0) -> Reader:
    prepare(conn)
    defined = definition(conn, TableName("t", "a"))
    assert defined
    return Reader(conn, TableName("t", "a"), defined.columns, Order.best([defined]), limit_seconds)


@pytest.mark.parametrize("kind", ["INT", "ENUM('c', 'b', 'a')", "CHAR(1) COLLATE latin1_german2_ci"])
def test_a_range_reads_only_its_own_rows(servers: Servers, kind: str) -> None:
    create = f"CREATE TABLE a (k {kind}, n INT, v INT, PRIMARY KEY (k, n))"
    servers.on("db1", create, f"INSERT INTO a SELECT 1 + n % 3, n, 0 FROM {numbers(3000)}")
    reads = "SELECT SUM(VARIABLE_VALUE) FROM performance_schema.session_status WHERE VARIABLE_NAME LIKE '%read_next'"
    with servers.session("db1") as conn:
        reader = reader_of(conn)
        after = reader.key_after(None, 1995)
        before = conn.scalar(reads)
        assert reader.digest(reader.order.between(after, reader.key_after(after, 10)))[0] == 10
        assert 10 <= conn.scalar(reads) - before < 50


@pytest.mark.usefixtures("small_ranges")
def test_the_odd_member_is_named_with_its_keys(servers: Servers) -> None:
    servers.everywhere(*filled(10))
    servers.only_on("db1", "UPDATE a SET w = 1 WHERE id = 7")
    servers.only_on("db2", "INSERT INTO a (id) VALUES (-5), (99)")
    servers.only_on("db3", "DELETE FROM a WHERE id = 4")
    report = servers.compare()
    assert found(report) == {
        ("db1", "t.a", "rows-differ", "id = 7"),
        ("db2", "t.a", "rows-extra", "id = -5"),
        ("db2", "t.a", "rows-extra", "id = 99"),
        ("db3", "t.a", "rows-missing", "id = 4"),
    }
    assert [one.range for one in report.differences if one.member == "db3"] == [KeyRange("id = 2", "id = 4")]
    assert (report.result, report.rows) == ("different", 10)


@pytest.mark.usefixtures("small_ranges")
def test_tables_without_a_unique_key_and_with_odd_names(servers: Servers) -> None:
    odd = "`%s.``é' x`"
    servers.everywhere(
        "CREATE TABLE pairs (v INT)",
        "INSERT INTO pairs VALUES (1), (1)",
        f"CREATE TABLE {odd} ({odd} CHAR(1) NOT NULL, x TEXT, y TEXT, KEY {odd} ({odd}))",
        f"INSERT INTO {odd} VALUES ('a', '', ''), ('a', '', ''), ('A', '', ''), ('b', 'x,', 'y'), ('c', '', '')",
    )
    assert servers.compare().result == "equal"
    servers.only_on("db2", "UPDATE pairs SET v = 2", f"DELETE FROM {odd} LIMIT 1")
    servers.only_on("db3", f"UPDATE {odd} SET x = 'x', y = ',y' WHERE y = 'y'")
    assert found(servers.compare()) == {
        ("db2", "t.pairs", "rows-missing"),
        ("db2", "t.pairs", "rows-extra"),
        ("db2", f"t.{odd}", "rows-differ", f"{odd} = 'a'"),
        ("db3", f"t.{odd}", "rows-missing", f"{odd} = 'b'"),
        ("db3", f"t.{odd}", "rows-extra", f"{odd} = 'b'"),
    }


def test_tables_that_are_missing_or_defined_differently(servers: Servers) -> None:
    servers.everywhere(
        *filled(3), "CREATE TABLE b LIKE a", "CREATE TABLE m (v INT) ENGINE=MEMORY", "CREATE VIEW v AS SELECT RAND()"
    )
    servers.only_on("db2", "ALTER TABLE a ADD x INT", "DROP TABLE b", "INSERT INTO m VALUES (1)")
    servers.only_on("db3", "CREATE TABLE c LIKE a", "ALTER TABLE a ADD KEY (v)", "DELETE FROM a WHERE id = 2")
    report = servers.compare()
    assert found(report) == {
        ("db2", "t.a", "definition-differs"),
        ("db2", "t.b", "table-missing"),
        ("db3", "t.a", "rows-missing", "id = 2"),
        ("db3", "t.c", "table-extra"),
    }
    assert [(gap.reason, gap.table) for gap in report.skipped] == [("engine", "t.m")]


RULED = """(id INT PRIMARY KEY, v INT DEFAULT 1, p INT, s VARCHAR(9) DEFAULT (CONCAT('a', 'b')), e CHAR(1), o POINT,
at TIMESTAMP NULL DEFAULT '2020-01-01 12:00:00', g INT AS (v + 1), UNIQUE KEY u (v, p), CHECK (s <> 'x'),
FOREIGN KEY (p) REFERENCES a (id))"""
DRIFTS = [
    ("ALTER TABLE @ ALTER v SET DEFAULT 2", "default of v"),
    ("ALTER TABLE @ ALTER e SET DEFAULT ''", "default of e"),
    ("ALTER TABLE @ ALTER s SET DEFAULT (CONCAT('a', 'c'))", "default of s"),
    ("SET time_zone = '+03:17'; ALTER TABLE @ ALTER at SET DEFAULT '2020-01-01 12:00:00'", "default of at"),
    ("ALTER TABLE @ MODIFY at TIMESTAMP NULL DEFAULT '2020-01-01 12:00:00' ON UPDATE NOW()", "column at"),
    ("ALTER TABLE @ MODIFY id INT AUTO_INCREMENT", "column id"),
    ("ALTER TABLE @ MODIFY g INT AS (v + 2)", "column g"),
    ("ALTER TABLE @ MODIFY o POINT SRID 4326", "column o"),
    ("ALTER TABLE @ ALTER e SET INVISIBLE", "column e"),
    ("ALTER TABLE @ DROP FOREIGN KEY @_ibfk_1", "foreign key (p)"),
    ("ALTER TABLE @ ADD FOREIGN KEY (p) REFERENCES a (id) ON DELETE CASCADE", "foreign key (p)"),
    ("ALTER TABLE @ ALTER CHECK @_chk_1 NOT ENFORCED", "check (s <> 'x')"),
    ("ALTER TABLE @ DROP KEY u", "unique key (p, v)"),
    ("ALTER TABLE @ ADD UNIQUE (s(2)) INVISIBLE", "unique key (s(2))"),
    ("CREATE TRIGGER g BEFORE INSERT ON @ FOR EACH ROW SET NEW.v = 1", "trigger g"),
]


def test_what_would_change_writes_after_a_failover_is_named_and_rows_are_still_compared(servers: Servers) -> None:
    servers.everywhere(PLAIN, "CREATE TABLE b LIKE a", *(f"CREATE TABLE d{n} {RULED}" for n in range(len(DRIFTS))))
    for n, (drift, _) in enumerate(DRIFTS):
        servers.only_on("db2", *drift.replace("@", f"d{n}").split(";"))
    servers.only_on("db1", "ALTER TABLE b PARTITION BY RANGE (id) (PARTITION p VALUES LESS THAN (9))")
    servers.only_on("db2", "INSERT INTO d0 (id) VALUES (1)")
    assert {(one.member, one.table, one.kind, *one.parts) for one in servers.compare().differences} == {
        *(("db2", f"t.d{n}", "definition-differs", part) for n, (_, part) in enumerate(DRIFTS)),
        ("db1", "t.b", "definition-differs", "partitions"),
        ("db2", "t.d0", "rows-extra"),
    }


def test_definitions_that_are_only_written_differently_are_equal(servers: Servers) -> None:
    trigger = "CREATE TRIGGER g BEFORE INSERT ON b FOR EACH ROW SET {} NEW.v = 1"
    servers.everywhere(PLAIN, f"CREATE TABLE b {RULED}", trigger.format("/* why */"))
    other = RULED.replace("u (v, p)", "w (v, p DESC)").replace("(id))", "(id) ON DELETE RESTRICT)")
    other = other.replace("CHECK", "CONSTRAINT c CHECK").replace("FOREIGN", "CONSTRAINT f FOREIGN")
    servers.only_on("db2", "SET NAMES latin1", "DROP TABLE b", f"CREATE TABLE b {other}", trigger.format(""))
    servers.only_on("db3", "SET time_zone = '+08:00'", "ALTER TABLE b ADD KEY (at), COMMENT 'reports', FORCE")
    assert found(servers.compare()) == set()


def test_a_flood_of_extra_rows_is_found_and_cut_short(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(table, "DIFFERENT_ROWS_MAX", 100)
    monkeypatch.setattr(table, "SUSPECTS_AT_ONCE", 100)
    servers.everywhere(PLAIN, "INSERT INTO a (id) VALUES (999999)")
    servers.only_on("db2", f"INSERT INTO a (id) SELECT n FROM {numbers(300_000)}")
    servers.only_on("db3", "DELETE FROM a")
    report = servers.compare(Limits(STATEMENT_SECONDS, 60.0))
    assert {(one.member, one.kind) for one in report.differences} == {("db2", "rows-extra"), ("db3", "rows-missing")}
    assert gaps(report) == [("too-many", "db2", "t.a")]


# --- while things change ---------------------------------------------------------------------------------------------


def test_hot_rows_and_lag_neither_cause_nor_hide_a_difference(servers: Servers) -> None:
    servers.everywhere(*filled(200), "CREATE TABLE log (v CHAR(36))")
    servers.delay("db3", 1)
    with servers.repeating(
        "SET binlog_row_image = MINIMAL",  # a full image would repair the row
        "UPDATE a SET v = v + 1 WHERE id <= 20",
        "UPDATE a SET v = 1 - v WHERE id BETWEEN 21 AND 40",
        "INSERT INTO a (id) VALUES (500)",
        "INSERT INTO log VALUES (UUID())",
        "DELETE FROM a WHERE id = 500",
    ):
        assert found(servers.compare()) == set()
        servers.only_on("db3", "UPDATE a SET w = 1 WHERE id IN (1, 100)")
        report = servers.compare()
    assert found(report) == {("db3", "t.a", "rows-differ", "id = 1", "id = 100")}
    assert report.differences[0].columns == ("w",)


@pytest.mark.usefixtures("small_ranges")
def test_a_replica_that_stops_applying_is_not_called_different(servers: Servers) -> None:
    def stop() -> None:
        servers.on("db3", "STOP REPLICA SQL_THREAD")
        servers.on("db1", "UPDATE a SET v = 1")

    servers.everywhere(*filled(6))
    report = servers.compare(Limits(30.0, 3.0), stop)
    assert (report.result, report.members, gaps(report)) == ("incomplete", ("db1", "db2"), [("lagging", "db3", None)])


def test_a_replica_that_is_equal_only_because_it_lags_is_not_called_equal(servers: Servers) -> None:
    servers.everywhere(*filled(1))
    servers.delay("db3", 2)
    servers.on("db1", "UPDATE a SET v = 1", "SET sql_log_bin = 0", "UPDATE a SET v = 0")
    assert found(servers.compare()) == {("db1", "t.a", "rows-differ", "id = 1")}


def test_a_member_ahead_of_the_primary_differs_only_by_errant_transactions(servers: Servers) -> None:
    servers.everywhere(*filled(1))
    errant = GTIDSet.parse(f"{uuid.uuid4()}:1")
    servers.on("db2", "FLUSH PRIVILEGES", f"SET gtid_next = '{errant}'", "UPDATE a SET v = 1")
    assert servers.compare(Limits(30.0, 2.0)).result == "incomplete"
    servers.roles = Roles("db1", errant={"db2": errant})
    assert found(servers.compare()) == {("db2", "t.a", "rows-differ", "id = 1")}
    servers.everywhere(f"SET gtid_next = '{errant}'", "BEGIN", "COMMIT")


@pytest.mark.usefixtures("small_ranges")
@pytest.mark.parametrize(
    "ddl", ["ALTER TABLE a DROP w", "ALTER TABLE a MODIFY id CHAR(9)", "TRUNCATE a", "DROP TABLE a", "DROP TABLE b"]
)
def test_ddl_during_the_run_is_no_difference(servers: Servers, ddl: str) -> None:
    servers.everywhere(*filled(12), "CREATE TABLE b LIKE a")
    servers.delay("db3", 2)
    assert found(servers.compare(meanwhile=lambda: servers.on("db1", ddl))) == set()


@pytest.mark.usefixtures("small_ranges")
def test_a_member_whose_rebuild_begins_is_not_called_different(servers: Servers) -> None:
    def rebuild() -> None:
        servers.roles = Roles("db1", copying=frozenset({"db2"}))
        servers.only_on("db2", "DELETE FROM a")

    servers.everywhere(*filled(6))
    report = servers.compare(meanwhile=rebuild)
    assert (report.result, gaps(report)) == ("incomplete", [("unreachable", "db2", None)])


def test_the_time_limit_keeps_what_was_found(servers: Servers) -> None:
    servers.everywhere(*filled(1), "CREATE TABLE b LIKE a", "CREATE TABLE c LIKE a")
    servers.only_on("db2", "DELETE FROM a")
    members = servers.members()
    report = compare(members, [], lambda _, done: done and members._end.restart(0))
    assert (report.result, gaps(report)) == ("different", [("timeout", None, None)])


# --- no harm ---------------------------------------------------------------------------------------------------------


def test_row_locks_are_ignored_and_a_locked_table_is_unsettled(servers: Servers) -> None:
    servers.everywhere(*filled(5), "CREATE TABLE b LIKE a")
    with servers.session("db1") as writer, servers.session("db2") as locker:
        writer.execute("BEGIN")
        writer.execute("UPDATE a SET v = 1")
        locker.execute("LOCK TABLES b WRITE")
        report = servers.compare(Limits(STATEMENT_SECONDS, 2.0))
    assert (report.result, report.rows, gaps(report)) == ("incomplete", 5, [("too-slow", "db2", "t.b")])


def test_mysqld_ends_a_long_read_by_itself(servers: Servers) -> None:
    servers.on("db1", *filled(1000))
    with servers.session("db1") as conn, pytest.raises(TooMuch):
        reader_of(conn, STATEMENT_SECONDS).digest("SLEEP(0.01) = 0")


@pytest.mark.parametrize("answered", [0, 2])
def test_a_frozen_client_holds_no_lock(servers: Servers, answered: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The client freezes before it reads an answer. The rows are more than the socket holds."""
    servers.only_on("db1", *filled(50_000))
    frozen, thaw, answers = threading.Event(), threading.Event(), iter(range(9))
    with servers.session("db1") as conn, servers.session("db1") as other, ThreadPoolExecutor() as pool:
        reader, read = reader_of(conn), conn._session._read_query_result

        def freeze(**options: object) -> object:
            if next(answers) == answered:
                frozen.set()
                thaw.wait()
            return read(**options)

        monkeypatch.setattr(conn._session, "_read_query_result", freeze)
        reading = pool.submit(reader.rows, "TRUE")
        try:
            wait_until(frozen.is_set, what="the client freezes")
            begun = f"SELECT 1 FROM performance_schema.processlist WHERE ID = {conn.thread_id} AND TIME > 0"
            wait_until(lambda: other.scalar(begun), what="mysqld has got the statement")
            other.execute("SET lock_wait_timeout = 20")
            other.execute("LOCK TABLES a WRITE")
            other.execute("UNLOCK TABLES")
        finally:
            thaw.set()
        assert len(reading.result()) == 50_000


def test_an_account_that_sees_only_some_tables_is_refused(servers: Servers) -> None:
    members = Members(list(servers.all), lambda name: servers.all[name].app(), lambda: servers.roles, PATIENT)
    with pytest.raises(RaftctlError, match="lacks SELECT"):
        compare(members, [], lambda *_: None)
