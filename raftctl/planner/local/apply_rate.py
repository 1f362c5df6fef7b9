"""Measure how fast a mysqld applies, to tell how much work its backlog is. Times are monotonic seconds."""

from __future__ import annotations

from collections import deque
from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.planner.local.stalls import APPLIER_SECONDS
from raftctl.reports.observation import MySQLObservation

WINDOW_SECONDS: Final = 1.5  # short, because a catch-up without fsyncs multiplies the rate at once
WINDOW_SECONDS_MIN: Final = 0.9  # in less time, one hiccup would decide the rate
LONG_STEP: Final = 3  # a transaction that takes so many times as long as the last one is of another kind


class ApplyRate:
    """`backlog_seconds`: the time to apply all that mysqld has received. 0 while it keeps up, None if unknown.

    Only an applier that never runs out of work shows its speed: one that keeps up shows the primary's load."""

    def __init__(self) -> None:
        self.backlog_seconds: float | None = None
        self._backlog: GTIDSet | None = None  # at the last probe; None if the applier did not run
        self._steps: deque[tuple[float, int]] = deque()  # when the number of executed transactions rose, and to what
        self._patience = APPLIER_SECONDS

    def note(self, seen: MySQLObservation | None, now: float) -> None:
        before, self._backlog = self._backlog, None
        if seen is None:
            self.backlog_seconds = None
            return
        backlog = seen.backlog
        if backlog and seen.channel is not None and not seen.channel.applier_running:
            self.backlog_seconds = None
            return
        self._backlog = backlog
        if before and before & backlog:
            self._measure(seen.gtid_executed.count(), backlog.count(), now)
            return
        self._steps = deque([(now, seen.gtid_executed.count())] if backlog else [])
        self._patience = APPLIER_SECONDS
        self.backlog_seconds = None if backlog and before is None else 0.0

    def _measure(self, executed: int, left: int, now: float) -> None:
        steps = self._steps
        last_at, last = steps[-1]
        is_unlike = now - last_at > self._patience or executed < last
        if is_unlike:
            self.backlog_seconds = None
        if executed == last:
            return
        if is_unlike:
            steps.clear()  # a long statement, or a wait for a lock, says nothing about the rest
        self._patience = max(APPLIER_SECONDS, LONG_STEP * (now - last_at))
        steps.append((now, executed))
        while len(steps) > 2 and now - steps[1][0] >= WINDOW_SECONDS:
            steps.popleft()
        first_at, first = steps[0]
        if now - first_at >= WINDOW_SECONDS_MIN:
            self.backlog_seconds = round(left * (now - first_at) / (executed - first), 1)
