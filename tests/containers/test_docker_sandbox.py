"""`sandbox up --driver docker`: the same commands and faults, with containers."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from raftctl.sandbox.cluster import Target
from tests.support.container_image import BASE, docker
from tests.support.hosts.container_hosts import require_engine, require_images
from tests.support.stage import Stage, start_stage

pytestmark = [pytest.mark.docker, pytest.mark.timeout(900)]


def what_is_there(tag: str) -> str:
    label = f"label=raftctl.sandbox={tag}"
    return docker("ps", "--all", "--quiet", "--filter", label) + docker("network", "ls", "--quiet", "--filter", label)


@pytest.fixture(scope="module")
def stage() -> Iterator[Stage]:
    """Two data members and a witness."""
    require_engine()
    require_images()
    with start_stage(
        namespaces=False, nodes=2, witnesses=1, settings=("durability_policy=available",), image=BASE
    ) as made:
        tag = made.sandbox.layout.tag
        assert what_is_there(tag)
        yield made
    assert what_is_there(tag) == "", "`down --purge` removes everything"


@pytest.mark.long
def test_a_host_without_power_is_replaced_and_returns(stage: Stage) -> None:
    old = stage.healthy_primary()
    with stage.writing() as writer:
        stage.sandbox.kill(old, Target.HOST)
        stage.wait_new_primary(old)
        assert writer.wait_for(20, 60), stage.story()
        stage.sandbox.start(old, Target.HOST)
        stage.wait_healthy()
    stage.verify(writer)


def test_a_partition_fails_over_and_heals(stage: Stage) -> None:
    old = stage.healthy_primary()
    with stage.writing() as writer:
        stage.sandbox.partition([[old]], one_way=False)
        try:
            stage.wait_new_primary(old)
            assert writer.wait_for(20, 60), stage.story()
        finally:
            stage.sandbox.heal()
        stage.wait_healthy()
    stage.verify(writer)


@pytest.mark.long
def test_units_are_killed_frozen_and_started(stage: Stage) -> None:
    primary = stage.healthy_primary()
    replica = next(row.name for row in stage.status().members if row.name != primary and row.role == "data")
    with stage.writing() as writer:
        stage.sandbox.kill(replica, Target.MYSQLD)
        stage.sandbox.freeze("w1", Target.HOST)
        stage.sandbox.thaw("w1", Target.HOST)
        stage.sandbox.kill("w1", Target.CONTROLLER)
        stage.wait(lambda s: s.health != "ok", "the witness is missed")
        stage.sandbox.start("w1", Target.CONTROLLER)
        stage.wait_healthy()
        stage.sandbox.freeze(primary, Target.MYSQLD)
        stage.wait_new_primary(primary)
        assert writer.wait_for(20, 60), stage.story()
    stage.verify(writer)
