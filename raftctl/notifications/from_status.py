"""Turn the issues of `status` into events, and say how urgent each is."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from raftctl.cluster.maintenance import utc
from raftctl.notifications.model import Occurrence, Situation, ToldIssue, make_id, span
from raftctl.status.advice import problems
from raftctl.status.catalogue import Urgency, entry_of
from raftctl.status.model import ClusterStatus, Issue, IssueCode

Key = tuple[str, str]  # an issue's code, and its member or ""

BRIEF_SECONDS: Final = Urgency.URGENT.value
TRANSIENT_SECONDS: Final = Urgency.TRANSIENT.value

# A member with one of these is lost. Its other issues follow from that, or cannot be seen.
AWAY: Final = frozenset(code for code in IssueCode if code.entry.revive)
RETURNING: Final = AWAY | {code for code in IssueCode if code.entry.on_the_way_back}
CRITICAL: Final = frozenset(code for code in IssueCode if code.critical)
URGENT: Final = frozenset(code for code in IssueCode if code.entry.message_after_seconds == BRIEF_SECONDS)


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
        advice=next(problem.advice for problem in problems(status) if first in problem.issues),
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
