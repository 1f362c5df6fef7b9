"""A cluster on container hosts for all tests that leave it healthy."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.hosts.adoption import DEFAULTS_WITH_GTIDS, Adoption, adopt
from tests.support.hosts.container_hosts import ContainerHosts, container_hosts
from tests.support.stage import Stage

DATA_BYTES = 32 << 20


@pytest.fixture(scope="session")
def adopted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Adoption]:
    """db1 was in use before. db2 and db3 were empty."""
    with container_hosts(tmp_path_factory.mktemp("hosts"), subnet="10.213.78") as running:
        yield adopt(running, DEFAULTS_WITH_GTIDS, data_bytes=DATA_BYTES)


@pytest.fixture(scope="session")
def hosts(adopted: Adoption) -> ContainerHosts:
    """db1 to db3, after bootstrap."""
    return adopted.hosts


@pytest.fixture
def orders(hosts: ContainerHosts) -> Stage:
    stage = hosts.stage()
    stage.wait_healthy()
    return stage
