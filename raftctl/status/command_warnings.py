"""Decide what went wrong beside a command, from the entries that the history gained while it ran.

Every entry with the severity of a warning counts, unless it is what the operator asked for, or a usual step of that."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import msgspec

from raftctl.cluster.events import Event, Severity
from raftctl.cluster.state import ClusterState, HistoryEntry
from raftctl.planner.local.role_hooks import AFTER_DEMOTE, AFTER_PROMOTE
from raftctl.reports.facts import MemberFacts
from raftctl.reports.publishing import Publication
from raftctl.status.history import ChangeKind, changes_in, entry_why, is_failed_role_hook, severities
from raftctl.status.model import ClusterStatus, IssueCode
from raftctl.status.publishing import publish_issues

HOOK_FAILED: Final = IssueCode.HOOK_FAILED.value
HOOK_UNFINISHED: Final = "hook-unfinished"

# Planned work passes through these states too. They count only if the problem is still there at the end.
_PASSING: Final = frozenset({Event.LOCKOUT, Event.SHRINK_SYNC_SET, Event.HELD_BACK, Event.UNFIT})
_OF_A_LOST_PRIMARY: Final = frozenset({Event.FENCED, Event.FENCE_FROM_OUTSIDE, *_PASSING})
_OF_A_COPY: Final = frozenset({Event.REBUILD_STARTED, Event.DATA_KEPT, *_PASSING})
# For each kind of request, its usual steps on the member that it concerns.
_USUAL: Final[Mapping[str, frozenset[Event]]] = {
    Event.BEGIN_FAILOVER: _OF_A_LOST_PRIMARY,
    Event.FORCE_MEMBERS: _OF_A_LOST_PRIMARY | _OF_A_COPY,  # a restore continues the log with this entry too
    Event.BEGIN_REBUILD: _OF_A_COPY,
    Event.ADD_MEMBER: _OF_A_COPY,
    Event.BEGIN_REMOVAL: _OF_A_LOST_PRIMARY,
}


class CommandWarning(msgspec.Struct, frozen=True):
    """`kind`: that of an entry of the history, `HOOK_FAILED`, `HOOK_UNFINISHED`, or a problem of `publish`."""

    kind: str
    member: str
    text: str


def failovers_after(index: int, history: Sequence[HistoryEntry]) -> list[HistoryEntry]:
    return [entry for entry in history if entry.index > index and _is_failover(entry)]


def _is_failover(entry: HistoryEntry) -> bool:
    """A group's election counts unless it is part of a change that had begun: there is no primary before that one."""
    return entry.kind == Event.BEGIN_FAILOVER or (entry.kind == Event.GROUP_ELECTED and bool(entry.before))


def warnings_in(entries: Sequence[HistoryEntry], status: ClusterStatus, *, by: str) -> Iterator[CommandWarning]:
    """`by`: who has run the command. `status`: the cluster after it."""
    requests = [entry for entry in entries if entry.by == by]
    for entry, severity in zip(entries, severities(entries), strict=True):
        if is_failed_role_hook(entry):
            yield _failed_hook(entry.member, entry.why)
        elif entry.detail.get("hook") and not entry.detail.get("fenced"):
            yield _failed_hook(entry.member, f"fence: {entry.detail['hook']}")
        elif severity is Severity.INFO or entry.by == by or any(_is_step(entry, of=one) for one in requests):
            continue
        elif _is_failover(entry):
            yield CommandWarning(entry.kind, entry.before, f"a failover began while this command ran: {entry.why}")
        elif _counts(entry, status):
            where = f" on {entry.member}" if entry.member else ""
            text = f"{entry.kind}{where} while this command ran: {entry_why(entry)}"
            yield CommandWarning(entry.kind, entry.member, text.removesuffix(": "))


def _is_step(entry: HistoryEntry, *, of: HistoryEntry) -> bool:
    concerns = of.kind == Event.FORCE_MEMBERS or entry.member in (of.member, of.before, "")
    return concerns and entry.kind in _USUAL.get(of.kind, ())


def _counts(entry: HistoryEntry, status: ClusterStatus) -> bool:
    if entry.kind not in _PASSING:
        return entry.kind != Event.GROUP_ELECTED  # one that is no failover is a step of a change
    if entry.kind == Event.HELD_BACK:  # it names the primary, whatever the leader waits for
        return any(issue.code is IssueCode.HELD_BACK for issue in status.issues)
    troubled = {one.member for one in status.availability_issues if one.code.entry.severity is not Severity.INFO}
    if entry.kind in (Event.LOCKOUT, Event.SHRINK_SYNC_SET):
        troubled -= {row.name for row in status.members if row.in_sync_set}
    return not troubled.isdisjoint(entry.member.split(","))


def _failed_hook(member: str, why: str) -> CommandWarning:
    return CommandWarning(HOOK_FAILED, member, f"a hook failed on {member}: {why}")


def failed_hooks(facts: Mapping[str, MemberFacts], since_ms: float) -> Iterator[CommandWarning]:
    """A controller knows a hook's result a moment before the history does. Both give the same value."""
    for name, told in sorted(facts.items()):
        if (failed := told.hooks.failed) and failed.at_ms >= since_ms:
            yield _failed_hook(name, f"{failed.hook}: {failed.text}")


def is_being_published(entries: Sequence[HistoryEntry], facts: Mapping[str, MemberFacts]) -> bool:
    """Whether the primary has changed in `entries`, and its controller has yet to hear from a server or a program."""
    return bool(changes_in(entries)) and any(one.outcome.is_awaited for one in _publications(facts))


def unpublished(entries: Sequence[HistoryEntry], facts: Mapping[str, MemberFacts]) -> Iterator[CommandWarning]:
    if changes_in(entries):
        for issue in publish_issues(_newest_state(facts), facts):
            yield CommandWarning(issue.code.value, issue.member or "", f"{issue.member} may not be found: {issue.text}")


def _publications(facts: Mapping[str, MemberFacts]) -> Sequence[Publication]:
    state = _newest_state(facts)
    return (facts[state.primary].published or ()) if state and state.primary in facts else ()


def _newest_state(facts: Mapping[str, MemberFacts]) -> ClusterState | None:
    return max(
        (one.state for one in facts.values()), key=lambda state: (state.incarnation, state.version), default=None
    )


def unfinished_hooks(
    entries: Sequence[HistoryEntry], facts: Mapping[str, MemberFacts], configured: Sequence[str]
) -> list[tuple[str, str]]:
    """Return each member and hook that has yet to end after a change of primary in `entries`.

    `configured`: the hooks of the inventory. They count for a member that has not learned of the change yet."""
    if not (changes := changes_in(entries)):
        return []
    change, found = changes[-1], []
    ran = {entry.member for entry in entries[change.place.start :] if entry.kind == Event.HOOK}
    roles = {change.old: AFTER_DEMOTE} if change.kind is ChangeKind.SWITCHOVER else {}
    roles[change.new] = AFTER_PROMOTE
    for name, told in sorted(facts.items()):
        is_behind = told.state.epoch < change.entries[-1].epoch
        if not is_behind:
            found += [(name, hook) for hook in told.hooks.pending]
        elif name not in ran and roles.get(name) in configured:
            found.append((name, roles[name]))
    return found
