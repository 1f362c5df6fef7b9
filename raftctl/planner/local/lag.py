"""Keep a replica's lag true while clocks are wrong.

MySQL's figure subtracts the primary's wall clock, at the commit, from the replica's. GTIDs and uptimes bound the lag
without either. The oldest transaction that waits here is:
- at least as old as the first sight of it, here or on the primary;
- at most as old as the primary's last report without it.

MySQL's figure counts within these bounds, because it is finer, and reaches back before this controller's start."""

from __future__ import annotations

import bisect
import math
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.clocks import CLOCKS_APART_SECONDS, ClockOffset
from raftctl.cluster.facts import MemberReport, MySQLState
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.observation import MySQLObservation

MARK_SECONDS: Final = 0.4
MARK_SHARE: Final = 0.01  # marks are at least this share of the lag apart, so a day of lag has about a thousand


class _Timeline:
    """Which transactions a host had at some of its uptimes. Each mark has all those of the marks before it."""

    def __init__(self) -> None:
        self._marks: list[tuple[float, GTIDSet]] = []

    def add(self, uptime: float, gtids: GTIDSet) -> None:
        marks = self._marks
        if marks and uptime < marks[-1][0]:  # it has rebooted
            marks.clear()
        if marks and uptime - marks[-1][0] < max(MARK_SECONDS, MARK_SHARE * (uptime - marks[0][0])):
            return
        while marks and not marks[-1][1] <= gtids:  # a lost transaction's GTID may be used again
            marks.pop()
        marks.append((uptime, gtids))

    def forget_before(self, executed: GTIDSet) -> None:
        while len(self._marks) > 1 and self._marks[1][1] <= executed:
            del self._marks[0]

    def arrival(self, backlog: GTIDSet) -> tuple[float, float]:
        """Return the uptimes between which the host got the first of these. One that is unknown is infinite."""
        marks = self._marks
        first = bisect.bisect_left(marks, True, key=lambda mark: bool(mark[1] & backlog))
        return marks[first - 1][0] if first else -math.inf, marks[first][0] if first < len(marks) else math.inf


class LagMeter:
    """`primary`: the member that last reported as the primary."""

    def __init__(self) -> None:
        self.primary = ""
        self._here, self._on_primary = _Timeline(), _Timeline()

    def heard(self, report: MemberReport) -> None:
        """Take a report of the primary."""
        mysql, seen = report.mysql, report.observation
        if mysql is None or seen is None or mysql.state is not MySQLState.PRIMARY:
            return
        if report.member != self.primary:
            self.primary, self._on_primary = report.member, _Timeline()
        if report.clock and report.unanswered_seconds < MARK_SECONDS:
            self._on_primary.add(report.clock.uptime, seen.gtid_executed | seen.gtid_owned.restrict(seen.server_uuid))

    def corrected(
        self, seen: MySQLObservation, *, uptime: float, primary_uptime: ClockOffset | None, ahead_seconds: float
    ) -> MySQLObservation:
        """Return it with the true lag. `ahead_seconds`: of this host's clock, against the primary's."""
        self._here.add(uptime, seen.holds)
        self._here.forget_before(seen.gtid_executed)
        self._on_primary.forget_before(seen.gtid_executed)
        told, backlog = seen.apply_lag_seconds, seen.backlog
        if told is None or not (told or backlog):
            return seen
        least, most = max(uptime - self._here.arrival(backlog)[1], 0.0), math.inf
        if primary_uptime is not None:
            after, before = self._on_primary.arrival(backlog)
            least = max(least, primary_uptime.least - before)
            most = max(least, primary_uptime.most - after)
        lag = max(told - ahead_seconds, 0.0) if told else 0.0  # the probe gives 0 for a commit in the future
        if not least - CLOCKS_APART_SECONDS <= lag <= most + CLOCKS_APART_SECONDS:
            lag = min(max(lag, least), most)
        if seen.group and seen.group.members:
            return replace(seen, group=replace(seen.group, apply_lag_seconds=lag))
        return replace(seen, channel=seen.channel and replace(seen.channel, apply_lag_seconds=lag))
