"""Work out the *cluster's time*: the median of the members' wall clocks. One wrong clock does not move it.

A stamp arrives after it was sent. So stamps in both directions bound the difference of two hosts' uptimes, as in NTP.
A step of a wall clock changes only the stamp's `booted`, and is known with the next report.

No safety rule depends on the result. Each `uptime` and `booted` that is passed in is this host's."""

from __future__ import annotations

import math
from collections.abc import Collection
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftctl.reports.clocks import ClockError, ClockOffset, ClockStamp

DRIFT: Final = 0.001  # NTP changes the rate of each of two clocks by up to 500 ppm
ECHO_SECONDS: Final = 5.0  # an older arrival proves too little
FORGET_SECONDS: Final = 600.0  # a silent member's clock counts for this long
SETTLE_SECONDS: Final = 3.0  # after the first report, each member that works has answered a stamp
SAME_ERROR_SECONDS: Final = 0.25
ERRORS_MAX: Final = 50


class _Reading(NamedTuple):
    """At the uptime `at`, the peer's uptime was `ahead` of it. `booted` is the peer's."""

    at: float
    ahead: ClockOffset
    booted: float

    def ahead_at(self, uptime: float) -> ClockOffset:
        drift = DRIFT * (uptime - self.at)
        return ClockOffset(self.ahead.least - drift, self.ahead.most + drift)


class Comparison(NamedTuple):
    """`booted`: the cluster's time at this host's uptime 0. For the others, see `ClockFacts`."""

    booted: float
    wrong: dict[str, float]
    compared: int


class PeerClocks:
    """What the member `me` knows about the other members' clocks."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._arrivals: dict[str, tuple[float, ClockStamp]] = {}
        self._readings: dict[str, _Reading] = {}
        self._settling_since = math.inf
        self._booted: float | None = None  # of the last comparison

    def stamp(self, uptime: float, booted: float) -> ClockStamp:
        heard = {peer: at - its.uptime for peer, (at, its) in self._arrivals.items() if uptime - at < ECHO_SECONDS}
        return ClockStamp(uptime, booted, heard)

    def heard(self, peer: str, stamp: ClockStamp, uptime: float) -> None:
        self.begin_to_settle(uptime)
        self._arrivals[peer] = uptime, stamp
        ahead = ClockOffset(stamp.uptime - uptime, stamp.heard.get(self._me, math.inf))
        if not math.isfinite(ahead.middle + stamp.booted) or ahead.least > ahead.most + DRIFT * ECHO_SECONDS:
            return  # it has not heard this host lately, or only before a reboot
        if peer in self._readings:
            ahead = _narrowed(ahead, self._readings[peer].ahead_at(uptime))
        self._readings[peer] = _Reading(uptime, ahead, stamp.booted)

    def uptime_of(self, peer: str, uptime: float) -> ClockOffset | None:
        """Return the bounds of the peer's uptime now."""
        return self._readings[peer].ahead_at(uptime).plus(uptime) if peer in self._readings else None

    def begin_to_settle(self, uptime: float) -> None:
        self._settling_since = min(self._settling_since, uptime)

    def is_settled(self, members: Collection[str], uptime: float) -> bool:
        """Whether a wrong clock of this host would have shown by now."""
        return uptime - self._settling_since >= SETTLE_SECONDS or set(members) <= {self._me, *self._readings}

    def compare(self, members: Collection[str], uptime: float, booted: float) -> Comparison:
        """Unless this host's clock is proven wrong, it tells the cluster's time itself."""
        clocks = {self._me: ClockOffset(booted, booted)}
        for peer, reading in self._readings.items():
            if peer in members and uptime - reading.at < FORGET_SECONDS:
                clocks[peer] = reading.ahead_at(uptime).plus(reading.booted)
        median = _median(clocks.values(), so_far=booted if self._booted is None else self._booted)
        wrong = {name: offset.middle for name, clock in clocks.items() if (offset := clock - median).is_wrong}
        self._booted = booted - wrong.get(self._me, 0.0)
        return Comparison(self._booted, wrong, len(clocks))


def _narrowed(new: ClockOffset, old: ClockOffset) -> ClockOffset:
    """If they contradict each other, a host has rebooted, or its virtual machine was paused."""
    both = ClockOffset(max(new.least, old.least), min(new.most, old.most))
    return both if both.least <= both.most else new


def _median(clocks: Collection[ClockOffset], *, so_far: float) -> ClockOffset:
    """An even number has two medians. The one that continues the time `so_far` counts: the other may have stepped."""
    least, most = sorted(clock.least for clock in clocks), sorted(clock.most for clock in clocks)
    medians = [ClockOffset(least[at], most[at]) for at in ((len(clocks) - 1) // 2, len(clocks) // 2)]
    return min(medians, key=lambda median: abs(median.middle - so_far))


class PrimaryClockLog:
    """Records when the primary's clock was wrong, for `backup/storage/commit_times.py`. Times are the cluster's."""

    def __init__(self) -> None:
        self.errors: list[ClockError] = []
        self._noted_at = 0.0
        self._lasts = False  # the last of `errors` held at `_noted_at`

    def note(self, primary: str, ahead_seconds: float, now: float) -> None:
        """`ahead_seconds` is 0 unless the clock is wrong."""
        if self._lasts:
            last = self.errors[-1] = replace(self.errors[-1], until=now)
            self._lasts = last.member == primary and abs(last.ahead_seconds - ahead_seconds) < SAME_ERROR_SECONDS
        if ahead_seconds and not self._lasts:
            self.errors.append(ClockError(primary, ahead_seconds, after=self._noted_at, seen=now, until=now))
            del self.errors[:-ERRORS_MAX]
            self._lasts = True
        self._noted_at = now
