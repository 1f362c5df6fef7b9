"""Read the history: its changes of primary, and what single entries say.

`raftctl history`, the page, the metrics and the messages all use this reader."""

from __future__ import annotations

import dataclasses
import datetime as dt
import enum
from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec

from raftctl.cluster.commands import Proof
from raftctl.cluster.events import Event, Severity
from raftctl.cluster.state import HistoryEntry


class ChangeKind(enum.StrEnum):
    FAILOVER = "failover"
    SWITCHOVER = "switchover"
    ELECTION = "election"  # by a MySQL group, without a decision of raftctl
    FORCED = "forced promotion"


class ChangeOutcome(enum.StrEnum):
    COMPLETE = "complete"
    ABORTED = "aborted"
    INTERRUPTED = "interrupted"  # by the next change
    UNFINISHED = "unfinished"


LATE_MS: Final = 15_000  # a new primary waits 10 s for its first write, and reports it after the change is complete
_KINDS: Final[dict[str, ChangeKind]] = {
    Event.BEGIN_FAILOVER: ChangeKind.FAILOVER,
    Event.BEGIN_SWITCHOVER: ChangeKind.SWITCHOVER,
    Event.GROUP_ELECTED: ChangeKind.ELECTION,
    Event.FORCE_MEMBERS: ChangeKind.FORCED,
}
_STOPS: Final = (Event.BEGIN_FAILOVER, Event.BEGIN_SWITCHOVER, Event.STOP_WRITES)
_COMPLETES: Final = (Event.COMPLETE_PROMOTION, Event.GROUP_ELECTED)
_ENDS: Final = (*_COMPLETES, Event.ABORT_SWITCHOVER)
_WRITABLE: Final = (Event.OPENED, Event.FIRST_WRITE)
_TIMED: Final = (Event.PROMOTE, *_WRITABLE, Event.REJOINED, Event.COMPLETE_PROMOTION)
STEPS: Final = frozenset({*_STOPS, *_TIMED, *_COMPLETES})  # of a change that goes well
_TOLD_WITH_DETAIL: Final = (Event.CHANGE_SETTINGS, Event.SET_MEMBER, Event.PAUSE, Event.DRAIN)
# Each phase, and the entry that ends it.
_PHASES: Final[dict[str, str]] = {
    Event.STOP_WRITES: "prepare",
    Event.PROMOTE: "fence",
    Event.GROUP_ELECTED: "elect",
    Event.ABORT_SWITCHOVER: "give-up",
    Event.OPENED: "open",
    Event.FIRST_WRITE: "first-write",
}


class Span(msgspec.Struct, frozen=True):
    phase: str
    seconds: float


@dataclasses.dataclass(frozen=True)
class PrimaryChange:
    """One attempt to change the primary.

    `entries`: all from its first step to its last, whatever their kind. `place`: where the history has them.
    `decisions`: the main steps, with those of the attempts that it has interrupted. `force-members` has none."""

    kind: ChangeKind
    outcome: ChangeOutcome
    old: str
    place: slice
    entries: Sequence[HistoryEntry]
    decisions: Sequence[HistoryEntry]

    @property
    def new(self) -> str:
        return self.entries[-1].after

    @property
    def failure(self) -> HistoryEntry | None:
        """The decision that says that a primary has failed. None if the change was planned."""
        if self.decisions and self.decisions[0].kind == Event.GROUP_ELECTED:
            return self.decisions[0]
        return next((step for step in self.decisions if step.kind == Event.BEGIN_FAILOVER), None)

    @property
    def resumed(self) -> HistoryEntry | None:
        """The first entry that shows a primary that accepts writes."""
        signs = (e for e in self.entries if e.kind in _COMPLETES or (e.kind in _WRITABLE and e.member == e.after))
        return next(signs, None)

    @property
    def is_async(self) -> bool:
        """Whether a member was promoted without a proof that it has every acknowledged write."""
        return any(step.detail.get("proof") == Proof.ASYNC_MAJORITY for step in self.decisions)

    def timing(self) -> tuple[float | None, list[Span]]:
        """Return the seconds from the decision to stop writes until a primary was writable, and the phases.

        The time to detect a fault is not in the history. Neither is known if the hosts' clocks disagree."""
        marks: dict[str, int] = {}
        for entry in self.entries[1:]:
            if entry.kind in _PHASES and (entry.kind not in _WRITABLE or entry.member == self.new):
                marks.setdefault(entry.kind, entry.at_ms)
        if marks.get(Event.FIRST_WRITE, float("inf")) < marks.get(Event.OPENED, 0):
            del marks[Event.FIRST_WRITE]  # the two reports overtook each other
        starts = [self.entries[0].at_ms, *marks.values()]
        if starts != sorted(starts):
            return None, []
        phases = [Span(_PHASES[kind], (marks[kind] - start) / 1000) for kind, start in zip(marks, starts, strict=False)]
        stopped = next((entry.at_ms for entry in self.entries if not entry.after), None)
        writable = marks.get(Event.OPENED, marks.get(Event.GROUP_ELECTED))
        return None if stopped is None or writable is None else (writable - stopped) / 1000, phases


