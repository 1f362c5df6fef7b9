"""A primary that works hard keeps its place, with default settings."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import pytest

from tests.support.heavy_work import GIGABYTE_ROWS, KINDS, HeavyWork, interventions
from tests.support.sandboxes import mysqld_pid, query
from tests.support.stage import Stage, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.usefixtures("distribution")]


@contextlib.contextmanager
def left_alone(engine: str) -> Iterator[Stage]:
    """Start a cluster. At the end, it must have the same primary and the same mysqlds."""
    with start_stage(namespaces=False, settings=(f"engine={engine}",)) as stage:

        def now() -> tuple:
            status, sandbox = stage.wait_healthy(), stage.sandbox
            pids = [mysqld_pid(sandbox, name) for name in sandbox.layout.names]
            return status.primary, status.epoch, pids, interventions(stage.history())

        before = now()
        yield stage
        assert now() == before


def test_a_gigabyte_commits_while_another_session_grants() -> None:
    with left_alone("semi-sync") as stage:
        work = HeavyWork(stage, GIGABYTE_ROWS)
        work.settle()
        assert work.run(("commit", "grant")) == [], stage.story()
        work.settle()
        for name in stage.sandbox.layout.names:
            assert query(stage.sandbox, name, "SELECT COUNT(*) FROM heavy.large WHERE n = 1") == str(GIGABYTE_ROWS)


@pytest.mark.parametrize("engine", ["semi-sync", "group"])
def test_each_kind_of_work_succeeds(engine: str) -> None:
    tour = [("commit", "accounts"), ("ddl", "logs"), ("drop", "resize"), ("logins", "grant"), ("queries",)]
    assert {kind for kinds in tour for kind in kinds} == set(KINDS)
    with left_alone(engine) as stage:
        work = HeavyWork(stage, 2048)
        with stage.writing(patience=60) as writer:
            for kinds in tour:
                work.settle()
                assert work.run(kinds, seconds=2) == [], stage.story()
        assert writer.errors == []
        stage.verify(writer)
