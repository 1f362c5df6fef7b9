"""When the old primary of a switchover drains its sessions, and who waits for that. Times are monotonic seconds."""

from __future__ import annotations

import math
from collections.abc import Mapping

from raftctl.cluster.state import ClusterState
from raftctl.planner.evidence.reports import awaits_drain, may_drain
from raftctl.reports.clients import HOLD_SECONDS_MAX
from raftctl.reports.facts import MemberReport


class Drain:
    """`since`: when this member began to close its sessions; None unless it is doing so."""

    def __init__(self, me: str, now: float) -> None:
        self._me = me
        self.since: float | None = None
        self.holds_until = -math.inf  # new connections wait, also after the last session has gone
        self._version_since = now

    def state_changed(self, before: ClusterState, after: ClusterState, own: MemberReport | None, now: float) -> None:
        """`own`: this member's report; None if `after` may be an old state."""
        if after.version != before.version:
            self._version_since = now
        if (before.phase, before.primary) != (after.phase, after.primary):
            begins = after.steps_down(self._me) and own is not None and may_drain(after, own)
            self.since, self.holds_until = (now, now + HOLD_SECONDS_MAX) if begins else (None, -math.inf)

    def ended(self) -> None:
        self.since = None

    def drained_version(self, state: ClusterState) -> int:
        return state.version if self.since is None else 0

    def is_awaited(self, state: ClusterState, heard: Mapping[str, MemberReport], now: float) -> bool:
        if state.steps_down(self._me):
            return self.since is not None and now < self.holds_until
        return awaits_drain(state, heard.get(state.previous_primary), now - self._version_since)
