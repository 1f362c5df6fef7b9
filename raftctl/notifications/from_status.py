"""Turn the issues of `status` into events, and say how urgent each is."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from raftctl.cluster.events import Severity
from raftctl.cluster.maintenance import utc
from raftctl.notifications.model import Occurrence, Problem, Situation, make_id, span
from raftctl.status.advice import advice
from raftctl.status.model import ClusterStatus, Issue, IssueCode

Key = tuple[str, str]  # an issue's code, and its member or ""

BRIEF_SECONDS: Final = 2.5  # a shorter problem is not told, such as the restart of a controller
TRANSIENT_SECONDS: Final = 30.0  # the same for what is usual for a while, such as lag

# A member with one of these is lost. Its other issues follow from that, or cannot be seen.
AWAY: Final = frozenset({IssueCode.MEMBER_UNREACHABLE, IssueCode.MYSQLD_DOWN, IssueCode.MYSQLD_UNRESPONSIVE})
# What a member goes through before it is back.
RETURNING: Final = frozenset(
    {
        *AWAY,
        *(IssueCode.NO_LEADER_CONTACT, IssueCode.MYSQLD_UNKNOWN, IssueCode.FENCED, IssueCode.JOINING),
        *(IssueCode.NOT_IN_SYNC_SET, IssueCode.REPLICA_NOT_REPLICATING, IssueCode.NOT_ACKNOWLEDGING),
        *(IssueCode.REPLICA_LAGGING, IssueCode.ACKNOWLEDGEMENTS_FORGOTTEN),
    }
)
CRITICAL: Final = frozenset(code for code in IssueCode if code.critical)
URGENT: Final = frozenset(
    {
        *AWAY,
        *CRITICAL,
        *(IssueCode.DISK_FULL, IssueCode.DISK_STALLED, IssueCode.ERRANT_TRANSACTIONS, IssueCode.UNFIT),
        *(IssueCode.ROWS_MISSING, IssueCode.WRITES_UNPROTECTED, IssueCode.OUTSIDER_ACKNOWLEDGES),
        *(IssueCode.CERTIFICATE_EXPIRES, IssueCode.MYSQLD_CERTIFICATE, IssueCode.DURABILITY_LOWERED, IssueCode.PAUSED),
    }
)
_PLANNED: Final = frozenset({IssueCode.LEAVING, IssueCode.NOT_A_VOTER, IssueCode.JOINING, IssueCode.REBUILDING})
_IN_THE_HISTORY: Final = frozenset({IssueCode.CHANGE_UNDER_WAY, IssueCode.DATA_DAMAGED})
_STOP_WRITES: Final = frozenset(
    {IssueCode.NO_PRIMARY, IssueCode.PRIMARY_NOT_WRITABLE, IssueCode.ACKS_SHORT, IssueCode.WRITES_STALLED}
)
_BEGUN: Final[Mapping[str, str]] = {
    IssueCode.MEMBER_UNREACHABLE: "{member} is unreachable",
    IssueCode.NO_QUORUM: "quorum lost",
    IssueCode.PRIMARY_UNREACHABLE: "the primary {member} is unreachable",
    IssueCode.PRIMARY_NOT_WRITABLE: "the primary {member} is not writable",
    IssueCode.TWO_WRITABLE: "several members are writable",
    IssueCode.ACKS_SHORT: "writes wait for replicas",
    IssueCode.WRITES_STALLED: "no write finishes on the primary {member}",
    IssueCode.HELD_BACK: "a change is held back",
    IssueCode.PAUSED: "automatic failover is paused",
    IssueCode.OUTSIDER_ACKNOWLEDGES: "{member}: an outsider uses semi-sync",
}
_ENDED: Final[Mapping[str, str]] = {
    **dict.fromkeys(AWAY, "{member} is back"),
    IssueCode.NO_QUORUM: "the quorum is back",
    IssueCode.NO_PRIMARY: "there is a primary again",
    IssueCode.PRIMARY_NOT_WRITABLE: "the primary is writable again",
    IssueCode.PRIMARY_UNREACHABLE: "the primary is reachable again",
    IssueCode.ACKS_SHORT: "writes no longer wait for replicas",
    IssueCode.WRITES_STALLED: "writes finish again",
    IssueCode.NOT_IN_SYNC_SET: "{member} is back in the sync set",
    IssueCode.PAUSED: "automatic failover is resumed",
}


def by_key(status: ClusterStatus) -> dict[Key, list[Issue]]:
    found: dict[Key, list[Issue]] = {}
    for issue in status.issues:
        if issue.code not in _IN_THE_HISTORY:
            found.setdefault((issue.code.value, issue.member or ""), []).append(issue)
    return found


def begun(issues: Sequence[Issue], status: ClusterStatus, since_ms: int, *, basis: object) -> Occurrence:
    """Return the event for `issues`, which have the same key. `basis` tells it from earlier ones with that key."""
    first = issues[0]
    code, member = first.code.value, first.member or ""
    return Occurrence(
        id=make_id(code, member, basis),
        kind=code,
        severity=_severity(code),
        member=first.member,
        at=utc(since_ms),
        summary=_summary(code, member),
        text="; ".join(issue.text for issue in issues),
        advice=advice(first, status),
    )


def still_there(event: Occurrence, seconds: float) -> Occurrence:
    return msgspec.structs.replace(event, summary=f"{event.summary} (for {span(seconds)} now)")


def ended(problem: Problem, status: ClusterStatus, at_ms: int, *, basis: object) -> Occurrence:
    code, member = problem.code, problem.member
    summary = _ENDED.get(code, "").format(member=member) or f"no longer: {_summary(code, member)}"
    if member and all(row.name != member for row in status.members):
        summary = f"{member} is no longer a member"
    elif code in AWAY and any(issue.member == member and issue.code in RETURNING for issue in status.issues):
        summary = f"{member} answers again, but is not in order"
    return Occurrence(
        id=make_id(code, member, basis, "resolved"),
        kind=code,
        severity=_severity(code),
        resolved=True,
        member=member or None,
        at=utc(at_ms),
        summary=summary,
        text=f"the problem lasted {span((at_ms - problem.since_ms) / 1000)}",
    )


def situation(status: ClusterStatus, me: str) -> Situation:
    primary = next((row.mysql for row in status.members if row.name == status.primary), None)
    is_stopped = any(issue.code in _STOP_WRITES for issue in status.issues)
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


def _severity(code: str) -> Severity:
    return Severity.CRITICAL if code in CRITICAL else Severity.INFO if code in _PLANNED else Severity.WARNING


def _summary(code: str, member: str) -> str:
    words = code.replace("-", " ")
    return _BEGUN.get(code, "").format(member=member) or (f"{member}: {words}" if member else words)
