"""Equal tables are equal, whichever session has created them, and on whichever series of MySQL.

The servers replicate as during rolling upgrades: 8.0 to 8.4, and that to 9."""

from __future__ import annotations

import contextlib
import itertools
import random
from collections.abc import Iterator

import pytest

from raftctl.checksum.members import Limits, Members, Roles
from raftctl.checksum.run import compare
from tests.support.outside_source import PASSWORD, USER, OutsideSource, outside_source

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(600)]

Servers = dict[str, OutsideSource]
SERIES = ("8.0", "8.4", "9")
FOLLOW = """CHANGE REPLICATION SOURCE TO SOURCE_HOST = %s, SOURCE_PORT = %s, SOURCE_USER = %s, SOURCE_PASSWORD = %s,
SOURCE_SSL = 1, SOURCE_AUTO_POSITION = 1"""


@pytest.fixture(scope="module")
def chain() -> Iterator[Servers]:
    with contextlib.ExitStack() as stack:
        started = {
            series: stack.enter_context(outside_source(series=series, server_id=number))
            for number, series in enumerate(SERIES, 1)
        }
        for source, replica in itertools.pairwise(started.values()):
            with replica.root() as conn:
                conn.execute(FOLLOW, (source.endpoint.host, source.endpoint.port, USER, PASSWORD))
                conn.execute("START REPLICA")
        yield started


@pytest.fixture
def servers(chain: Servers) -> Servers:
    chain["8.0"].sql("DROP DATABASE IF EXISTS d", "CREATE DATABASE d CHARSET utf8mb4 COLLATE utf8mb4_0900_ai_ci")
    return chain


def everywhere(servers: Servers, *statements: str) -> None:
    servers["8.0"].sql("USE d", "SET sql_mode = 'ALLOW_INVALID_DATES'", *statements)
    for server in servers.values():
        with server.root() as conn:
            assert conn.scalar("SELECT WAIT_FOR_EXECUTED_GTID_SET(%s, 100)", (str(servers["8.0"].executed()),)) == 0


def only_on(server: OutsideSource, *statements: str) -> None:
    server.sql("USE d", "SET sql_log_bin = 0, sql_mode = 'ALLOW_INVALID_DATES'", *statements)


def differences(servers: Servers) -> set[tuple[str, ...]]:
    limits = Limits(statement_seconds=60.0, lag_seconds=100.0, rests=False)
    members = Members(list(servers), lambda name: servers[name].root(), lambda: Roles("8.0"), limits)
    report = compare(members, ["d"], lambda *_: None)
    assert report.unsettled == ()
    return {(one.member, one.table, *one.parts, *one.keys) for one in report.differences}


# --- definitions -----------------------------------------------------------------------------------------------------

