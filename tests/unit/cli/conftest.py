"""Fixtures: a cluster of fake controllers, and `raftctl` run as a program."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.builders.fake_controllers import Credentials, FakeCluster, fake_cluster, make_credentials
from tests.support.program import run_program

Raftctl = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture(scope="session")
def credentials() -> Credentials:
    return make_credentials()


@pytest.fixture
def orders(tmp_path: Path, credentials: Credentials) -> Iterator[FakeCluster]:
    """A cluster named orders, still without members."""
    with fake_cluster(tmp_path, credentials) as cluster:
        yield cluster


@pytest.fixture
def raftctl(orders: FakeCluster) -> Raftctl:
    """`raftctl("status", "-o", "json")` runs the program on that cluster, without a terminal, 120 columns wide.

    The default timeout is long, because the machine may be busy.
    """

    def run(*arguments: str, columns: int = 120, inventory: bool = True) -> subprocess.CompletedProcess[str]:
        environment = {
            **os.environ,
            "COLUMNS": str(columns),
            "HOME": str(orders.directory),
            "SUDO_USER": "eve",
            "RAFTCTL_INVENTORY": str(orders.inventory) if inventory else "",
        }
        directory = orders.directory / ".raftctl"
        return run_program("--timeout", "30s", *arguments, env=environment, cwd=directory, timeout=60)

    return run
