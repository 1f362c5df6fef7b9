"""Deadlines, and waiting for a condition. Blocking; standard library only.

Work that grows with the data gets a `Patience` instead of a fixed time, and tells its deadline how far it is:

    for deadline in Deadline(options.timeout or Patience(600)).tries():
        ...
        deadline.note(bytes_copied)
    raise RaftctlError(f"the copy has not finished after {deadline}")"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from typing import Final

POLL_SECONDS: Final = 0.1
_GENTLE_FACTOR: Final = 4
_GENTLE_SECONDS_MAX: Final = 2.0
# A deadline that guards safety or an outage is short, and stands beside its rule. One that only guards against a hang
# is one of these. They fit a host that is thirty times slower than usual.
ANSWER_SECONDS: Final = 30.0  # for a sign of life: a connection, a login, one value
COMMAND_SECONDS: Final = 180.0  # for a program on a host that has answered, such as `systemctl daemon-reload`
UNDO_SECONDS: Final = 900.0  # the same in an undo, which must not fail at the deadline at which its step has
# For a blocking call whose progress somebody else watches. poll(2) takes no more than 24 days.
WATCHED_SECONDS: Final = 20 * 86400.0


class Patience(float):
    """Seconds without progress. Progress renews a deadline made of these, but never one made of a plain number."""


class Deadline:
    """The moment `seconds` from now. Several calls can share it."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._at = time.monotonic() + seconds
        self._position: object = None
        self._least: dict[str, float] = {}

    def __str__(self) -> str:
        return f"{self._seconds:g} s{' without progress' if isinstance(self._seconds, Patience) else ''}"

    def renew(self, ago: float = 0.0) -> None:
        """The work has advanced, `ago` seconds before now."""
        if isinstance(self._seconds, Patience):
            self._at = max(self._at, time.monotonic() - ago + self._seconds)

    def note(self, position: object) -> None:
        """Count it as progress if the work is at another position than before. None means unknown."""
        if position is not None and position != self._position:
            self._position = position
            self.renew()

    def note_backlog(self, amount: float, of: str = "") -> None:
        """Count it as progress if less is left than ever before. A replica can be busy and still never catch up."""
        if amount < self._least.get(of, math.inf):
            self._least[of] = amount
            self.renew()

    def restart(self, seconds: float) -> None:
        """Allow `seconds` from now on."""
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

    def gentle_tries(self) -> Iterator[Deadline]:
        """Like `tries`, but the longer a try takes, the longer is the pause after it.

        A controller runs at a higher priority than mysqld. On a slow host, answering all the time starves mysqld."""
        while True:
            began = time.monotonic()
            yield self
            if self.has_passed:
                return
            took = time.monotonic() - began
            time.sleep(min(max(POLL_SECONDS, _GENTLE_FACTOR * took), _GENTLE_SECONDS_MAX))


def in_background[T](work: Callable[[], T]) -> Future[T]:
    """Start a blocking call, so that the caller can watch it. If the caller gives up, the program can still end."""
    outcome: Future[T] = Future()

    def run() -> None:
        try:
            outcome.set_result(work())
        except Exception as error:  # noqa: BLE001 (the caller gets it)
            outcome.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return outcome


def result_within[T](outcome: Future[T], seconds: float) -> T:
    """As `Future.result`, which in some Pythons gives up early when the wall clock steps forward."""
    deadline = Deadline(seconds)
    while not outcome.done() and not deadline.has_passed:
        wait([outcome], deadline.left)
    return outcome.result(0)


def wait_until(condition: Callable[[], object], *, timeout: float, every: float = POLL_SECONDS) -> bool:
    """Return whether `condition()` becomes true within `timeout` seconds."""
    return any(condition() for _ in Deadline(timeout).tries(every))


def poll[T](ask: Callable[[], T | str], *, timeout: float, every: float = POLL_SECONDS) -> T | str:
    """Repeat `ask` until it returns a result that is not a string.

    A string says what is still wrong. After `timeout` seconds, return the last string."""
    for _ in Deadline(timeout).tries(every):
        if not isinstance(answer := ask(), str):
            break
    return answer


def retry[T](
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
