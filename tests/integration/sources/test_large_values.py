"""A copy takes every value that fits into max_allowed_packet, and names the table where it cannot."""

from __future__ import annotations

import json
import random

import pytest

from raftctl.checksum.report import CauseCode, KeyRange
from raftctl.hosts.programs import inserts
from raftctl.mysql.connection.client import connect
from raftctl.mysql.sources import large_values
from raftctl.mysql.sources.copy_checks import CopyCheck
from tests.support.outside_source import outside_source
from tests.support.piped_copy import SIDE, compared, memory_growth, piped
from tests.unit.bootstrap.test_old_python import OLD

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(600)]

MIB = 1 << 20
SMALLEST_PACKET = 2 * MIB
DOCUMENTS = "CREATE TABLE t (id INT PRIMARY KEY, j JSON NOT NULL)"


@pytest.fixture(scope="module")
def source():
    with outside_source(is_8_0=True) as started:
        yield started


@pytest.fixture(scope="module")
def target():
    with outside_source() as started:
        yield started


@pytest.fixture(autouse=True)
def _as_new(source, target):
    defaults = "SET GLOBAL max_allowed_packet = DEFAULT, GLOBAL replica_max_allowed_packet = DEFAULT"
    for server in (source, target):
        server.sql(defaults, "SET sql_log_bin = 0", "DROP DATABASE IF EXISTS d", "CREATE DATABASE d")


def fill(server, *statements):
    server.sql("SET sql_log_bin = 0, sql_mode = '', cte_max_recursion_depth = 1000000", "USE d", *statements)


def set_packet(server, size):
    server.sql(f"SET GLOBAL max_allowed_packet = {size}")


def numbers(last):
    return f"(WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < {last}) SELECT n FROM s) AS s"


def assert_same(source, target):
    """CHECKSUM TABLE reads the stored bytes, and shares no code with the comparison."""
    assert target.sql("CHECKSUM TABLE d.t") == source.sql("CHECKSUM TABLE d.t")
    report = compared(source, target, "d")
    assert (report.result, report.differences, report.unsettled) == ("equal", (), ())


def assert_copied(source, target, **options):
    assert piped(source, target, "d", **options) == ""
    assert_same(source, target)


# --- what is copied --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "row",
    ["REPEAT(X'00', 40000000), NULL", "REPEAT('a', 35000000), REPEAT('b', 35000000)"],
    ids=["40 MB of zeroes", "two values of 35 MB"],
)
def test_a_row_that_no_statement_can_hold(source, target, row):
    fill(source, "CREATE TABLE t (id INT PRIMARY KEY, a LONGBLOB, b LONGTEXT)", f"INSERT INTO t VALUES (1, {row})")
    assert_copied(source, target)


def test_values_as_long_as_the_packet_whatever_they_must_escape(source, target):
    """The table has no key, and refuses a part of a value. The small rows show that the order stays."""
    fill(
        source,
        f"""CREATE TABLE t (n INT, b LONGBLOB NOT NULL, u LONGTEXT CHARSET utf8mb4, s LONGTEXT CHARSET sjis,
            size INT AS (LENGTH(b)) STORED, CHECK (LENGTH(b) IN (0, {SMALLEST_PACKET})))""",
    )
    for n, unit in enumerate(["27", "5C", "00", "0A09", "5C30", "615C5C00275C6E", "1A0D0A3B"]):
        value = f"LEFT(REPEAT(X'{unit}', {SMALLEST_PACKET}), {SMALLEST_PACKET})"
        texts = f"CONCAT(REPEAT('a', {n}), REPEAT('😀\\\\', 400000)), REPEAT(X'955C', {SMALLEST_PACKET // 2})"
        fill(source, f"INSERT INTO t (n, b, u, s) VALUES ({n}, '', '', NULL), ({n}, {value}, {texts})")
    set_packet(target, SMALLEST_PACKET)
    assert_copied(source, target)
    assert target.sql("SELECT n, size FROM d.t") == source.sql("SELECT n, size FROM d.t")


