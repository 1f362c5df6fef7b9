"""What members tell each other about their clocks. `planner/evidence/cluster_time.py` draws the conclusions.

An *uptime* is a reading of a host's CLOCK_BOOTTIME, which nobody can set. All other times are Unix seconds."""

from __future__ import annotations

from typing import Final

import msgspec

CLOCKS_APART_SECONDS: Final = 1.0  # a clock that is proven to be this far off is wrong, for `status` and `doctor`
FAR_OFF_SECONDS: Final = 86400.0  # a clock that is this far behind rejects a new certificate (`tls.BACKDATED_SECONDS`)
CLOCK_FIX: Final = "synchronise the clock with chrony or systemd-timesyncd"


class ClockOffset(msgspec.Struct, frozen=True):
    """How many seconds one clock is ahead of another.

    The true offset is between `least` and `most`, because messages take time. Load only moves these two apart."""

    least: float
    most: float

    def __sub__(self, other: ClockOffset) -> ClockOffset:
        return ClockOffset(self.least - other.most, self.most - other.least)

    def plus(self, seconds: float) -> ClockOffset:
        return ClockOffset(self.least + seconds, self.most + seconds)

    @property
    def middle(self) -> float:
        return (self.least + self.most) / 2

    @property
    def is_wrong(self) -> bool:
        return self.least >= CLOCKS_APART_SECONDS or self.most <= -CLOCKS_APART_SECONDS


class ClockStamp(msgspec.Struct, frozen=True):
    """Goes with a report. It was sent at `uptime`, when the sender's wall clock showed `booted + uptime`.

    `heard`: for each peer, the sender's uptime when that peer's last stamp arrived, minus the uptime in that stamp."""

    uptime: float
    booted: float
    heard: dict[str, float] = {}


class ClockFacts(msgspec.Struct, frozen=True):
    """`now`: the cluster's time. `wrong`: how many seconds each wrong clock is ahead of it.

    `compared`: the number of clocks that this controller knows, with its own."""

    now: float
    wrong: dict[str, float]
    compared: int


class ClockError(msgspec.Struct, frozen=True, array_like=True):
    """A period of the cluster's time in which the primary `member` dated its commits `ahead_seconds` too late.

    It began between `after` and `seen`, and ended just before `until`. Segments of the archive store it."""

    member: str
    ahead_seconds: float
    after: float
    seen: float
    until: float
