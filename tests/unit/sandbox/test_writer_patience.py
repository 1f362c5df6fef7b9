"""A slow disk is no standstill: a commit takes about eight fsyncs one after the other."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace

import pytest

from raftctl import waiting
from raftctl.sandbox.writer import Writer

Waiting = Callable[[int], bool]


@pytest.fixture
def wait(monkeypatch: pytest.MonkeyPatch) -> Waiting:
    """Waits 60 s for 1000 rows of a writer that has `rows` acknowledged, one every 100 ms, and then none."""
    made = Writer(lambda: None, database="app")
    now = 0.0
    left = 0

    def sleep(seconds: float) -> None:
        nonlocal now, left
        due = int((now + seconds) * 10) > int(now * 10)
        now += seconds
        if due and left:
            left -= 1
            made.acknowledged.append(len(made.acknowledged))

    # not in `time` itself: threads that earlier tests left use it, too
    monkeypatch.setattr(waiting, "time", SimpleNamespace(monotonic=lambda: now, sleep=sleep))

    def wait_for_rows(rows: int) -> bool:
        nonlocal left
        left = rows
        return made.wait_for(1000, 60.0)

    return wait_for_rows


def test_writes_that_get_on_slowly_are_waited_for(wait: Waiting) -> None:
    assert wait(1000)


def test_writes_that_stand_still_are_not(wait: Waiting) -> None:
    assert not wait(999)
