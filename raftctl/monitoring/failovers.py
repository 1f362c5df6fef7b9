"""Find the failovers in the history, and count them. No I/O, no clock."""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from typing import Final, NamedTuple

from raftctl.cluster.events import Event
from raftctl.cluster.state import HistoryEntry

_ENDS: Final = frozenset({Event.COMPLETE_PROMOTION, Event.GROUP_ELECTED})
_TOLD_BY_THE_PRIMARY: Final = frozenset({Event.OPENED, Event.FIRST_WRITE})


class Failover(NamedTuple):
    """`member` was the primary. `seconds`: from the decision until a primary accepted writes.

    `seconds` is None while the failover runs, if a MySQL group did it alone, or if the hosts' clocks disagree.
    `ended_epoch` is None while it runs."""

    at_ms: int
    member: str
    seconds: float | None = None
    ended_epoch: int | None = None


@dataclasses.dataclass(frozen=True)
class Failovers:
    """The failovers since the controller's start. `timed` of them have a duration, and took `seconds` together.

    `last` may be from before the start."""

    count: int = 0
    timed: int = 0
    seconds: float = 0.0
    last: Failover | None = None


def failovers_in(history: Sequence[HistoryEntry]) -> list[Failover]:
    """Return the failovers, the oldest first. One that begins again before writes have resumed counts once."""
    found: list[Failover] = []
    primary = ""
    for entry in history:
        primary = entry.before or primary
        if found and found[-1].ended_epoch is None:
            if entry.kind in _ENDS or (entry.kind in _TOLD_BY_THE_PRIMARY and entry.member == entry.after):
                took_ms = entry.at_ms - found[-1].at_ms
                seconds = took_ms / 1000 if took_ms >= 0 else None
                found[-1] = found[-1]._replace(seconds=seconds, ended_epoch=entry.epoch)
        elif entry.kind == Event.BEGIN_FAILOVER:
            found.append(Failover(entry.at_ms, primary))
        elif entry.kind == Event.GROUP_ELECTED and entry.before:  # in a switchover, the log has no primary by then
            found.append(Failover(entry.at_ms, primary, ended_epoch=entry.epoch))
    return found


class FailoverCounter:
    """Counts the failovers from `since_ms` on.

    The history drops its oldest entries. If the count fell with it, Prometheus would see a reset and new failovers."""

    def __init__(self, since_ms: int) -> None:
        self._since_ms = since_ms
        self._ended = Failovers()
        self._epoch = 0  # in which the last counted failover ended

    def update(self, history: Sequence[HistoryEntry]) -> Failovers:
        for failover in failovers_in(history):
            if failover.ended_epoch is None:
                return self._with(failover)
            if failover.ended_epoch > self._epoch:
                self._ended, self._epoch = self._with(failover), failover.ended_epoch
        return self._ended

    def _with(self, failover: Failover) -> Failovers:
        before = self._ended
        if failover.at_ms < self._since_ms:
            return dataclasses.replace(before, last=failover)
        timed = before.timed + (failover.seconds is not None)
        return Failovers(before.count + 1, timed, before.seconds + (failover.seconds or 0.0), failover)
