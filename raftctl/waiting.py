"""Deadlines, and waiting for a condition. Blocking; standard library only."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from typing import Final, TypeVar

T = TypeVar("T")

POLL_SECONDS: Final = 0.1


class Deadline:
    """The moment `seconds` from now. Several calls can share it."""

    def __init__(self, seconds: float) -> None:
        self.restart(seconds)

    def restart(self, seconds: float) -> None:
        """Allow `seconds` from now on, for example after progress."""
        self._at = time.monotonic() + seconds

    @property
    def has_passed(self) -> bool:
        return time.monotonic() >= self._at

    @property
    def left(self) -> float:
        """The seconds until it. Never 0, because 0 makes a socket non-blocking."""
        return max(0.001, self._at - time.monotonic())

    def tries(self, every: float = POLL_SECONDS) -> Iterator[Deadline]:
        """Yield at once, and again after each pause of `every` seconds, until a try ends after the deadline."""
        yield self
        while not self.has_passed:
            time.sleep(every)
            yield self


def wait_until(condition: Callable[[], object], *, timeout: float, every: float = POLL_SECONDS) -> bool:
    """Return whether `condition()` becomes true within `timeout` seconds."""
    return any(condition() for _ in Deadline(timeout).tries(every))


def poll(ask: Callable[[], T | str], *, timeout: float, every: float = POLL_SECONDS) -> T | str:
    """Repeat `ask` until it returns a result that is not a string.

    A string says what is still wrong. After `timeout` seconds, return the last string."""
    for _ in Deadline(timeout).tries(every):
        if not isinstance(answer := ask(), str):
            break
    return answer


def retry(
    work: Callable[[], T],
    errors: type[Exception] | tuple[type[Exception], ...],
    *,
    timeout: float,
    every: float = POLL_SECONDS,
) -> T:
    """Repeat `work` while it raises one of `errors`. After `timeout` seconds, raise the last one."""
    for _ in Deadline(timeout).tries(every):
        try:
            return work()
        except errors as error:
            last = error
    raise last
