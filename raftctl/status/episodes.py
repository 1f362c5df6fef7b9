"""Sum the history up: one episode for each operation or incident, with the steps that belong to it.

No entry names its operation. So a step joins the latest episode that can have such a step. Any other entry begins an
episode of its own, and so stays in sight."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from raftctl.cluster.events import Event, Severity
from raftctl.cluster.state import HistoryEntry
from raftctl.durations import about
from raftctl.status.history import (
    STEPS,
    ChangeKind,
    ChangeOutcome,
    PrimaryChange,
    changes_in,
    entry_member,
    entry_why,
    promotes_without_rows,
)

GAP_MS: Final = 120_000  # a step that comes later begins a new episode, unless an operation still awaits its end


class _Operation(NamedTuple):
    title: str
    ends: tuple[str, ...] = ()


_OPERATIONS: Final[dict[str, _Operation]] = {
    Event.ADD_MEMBER: _Operation("add-member", (Event.COMPLETE_JOIN,)),
    Event.BEGIN_REMOVAL: _Operation("remove-member", (Event.REMOVE_MEMBER, Event.CANCEL_REMOVAL)),
    Event.BEGIN_REBUILD: _Operation("rebuild", (Event.COMPLETE_REBUILD,)),
    Event.REBUILD_STARTED: _Operation("rebuild", (Event.REBUILT,)),
    Event.PLANNED_STOP: _Operation("planned-stop", (Event.PLANNED_STOP_ENDED,)),
    Event.SET_MEMBER: _Operation("set-member"),
}
_TITLES: Final[dict[str, str]] = {Event.LOCKOUT: "replica-out", Event.ADMIT: "replica-back"}
_LEAVES: Final = (Event.LOCKOUT, Event.REBUILD_STARTED)  # each of them may also be a fault of its own
_OF_A_MEMBER: Final = frozenset(
    {
        *(Event.SHRINK_SYNC_SET, Event.ADMIT, Event.REJOINED, Event.GROW_SYNC_SET, Event.LEARN_CERTIFICATE),
        *(Event.CAUGHT_UP, Event.FAST_CATCH_UP, Event.RELAY_LOG_DISCARDED, Event.REBUILT, Event.COMPLETE_RETIREMENT),
    }
)
_OF_THE_CLUSTER: Final = (Event.CHANGE_ACKS, Event.BEGIN_STAND_IN, Event.STOP_STAND_IN, Event.END_STAND_IN)
_CHANGE_ACKS: Final = frozenset(  # the episodes that can have such steps, beside changes of primary
    {*_OPERATIONS, *_TITLES, *_OF_A_MEMBER, *_OF_THE_CLUSTER, Event.INIT_CLUSTER, Event.CHANGE_SETTINGS}
)
_OF_A_CHANGE: Final = frozenset(
    {
        *(Event.ABORT_SWITCHOVER, Event.FENCE_FROM_OUTSIDE, Event.FENCED, Event.MYSQLD_KILLED, Event.HOOK),
        *(Event.UNACKNOWLEDGED_REMOVED, Event.SESSIONS_ENDED, Event.QUERIES_ENDED, Event.EVENTS_ENABLED),
    }
)
_WARNINGS_TOLD: Final = frozenset(  # in other words, or they are a part of every such episode
    {*STEPS, *_OF_THE_CLUSTER, *_LEAVES, Event.SHRINK_SYNC_SET, Event.ABORT_SWITCHOVER, Event.FENCE_FROM_OUTSIDE}
)


@dataclasses.dataclass
class Episode:
    """`changes`: its attempts to change the primary. Each but the last was interrupted while writes had stopped."""

    entries: list[HistoryEntry]
    changes: list[PrimaryChange] = dataclasses.field(default_factory=list)

    @property
    def first(self) -> HistoryEntry:
        return self.entries[0]

    @property
    def title(self) -> str:
        if self.changes:
            return self.first.kind if self.changes[-1].kind is ChangeKind.FORCED else self.changes[-1].kind
        operation = _OPERATIONS.get(self.first.kind)
        return operation.title if operation else _TITLES.get(self.first.kind, self.first.kind)

    @property
    def member(self) -> str:
        if not self.changes:
            return entry_member(self.first)
        old, new = self.changes[0].old, self.changes[-1].new
        return old if old == new else f"{old or '?'} -> {new or '?'}"

    @property
    def epoch(self) -> int:
        return self.changes[-1].entries[-1].epoch if self.changes else self.first.epoch

    @property
    def pause(self) -> str:
        """Say how long no primary was writable, "" if the episode did not stop writes.

        A fault comes before the decision to fail over, and the history lacks that time."""
        stopped = next((entry for change in self.changes for entry in change.entries if not entry.after), None)
        if stopped is None:
            return "unknown" if any(change.kind is not ChangeKind.SWITCHOVER for change in self.changes) else ""
        if (resumed := self.changes[-1].resumed) is None:
            return "ongoing" if self.changes[-1].outcome is ChangeOutcome.UNFINISHED else "unknown"
        seconds = (resumed.at_ms - stopped.at_ms) / 1000
        return f"{'>' if stopped.kind == Event.BEGIN_FAILOVER else ''}{seconds:.2f}s" if seconds >= 0 else "unknown"

    @property
    def why(self) -> str:
        """The cause, and then what came of it."""
        return "; ".join(dict.fromkeys(filter(None, [entry_why(self.first), *self._turns(), *self._results()])))

    def _turns(self) -> Iterator[str]:
        for entry in self.entries[1:]:
            if entry.kind in (Event.BEGIN_FAILOVER, Event.HELD_BACK):
                yield entry_why(entry)
            elif entry.kind in (Event.ABORT_SWITCHOVER, Event.CANCEL_REMOVAL):
                yield f"cancelled: {entry_why(entry)}"
            elif promotes_without_rows(entry):
                yield f"{entry.after} lacks rows of the old primary"
            elif entry.kind == Event.BEGIN_STAND_IN or (entry.kind == Event.PROMOTE and "witness" in entry.detail):
                yield f"{entry.detail.get('witness', entry.member)} stood in for a replica"
            elif Event(entry.kind).severity is not Severity.INFO and entry.kind not in _WARNINGS_TOLD:
                yield f"{entry.member} ({entry.kind}): {entry_why(entry)}"
            if entry.detail.get("required_acks") == 0:
                yield "commits waited for no replica"

    def _results(self) -> Iterator[str]:
        if self.changes and self.changes[-1].is_async:
            yield "acknowledged writes may be lost"
        away = self.changes[0].old if self.changes else self.first.member
        if self._end is not None:
            yield f"ended after {self._since(self._end)}"
        elif self.awaits_end:
            yield "not finished"
        elif back := next((e for e in self.entries[1:] if (e.kind, e.member) == (Event.GROW_SYNC_SET, away)), None):
            yield f"{away} was in the sync set after {self._since(back)}"

    def _since(self, entry: HistoryEntry) -> str:
        return about(max(0, entry.at_ms - self.first.at_ms) / 1000).removeprefix("about ")

    @property
    def _ends(self) -> tuple[str, ...]:
        return _OPERATIONS[self.first.kind].ends if self.first.kind in _OPERATIONS else ()

    @property
    def _end(self) -> HistoryEntry | None:
        return next((entry for entry in self.entries if entry.kind in self._ends), None)

    @property
    def awaits_end(self) -> bool:
        return bool(self._ends) and self._end is None

    def takes(self, entry: HistoryEntry) -> bool:
        """Whether `entry` can be a step of this episode."""
        lead, is_own = self.first.kind, self.first.member in entry.member.split(",")
        is_recent = entry.at_ms - self.entries[-1].at_ms <= GAP_MS
        if entry.kind == Event.NOTIFIED:
            return True
        if entry.kind == Event.HELD_BACK:  # each leader records it, for each reason
            return lead == Event.HELD_BACK and entry.epoch == self.epoch
        if entry.kind == Event.CHANGE_TIMERS:
            return is_recent and lead in (Event.CHANGE_SETTINGS, Event.CHANGE_TIMERS)
        if entry.kind in _OF_THE_CLUSTER:
            return is_recent and (bool(self.changes) or lead in _CHANGE_ACKS)
        if self.changes or lead == Event.INIT_CLUSTER:
            return is_recent and self._follows_change(entry)
        if entry.kind in _LEAVES:
            return is_own and self._explains(entry)
        return is_own and (entry.kind in _OF_A_MEMBER or (entry.kind in self._ends and self.awaits_end))

    def _follows_change(self, entry: HistoryEntry) -> bool:
        if entry.epoch not in (self.first.epoch, self.epoch) or entry.detail.get("failed"):
            return False
        if entry.kind in (Event.FENCED, Event.MYSQLD_KILLED):
            return bool(self.changes) and entry.member == self.changes[0].old != self.changes[-1].new
        if entry.kind == Event.HOOK:
            return "target" not in entry.detail  # `before_switchover` belongs to the next one
        return entry.kind in STEPS or entry.kind in _OF_A_CHANGE or entry.kind in _OF_A_MEMBER - {Event.SHRINK_SYNC_SET}

    def _explains(self, entry: HistoryEntry) -> bool:
        """Whether the operation is the reason why its member leaves. That holds only once."""
        is_retiring = self.first.kind == Event.SET_MEMBER and "role" in self.first.detail
        return (self.awaits_end or is_retiring) and all(one.kind != entry.kind for one in self.entries)


def episodes_in(history: Sequence[HistoryEntry]) -> list[Episode]:
    """Return the episodes in the order of their beginnings. Each entry is in exactly one."""
    found: list[Episode] = []
    running: list[Episode] = []
    changes, changing, end = {change.place.start: change for change in changes_in(history)}, None, 0
    for at, entry in enumerate(history):
        running = [one for one in running if entry.at_ms - one.entries[-1].at_ms <= GAP_MS or one.awaits_end]
        change = changes.get(at)
        if change:
            joined, end = changing if _is_continued(changing, change) else None, change.place.stop
        elif at < end and (entry.kind in STEPS or entry.kind == Event.ABORT_SWITCHOVER):
            joined = changing
        else:
            joined = next((one for one in reversed(running) if one.takes(entry)), None)
        if joined is None:
            found.append(joined := Episode([]))
            running.append(joined)
        joined.entries.append(entry)
        if change:
            joined.changes.append(change)
            changing = joined
    return found


def _is_continued(episode: Episode | None, change: PrimaryChange) -> bool:
    if episode is None or ChangeKind.FORCED in (change.kind, episode.changes[-1].kind):
        return False
    return episode.changes[-1].outcome is ChangeOutcome.INTERRUPTED and episode.changes[-1].resumed is None