def test_many_values_that_are_large_only_together(source, target):
    columns, values = ", ".join(f"c{n} MEDIUMBLOB" for n in range(60)), ", ".join(["REPEAT('''', 100000)"] * 60)
    points = ",".join(f"{n} {n % 7}" for n in range(60000))
    row = f"ST_GeomFromText('LINESTRING({points})'), JSON_ARRAY(REPEAT('ä\\\\''', 300000)), {values}"
    fill(source, f"CREATE TABLE t (g GEOMETRY NOT NULL, j JSON, {columns})", f"INSERT INTO t VALUES ({row})")
    set_packet(target, SMALLEST_PACKET)
    assert_copied(source, target)


@pytest.mark.parametrize("python", ["current", "3.6"])
def test_large_documents_keep_their_types(source, target, python):
    if python == "3.6" and not OLD:
        pytest.skip("no Python 3.6: run `make older`")
    typed = "JSON_ARRAY(n / 4, RAND(n), CAST(n AS UNSIGNED), DATE '2024-02-29', JSON_OBJECT('a(,', -n * 10000000000))"
    fill(
        source,
        "CREATE TABLE t (id INT PRIMARY KEY, j JSON NOT NULL, k JSON, CHECK (JSON_LENGTH(j) > 1))",
        f"CREATE TEMPORARY TABLE a SELECT JSON_ARRAYAGG({typed}) AS v FROM {numbers(3000)}",
        f"CREATE TEMPORARY TABLE o SELECT JSON_OBJECTAGG(n, {typed}) AS v FROM {numbers(3000)}",
        "INSERT INTO t SELECT 1, a.v, o.v FROM a, o",
        "INSERT INTO t SELECT 2, JSON_OBJECT('a', JSON_ARRAY(a.v, 1), 'o', o.v, 'e', JSON_ARRAY()), NULL FROM a, o",
        "INSERT INTO t VALUES (3, JSON_ARRAY(1.5, REPEAT('''\\\\ä\\0', 120000)), JSON_ARRAY(2.5))",
        "CREATE TEMPORARY TABLE b (v LONGBLOB, at TIMESTAMP)",
        "INSERT INTO b VALUES (REPEAT(X'005C27FF', 300000), NOW())",
        "INSERT INTO t SELECT 4, JSON_ARRAY(v, at), CAST(v AS JSON) FROM b",
        f"INSERT INTO t SELECT 5, JSON_ARRAYAGG(at), NULL FROM b, {numbers(1000)}",
        f"INSERT INTO t VALUES (6, JSON_ARRAY(X'{'00005C270D0AFFE4' * 150000}', 1), NULL)",
    )
    set_packet(target, SMALLEST_PACKET)
    assert_copied(source, target, **({"python": OLD} if python == "3.6" else {}))


def test_a_source_with_a_small_packet_sends_longer_values_and_longer_lists_of_types(source, target):
    fill(source, "CREATE TABLE t (id INT PRIMARY KEY, j JSON, b LONGBLOB)")
    fill(
        source,
        f"INSERT INTO t SELECT 1, JSON_ARRAYAGG(CAST(1 AS UNSIGNED)), REPEAT('b', 3000000) FROM {numbers(99000)}",
    )
    set_packet(source, MIB)
    assert_copied(source, target)
    fill(target, "UPDATE t SET j = JSON_ARRAY_APPEND(j, '$', 1)", "UPDATE t SET j = JSON_REMOVE(j, '$[0]')")
    assert [one.columns for one in compared(source, target, "d").differences] == [("j",)]  # only the last type differs


def test_only_whole_rows_reach_the_binary_log(source, target):
    fill(source, DOCUMENTS, f"INSERT INTO t SELECT 1, JSON_ARRAYAGG(JSON_ARRAY(n / 3)) FROM {numbers(9000)}")
    target.sql("DROP DATABASE d")
    before = target.executed()
    assert_copied(source, target)
    assert (target.executed() - before).count() == 4  # DROP DATABASE, CREATE DATABASE, CREATE TABLE, INSERT


# --- memory ----------------------------------------------------------------------------------------------------------

DRAW = random.Random(1)
VALUES = {
    "250,000 numbers": lambda: json.dumps([DRAW.random() for _ in range(250_000)]),
    "125,000 pairs": lambda: json.dumps([[DRAW.random(), DRAW.random()] for _ in range(125_000)]),
    "250,000 objects": lambda: json.dumps([{"v": round(DRAW.random(), 9)} for _ in range(250_000)]),
    "30 MB of bytes": lambda: "x" * 30_000_000,
}


