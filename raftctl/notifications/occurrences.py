"""Turn the issues of `status` and the entries of the history into events, and find which have been told.

All steps of a change of primary become one event. `ClusterState.notified` has the marks of all receivers."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec

from raftctl.cluster.events import Event, Severity
from raftctl.cluster.rules.maintenance import utc
from raftctl.cluster.state import Bookmark, HistoryEntry, ToldIssue
from raftctl.durations import span
from raftctl.notifications.model import FAILOVER, SWITCHOVER, Occurrence, Situation, make_id
from raftctl.status.catalogue import entry_of
from raftctl.status.entry import Urgency
from raftctl.status.history import (
    STEPS,
    ChangeOutcome,
    PrimaryChange,
    accepts_failover_loss,
    changes_in,
    entry_why,
    is_failed_role_hook,
    promotes_without_rows,
    was_out_of_reach,
)
from raftctl.status.model import ClusterStatus, Issue, IssueCode
from raftctl.status.steps import advice

Key = tuple[str, str]  # an issue's code, and its member or ""

BRIEF_SECONDS: Final = Urgency.URGENT.value
TRANSIENT_SECONDS: Final = Urgency.TRANSIENT.value

# A member with one of these is lost. Its other issues follow from that, or cannot be seen.
AWAY: Final = frozenset(code for code in IssueCode if code.entry.revive)
RETURNING: Final = AWAY | {code for code in IssueCode if code.entry.on_the_way_back}
CRITICAL: Final = frozenset(code for code in IssueCode if code.is_outage)
URGENT: Final = frozenset(code for code in IssueCode if code.entry.message_after_seconds == BRIEF_SECONDS)

_ROUTINE: Final = frozenset(
    {
        *(Event.INIT_CLUSTER, Event.LEARN_CERTIFICATE, Event.CHANGE_TIMERS, Event.NOTIFIED),
        *(Event.PLANNED_STOP, Event.PLANNED_STOP_ENDED, Event.COMPARE_SOON, Event.COMPARED),
    }
)
# An issue of `status` tells these, and also when they end.
_AS_ISSUES: Final = frozenset(
    {
        *(Event.LOCKOUT, Event.SHRINK_SYNC_SET, Event.ADMIT, Event.GROW_SYNC_SET, Event.CHANGE_ACKS),
        *(Event.BEGIN_STAND_IN, Event.STOP_STAND_IN, Event.END_STAND_IN),
        *(Event.PAUSE, Event.RESUME, Event.HELD_BACK, Event.UNFIT, Event.FIT_AGAIN, Event.OUTSIDER_COUNTED),
        *(Event.ERRANT_TRANSACTIONS, Event.ERRANT_TRANSACTIONS_GONE, Event.LEARN_FINDINGS, Event.PIN_SOURCE),
    }
)
_UNTOLD: Final = _ROUTINE | _AS_ISSUES | (STEPS - {Event.BEGIN_FAILOVER})
_SUMMARIES: Final[Mapping[str, str]] = {
    Event.BEGIN_FAILOVER: "a failover has begun",
    Event.ABORT_SWITCHOVER: "a switchover was aborted",
    Event.FORCE_MEMBERS: "force-members has made {member} the primary",
    Event.CHANGE_SETTINGS: "settings changed",
    Event.UNACKNOWLEDGED_REMOVED: "{member}: unacknowledged transactions removed",
    Event.UNACKNOWLEDGED_KEPT: "{member}: unacknowledged transactions kept",
    Event.ARCHIVE_GAP: "the archive of the binary logs has a gap",
    Event.VERIFICATION_FAILED: "a trial restore of the backups has failed",
    Event.HOOK: "{member}: a hook has failed",
    Event.NOTIFY_FAILED: "{member} cannot deliver notifications",
}

FIRST_LOOK_BACK_MS: Final = 60_000  # a leader may die before it has stored the first mark
LOOK_BACK_MS: Final = 86_400_000  # notifications may have been off for a long time


def by_key(status: ClusterStatus) -> dict[Key, list[Issue]]:
    found: dict[Key, list[Issue]] = {}
    for issue in status.issues:
        if issue.code.entry.message_after_seconds is not None:
            found.setdefault((issue.code.value, issue.member or ""), []).append(issue)
    return found


def begun(issues: Sequence[Issue], status: ClusterStatus, since_ms: int, *, basis: object) -> Occurrence:
    """Return the event for `issues`, which have the same key. `basis` tells it from earlier ones with that key."""
    first = issues[0]
    code, member = first.code.value, first.member or ""
    return Occurrence(
        id=make_id(code, member, basis),
        kind=code,
        severity=entry_of(code).severity,
        member=first.member,
        at=utc(since_ms),
        summary=entry_of(code).summary(member),
        text="; ".join(issue.text for issue in issues),
        advice=advice(first, status),
    )


def still_there(event: Occurrence, seconds: float) -> Occurrence:
    return msgspec.structs.replace(event, summary=f"{event.summary} (for {span(seconds)} now)")


def ended(problem: ToldIssue, status: ClusterStatus, at_ms: int, *, basis: object) -> Occurrence:
    code, member = problem.code, problem.member
    summary = entry_of(code).ended.format(member=member) or f"no longer: {entry_of(code).summary(member)}"
    if member and all(row.name != member for row in status.members):
        summary = f"{member} is no longer a member"
    elif code in AWAY and any(issue.member == member and issue.code in RETURNING for issue in status.issues):
        summary = f"{member} answers again, but is not in order"
    return Occurrence(
        id=make_id(code, member, basis, "resolved"),
        kind=code,
        severity=entry_of(code).severity,
        resolved=True,
        member=member or None,
        at=utc(at_ms),
        summary=summary,
        text=f"the problem lasted {span((at_ms - problem.since_ms) / 1000)}",
    )


def situation(status: ClusterStatus, me: str) -> Situation:
    primary = next((row.mysql for row in status.members if row.name == status.primary), None)
    is_stopped = any(issue.code.entry.stops_writes for issue in status.issues)
    accepts_writes = False if is_stopped else primary.writable if primary else None
    is_foreseen = status.quorum.ok and accepts_writes and status.at_risk.transactions is not None
    return Situation(
        cluster=status.cluster,
        reported_by=me,
        primary=status.primary,
        accepts_writes=accepts_writes,
        failures_tolerated=status.failures_tolerated if is_foreseen else None,
        transactions_at_risk=status.at_risk.transactions,
    )


# --- from the history ---------------------------------------------------------------------------------


def events_after(history: Sequence[HistoryEntry], index: int, noticed: Mapping[int, float]) -> list[Occurrence]:
    """Return the events of the entries after `index`.

    `noticed`: for how many seconds the primary had failed when an epoch began, as far as known."""
    if not history or history[-1].index <= index:
        return []
    complete = [one for one in changes_in(history) if one.outcome is ChangeOutcome.COMPLETE and one.decisions]
    changes = [one for one in complete if one.decisions[-1].index > index]
    folded = {step.index for one in changes for step in one.decisions}
    others = (_single(entry) for entry in history if entry.index > index and entry.index not in folded)
    return [*(_change(one, history, noticed) for one in changes), *filter(None, others)]


def _change(change: PrimaryChange, history: Sequence[HistoryEntry], noticed: Mapping[int, float]) -> Occurrence:
    first, last, failure = change.decisions[0], change.decisions[-1], change.failure
    old, new = first.before, last.after
    stop = next((step for step in change.decisions if not step.after), last)
    opened = next((e for e in history if e.kind == Event.OPENED and e.epoch == last.epoch), last)
    seconds = max(min(opened.at_ms, last.at_ms) - stop.at_ms, 0) / 1000
    before = noticed.get(stop.epoch) if stop is failure else 0.0
    if before is not None:
        outage = f"Writes stopped for about {span(before + seconds)}."
    else:
        outage = "" if stop is last else f"Writes resumed {span(seconds)} after the failover began."
    kind = FAILOVER if failure else SWITCHOVER
    loss, advice = "No acknowledged write was lost.", ""
    if change.is_async:
        loss = f"Acknowledged writes that only {old} had are lost, because durability is async."
        advice = f"when {old} returns, `raftctl history` says whether it had such writes, and where they are saved"
    if any(accepts_failover_loss(e) and first.index < e.index < last.index for e in history):
        loss = "Acknowledged writes may be lost: a person has accepted that."
    if lacking := next((step for step in change.decisions if promotes_without_rows(step)), None):
        loss = f"Rows are lost that the new primary lacks: {lacking.why.rstrip('.')}."
    why = (failure or first).why.rstrip(".")
    return Occurrence(
        id=make_id(kind, last.index, last.at_ms),
        kind=kind,
        severity=Severity.CRITICAL if failure else Severity.INFO,
        member=new,
        at=utc(last.at_ms),
        summary=f"{kind} from {old} to {new}" if old and old != new else f"{kind}, {new} is the primary",
        text=" ".join(filter(None, [why and f"{why}.", outage, loss])),
        advice=advice,
        previous_primary=old or None,
        writes_stopped_seconds=None if before is None else round(before + seconds, 3),
    )


def _single(entry: HistoryEntry) -> Occurrence | None:
    if entry.kind in _UNTOLD:
        return None
    event = Event(entry.kind)
    severity = event.severity
    if event is Event.HOOK:  # a refusal of `before_switchover` is shown to the person who asked
        if not is_failed_role_hook(entry):
            return None
        severity = Severity.WARNING
    elif was_out_of_reach(entry):
        severity = Severity.INFO  # usual for a lost host, and nothing depends on it
    words = entry.kind.replace("-", " ")
    summary = _SUMMARIES.get(event, "").format(member=entry.member)
    return Occurrence(
        id=make_id(entry.kind, entry.index, entry.at_ms),
        kind=entry.kind,
        severity=severity,
        member=(entry.before if event is Event.BEGIN_FAILOVER else entry.member) or None,
        at=utc(entry.at_ms),
        summary=summary or (f"{entry.member}: {words}" if entry.member else words),
        text=entry_why(entry),
    )


# --- what has been told -------------------------------------------------------------------------------


def stored_marks(
    stored: Mapping[str, Bookmark], history: Sequence[HistoryEntry], receivers: Iterable[str], at_ms: int
) -> dict[str, Bookmark]:
    """Return where to go on. A new receiver is told the present problems, but not what is over."""
    start = max([_before(history, at_ms - FIRST_LOOK_BACK_MS), *(mark.index for mark in stored.values())])
    new, oldest = Bookmark(index=start, serial=start, at_ms=at_ms), _before(history, at_ms - LOOK_BACK_MS)
    marks = {name: stored.get(name, new) for name in receivers}
    return {name: msgspec.structs.replace(mark, index=max(mark.index, oldest)) for name, mark in marks.items()}


def _before(history: Sequence[HistoryEntry], at_ms: int) -> int:
    return max((entry.index for entry in history if entry.at_ms < at_ms), default=0)