EXPRESSIONS = """`Key` + 1; CONCAT(s, 'a"b''ä`'); s LIKE 'a\\\\_%'; j->>'$.a'; JSON_VALUE(j, '$.a' RETURNING SIGNED);
CONVERT(s USING utf8); CAST(s AS CHAR CHARSET utf8) COLLATE utf8_bin; NOT `key` BETWEEN 1 AND 2; ST_X(g);
day + INTERVAL 1 DAY; big > -1; big < 1024 * 1024; big < POW(2, 32); '5' = big; NULLIF(at, 0); t > '9:00';
t NOT BETWEEN 0 AND '17:30'; day > 20200102; day > DATE '2020-01-02'; at > 0; y > 20; at > day; big > `key` + 1"""
COMPUTED = ", ".join(
    f"c{n} BLOB AS ({one}), d{n} BLOB DEFAULT ({one}), CHECK (({one}) IS NOT NULL)"
    for n, one in enumerate(EXPRESSIONS.split(";"))
)
TABLES = {
    "computed": f"""(`key` INT, s VARCHAR(20), j JSON, g POINT, big BIGINT, t TIME(3), day DATE, at DATETIME, y YEAR,
        {COMPUTED}, UNIQUE (s(3), (IF(big > -1, `KEY`, NULL))), UNIQUE ((CAST(j->'$.a' AS UNSIGNED ARRAY))))""",
    "defaults": """(a INT(5) DEFAULT 5, b INT(5) ZEROFILL DEFAULT 5, c TINYINT(1) DEFAULT TRUE, d FLOAT DEFAULT 0.1,
        e DOUBLE DEFAULT 1e20, f BIT(5) DEFAULT b'101', g VARBINARY(4) DEFAULT X'00FF80', h YEAR(4) DEFAULT 2020,
        i CHAR(3) CHARSET latin1 DEFAULT 'ä', j TIME(3) DEFAULT '1:2:3.4',
        k DATETIME(3) DEFAULT NOW(3) ON UPDATE NOW(3), r BIGINT, s INT DEFAULT (r > RAND() * 1e9),
        l TIMESTAMP NULL DEFAULT '2020-01-01', m ENUM('a', 'x''ä') DEFAULT 'a', n VARCHAR(5) CHARSET utf8 DEFAULT '',
        o POINT NOT NULL SRID 4326, p GEOMETRYCOLLECTION, q INT INVISIBLE)""",
    "by_function": """(id INT, d DATE) PARTITION BY RANGE (YEAR(D)) SUBPARTITION BY HASH (id + 1) SUBPARTITIONS 2
        (PARTITION a VALUES LESS THAN (2000), PARTITION b VALUES LESS THAN MAXVALUE)""",
    "by_columns": """(`key` INT, `a"b``c` VARCHAR(9), d DATETIME) PARTITION BY RANGE COLUMNS (`key`, `a"b``c`, d)
        (PARTITION a VALUES LESS THAN (1, 'a"b''ä', '2020-01-01'))""",
    "by_list": "(c VARCHAR(5) CHARSET latin1) PARTITION BY LIST COLUMNS (c) (PARTITION a VALUES IN ('ä', NULL))",
    "by_key": "(id INT, b INT) PARTITION BY LINEAR KEY (ID, b) PARTITIONS 2",
}
CREATE = [f"CREATE TABLE {name} {text}" for name, text in TABLES.items()]
REBUILD = [f"ALTER TABLE {name} FORCE" for name in TABLES]
TRIGGER = "CREATE TRIGGER g BEFORE INSERT ON defaults FOR EACH ROW SET NEW.`a` = 1, NEW.i = 'ä'"


@pytest.mark.parametrize("setting", ["sql_mode = 'ANSI'", "sql_quote_show_create = OFF"])
def test_the_creating_sessions_quotes_are_no_difference(servers: Servers, setting: str) -> None:
    everywhere(servers, *CREATE)
    for series in ("8.0", "9"):
        only_on(servers[series], f"DROP TABLE {', '.join(TABLES)}", f"SET {setting}", *CREATE)
    assert differences(servers) == set()


def test_a_table_that_all_series_have_altered(servers: Servers) -> None:
    everywhere(servers, *CREATE, "SET sql_mode = 'ANSI'", TRIGGER, *REBUILD)
    assert differences(servers) == set()


def test_a_table_that_only_some_members_have_altered(servers: Servers) -> None:
    everywhere(servers, *CREATE)
    for series in ("8.4", "9"):
        only_on(servers[series], *REBUILD)
    assert differences(servers) == set()


def test_a_range_of_one_value_equals_the_comparison_that_mysql_makes_of_it(servers: Servers) -> None:
    table = """CREATE TABLE t (i INT, b BIGINT, s CHAR(1), CHECK (b > 0 AND i {} 5 AND 5),
        CHECK (i > 0 OR b BETWEEN '7' AND 7), c INT AS (IF(s BETWEEN 'a' AND 'a', 1, 0)))"""
    everywhere(servers, table.format("BETWEEN"))
    (dumped,) = servers["8.0"].sql("SHOW CREATE TABLE d.t")
    assert "(`i` between 5 and 5)" in dumped["Create Table"]
    only_on(servers["8.4"], "DROP TABLE t", dumped["Create Table"])
    only_on(servers["9"], "ALTER TABLE t FORCE")
    assert differences(servers) == set()

    only_on(servers["9"], "DROP TABLE t", table.format("NOT BETWEEN"))
    parts = ("check ((b > 0) and (i = 5))", "check ((b > 0) and (i not between 5 and 5))")
    assert differences(servers) == {("9", "d.t", *parts)}


