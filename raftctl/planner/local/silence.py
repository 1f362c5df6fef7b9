"""Keep the time since a replica last heard its source true while the replica's wall clock is set."""

from __future__ import annotations

import math

from msgspec.structs import replace

from raftctl.reports.observation import Channel


class SilenceMeter:
    """MySQL tells that time by the wall clock. The two probes between which `heard_mark` last changed bound it."""

    def __init__(self) -> None:
        self._mark: str | None = None
        self._last_asked = self._heard_after = self._heard_before = -math.inf

    def corrected(self, channel: Channel, *, asked: float, answered: float) -> Channel:
        """`asked` and `answered`: when the probe began and ended, by a monotonic clock."""
        if channel.heard_mark != self._mark:
            self._mark, self._heard_after, self._heard_before = channel.heard_mark, self._last_asked, answered
        self._last_asked = asked
        seconds = channel.heard_seconds
        if seconds is not None:
            seconds = min(max(seconds, asked - self._heard_before), answered - self._heard_after)
        return replace(channel, heard_seconds=seconds, heard_mark="")
