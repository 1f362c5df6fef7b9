"""The history for the page: the entries of each failover or switchover become one item, with its phases."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from raftctl.client.wording import entry_member, entry_why
from raftctl.cluster.events import Event
from raftctl.cluster.state import HistoryEntry

LATE_MS: Final = 15_000  # a new primary waits 10 s for its first write, and reports it after the change is complete
_KINDS: Final[dict[str, str]] = {
    Event.BEGIN_FAILOVER: "failover",
    Event.BEGIN_SWITCHOVER: "switchover",
    Event.GROUP_ELECTED: "election",  # by a MySQL group, without a decision of raftctl
    Event.FORCE_MEMBERS: "forced promotion",
}
_ENDS: Final = (Event.COMPLETE_PROMOTION, Event.GROUP_ELECTED, Event.ABORT_SWITCHOVER)
# Each phase, and the entry that ends it.
_PHASES: Final[dict[str, str]] = {
    Event.STOP_WRITES: "prepare",
    Event.PROMOTE: "fence",
    Event.GROUP_ELECTED: "elect",
    Event.ABORT_SWITCHOVER: "give-up",
    Event.OPENED: "open",
    Event.FIRST_WRITE: "first-write",
}


class Line(msgspec.Struct, frozen=True):
    """One entry of the history."""

    index: int
    at_ms: int
    kind: str
    severity: str
    member: str
    by: str
    why: str


class Span(msgspec.Struct, frozen=True):
    phase: str
    seconds: float


class Change(msgspec.Struct, frozen=True):
    """A change of primary.

    `outcome`: complete, aborted, interrupted (by the next change) or unfinished.
    `seconds`: from the decision to stop the old primary's writes until a primary was writable. The time to detect a
    fault is not in the history. It is None, and `phases` is empty, if the hosts' clocks contradict each other."""

    kind: str
    old: str
    new: str
    outcome: str
    seconds: float | None
    phases: list[Span]
    steps: list[Line]


class Item(msgspec.Struct, frozen=True):
    """An entry, or a change of primary with its first entry."""

    line: Line
    change: Change | None = None


def timeline(entries: Sequence[HistoryEntry]) -> list[Item]:
    """Return the items, newest first."""
    items, at = [], 0
    while at < len(entries):
        steps = _steps(entries[at:]) if entries[at].kind in _KINDS else ()
        is_last = at + len(steps) == len(entries)
        items.append(Item(_line(entries[at]), _change(steps, is_last=is_last) if steps else None))
        at += len(steps) or 1
    return items[::-1]


def _line(entry: HistoryEntry) -> Line:
    severity = Event(entry.kind).severity
    return Line(entry.index, entry.at_ms, entry.kind, severity, entry_member(entry), entry.by, entry_why(entry))


def _steps(entries: Sequence[HistoryEntry]) -> Sequence[HistoryEntry]:
    """Return the entries of the change that begins with the first one."""
    end, length = entries[0] if entries[0].kind in _ENDS else None, 1
    for number, entry in enumerate(entries[1:], start=2):
        ends_it = end is None and entry.kind in _ENDS
        if (entry.kind in _KINDS and not ends_it) or (end is not None and entry.at_ms - end.at_ms > LATE_MS):
            break
        if end is None or entry.kind in (Event.OPENED, Event.FIRST_WRITE, Event.COMPLETE_PROMOTION):
            length = number
        if ends_it:
            end = entry
    return entries[:length]


def _change(steps: Sequence[HistoryEntry], *, is_last: bool) -> Change:
    first, new, kinds = steps[0], steps[-1].after, {entry.kind for entry in steps}
    outcome = "unfinished" if is_last else "interrupted"
    if not kinds.isdisjoint(_ENDS):
        outcome = "aborted" if Event.ABORT_SWITCHOVER in kinds else "complete"
    marks: dict[str, int] = {}
    for entry in steps[1:]:
        is_of_another = entry.kind in (Event.OPENED, Event.FIRST_WRITE) and entry.member != new
        if entry.kind in _PHASES and not is_of_another:
            marks.setdefault(entry.kind, entry.at_ms)
    if marks.get(Event.FIRST_WRITE, float("inf")) < marks.get(Event.OPENED, 0):
        del marks[Event.FIRST_WRITE]  # the two reports overtook each other
    starts = [first.at_ms, *marks.values()]
    phases = [
        Span(_PHASES[kind], (at - start) / 1000) for (kind, at), start in zip(marks.items(), starts, strict=False)
    ]
    stopped = next((entry.at_ms for entry in steps if not entry.after), None)
    writable = marks.get(Event.OPENED, marks.get(Event.GROUP_ELECTED))
    seconds = None if stopped is None or writable is None else (writable - stopped) / 1000
    if starts != sorted(starts):
        phases, seconds = [], None
    return Change(_KINDS[first.kind], first.before, new, outcome, seconds, phases, [_line(entry) for entry in steps])