def changes_in(history: Sequence[HistoryEntry]) -> list[PrimaryChange]:
    """Return the changes of primary, the oldest first."""
    found: list[PrimaryChange] = []
    primary, end = "", 0
    for at, first in enumerate(history):
        primary = first.before or primary
        if at < end or first.kind not in _KINDS:
            continue
        kind, (entries, last) = _KINDS[first.kind], _extent(history[at:])
        end = at + len(entries)
        outcome = ChangeOutcome.UNFINISHED if end == len(history) else ChangeOutcome.INTERRUPTED
        decisions = [entry for entry in entries if entry is last or entry.kind in (*_STOPS, Event.PROMOTE)]
        if last is not None:
            outcome = ChangeOutcome.COMPLETE if last.kind in _COMPLETES else ChangeOutcome.ABORTED
            del decisions[decisions.index(last) + 1 :]
        if kind is ChangeKind.FORCED:
            decisions = [step for step in decisions if step.kind == Event.GROUP_ELECTED]
        elif found and found[-1].outcome is ChangeOutcome.INTERRUPTED:
            decisions = [*found[-1].decisions, *decisions]
        found.append(PrimaryChange(kind, outcome, primary, slice(at, end), entries, decisions))
    return found


def _extent(entries: Sequence[HistoryEntry]) -> tuple[Sequence[HistoryEntry], HistoryEntry | None]:
    """Return the entries of the change that begins with the first one, and the one that ends it."""
    end, length = entries[0] if entries[0].kind in _ENDS else None, 1
    for number, entry in enumerate(entries[1:], start=2):
        ends_it = end is None and entry.kind in _ENDS
        if (entry.kind in _KINDS and not ends_it) or (end is not None and entry.at_ms - end.at_ms > LATE_MS):
            break
        if end is None or entry.kind in (*_WRITABLE, Event.COMPLETE_PROMOTION):
            length = number
        if ends_it:
            end = entry
    return entries[:length], end


class Failover(NamedTuple):
    """`member` was the primary. `seconds`: from the decision until a primary accepted writes.

    `seconds` is None while the failover runs, if a MySQL group did it alone, or if the hosts' clocks disagree.
    `ended_epoch` is None while it runs."""

    at_ms: int
    member: str
    seconds: float | None = None
    ended_epoch: int | None = None


def failovers_in(history: Sequence[HistoryEntry]) -> list[Failover]:
    """Return the failovers, the oldest first. One that begins again before writes have resumed counts once."""
    found: list[Failover] = []
    for change in changes_in(history):
        is_running = bool(found) and found[-1].ended_epoch is None
        if not is_running and change.kind is ChangeKind.FAILOVER:
            found.append(Failover(change.entries[0].at_ms, change.old))
            is_running = True
        if resumed := change.resumed if is_running else None:
            found[-1] = found[-1]._replace(seconds=_since(found[-1].at_ms, resumed), ended_epoch=resumed.epoch)
        # In a switchover, the log has no primary when the group elects one.
        elections = [step for step in change.decisions if step.kind == Event.GROUP_ELECTED and step.before]
        found += [Failover(step.at_ms, step.before, None, step.epoch) for step in elections if step is not resumed]
    return found


