"""What a controller measures besides its probe, so that a busy server can be told from a sick one (rule R18)."""

from __future__ import annotations

import enum

import msgspec


class Pulse(msgspec.Struct, frozen=True):
    """What mysqld has done while a probe waits for its answer.

    `frozen_seconds`: how long none of its threads has run.
    `still_seconds`: how long none of its work has advanced. `work`: what advanced last."""

    frozen_seconds: float
    still_seconds: float
    work: str = "its threads run"

    @property
    def stalled_seconds(self) -> float:
        return max(self.frozen_seconds, self.still_seconds)


class Part(enum.StrEnum):
    DISK = "disk"  # seconds to write and sync a log
    LOSS = "loss"  # the share of TCP segments to a peer that are sent again
    ROUND_TRIP = "round-trip"  # seconds


class Gauge(msgspec.Struct, frozen=True):
    """The recent median for a member's disk, or for its link to `peer`.

    `usual`: None if this controller has never seen a good figure.
    `raised_seconds`: how long the figure has been far above the usual one, without load that explains it; else None.
    `has_commits`: mysqld has committed in this time, so somebody feels it."""

    part: Part
    figure: float
    usual: float | None = None
    peer: str = ""
    raised_seconds: float | None = None
    has_commits: bool = True
