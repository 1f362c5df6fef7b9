"""The first two answers in an incident, for the terminal and the page: do writes work, and what does raftctl do?"""

from __future__ import annotations

import enum
from typing import Final

import msgspec

from raftctl.cluster.state import Phase
from raftctl.status.entry import Loss
from raftctl.status.model import ClusterStatus, IssueCode

_PHASES: Final[dict[str | None, str]] = {
    Phase.UNINITIALIZED: "Nothing: it waits for the bootstrap.",
    Phase.PREPARING: "Preparing a switchover. The old primary still accepts writes.",
    Phase.SWITCHOVER: "Switchover: the old primary stops its writes, and the new one catches up.",
    Phase.FAILOVER: "Failover: it fences the old primary, then chooses a member that has every acknowledged write.",
    Phase.PROMOTING: "Promotion: the new primary applies what it has received, then accepts writes.",
}


class Writes(enum.StrEnum):
    """What an application can expect."""

    WORK = "work"
    UNGUARDED = "unguarded"  # a member is writable, but there is no quorum, or nobody knows
    HINDERED = "hindered"
    WAIT = "wait"
    STOPPED = "stopped"
    SPLIT = "split"
    UNKNOWN = "unknown"


class Headline(msgspec.Struct, frozen=True):
    writes: Writes
    text: str


def headline(status: ClusterStatus) -> Headline:
    """Say whether writes work. It claims only what a member has reported."""
    codes = {issue.code for issue in status.issues}
    writable = [row.name for row in status.members if row.mysql and row.mysql.writable]
    if not any(row.via for row in status.members):
        what = "answers" if IssueCode.MEMBER_UNREACHABLE in codes else "can be asked"
        return Headline(Writes.UNKNOWN, f"No member {what} from this machine")
    if codes & {IssueCode.TWO_WRITABLE, IssueCode.TWO_BRANCHES}:
        return Headline(Writes.SPLIT, "More than one member may accept writes")
    if IssueCode.ACKS_SHORT in codes:
        return Headline(Writes.WAIT, f"Writes wait on {status.primary}: too few replicas acknowledge")
    if any(issue.form and Loss.GROUP_COMMITS in issue.form.costs for issue in status.issues):
        return Headline(Writes.WAIT, f"Writes wait on {status.primary}: another member does not apply them")
    return _with_writable(status, writable, codes) if writable else _without_writable(status)


def _with_writable(status: ClusterStatus, writable: list[str], codes: set[IssueCode]) -> Headline:
    names = ", ".join(writable)
    if not status.quorum.ok:
        why = "no controller was asked" if status.unasked else "nothing can fail over without a quorum"
        return Headline(Writes.UNGUARDED, f"{names} {'is' if len(writable) == 1 else 'are'} writable; {why}")
    if status.primary is None:
        return Headline(Writes.STOPPED, f"No primary: a {status.phase} is in progress")
    if status.primary not in writable:
        return Headline(Writes.SPLIT, f"{names} is writable, but {status.primary} is the primary")
    if IssueCode.VIP_MISSING in codes:
        return Headline(Writes.HINDERED, f"{names} is writable, but not at the VIP")
    entries = [issue.code.entry for issue in status.issues if issue.member in writable]
    if any(entry.hinders_writes or entry.stops_writes for entry in entries):
        return Headline(Writes.HINDERED, f"Writes on {names} may wait or fail")
    if IssueCode.PRIMARY_CHECK_FAILS in codes:
        return Headline(Writes.HINDERED, f"{names} is writable, but not through a load balancer that asks /primary")
    return Headline(Writes.WORK, f"{names} accept{'s' if len(writable) == 1 else ''} writes")


def _without_writable(status: ClusterStatus) -> Headline:
    silent = [row.name for row in status.members if row.mysql and not row.via]
    if status.quorum.ok and status.phase == Phase.UNINITIALIZED:
        return Headline(Writes.STOPPED, "The cluster is not bootstrapped")
    if status.quorum.ok and status.primary is None:
        return Headline(Writes.STOPPED, f"Writes have stopped: a {status.phase} is in progress")
    if status.primary in silent or any(issue.code is IssueCode.PRIMARY_BUSY for issue in status.issues):
        return Headline(Writes.UNKNOWN, f"The primary {status.primary} does not answer")
    if silent and not status.quorum.ok:  # the primary that a minority names may have been replaced
        return Headline(Writes.UNKNOWN, "No member that answers is writable")
    return Headline(Writes.STOPPED, "Writes have stopped: no member is writable")


def cluster_activity(status: ClusterStatus) -> str:
    quorum = status.quorum
    if status.unasked:
        return "Unknown: no controller was asked."
    if not any(row.via for row in status.members):
        return "Unknown. The cluster may be well: check this machine's network first."
    if status.phase is None:
        return "Unknown: no controller answers. Only MySQL itself does."
    if not quorum.ok:
        elects = not quorum.lacks_voters
        return "The controllers elect a leader." if elects else "Waiting for a quorum. It decides nothing without one."
    if (log := status.witness_log) and log.recovering:
        return (
            f"Failover: {log.recovering} gets the log from {log.witness}. Transactions left: {log.transactions_left:,}."
        )
    if any(issue.code is IssueCode.HELD_BACK for issue in status.issues):
        return "Waiting: a failover or another change is held back."
    if status.phase in _PHASES:
        return _PHASES[status.phase]
    if status.pause or status.failover_automatic is False:
        return f"Watching {status.primary}. Automatic failover is {'paused' if status.pause else 'off'}."
    if any(issue.member == status.primary and issue.code.entry.revive for issue in status.issues):
        return f"Automatic failover is on. It begins once the members agree that {status.primary} has failed."
    return f"Watching {status.primary}. Automatic failover is on; none is in progress."