@pytest.mark.parametrize("name", VALUES)
def test_a_copy_takes_about_the_memory_of_an_insert(source, target, name):
    value = VALUES[name]()
    statements = (
        DOCUMENTS.replace("JSON", "LONGBLOB") if "bytes" in name else DOCUMENTS,
        f"INSERT INTO t VALUES (1, '{value}')",
    )
    fill(source, *statements)
    with memory_growth(target) as inserting:
        target.sql("USE d", *statements)
    target.sql("DROP DATABASE d")
    with memory_growth(target) as copying:
        assert piped(source, target, "d") == ""
    with memory_growth(target) as comparing:
        assert_same(source, target)
    print(f"{name}: INSERT {inserting[0]:.0f} MB, copy {copying[0]:.0f} MB, comparison {comparing[0]:.0f} MB")
    assert max(copying[0], comparing[0]) <= 3 * inserting[0]


# --- what is named ---------------------------------------------------------------------------------------------------


def three_tables(source, column, value):
    """The second one has the value. The loader is at its error when the third has long been sent."""
    tables = (f"CREATE TABLE {name} (id INT PRIMARY KEY, v {column})" for name in "stu")
    fill(source, *tables, "INSERT INTO s (id) VALUES (1)", "INSERT INTO u (id) VALUES (1)")
    fill(source, f"INSERT INTO t VALUES (1, NULL), (2, {value})")


@pytest.mark.parametrize(
    ("column", "value"),
    [("LONGBLOB", f"REPEAT(X'00', {SMALLEST_PACKET + 1})"), ("JSON", "JSON_ARRAY(REPEAT('\\n', 1100000))")],
    ids=["bytes", "text of a document"],
)
def test_a_value_beyond_the_packet_is_named_in_the_check_and_in_the_copy(source, target, column, value):
    three_tables(source, column, value)
    set_packet(target, SMALLEST_PACKET)
    with connect(source.endpoint, connect_timeout=30, timeout=60) as conn:
        assert large_values.search(conn, ["d"], SMALLEST_PACKET) == (["d.t.v"], [])
    error = piped(source, target, "d")
    assert error.startswith("d.t: a value of the column v ")
    assert f"max_allowed_packet is {SMALLEST_PACKET} " in error
    assert target.sql("SELECT id FROM d.t WHERE id = 2") == []


def test_the_check_reads_only_the_first_rows_and_only_if_the_source_takes_more(source):
    fill(
        source,
        "CREATE TABLE t (id INT PRIMARY KEY, l LONGTEXT, m MEDIUMBLOB, short TEXT, g POLYGON)",
        f"INSERT INTO t (id) SELECT n FROM {numbers(large_values.SAMPLE_ROWS + 1)}",
        f"UPDATE t SET l = REPEAT('a', {17 * MIB}) ORDER BY id DESC LIMIT 1",
    )
    with connect(source.endpoint, connect_timeout=30, timeout=60) as conn:
        assert large_values.search(conn, ["d"], 16 * MIB) == ([], ["d.t.l", "d.t.g"])
        assert large_values.search(conn, ["d"], 2 * MIB) == ([], ["d.t.l", "d.t.m", "d.t.g"])
        assert large_values.search(conn, ["d"], 64 * MIB) == ([], [])


def test_a_column_that_was_not_read_to_the_end_is_unchecked(source, target):
    rows = f"INSERT INTO t (id) SELECT n FROM {numbers(large_values.SAMPLE_ROWS + 1)}"
    fill(source, "CREATE TABLE t (id INT PRIMARY KEY, l LONGTEXT)", rows)
    for packet, expected in ((64 * MIB, []), (16 * MIB, [True])):
        set_packet(target, packet)
        with connect(source.endpoint, connect_timeout=30, timeout=60) as there, target.root() as here:
            assert ["d.t.l" in text for text in CopyCheck(there, here, ["d"]).plan(["d"]).unchecked] == expected


