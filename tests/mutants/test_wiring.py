"""A test misses each call of the controller's loops."""

from __future__ import annotations

import ast
import os
import subprocess
import sys

import pytest

from tests.mutants.wiring import ROOT, is_call

pytestmark = [pytest.mark.independent, pytest.mark.timeout(1900)]


def removals(*arguments):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    command = [sys.executable, "-m", "tests.mutants.wiring", *arguments]
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=1800, check=False)


def test_no_removal_goes_unnoticed():
    done = removals()
    assert done.returncode == 0, done.stdout[-5000:] + done.stderr[-2000:]


def test_a_call_that_tests_only_run_is_listed():
    """These tests send reports, but none of them looks at the lease."""
    done = removals("--only", "self.lease.asked(", "tests/unit/controller/coordination/test_reporting.py")
    assert (done.returncode, "1 of 1 removals" in done.stdout) == (1, True), done.stdout + done.stderr


@pytest.mark.parametrize(
    ("statement", "is_removed"),
    [
        ("self.poke()", True),
        ("await self._decide()", True),
        ("seen = corrected(seen, now)", True),
        ("seen = probe()", False),
        ("logger.info('done')", False),
        ("self._log_why_away(state)", False),
    ],
)
def test_what_counts_as_a_call(statement, is_removed):
    assert is_call(ast.parse(statement).body[0]) is is_removed
