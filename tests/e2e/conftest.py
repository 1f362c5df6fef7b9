"""A cluster in network namespaces for each module. Every test leaves it healthy."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.stage import CALM, Stage, start_stage

pytest.register_assert_rewrite("tests.support.full_server")


@pytest.fixture(scope="module")
def stage(request: pytest.FixtureRequest, distribution: MySQLDistribution) -> Iterator[Stage]:
    """A cluster with calm timeouts, unless the module has its own `SETTINGS`."""
    with start_stage(settings=getattr(request.module, "SETTINGS", CALM)) as made:
        yield made


@pytest.fixture(scope="module", params=["semi-sync", "group"])
def either(request: pytest.FixtureRequest, distribution: MySQLDistribution) -> Iterator[Stage]:
    """A cluster of each engine in turn. Its failovers may follow each other quickly."""
    more = getattr(request.module, "MORE_SETTINGS", ())
    with start_stage(settings=(f"engine={request.param}", "failover.cooldown=1s", *CALM, *more)) as made:
        yield made


@pytest.fixture(scope="session")
def shared_group(distribution: MySQLDistribution) -> Iterator[Stage]:
    """One MySQL group, on loopback addresses, for single tests of several modules."""
    with start_stage(namespaces=False, settings=("engine=group", *CALM)) as made:
        yield made


@pytest.fixture
def group(shared_group: Stage) -> Stage:
    shared_group.wait_healthy()
    return shared_group
