"""Random tables move from MySQL 8.0 to 8.4 without a difference. `RAFTCTL_TABLE_SEEDS=7,8` chooses other seeds."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest

from tests.support.drawn_tables import LENIENT, Tables
from tests.support.outside_source import OutsideSource, outside_source
from tests.support.sources import root_session, sql
from tests.support.stage import CALM, Stage, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(600)]

PROGRAMS = Path(__file__).parents[3] / "build/mysql-8.4/bin"
SEEDS = [int(seed) for seed in os.environ.get("RAFTCTL_TABLE_SEEDS", "1,2,3").split(",")]
TABLES = 40


@pytest.fixture(scope="module")
def stage() -> Iterator[Stage]:
    if not (PROGRAMS / "mysqld").exists():
        pytest.skip("needs MySQL 8.4 from `make older`")
    with (
        mock.patch.dict(os.environ, PATH=f"{PROGRAMS}:{os.environ['PATH']}"),
        start_stage(namespaces=False, settings=(*CALM, "failover.when_slow=warn")) as started,
    ):
        assert sql(started, "db1", "SELECT LEFT(VERSION(), 3)") == "8.4"
        yield started


@pytest.fixture(scope="module")
def source() -> Iterator[OutsideSource]:
    with outside_source(is_8_0=True) as started:
        yield started


@pytest.mark.parametrize("seed", SEEDS)
def test_drawn_tables_arrive_bit_for_bit(stage: Stage, source: OutsideSource, seed: int) -> None:
    """CHECKSUM TABLE reads the stored rows, and shares no code with raftctl's comparison."""
    drawn = Tables(seed, [row["Charset"] for row in source.sql("SHOW CHARACTER SET")])
    database = f"seed{seed}"
    tables = [f"{database}.t{number}" for number in range(TABLES)]
    statements = (one for table in tables for one in drawn.statements(table))
    source.sql(LENIENT, f"CREATE DATABASE {database}", "SET autocommit = OFF", *statements, "COMMIT")
    login = ("--defaults-file", str(source.defaults_file))
    try:
        done = stage.raftctl("source", "add", "old", *login, "--copy", database, "--yes", timeout=400)
        assert done.returncode == 0, done.stderr + stage.raftctl("checksum", "--source", "old").stdout
    finally:
        stage.raftctl("source", "remove", "old", "--yes")
    assert f"equal to the source: 1600 rows in {TABLES} tables" in done.stdout, done.stderr
    with root_session(stage, stage.healthy_primary()) as here, source.root() as there:
        for table in tables:
            checksum = f"CHECKSUM TABLE {table}"
            assert here.query(checksum) == there.query(checksum), there.query(f"SHOW CREATE TABLE {table}")
