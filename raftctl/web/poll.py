"""Repeat a slow question in the background while a browser wants its answer.

So no request of a browser waits for a member, and ten browsers cost the cluster no more than one."""

from __future__ import annotations

import dataclasses
import threading
import time
from collections.abc import Callable
from typing import Final, Generic, TypeVar

from raftctl.errors import RaftctlError

WANTED_SECONDS: Final = 90.0  # a browser lets a hidden tab ask only once a minute

T = TypeVar("T")


@dataclasses.dataclass(frozen=True)
class Reading(Generic[T]):
    """The last answer, None before the first. `error`: why the last attempt failed; `value` is older then."""

    value: T | None = None
    error: str | None = None
    asked_at: float = 0.0
    asked_monotonic: float = 0.0

    @property
    def age_seconds(self) -> float:
        """The time since the question: a slow round has its first answers from then.

        The monotonic clock stops while a laptop sleeps, and the wall clock may be set back."""
        return max(time.time() - self.asked_at, time.monotonic() - self.asked_monotonic)


class Poll(Generic[T]):
    """Calls `ask` with its last answer, `pause_seconds` apart, until `closed` is set or nobody calls `latest`."""

    def __init__(self, ask: Callable[[T | None], T], *, pause_seconds: float, closed: threading.Event) -> None:
        self.reading: Reading[T] = Reading()
        self._ask = ask
        self._pause_seconds = pause_seconds
        self._closed = closed
        self._lock = threading.Lock()
        self._wanted_until = 0.0
        self._runs = False

    def latest(self) -> Reading[T]:
        """Return at once what is known, and keep asking."""
        with self._lock:
            self._wanted_until = time.monotonic() + WANTED_SECONDS
            if not self._runs:
                threading.Thread(target=self._run, daemon=True, name="web-poll").start()
                self._runs = True
        return self.reading

    def _run(self) -> None:
        while self._is_wanted():
            began = time.time(), time.monotonic()
            try:
                self.reading = Reading(self._ask(self.reading.value), None, *began)
            except RaftctlError as error:
                self.reading = dataclasses.replace(self.reading, error=str(error))
            except Exception as error:  # noqa: BLE001 (outermost edge: the page must show a bug, not freeze)
                self.reading = dataclasses.replace(self.reading, error=f"internal error: {error!r}")
            self._closed.wait(self._pause_seconds)

    def _is_wanted(self) -> bool:
        with self._lock:
            self._runs = time.monotonic() < self._wanted_until and not self._closed.is_set()
            return self._runs
