"""What would break an application after the cutover is named before the copy, and the advice cures it.

The cluster has MySQL 9, which lacks functions of the earlier series."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator
from unittest import mock

import pytest

from tests.support.moves import Move
from tests.support.outside_source import load_zones, of_series, outside_source
from tests.support.sources import assert_same_rows, sql, wait_followed
from tests.support.stage import CALM, Stage, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900)]

TABLE = "CREATE TABLE t (id INT PRIMARY KEY, at TIMESTAMP NULL, a VARCHAR(80), b VARCHAR(80))"
TRIGGER = "CREATE TRIGGER {} BEFORE INSERT ON t FOR EACH ROW SET NEW.b = {}".format


@pytest.fixture(scope="module")
def stage() -> Iterator[Stage]:
    settings = (*CALM, "failover.when_slow=warn")
    with of_series("9"), start_stage(namespaces=False, nodes=2, witnesses=1, settings=settings) as started:
        yield started


@pytest.fixture
def moving(stage):
    """Start a source with the database shop, and these zones and definitions."""
    with contextlib.ExitStack() as stack:

        def start(*statements: str, series="8.4", system_zone="UTC", zones=()) -> Move:
            with mock.patch.dict(os.environ, TZ=system_zone):
                source = stack.enter_context(outside_source(series=series))
            load_zones(source.server, *zones)
            source.sql("CREATE DATABASE shop", "USE shop", *statements)
            stack.callback((move := Move(stage, source, zones)).clean_up, "shop")
            return move

        yield start


def named(said: str) -> set[str]:
    return set(re.findall(r"\bshop\.(\w+)", said))


def warnings(said: str) -> list[str]:
    return re.findall(r"(?m)^warning: .*", said)


def refusal(move: Move) -> str:
    """The dry run and the command itself agree, and neither changes anything."""
    before = move.stage.executed(move.primary)
    said = [move.add(f"--copy shop {option}", code=1).stderr for option in ("--dry-run", "")]
    assert named(said[0]) == named(said[1])
    assert (move.stage.executed(move.primary), move.stage.status().sources) == (before, ())
    return said[0]


def test_an_ordinary_move_is_quiet(moving) -> None:
    move = moving(
        TABLE,
        TRIGGER("g", "CONCAT(SHA2(NEW.a, 256), NOW(), 1 / 3)"),
        "CREATE VIEW v AS SELECT COUNT(*) AS n, GROUP_CONCAT(a) AS al FROM t",
        "CREATE PROCEDURE p(n INT) INSERT INTO t (id, a) VALUES (n, CAST(n AS CHAR(9)))",
        "CREATE TABLE md5 (id INT PRIMARY KEY)",
        "CREATE PROCEDURE q() INSERT INTO md5 (id) VALUES (1)",
        *("SET sql_mode = ''", "CREATE TABLE moods (id INT PRIMARY KEY, mood ENUM('😀', '😐'))"),
        *("SET NAMES latin1", "CREATE PROCEDURE greet() SELECT 'grüezi'".encode("latin1")),
    )
    assert warnings(move.add().stderr + move.cut_over().stderr) == []


def test_a_word_alone_is_no_reason_to_refuse(moving) -> None:
    move = moving(
        "CREATE TABLE t (id INT PRIMARY KEY, time_zone VARCHAR(40), b VARCHAR(80))",
        TRIGGER("g", "DATE_FORMAT('2024-01-01' + INTERVAL 1 WEEK, '%Y-%m'), NEW.time_zone = 'Europe/Oslo'"),
        "CREATE PROCEDURE p() BEGIN SET group_concat_max_len = 5000; SELECT GROUP_CONCAT(b) FROM t; END",
        "CREATE PROCEDURE q() BEGIN CALL p(); UPDATE t SET time_zone = 'Europe/Oslo'; END",
        "SET GLOBAL default_week_format = 1, GLOBAL lc_time_names = 'de_DE'",
        "SET GLOBAL max_sp_recursion_depth = 9, GLOBAL group_concat_max_len = 9000",
        zones=("Europe/Oslo",),
    )
    assert named(move.add("--copy shop --dry-run").stderr) == set()
    move.source.sql(
        "CREATE PROCEDURE shop.zoned() SET time_zone = 'Europe/Oslo'",
        "CREATE PROCEDURE shop.deep(n INT) IF n THEN CALL deep(n - 1); END IF",
        "CREATE VIEW shop.monthly AS SELECT DATE_FORMAT('2024-01-01', '%M') AS name",
        "CREATE PROCEDURE shop.weekly() SELECT WEEK('2024-01-01')",
    )
    assert named(refusal(move)) == {"zoned", "deep", "monthly", "weekly"}


def test_a_trigger_needs_the_time_zone_tables(moving) -> None:
    move = moving(TABLE, TRIGGER("g", "CONVERT_TZ(NEW.a, '+00:00', 'Asia/Tokyo')"), zones=("Asia/Tokyo",))
    said = refusal(move)
    assert (named(said), "Asia/Tokyo" in said) == ({"g"}, True)
    assert "Asia/Tokyo" in move.add("--copy shop --accept-differences").stderr
    move.cut_over(code=1)
    assert len(move.follow(said)) == 1
    move.cut_over()
    inserted = "INSERT INTO shop.t (id, a) VALUES (1, '2024-01-01 00:00')", "SELECT LEFT(b, 13) FROM shop.t"
    assert move.here(*inserted) == "2024-01-01 09"


def test_a_zone_from_a_column_is_refused_and_unused_zones_are_a_doubt(moving) -> None:
    move = moving(TABLE, zones=("Asia/Kolkata",))
    assert "mysql_tzinfo_to_sql" in move.add("--copy shop --dry-run").stderr
    move.source.sql("USE shop", TRIGGER("g", "CONVERT_TZ(NOW(), '+00:00', NEW.a)"))
    assert named(refusal(move)) == {"g"}


@pytest.mark.parametrize(("option", "zone"), [("--copy shop", "UTC"), ("--database shop", "Etc/UTC")])
def test_a_named_default_zone_would_stop_the_channel(moving, option, zone) -> None:
    move = moving(TABLE, zones=(zone,))
    move.source.sql(f"SET GLOBAL time_zone = '{zone}'")
    move.follow(move.add(option, code=1).stderr)
    move.add(option)
    move.source.sql("INSERT INTO shop.t (id, at) VALUES (1, NOW())")
    assert_same_rows(move.stage, move.source, "shop.t")


@pytest.mark.parametrize("zone", ["Asia/Seoul", "America/Chicago"])
def test_a_stored_column_is_computed_in_the_sources_zone(moving, zone) -> None:
    table = "CREATE TABLE {} (at TIMESTAMP PRIMARY KEY, day DATE AS (DATE(at)) STORED, KEY ((HOUR(at))))".format
    moments = ", ".join(f"('2024-11-03 {hour:02}:00:00+00:00')" for hour in range(24))  # the clocks go back
    move = moving(
        *(table("local"), f"INSERT INTO local (at) VALUES {moments}"),
        *("SET sql_mode = ''", "INSERT INTO local (at) VALUES (0)"),
        *("SET time_zone = '+00:00'", "CREATE TABLE utc (at TIMESTAMP PRIMARY KEY, day DATE AS (DATE(at)) STORED)"),
        f"INSERT INTO utc (at) VALUES {moments}",
        system_zone=zone,
    )
    said = refusal(move)
    assert (named(said), re.search(r"\b(KST|C[SD]T)\b", said) is not None) == ({"local", "utc"}, True)
    move.follow(said)
    move.add()
    move.source.sql("INSERT INTO shop.local (at) VALUES ('2030-01-01 01:00'), ('2030-01-01 23:00')")
    move.source.sql("DELETE FROM shop.local WHERE at < '2024-11-03 12:00'")
    assert_same_rows(move.stage, move.source, "shop.local", "shop.utc")


def test_a_copy_leaves_the_replicas_in_the_default_zone(moving) -> None:
    """MySQL names the zone in the binary log only for the first of these rows, and a replica computes all of them."""
    move = moving(
        "CREATE TABLE a (id INT PRIMARY KEY, at DATETIME AS (FROM_UNIXTIME(id)) STORED)",
        "CREATE TABLE z (id INT PRIMARY KEY, at TIMESTAMP DEFAULT '2024-01-01 12:00')",
        *("CREATE VIEW v AS SELECT NOW() AS at", "INSERT INTO z (id) VALUES (1)"),
        *("SET GLOBAL time_zone = '+05:45'", "SET time_zone = DEFAULT"),
        *(f"INSERT INTO a (id) VALUES ({number})" for number in range(20)),
    )
    move.follow(refusal(move))
    move.here("FLUSH LOCAL BINARY LOGS")
    move.add()
    assert move.logged_zones() == {"+05:45"}
    move.source.sql("SET time_zone = DEFAULT", *(f"INSERT INTO shop.a (id) VALUES ({n})" for n in range(20, 220)))
    assert_same_rows(move.stage, move.source, "shop.a", "shop.z")
    move.cut_over()
    default = "INSERT INTO shop.z (id) VALUES (2)", "SELECT COUNT(DISTINCT at) FROM shop.z"
    assert move.here(*default) == "1"


def test_all_callers_of_a_removed_function_are_named_at_once(moving) -> None:
    move = moving(
        TABLE,
        TRIGGER("of_text", "MD5(NEW.a)"),
        TRIGGER("of_number", "MD5(NEW.id)"),
        "CREATE FUNCTION f(a TEXT) RETURNS TEXT DETERMINISTIC BEGIN DECLARE b TEXT DEFAULT a; RETURN SHA1(b); END",
        "CREATE VIEW v AS SELECT MD5(a) AS hash FROM t",
        "CREATE TABLE made (a VARCHAR(9) PRIMARY KEY, hash CHAR(32) AS (MD5(a)) STORED)",
        "CREATE FUNCTION etag(a TEXT) RETURNS TEXT DETERMINISTIC RETURN 'mine'",
        "CREATE PROCEDURE shadowed() SELECT etag('a')",
        "CREATE PROCEDURE qualified() SELECT shop.etag('a')",
        *("SET NAMES utf8mb4 COLLATE utf8mb4_general_ci", "CREATE VIEW mixed AS SELECT HEX(a) REGEXP 'a' AS c FROM t"),
    )
    said = refusal(move)
    assert named(said) == {"of_text", "of_number", "f", "v", "made", "shadowed", "mixed"}
    move.source.sql("DROP VIEW shop.mixed")

    (install,) = set(re.findall(r"`(INSTALL\s+COMPONENT[^`]+)`", said))
    (replica,) = {"db1", "db2"} - {move.primary}
    move.here(install)
    try:
        assert f"{replica}: " in move.add("--copy shop --dry-run", code=1).stderr
        move.run(f"member rebuild {replica} --yes")
        assert named(move.add("--copy shop --dry-run", code=1).stderr) == {"of_number", "made", "shadowed"}
        move.source.sql("DROP TRIGGER shop.of_number", "DROP TABLE shop.made", "DROP PROCEDURE shop.shadowed")
        move.add()
        move.cut_over()
        statements = "INSERT INTO shop.t (id, a) VALUES (1, 'a')", "SELECT b, hash, shop.f(a) FROM shop.t, shop.v"
        move.source.sql("SET GLOBAL read_only = OFF")
        assert move.here(*statements).split() == list(move.source.sql(*statements)[0].values())
    finally:
        for other in (replica, move.primary):
            move.here(f"UN{install}")
            move.stage.wait(lambda now: not now.availability_issues, "at most the component is missing")
            move.run(f"switchover --to {other} --yes")


def test_what_arrives_after_the_copy_is_judged_before_the_cutover(moving) -> None:
    move = moving(TABLE)
    move.add()
    move.source.sql("USE shop", TRIGGER("g", "WAIT_FOR_EXECUTED_GTID_SET(MD5(NEW.a))"))
    wait_followed(move.stage, move.source)
    assert named(move.cut_over(code=1).stderr) == {"g"}
    move.source.sql("DROP TRIGGER shop.g", "ALTER SCHEMA shop READ ONLY = 1")
    wait_followed(move.stage, move.source)
    (opening,) = re.findall(r"ALTER\s+SCHEMA\s.*?= 0", move.cut_over(code=1).stderr, re.DOTALL)
    move.here(opening)
    move.cut_over()
    move.here("INSERT INTO shop.t (id) VALUES (1)")


def test_a_foreign_key_to_a_column_that_is_not_unique_is_copied(moving) -> None:
    move = moving(
        *("CREATE TABLE p (id INT PRIMARY KEY, k INT, KEY (k))", "INSERT INTO p VALUES (1, 7), (2, 7), (3, 8)"),
        "CREATE TABLE c (id INT PRIMARY KEY, k INT, FOREIGN KEY (k) REFERENCES p (k) ON DELETE CASCADE)",
        "INSERT INTO c VALUES (1, 7), (2, 8)",
        series="8.0",
    )
    assert named(move.add().stderr) == {"c"}
    move.cut_over()
    move.here("DELETE FROM shop.p WHERE k = 8")
    move.stage.wait_equal(move.primary)
    assert [sql(move.stage, name, "SELECT k FROM shop.c") for name in ("db1", "db2")] == ["7", "7"]


def test_session_defaults_that_change_results_come_with_their_command(moving) -> None:
    move = moving(TABLE, TRIGGER("g", "1 / 3"))
    move.source.sql("SET GLOBAL div_precision_increment = 8, GLOBAL sql_mode = '', GLOBAL group_concat_max_len = 9")
    said = refusal(move)
    assert (named(said), len(move.follow(said))) == ({"g"}, 2)
    assert warnings(move.add().stderr) == []
    assert move.here("SELECT @@GLOBAL.div_precision_increment, LENGTH(@@GLOBAL.sql_mode)") == "8 0"
