"""The observer at faults that last: each reaches a receiver as the right warning, and the advice heals it."""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path

import pytest

from tests.chaos.administrator.faults import READER
from tests.chaos.administrator.observer import NO_FAILURE, ObservedRun, missing_servers
from tests.chaos.administrator.run import Plan, summary
from tests.chaos.run import tell

pytestmark = [pytest.mark.mysql, pytest.mark.netns, pytest.mark.timeout(1200)]


@pytest.fixture(autouse=True)
def unwrapped(monkeypatch):
    """With COLUMNS, `status` wraps its lines. readline sets it behind the back of `os.environ`, so set it first."""
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.delenv("COLUMNS")


def observe(engine, fault, whom):
    """Return the warnings that a receiver got during one trial, in which the observer found nothing false."""
    if os.geteuid() != 0 or not (shutil.which("ip") and shutil.which("tc")):
        pytest.skip("network namespaces need root and the commands ip and tc")
    plan = Plan(seed=1, engine=engine, only=(fault,), whom=whom, failure=NO_FAILURE, observe=True)
    if missing := missing_servers(plan):
        pytest.skip(missing)
    directory = Path(tempfile.mkdtemp(prefix="rc-observed-"))
    run = ObservedRun(plan, directory, tell)
    run.run()
    (outcome,) = run.outcomes
    wrong = [outcome.violations, outcome.error, outcome.refused, outcome.without_effect]
    assert not any(wrong), summary([outcome])
    shutil.rmtree(directory)  # kept after a failure: it explains itself
    return outcome.notified


@pytest.mark.parametrize(
    ("engine", "fault", "whom", "code"),
    [
        ("semi-sync", "applier:row-missing", READER, "replica-not-replicating"),
        ("semi-sync", "link:narrow", "replica", "replica-lagging"),
        ("semi-sync", "login:refused", "replica", "path-fails"),
        ("semi-sync", "copy:failing", "replica", "no-progress"),
        ("group", "upgrade:flush-hosts", "replicas", "replica-not-replicating"),
        ("group", "lock:consistency-after", "replica", "writes-stalled"),
    ],
)
def test_a_fault_that_lasts_is_told_and_the_advice_heals_it(distribution, engine, fault, whom, code):
    assert code in observe(engine, fault, whom)


@pytest.mark.parametrize("fault", ["taken-back:renumbering", "taken-back:renumbering-with-restarts"])
def test_writes_return_after_a_renumbering_is_taken_back(distribution, fault):
    observe("semi-sync", fault, "all")


def test_a_slow_copy_that_advances_is_no_warning(distribution):
    assert not {"no-progress", "mysqld-down"} & set(observe("semi-sync", "copy:slow", READER))
