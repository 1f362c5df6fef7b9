"""Pauses that double with each failure. The caller has the clock."""

from __future__ import annotations

import dataclasses
import math


def doubled(first: float, times: int, *, most: float) -> float:
    """Return `first` doubled `times` times, but at most `most`."""
    return min(first * 2.0 ** min(max(times, 0), 64), most)  # a larger power could overflow


@dataclasses.dataclass
class Backoff:
    """When to try again: `first` seconds after one failure, and twice as long after each further one, up to `most`."""

    first: float
    most: float
    failures: int = 0
    not_before: float = -math.inf

    def failed(self, now: float = 0.0) -> float:
        """Count a failure, and return the pause that follows it."""
        pause = doubled(self.first, self.failures, most=self.most)
        self.failures, self.not_before = self.failures + 1, now + pause
        return pause

    def is_due(self, now: float) -> bool:
        return now >= self.not_before

    def reset(self) -> None:
        self.failures, self.not_before = 0, -math.inf
