"""The part `production`: its tables, and what a failed case costs."""

from __future__ import annotations

import contextlib

import pytest

from tests.bench import names, tables
from tests.bench.choices import Choices
from tests.bench.production import course
from tests.bench.results import Run


def test_each_outage_has_its_own_yardstick_and_may_lack_a_forecast() -> None:
    run = Run("a laptop", "a test")
    run.add(names.RAFTCTL, {"killed production": [3], "killed empty": [2]})
    run.add(names.RAFTCTL, {"all_behind": [5], "all_behind forecast_ratio": [1.5]})
    run.add(names.SCRIPT, {"by_hand": [4], "lead full": [0, 3, 1, -1]})
    lines = [line for table in tables.production([run]).split("\n\n") for line in table.splitlines()[2:]]
    killed, behind, stops = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines)
    assert (killed[3], killed[5]) == ("1.50", "")
    assert (behind[3], behind[5]) == ("1.25", "**1.5**")
    assert stops[1:] == ["4", "50.0", "25.0"]


def test_after_a_failed_case_the_others_run_on_a_new_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    def fails(_):
        raise AssertionError

    clusters, found = iter(range(9)), []
    known = {"killed": fails, "switchover": lambda cluster: [{"cluster": [cluster]}]}
    monkeypatch.setattr(course, "_CLUSTERS", [(names.RAFTCTL, "empty", known)])
    monkeypatch.setattr(course, "started", lambda *_: contextlib.nullcontext(next(clusters)))
    with pytest.raises(RuntimeError):
        found.extend(samples["cluster"] for _, samples in course.measure(names.ALL, Choices(rounds=2)))
    assert found == [[1], [1]]
