"""Sandboxes with only mysqlds: no controller is configured."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.sandbox.cluster import Sandbox, open_or_plan
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.sandbox.layout import Shape
from tests.support.cluster_logs import watched_sandbox


@pytest.fixture(scope="module")
def sandbox_directory(distribution: MySQLDistribution) -> Iterator[Path]:
    """A directory with a path short enough for unix sockets. Needs a MySQL server."""
    with tempfile.TemporaryDirectory(prefix="sb-") as name:
        yield Path(name)


@pytest.fixture(scope="module")
def sandbox(sandbox_directory: Path) -> Iterator[Sandbox]:
    """A sandbox with db1, db2 and w1 on loopback."""
    sandbox = open_or_plan(sandbox_directory, Shape(nodes=2, witnesses=1))
    try:
        with watched_sandbox(sandbox_directory):
            sandbox.start_all()
            yield sandbox
    finally:
        sandbox.down(purge=False)