def test_a_row_that_a_replica_would_not_receive_is_not_loaded(source, target):
    three_tables(source, "LONGBLOB", f"REPEAT('a', {4 * MIB})")
    target.sql(f"SET GLOBAL replica_max_allowed_packet = {4 * MIB}")
    error = piped(source, target, "d")
    assert (error.startswith("d.t: a row "), "replica_max_allowed_packet" in error) == (True, True), error
    assert target.sql("SELECT id FROM d.t WHERE id = 2") == []


def test_a_document_that_is_too_large_only_as_it_is_stored_fails_the_load(source, target):
    for value in (f"'[{'[],' * 300000}[]]'", f"(SELECT JSON_ARRAYAGG(0.5e0) FROM {numbers(200000)})"):
        fill(source, "DROP TABLE IF EXISTS s, t, u")
        three_tables(source, "JSON", value)
        set_packet(target, SMALLEST_PACKET)
        assert piped(source, target, "d").startswith("loading (d.t): ")


@pytest.mark.parametrize("length", [1_000_000, 3_000_000], ids=["its text", "as it is stored"])
def test_a_document_that_the_source_cannot_send_is_named(source, target, length):
    three_tables(source, "JSON", f"JSON_ARRAY(REPEAT('\\n', {length}))")
    assert piped(source, target, "d") == ""
    set_packet(source, MIB)
    (gap,) = compared(source, target, "d").unsettled
    assert (gap.member, gap.table, gap.columns, gap.range) == (SIDE, "d.t", ("v",), KeyRange("id = 1", "id = 2"))
    error = piped(source, target, "d")
    assert (error.startswith(("d.t: ", "reading the source (d.t): ")), "max_allowed_packet" in error) == (True, True)


def test_any_failure_of_the_load_names_its_table(source, target):
    """The source has kept rows that its own CHECK refuses in UTC. The tables before them have line breaks."""
    fill(source, "CREATE TABLE a (j JSON COMMENT 'x\ny')", "INSERT INTO a VALUES (JSON_ARRAY(1.5, '\n\n\n'))")
    three_tables(source, "TIMESTAMP NULL", "NULL")
    fill(source, "SET time_zone = '+05:00'", "UPDATE t SET v = '2020-01-01'", "ALTER TABLE t ADD CHECK (HOUR(v) = 0)")
    error = piped(source, target, "d")
    assert (error.startswith("loading (d.t): "), "ERROR 3819" in error) == (True, True), error


def test_a_piece_never_ends_within_an_escape():
    for shift in range(4):
        staging, cell = inserts.Staging(), b"a" * shift + b"\\\\\\0" * inserts.PIECE_BYTES
        staging.joined(cell)
        pieces = [statement.split(b"'")[1] for statement in staging.before]
        assert b"".join(pieces) == cell
        assert {piece.replace(b"\\\\", b"").replace(b"\\0", b"").strip(b"a") for piece in pieces} == {b""}


# --- the likely cause of a difference --------------------------------------------------------------------------------


def causes(source, target):
    report = compared(source, target, "d")
    return {(one.table, one.cause.code, one.cause.columns) for one in report.differences}


def test_the_likely_cause_of_a_difference_is_named(source, target):
    day = "at TIMESTAMP NULL, local DATETIME AS (at), day DATE AS (DATE(local)) STORED, twice INT AS (id * 2) STORED"
    fill(
        source,
        "SET time_zone = '+09:00', div_precision_increment = 8",
        f"CREATE TABLE keyed (id INT PRIMARY KEY, {day})",
        f"CREATE TABLE keyless (id INT, {day})",
        "CREATE TABLE third (id INT PRIMARY KEY, part VARCHAR(40) AS (id / 3) STORED)",
        f"CREATE TABLE written (id INT PRIMARY KEY, {day})",
        *(f"INSERT INTO {name} (id, at) VALUES (1, '2024-03-01 03:00')" for name in ("keyed", "keyless")),
        "INSERT INTO third (id) VALUES (1)",
    )
    assert piped(source, target, "d") == ""
    fill(target, "INSERT INTO written (id) VALUES (1)", "ALTER TABLE third FORCE")
    assert causes(source, target) == {
        ("d.keyed", CauseCode.TIME_ZONE, ("day",)),
        ("d.keyless", CauseCode.TIME_ZONE, ("day",)),
        ("d.third", CauseCode.COMPUTED, ("part",)),
        ("d.written", CauseCode.NOT_REPLICATED, ()),
    }
