"""A real cluster of today gives every JSON field and exit code that the real cluster of each release gave."""

from __future__ import annotations

import functools
import tempfile
from pathlib import Path

import pytest

from raftctl.sandbox.distribution import MySQLDistribution
from tests.compatibility.recorded import VERSIONS, lines
from tests.compatibility.tour import Tour
from tests.support.cluster_logs import watched_sandbox
from tests.support.program import run_program


@pytest.mark.mysql
def test_a_real_cluster_answers_as_every_release_did(distribution: MySQLDistribution) -> None:
    run = functools.partial(run_program, timeout=300)
    with tempfile.TemporaryDirectory(prefix="tour-") as directory:  # short enough for unix sockets
        tour = Tour(run, Path(directory) / "s")
        try:
            with watched_sandbox(Path(directory) / "s"):
                tour.take()
        finally:
            run("sandbox", "down", f"{directory}/s")
    assert {version: lines(version, "answers") - tour.seen for version in VERSIONS} == {
        version: set() for version in VERSIONS
    }
