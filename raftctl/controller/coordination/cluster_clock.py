"""Tell the cluster's time (`planner/evidence/cluster_time.py`), also if this host's wall clock is wrong."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from typing import Final

from raftctl.controller.process import clock
from raftctl.planner.evidence.cluster_time import Comparison, PeerClocks
from raftctl.reports.clocks import ClockFacts, ClockOffset, ClockStamp

_TOGETHER_SECONDS: Final = 0.01


class ClusterClock:
    """Use it only on the event loop. Without `members`, it tells this host's time."""

    def __init__(self, me: str = "", members: Callable[[], Collection[str]] = tuple) -> None:
        self._peers, self._members = PeerClocks(me), members

    def stamp(self) -> ClockStamp:
        return self._peers.stamp(*_read())

    def heard(self, peer: str, stamp: ClockStamp) -> None:
        self._peers.heard(peer, stamp, clock.now())

    def uptime_of(self, peer: str) -> ClockOffset | None:
        return self._peers.uptime_of(peer, clock.now())

    def begin_to_settle(self) -> None:
        """For a leader: it has a majority, but after `force-members` no other member may ever report."""
        self._peers.begin_to_settle(clock.now())

    def is_settled(self) -> bool:
        """False just after the start. Then nothing may end or be deleted because of its date."""
        return self._peers.is_settled(self._members(), clock.now())

    def compare(self) -> Comparison:
        return self._peers.compare(self._members(), *_read())

    def now(self) -> float:
        return self.compare().booted + clock.now()

    def facts(self) -> ClockFacts | None:
        found = self.compare()
        return ClockFacts(found.booted + clock.now(), found.wrong, found.compared) if self.is_settled() else None


def _read() -> tuple[float, float]:
    """Return the uptime, and when this host booted by its wall clock. A pause in between would look like a step."""
    while True:
        uptime, wall = clock.now(), time.time()
        if clock.now() - uptime < _TOGETHER_SECONDS:
            return uptime, wall - uptime
