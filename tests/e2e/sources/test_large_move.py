"""Large values reach every member, and the advice of a failed check or comparison works."""

from __future__ import annotations

import json
import random
import re
from collections.abc import Callable

import pymysql
import pytest

from tests.e2e.sources.test_proven_move import Move, move, stage  # noqa: F401 (fixtures)
from tests.support.piped_copy import peak_growth
from tests.support.sandboxes import mysqld_pid, mysqld_socket
from tests.support.sources import assert_same_rows, sql

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(600)]


def test_large_values_are_copied_after_the_advice_of_the_dry_run(move: Move) -> None:  # noqa: F811
    move.source.sql("SET GLOBAL max_allowed_packet = 128 << 20")
    move.source.sql(
        "SET cte_max_recursion_depth = 100000",
        "CREATE TABLE shop.files (id INT PRIMARY KEY, a LONGBLOB, b LONGTEXT, j JSON)",
        "INSERT INTO shop.files (id, a) VALUES (1, REPEAT(X'00', 70000000))",
        "INSERT INTO shop.files (id, a, b) VALUES (2, REPEAT('a', 35000000), REPEAT('b', 35000000))",
        """INSERT INTO shop.files (id, j)
           WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 9000)
           SELECT 3, JSON_ARRAYAGG(JSON_OBJECT('price', n / 4)) FROM s""",
    )
    refusal = move.add("--copy shop --dry-run", code=1).stderr
    assert re.findall(r"shop\.[\w.]+", refusal) == ["shop.files.a"]
    move.run(re.search(r"config set mysqld\.max_allowed_packet=\w+", refusal)[0] + " --yes")
    assert "equal to the source" in move.add().stdout
    assert_same_rows(move.stage, move.source, "shop.files")


def test_a_row_that_one_replica_would_not_receive_fails_the_copy(move: Move) -> None:  # noqa: F811
    move.source.sql("CREATE TABLE shop.files (id SERIAL, a LONGBLOB) SELECT REPEAT('a', 5000000) AS a")
    replica = next(name for name in move.stage.sandbox.layout.names if name != move.stage.healthy_primary())
    sql(move.stage, replica, "SET GLOBAL replica_max_allowed_packet = 4 << 20")
    try:
        assert "shop.files: a row has 5000001 bytes" in move.add(code=1).stderr
    finally:
        sql(move.stage, replica, "SET GLOBAL replica_max_allowed_packet = DEFAULT")
    move.stage.wait_equal(move.stage.healthy_primary())


def test_a_column_that_was_computed_in_another_zone_is_named_and_can_be_mended(move: Move) -> None:  # noqa: F811
    """The writer has set its own zone, so no check before the copy can know it."""
    move.source.sql(
        "SET time_zone = '+09:00'",
        "CREATE TABLE shop.z (id SERIAL, at TIMESTAMP, day DATE AS (DATE(at)) STORED)",
        "INSERT INTO shop.z (at) VALUES ('2024-03-01 03:00')",
    )
    assert re.search(r"shop\.z \(day\).*SET time_zone", move.add(code=1).stderr)
    assert "SET time_zone" in move.run("checksum --source old --max-read 30s", code=1).stdout
    report = json.loads(move.run("checksum --source old --max-read 30s -o json", code=1).stdout)
    (cause,) = {(one["cause"]["code"], *one["cause"]["columns"], one["cause"]["text"]) for one in report["differences"]}
    assert cause[:2] == ("time-zone", "day")
    move.here(*re.search(r"SET time_zone.*", cause[2])[0].replace("<that zone>", "+09:00").split(";"))
    move.stage.wait_equal(move.stage.healthy_primary())
    assert move.differences(code=0) == set()


def test_a_move_takes_the_primary_at_most_three_times_the_memory_of_an_insert(move: Move) -> None:  # noqa: F811
    """Unlike a single server, the primary also sends the row to its replicas, and is compared after the copy."""
    draw = random.Random(1)
    points = [[round(draw.uniform(0, 90), 4), round(draw.uniform(0, 90), 4)] for _ in range(250_000)]
    value = json.dumps({"features": [{"geometry": {"coordinates": [points]}}]})
    statements = "CREATE TABLE shop.j (id INT PRIMARY KEY, j JSON)", f"INSERT INTO shop.j VALUES (1, '{value}')"
    move.source.sql(*statements)

    def growth_mb(work: Callable[[], object]) -> float:
        """On a primary that has just started, and so has no freed memory to use again."""
        move.here("FLUSH BINARY LOGS")
        move.run("restart --yes")
        move.wait_for_members()
        with peak_growth(mysqld_pid(move.stage.sandbox, move.primary)) as growth:
            work()
            move.stage.wait_equal(move.primary)
        return growth[0]

    def insert() -> None:
        with pymysql.connect(unix_socket=str(mysqld_socket(move.stage.sandbox, move.primary)), user="root") as conn:
            for statement in ("SET autocommit = ON", "CREATE DATABASE shop", *statements, "DROP DATABASE shop"):
                conn.query(statement)

    inserting, moving = growth_mb(insert), growth_mb(move.add)
    print(f"INSERT {inserting:.0f} MB, move {moving:.0f} MB")
    assert moving <= 3 * inserting
