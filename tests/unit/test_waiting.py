"""Deadlines and back-off."""

import types
from concurrent.futures import Future

import pytest

from raftctl import waiting
from raftctl.backoff import Backoff, doubled
from raftctl.waiting import Deadline, poll, retry, wait_until


@pytest.fixture(autouse=True)
def slept(monkeypatch):
    pauses = []
    monkeypatch.setattr(waiting, "time", types.SimpleNamespace(monotonic=lambda: sum(pauses), sleep=pauses.append))
    return pauses


def test_there_is_one_try_without_any_time(slept):
    assert [one.left > 0 for one in Deadline(0).tries()] == [True]
    assert slept == []


def test_the_last_try_is_at_the_deadline(slept):
    assert wait_until(lambda: sum(slept) == 3, timeout=3, every=1)
    assert not wait_until(lambda: sum(slept) == 7, timeout=3, every=1)


def test_progress_moves_a_deadline(slept):
    for deadline in Deadline(2).tries(1):
        if sum(slept) == 2:
            deadline.restart(3)
    assert sum(slept) == 5


@pytest.mark.parametrize(("timeout", "expected"), [(1, "second"), (5, 0)])
def test_poll_returns_the_result_or_the_last_complaint(timeout, expected):
    assert poll(iter(["first", "second", 0]).__next__, timeout=timeout, every=1) == expected


def test_retry_repeats_only_the_named_errors(slept):
    assert retry(lambda: slept[1], IndexError, timeout=5, every=1) == 1
    with pytest.raises(IndexError):
        retry(lambda: slept[99], KeyError, timeout=5, every=1)
    assert sum(slept) == 2
    with pytest.raises(IndexError):
        retry(lambda: slept[99], IndexError, timeout=5, every=1)
    assert sum(slept) == 7


def test_pauses_double_up_to_their_limit():
    backoff = Backoff(1, 5)
    assert [backoff.failed(10) for _ in range(4)] == [1, 2, 4, 5]
    assert (backoff.is_due(14), backoff.is_due(15)) == (False, True)
    backoff.reset()
    assert (backoff.is_due(0), backoff.failed()) == (True, 1)
    assert (doubled(1, -1, most=5), doubled(1, 10**6, most=5)) == (1, 5)


def test_a_wait_that_ends_early_is_no_timeout(monkeypatch):
    outcome, waits = Future(), []

    def ends_early(*_):
        waits.append(None)
        if len(waits) == 3:
            outcome.set_result(7)

    monkeypatch.setattr(waiting, "wait", ends_early)
    assert waiting.result_within(outcome, 60) == 7


def test_a_result_that_stays_away_is_a_timeout(monkeypatch):
    monkeypatch.setattr(waiting, "wait", lambda _, seconds: waiting.time.sleep(seconds))
    with pytest.raises(TimeoutError):
        waiting.result_within(Future(), 0.01)