# --- single entries ---------------------------------------------------------------------------------


class TimedEntry(HistoryEntry, frozen=True):
    """A history entry with its time in UTC.

    Only steps of a failover or switchover have `seconds`: the time since the decision to stop the old primary's writes.
    The hosts' clocks may differ, so that time can be negative. Then `seconds` is None."""

    at: str = ""
    seconds: float | None = None


def timed(entries: Sequence[HistoryEntry]) -> list[TimedEntry]:
    """Add the UTC time to each entry, and the elapsed seconds (see `TimedEntry`)."""
    # A switchover may begin while the old primary still accepts writes. So start at the entry that leaves no primary.
    began = {entry.epoch: entry.at_ms for entry in entries if entry.kind in _STOPS and not entry.after}
    return [
        TimedEntry(
            **msgspec.structs.asdict(entry),
            at=_utc(entry.at_ms),
            seconds=_since(began.get(entry.epoch), entry) if entry.kind in _TIMED else None,
        )
        for entry in entries
    ]


def _utc(at_ms: int) -> str:
    when = dt.datetime.fromtimestamp(at_ms / 1000, dt.UTC)
    return when.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _since(began_ms: int | None, entry: HistoryEntry) -> float | None:
    if began_ms is None or entry.at_ms < began_ms:
        return None
    return round((entry.at_ms - began_ms) / 1000, 3)


def entry_member(entry: HistoryEntry) -> str:
    """Return the member that a history entry is about, "" if it is about the whole cluster."""
    is_change = entry.before != entry.after or entry.kind == Event.COMPLETE_PROMOTION
    return entry.member or (entry.after or entry.before if is_change else "")


def entry_why(entry: HistoryEntry) -> str:
    details = [f"{name}: {value}" for name, value in entry.detail.items()] if entry.kind in _TOLD_WITH_DETAIL else []
    if entry.kind == Event.PROMOTE and "witness" in entry.detail:
        details.append(f"{entry.detail['witness']} stands in for a replica")
    return " ".join("; ".join(filter(None, [entry.why, *details])).split()) or Event(entry.kind).meaning


def accepts_failover_loss(entry: HistoryEntry) -> bool:
    return entry.kind == Event.LOSS_ACCEPTED and "failover" in entry.detail


def promotes_without_rows(entry: HistoryEntry) -> bool:
    return bool(entry.detail.get("lacks_rows"))


def is_failed_role_hook(entry: HistoryEntry) -> bool:
    """Whether `after_promote` or `after_demote` has failed. Only these hooks have that detail."""
    return entry.kind == Event.HOOK and bool(entry.detail.get("failed"))


def was_out_of_reach(entry: HistoryEntry) -> bool:
    """Whether the old primary could not be fenced from outside, and no hook `fence` was tried."""
    return entry.kind == Event.FENCE_FROM_OUTSIDE and entry.detail.get("fenced") is False and "hook" not in entry.detail


def in_sync_set_after(entry: HistoryEntry, member: str | None) -> bool | None:
    """None if the entry does not tell."""
    if entry.kind == Event.PROMOTE and "sync_set" in entry.detail:
        return member in entry.detail["sync_set"]
    if member in entry.member.split(",") and entry.kind in (Event.SHRINK_SYNC_SET, Event.GROW_SYNC_SET):
        return entry.kind == Event.GROW_SYNC_SET
    return None


def severities(entries: Sequence[HistoryEntry]) -> list[Severity]:
    """Return each entry's severity: that of its kind, unless it only makes a replica passive or gives up a zone."""
    found: list[Severity] = []
    planned: dict[str, bool] = {}  # for each member, about its last lockout
    for entry in entries:
        severity = Event(entry.kind).severity
        if entry.kind == Event.LOCKOUT:
            planned[entry.member] = "becomes_passive" in entry.detail
        if entry.kind in (Event.LOCKOUT, Event.SHRINK_SYNC_SET) and all(map(planned.get, entry.member.split(","))):
            severity = Severity.INFO
        found.append(Severity.WARNING if "in_one_zone" in entry.detail else severity)
    return found
