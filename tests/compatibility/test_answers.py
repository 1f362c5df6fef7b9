"""A real cluster of today gives every JSON field and exit code that the real cluster of the last release gave."""

from __future__ import annotations

import functools
import tempfile
from pathlib import Path

import pytest

from raftctl.sandbox.distribution import MySQLDistribution
from tests.compatibility.removed import REMOVED_LINES, promised
from tests.compatibility.tour import Tour
from tests.support.cluster_logs import watched_sandbox
from tests.support.program import run_program


@pytest.mark.mysql
def test_a_real_cluster_answers_as_the_last_release_did(distribution: MySQLDistribution) -> None:
    run = functools.partial(run_program, timeout=300)
    with tempfile.TemporaryDirectory(prefix="tour-") as directory:  # short enough for unix sockets
        tour = Tour(run, Path(directory) / "s")
        try:
            with watched_sandbox(Path(directory) / "s"):
                tour.take()
        finally:
            run("sandbox", "down", f"{directory}/s")
    assert promised("answers") - tour.seen == set()
    assert REMOVED_LINES & tour.seen == set()
