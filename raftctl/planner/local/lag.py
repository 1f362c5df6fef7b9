"""A replica's lag, without trusting wall clocks. Times are uptimes.

`WriteAges` gives the figure for readers and people: how long the replica has lacked a write, wherever that is held up.

`LagMeter` corrects MySQL's own figure, which covers only what the replica has received. That figure subtracts the
primary's wall clock, at the commit, from the replica's. But the oldest transaction that waits here is:
- at least as old as the first sight of it, here or on the primary;
- at most as old as the primary's last report without it.

MySQL's figure counts within these bounds, because it is finer, and reaches back before this controller's start."""

from __future__ import annotations

import bisect
import math
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.gtid import GTIDSet
from raftctl.reports.clocks import CLOCKS_APART_SECONDS, ClockOffset
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import MySQLObservation

MARK_SECONDS: Final = 0.4
FRESH_SECONDS: Final = 15.0  # generous, because a narrow link delays the reports too
OVERDUE_SECONDS: Final = 1.0  # a replica that keeps up has applied a reported write by then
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

    @property
    def latest(self) -> GTIDSet:
        return self._marks[-1][1] if self._marks else GTIDSet()

    def arrival(self, backlog: GTIDSet) -> tuple[float, float]:
        """Return the uptimes between which the host got the first of these. One that is unknown is infinite."""
        marks = self._marks
        first = bisect.bisect_left(marks, True, key=lambda mark: bool(mark[1] & backlog))
        return marks[first - 1][0] if first else -math.inf, marks[first][0] if first < len(marks) else math.inf


class WriteAges:
    """By when the primary had committed which writes, on this host's clock. It outlasts a change of primary."""

    def __init__(self) -> None:
        self._committed = _Timeline()
        self._heard_at = self._marked_at = -math.inf

    def heard(self, report: MemberReport, now: float, *, age_seconds: float = 0.0) -> None:
        """Take a report of the primary, which has been on its way for at least `age_seconds`."""
        mysql, seen = report.mysql, report.observation
        if mysql is None or seen is None or mysql.state is not MySQLState.PRIMARY:
            return
        self._heard_at, self._marked_at = now, max(self._marked_at, now - age_seconds)
        # Replication delivers neither of these two, and each has its own problem in `status`.
        self._committed.add(self._marked_at, seen.gtid_executed - mysql.unreplicated - mysql.harmless)

    def missing(self, executed: GTIDSet) -> GTIDSet:
        return self._committed.latest - executed

    def behind_seconds(self, seen: MySQLObservation, now: float, *, replicates: bool) -> float | None:
        """Return the age of the oldest write that this member has not applied. Without fresh reports, that is 0.

        None if that write is older than this controller's first report, and may be much older."""
        self._committed.forget_before(seen.gtid_executed)
        if now - self._heard_at > FRESH_SECONDS or not (missing := self.missing(seen.gtid_executed)):
            return 0.0
        after, before = self._committed.arrival(missing)
        least = max(now - before, 0.0)
        if after > -math.inf:
            return round(least, 3)
        received_age = seen.channel.received_age_seconds if seen.channel else None
        if least >= OVERDUE_SECONDS and received_age is not None and (replicates or not seen.backlog):
            return round(max(least, received_age), 3)  # the last write that has arrived tells the next one's age
        return round(least, 3) if replicates else None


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
        if ahead_seconds and seen.channel and (age := seen.channel.received_age_seconds) is not None:
            seen = replace(seen, channel=replace(seen.channel, received_age_seconds=age - ahead_seconds))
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
