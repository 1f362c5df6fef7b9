"""How long the pre-start check keeps mysqld down without a decision."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Iterator
from typing import Final

from raftctl.waiting import Deadline

LOOKS: Final = 4  # at the other hosts, within one time limit
LOST_CONTROLLERS_MAX: Final = 3


class StartLimit:
    """A time limit of `seconds`. For a server that `may_have_tail`, it runs only while raftctl itself fails.

    raftctl does not fail while the controller holds mysqld back on a majority's word, or while `why_to_wait` names
    another cause. Both callbacks may take seconds, so a usual start calls neither."""

    def __init__(self, seconds: float, *, may_have_tail: Callable[[], bool], why_to_wait: Callable[[], str]) -> None:
        self._seconds = seconds
        self._may_have_tail = functools.cache(may_have_tail)
        self._why_to_wait = why_to_wait
        self._first, self._renewed, self._look = Deadline(seconds), Deadline(seconds), Deadline(seconds / LOOKS)
        self._is_held = False
        self._lost_controllers = 0
        self.why = ""  # the last answer of `why_to_wait`

    @property
    def is_extended(self) -> bool:
        return self._first.has_passed

    def has_ended(self) -> bool:
        if self._seconds and self._look.has_passed:
            before, self.why = self.why, self._why_to_wait()
            self._look.restart(self._seconds / LOOKS)
            if before or self.why:  # after a partition, the controllers get the whole time to connect again
                self._renewed.restart(self._seconds)
        if self._renewed.has_passed:
            return True
        with self.paused():
            return self.is_extended and not self._may_have_tail()

    def hold(self) -> None:
        """Begin the time limit again, unless the controller keeps ending before it comes to a decision."""
        if self._lost_controllers < LOST_CONTROLLERS_MAX:
            self._is_held, self.why = True, ""
            self._renewed.restart(self._seconds)
            self._look.restart(self._seconds / LOOKS)

    def controller_lost(self) -> None:
        self._lost_controllers += self._is_held
        self._is_held = False

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Stop the clock for work that grows with the binary log."""
        left = self._renewed.left
        try:
            yield
        finally:
            self._renewed.restart(left)
