"""`backup dump` piped into mysql stores exactly what the copy has."""

from __future__ import annotations

import subprocess

import pytest

from raftctl.backup.restoring.table_dump import dump
from raftctl.errors import MySQLError, RefusedError
from raftctl.mysql.table_definitions import TableName
from tests.support.mysql_members import start_members

pytestmark = [pytest.mark.mysql]

TABLE = """CREATE TABLE t.`o;d` (id INT PRIMARY KEY AUTO_INCREMENT, f FLOAT DEFAULT 151.20929, d DOUBLE, j JSON,
sjis VARCHAR(9) CHARSET sjis, latin VARCHAR(9) CHARSET latin1, b LONGBLOB, bits BIT(9), e ENUM('😀', '😁'), g POINT,
at TIMESTAMP(6) NULL, day DATE, span TIME(3), note TEXT, hidden INT INVISIBLE DEFAULT 7, twice INT AS (hidden * 2))"""
ROW = r"""INSERT INTO t.`o;d` (id, f, d, j, sjis, latin, b, bits, e, g, at, day, span, note, hidden)
VALUES (0, 16777215,
0.1e0 + 0.2e0, JSON_OBJECT('n', 1.10, 'd', DATE '2030-01-02', 'x', 0.30000000000000004e0), _sjis X'815F', X'E481',
X'000D0A275C09FF', 257, 2, POINT(0.1, 2), '2030-03-31 02:30:00.5', '2030-02-31', '-800:00:00.5', 'NULL\r\n\\😀', 9)"""
EXACT = """SELECT id, CAST(f AS DOUBLE), CAST(DEFAULT(f) AS DOUBLE), d, j, JSON_TYPE(j->'$.n'), JSON_TYPE(j->'$.d'),
HEX(sjis), HEX(latin), SHA2(b, 256), bits + 0, HEX(e), HEX(g), CONCAT(at), CONCAT(day), span, note, hidden, twice
FROM {}.`o;d` ORDER BY id"""
TRIGGERS = "SELECT ACTION_STATEMENT, SQL_MODE FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = %s"
NAME = TableName("t", "o;d")


@pytest.fixture(scope="module")
def member(module_mysqld_factory):
    (made,) = start_members(module_mysqld_factory, "db1")
    with made.root() as conn:
        conn.execute("SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'")
        for statement in (TABLE, ROW, "INSERT INTO t.`o;d` (id, b) VALUES (1, NULL), (2, REPEAT(X'5C00', 1 << 20))"):
            conn.execute(statement)
        conn.execute("CREATE TRIGGER t.up BEFORE INSERT ON t.`o;d` FOR EACH ROW BEGIN SET NEW.note = ';;'; END")
    return made


@pytest.fixture
def load(member, distribution):
    def loaded(database, **how):
        with member.root() as conn:
            conn.execute(f"CREATE DATABASE IF NOT EXISTS {database}")
            statements = b"".join(dump(conn, NAME, **how))
        login = ["--no-defaults", "-uroot", "-S", member.server.socket, "--binary-mode", "--comments", database]
        return subprocess.run([*distribution.client_argv, *login], input=statements, timeout=120).returncode

    return loaded


def test_every_value_and_the_triggers_arrive_and_no_table_is_replaced(member, load):
    assert (load("whole"), load("whole"), load("part", where="id < 2", with_triggers=False)) == (0, 1, 0)
    with member.root() as conn:
        rows = conn.query(EXACT.format("t"))
        assert (conn.query(EXACT.format("whole")), conn.query(EXACT.format("part"))) == (rows, rows[:2])
        assert [conn.query(TRIGGERS, (name,)) for name in ("whole", "part")] == [conn.query(TRIGGERS, ("t",)), []]


def test_a_value_that_the_primary_cannot_take_is_an_error_and_no_null(member, load):
    with member.root() as conn:
        conn.execute("SET GLOBAL max_allowed_packet = 1500000")
        try:
            assert load("small") == 1
        finally:
            conn.execute("SET GLOBAL max_allowed_packet = DEFAULT")
        assert conn.scalar("SELECT COUNT(*) FROM small.`o;d` WHERE id = 2") == 0


@pytest.mark.parametrize("nullable", ["NULL", "NOT NULL"])
def test_an_empty_table_keeps_every_digit_of_a_floats_default(member, nullable):
    with member.root() as conn:
        conn.execute("DROP TABLE IF EXISTS t.vacant")
        conn.execute(f"CREATE TABLE t.vacant (f FLOAT {nullable} DEFAULT 151.20929)")
        assert b"DEFAULT '151.20928955078125'" in b"".join(dump(conn, TableName("t", "vacant")))


def test_a_mistake_prints_nothing(member):
    with member.root() as conn, pytest.raises(RefusedError):
        next(dump(conn, TableName("t", "none")))
    with member.root() as conn, pytest.raises(MySQLError):
        next(dump(conn, NAME, where="no_such_column"))
