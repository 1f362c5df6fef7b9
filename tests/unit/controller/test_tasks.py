"""A task survives temporary errors of the system, but not a bug."""

from __future__ import annotations

import asyncio
import errno
import logging
import os

import pytest

from raftctl.controller.process import tasks
from raftctl.controller.process.tasks import ROUND_SECONDS, retried, together, wait_for


class Task:
    """Raises these errors one after the other, then ends."""

    def __init__(self, *errors: Exception) -> None:
        self.errors = list(errors)

    async def run(self) -> None:
        if self.errors:
            raise self.errors.pop(0)


def no_descriptor() -> OSError:
    return OSError(errno.EMFILE, os.strerror(errno.EMFILE))


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tasks, "RETRY_SECONDS", 0.01)


async def test_a_failed_task_is_repeated_and_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    task = Task(no_descriptor(), no_descriptor(), no_descriptor())
    with caplog.at_level(logging.INFO):
        await retried("watching mysqld", task.run)
    assert task.errors == []
    assert [record.getMessage() for record in caplog.records] == [
        "watching mysqld failed and will be retried: [Errno 24] Too many open files"
    ]


async def test_a_persistent_error_is_raised(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tasks, "GIVE_UP_SECONDS", 0.05)
    with pytest.raises(OSError, match="Too many open files"):
        await retried("watching mysqld", Task(*(no_descriptor() for _ in range(1000))).run)


async def test_a_bug_is_raised_at_once() -> None:
    with pytest.raises(KeyError):
        await retried("watching mysqld", Task(KeyError("x")).run)


@pytest.mark.parametrize("seconds", [0.25, 0.5, 1.0])
@pytest.mark.parametrize("now", [1000.0, 1000.1, 1000.249, 1000.251])
def test_long_rests_end_together(seconds: float, now: float) -> None:
    ends = now + together(seconds, now)
    assert ends % ROUND_SECONDS == 0.0
    assert seconds - ROUND_SECONDS < together(seconds, now) <= seconds * 1.05
    assert together(seconds, ends + 0.01) == pytest.approx(seconds - 0.01), "from then on, each rest has its length"


def test_short_rests_are_exact() -> None:
    assert together(0.02, 1000.0) == 0.02


async def test_waiting_ends_with_the_event_or_in_time() -> None:
    event = asyncio.Event()
    await wait_for(event, 0.01)
    assert event.is_set()
    event.clear()
    asyncio.get_running_loop().call_soon(event.set)
    await wait_for(event, None)