def test_another_constant_or_string_is_still_a_difference(servers: Servers) -> None:
    table = """CREATE TABLE t (b BIGINT, t TIME, s CHAR(9), c INT AS (t > '{}'), d CHAR(9) AS (CONCAT(s, '{}')),
        CHECK (b > {})) PARTITION BY LIST COLUMNS (s) (PARTITION p VALUES IN ('{}'))"""
    everywhere(servers, table.format("9:00", "A", "-10", "`a`"))
    only_on(servers["9"], "DROP TABLE t", table.format("9:01", "a", "-100", "a"))
    parts = ("check (b > -10)", "check (b > -100)", "column c", "column d", "partitions")
    assert differences(servers) == {("9", "d.t", *parts)}


# --- values ----------------------------------------------------------------------------------------------------------

DRAW = random.Random(1)
NUMBERS = [
    *("0e0", "-0e0", "1e-1", "1e15", "1e16", "1e-7", "123456789012345678e0", "5e-324", "16777217e0", "1e-45", "3.4e38"),
    *(f"{DRAW.uniform(-1, 1)!r}e{DRAW.randint(-30, 30)}" for _ in range(100)),
]
DOCUMENTS = [
    """'{"b": 1, "a": [1.0, 123456789012345678901234567890, 18446744073709551615], "": {}}'""",
    r"""'"\\u007f\\u0000\\u001f/\\u2028 ä😀"'""",
    *(f"CAST({number} AS JSON)" for number in NUMBERS),
    "JSON_ARRAY(1.50, TRUE, b'101', REPEAT(X'00FF', 100), POINT(1, 2), CAST(2020 AS YEAR))",
    "JSON_ARRAY(DATE '2020-01-01', TIME '1:2:3.5', TIME '-838:59:59', TIMESTAMP '2020-01-01 01:01:01.5')",
]
TIMES = ["0", "'-838:59:59'", "'-0:0:0.5'", "'1:2:3.123456'", "'24:00'"]
MOMENTS = ["0", "'2020-02-31 1:2:3'", "'2020-00-00'", "'1970-01-01 00:00:01'", "'2038-01-19 03:14:07.4'"]
STRINGS = ["''", "' '", "'a '", "'ä'", "'あ'", "'😀'", "'a,b'", r"'\0'"]
VALUES = {
    **dict.fromkeys(("FLOAT", "DOUBLE", "FLOAT(7,3)", "DECIMAL(65,30)", "INT(5) ZEROFILL", "BIGINT UNSIGNED"), NUMBERS),
    **dict.fromkeys(("TIME", "TIME(6)"), TIMES),
    **dict.fromkeys(("DATE", "DATETIME", "DATETIME(3)", "TIMESTAMP", "TIMESTAMP(6)"), MOMENTS),
    **{f"VARCHAR(5) CHARSET {name}": STRINGS for name in ("latin1", "utf8", "utf8mb4", "utf16", "sjis", "binary")},
    **{f"{kind} CHARSET gb18030": STRINGS for kind in ("CHAR(5)", "TEXT")},
    "JSON": DOCUMENTS,
    "GEOMETRY": ["POINT(0.1, -0e0)", "ST_GeomFromText('POINT(1 2)', 4326)", "ST_GeomFromText('GEOMETRYCOLLECTION()')"],
    "BIT(64)": ["0", "~0", "1 << 63"],
    "YEAR": ["0", "1901", "2155"],
    "ENUM('a', 'ä', '')": ["0", "1", "2", "3"],
}


def test_replicated_values_are_equal_on_all_series(servers: Servers) -> None:
    statements = []
    for n, (kind, values) in enumerate(VALUES.items()):
        rows = ", ".join(f"({at}, {value})" for at, value in enumerate([*values, "NULL"]))
        statements += [f"CREATE TABLE t{n} (id INT PRIMARY KEY, v {kind} NULL)", f"INSERT INTO t{n} VALUES {rows}"]
    everywhere(servers, *statements)
    assert differences(servers) == set()
