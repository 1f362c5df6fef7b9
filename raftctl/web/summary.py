"""What the page says about a status: the key figures, what raftctl does, and the topology."""

from __future__ import annotations

import enum
from typing import Final

import msgspec

from raftctl.client.wording import (
    UNREACHABLE,
    archive_lag,
    backup_work,
    catch_ups,
    count,
    last_backup,
    member_address,
    member_state,
    quorum_text,
)
from raftctl.cluster.state import MemberRole
from raftctl.durations import about, hours_text
from raftctl.reports.facts import MySQLState
from raftctl.sizes import size_text
from raftctl.status.headline import cluster_activity
from raftctl.status.model import ClusterStatus, IssueCode, MemberRow, Outsider


class Tone(enum.StrEnum):
    """The colour of a word. The word alone must say the same."""

    PLAIN = "plain"
    GOOD = "good"
    WARNING = "warning"
    BAD = "bad"


class Figure(msgspec.Struct, frozen=True):
    label: str
    value: str
    note: str = ""
    tone: Tone = Tone.PLAIN
    is_time: bool = False  # the page shows `value` in the browser's zone


def figures(status: ClusterStatus) -> list[Figure]:
    """Return what the first lines of `raftctl status` have."""
    quorum, is_known = status.quorum, status.phase is not None
    leader = f"leader {status.leader}" if quorum.ok else f"needs {quorum.required}"
    missing = Tone.WARNING if quorum.reachable < quorum.voters else Tone.PLAIN
    found = [
        Figure("Primary", status.primary or "none", f"epoch {status.epoch}", Tone.PLAIN if status.primary else Tone.BAD)
        if is_known
        else Figure("Primary", "unknown"),
        Figure("Quorum", quorum_text(status), leader, missing if quorum.ok or status.unasked else Tone.BAD),
        Figure(
            "Can take",
            count(status.failures_tolerated, "failure") if is_known else "unknown",
            tone=Tone.WARNING if is_known and not status.failures_tolerated else Tone.PLAIN,
        ),
        *([_zones(status)] if status.zones and is_known else []),
        _at_risk(status),
        _failover(status),
        _forecast(status),
        *_witness_log(status),
    ]
    if vip := status.vip:
        holder = f"on {vip.holder or 'no known host'}"
        found.append(Figure("VIP", vip.address, holder, Tone.PLAIN if vip.holder else Tone.BAD))
    for row in status.sources:
        value = row.state if row.lag_seconds is None else f"{row.lag_seconds:.1f} s behind"
        found.append(Figure(f"Source {row.name}", value, row.address, Tone.WARNING if row.error else Tone.PLAIN))
    return found + _backups(status)


def _zones(status: ClusterStatus) -> Figure:
    needed = [zone.name for zone in status.zones if not zone.can_be_lost]
    value = f"{len(status.zones) - len(needed)} of {len(status.zones)}" if needed else "any one"
    warns = any(issue.code is IssueCode.ZONE_CANNOT_BE_LOST for issue in status.issues)
    note = f"not {', '.join(needed)}" if needed else ""
    return Figure("Zones it can lose", value, note, Tone.WARNING if warns else Tone.PLAIN)


def _witness_log(status: ClusterStatus) -> list[Figure]:
    if (log := status.witness_log) is None or not log.stands_in:
        return []
    value = "unknown" if log.size_bytes is None else size_text(log.size_bytes)
    note = "full" if log.is_full else f"space for {hours_text(log.seconds_left)}" if log.seconds_left else ""
    return [Figure(f"Log on {log.witness}", value, note, Tone.BAD if log.error or log.is_damaged else Tone.WARNING)]


_UNVERIFIED = (IssueCode.VERIFICATION_FAILED, IssueCode.VERIFICATION_SKIPPED, IssueCode.REPOSITORY_DAMAGED)


def _backups(status: ClusterStatus) -> list[Figure]:
    if (backup := status.backup) is None:
        return []
    if backup.foreign_repository:
        return [Figure("Last backup", "none", "the repository is an earlier cluster's", Tone.WARNING)]

    def tone(*codes: IssueCode) -> Tone:
        return Tone.WARNING if any(issue.code in codes for issue in status.issues) else Tone.PLAIN

    last, first = backup.last_backup, backup.restorable_from
    verified, took = backup.last_verified, f"in {backup.verify_seconds:.0f} s" if backup.verify_seconds else ""
    archiver = f"{backup.archiver or 'nobody'} archives"
    return [
        Figure("Last backup", last_backup(backup), backup_work(backup), tone(IssueCode.BACKUP_OVERDUE), bool(last)),
        Figure("Archive lag", archive_lag(backup), archiver, tone(IssueCode.ARCHIVE_STALLED)),
        Figure("Restorable from", first or "-", "", tone(IssueCode.ARCHIVE_GAP), bool(first)),
        Figure("Restore verified", verified or "never", took, tone(*_UNVERIFIED), bool(verified)),
    ]


def _at_risk(status: ClusterStatus) -> Figure:
    risk = status.at_risk
    value = "unknown" if risk.transactions is None else count(risk.transactions, "transaction")
    note = f"{count(risk.waiting_commits, 'commit')} waiting" if risk.waiting_commits else ""
    return Figure("At risk", value, note, Tone.BAD if risk.transactions else Tone.PLAIN)


def _failover(status: ClusterStatus) -> Figure:
    value = "paused" if status.pause else "automatic" if status.failover_automatic else "manual"
    if not status.quorum.ok:
        return Figure("Failover", "unknown") if status.phase is None else Figure("Failover", "no quorum", "", Tone.BAD)
    durability, note = status.durability, f"{status.group_mode} group"
    if status.group_mode is None:
        acks = durability.required_acks
        note = f"{count(acks, 'ack')} from {durability.acknowledge_from}" if acks else "asynchronous"
    return Figure("Failover", value, note, Tone.PLAIN if value == "automatic" else Tone.WARNING)


def _forecast(status: ClusterStatus) -> Figure:
    seconds = status.failover_forecast_seconds
    value = "unknown" if seconds is None else about(seconds)
    if any(issue.code is IssueCode.FAILOVER_TOO_SLOW for issue in status.issues):
        return Figure("A failover takes", value, "above max_outage", Tone.WARNING)
    return Figure("A failover takes", value)


def activity(status: ClusterStatus) -> list[str]:
    """Say what raftctl is doing: in the whole cluster, then on each member that has work."""
    notes = [f"{row.name}: {row.note}" for row in status.members if row.note]
    return [cluster_activity(status), *notes, *catch_ups(status)]


# --- who replicates from whom -------------------------------------------------------------------------


_TONES: Final[dict[str, Tone]] = {
    MySQLState.PRIMARY: Tone.GOOD,
    MySQLState.REPLICA: Tone.GOOD,
    MemberRole.WITNESS: Tone.GOOD,
    MySQLState.JOINING: Tone.WARNING,
    MySQLState.REBUILDING: Tone.WARNING,
    MySQLState.FENCED: Tone.BAD,
    MySQLState.UNRESPONSIVE: Tone.BAD,
    MySQLState.DOWN: Tone.BAD,
    UNREACHABLE: Tone.BAD,
}


class Flow(enum.StrEnum):
    ACKNOWLEDGED = "acknowledged"  # by semi-sync, or in a MySQL group
    ASYNCHRONOUS = "asynchronous"
    NONE = "none"


class Link(msgspec.Struct, frozen=True):
    """The line to a node from its parent, with a few words above and below it."""

    flow: Flow
    label: str
    note: str = ""
    tone: Tone = Tone.PLAIN


class Node(msgspec.Struct, frozen=True):
    """`kind`: member, outsider, or vacancy, which stands where the primary is missing."""

    kind: str
    name: str
    state: str = ""
    tone: Tone = Tone.PLAIN
    address: str = ""
    tags: list[str] = []
    link: Link | None = None
    children: list[Node] = []


def topology(status: ClusterStatus) -> list[Node]:
    """Return the primary's tree, then the witnesses. Every member is in it exactly once.

    A member that replicates from no member hangs below the primary, by a link without flow."""
    rows = {row.name: row for row in status.members if row.mysql}
    sources = {name: row.mysql.replicating_from for name, row in rows.items() if row.mysql}
    writable = [name for name, row in rows.items() if row.mysql and row.mysql.writable]
    top = status.primary if status.primary in rows else next(iter(writable), None)
    left = [name for name in rows if name != top]

    def is_below(name: str, parent: str | None) -> bool:
        """A replication loop has no member to begin with, so the top takes the first of it."""
        return sources[name] == parent or (parent == top and not _leads_out(name, sources, top))

    def below(parent: str | None) -> list[Node]:
        nodes = []
        for name in list(left):
            if name in left and (is_below(name, parent) or (parent == top and sources[name] not in rows)):
                left.remove(name)
                nodes.append(_member(rows[name], status, _link(rows[name], parent, status), below(name)))
        return nodes + [_outsider(one) for one in status.outsiders if one.member == parent]

    if top is None:
        root = Node("vacancy", "no primary" if status.quorum.ok else "no known primary", children=below(None))
    else:
        root = _member(rows[top], status, None, below(top))
    return [root, *(_member(row, status, None, []) for row in status.members if row.mysql is None)]


def _leads_out(name: str, sources: dict[str, str | None], top: str | None) -> bool:
    """Whether the member's chain of sources ends before it comes back to the member."""
    source = sources[name]
    for _ in sources:
        if source == name:
            return False
        source = None if source is None or source == top else sources.get(source)
    return True


def _member(row: MemberRow, status: ClusterStatus, link: Link | None, children: list[Node]) -> Node:
    state = member_state(row, status) or row.role
    tone = _TONES.get(state, Tone.PLAIN)
    # A single point of failure is a member that works, while others do not.
    if own := {one.code for one in status.issues if one.member == row.name} - {IssueCode.SINGLE_POINT_OF_FAILURE}:
        tone = Tone.BAD if tone is Tone.BAD or any(code.critical for code in own) else Tone.WARNING
    return Node("member", row.name, state, tone, member_address(row), _tags(row, status, state), link, children)


def _tags(row: MemberRow, status: ClusterStatus, state: str) -> list[str]:
    mysql, codes = row.mysql, {issue.code for issue in status.issues if issue.member == row.name}
    tags = {
        row.role: row.role not in (MemberRole.DATA, state),
        "writable": bool(mysql and mysql.writable and state != MySQLState.PRIMARY),
        "VIP": bool(status.vip and status.vip.holder == row.name),
        "Raft leader": row.name == status.leader and status.quorum.ok,
        "no controller": bool(row.via) and IssueCode.MEMBER_UNREACHABLE in codes,
        "not in sync set": IssueCode.NOT_IN_SYNC_SET in codes,
        "passive": row.passive,
        "no fsync": bool(mysql and mysql.relaxed),
        "no vote": not row.should_vote,
        "drained": row.drained_until is not None,
        "disk full": IssueCode.DISK_FULL in codes,
        "errant": IssueCode.ERRANT_TRANSACTIONS in codes,
        f"delay {mysql and mysql.delay_seconds} s": bool(mysql and mysql.delay_seconds),
        f"zone {row.zone}": bool(row.zone),
    }
    return [tag for tag, applies in tags.items() if applies]


def _link(row: MemberRow, parent: str | None, status: ClusterStatus) -> Link:
    mysql = row.mysql
    if mysql is None or row.via is None:
        return Link(Flow.NONE, "unknown")
    if mysql.replicating_from is None:
        if mysql.group and mysql.writable:
            return Link(Flow.ACKNOWLEDGED, "in the group")
        return Link(Flow.NONE, "disconnected", tone=Tone.BAD)
    if mysql.replicating_from != parent:
        return Link(Flow.NONE, "other source", mysql.replicating_from, Tone.BAD)
    flow = Flow.ACKNOWLEDGED if mysql.semi_sync or mysql.group else Flow.ASYNCHRONOUS
    note = f"{count(mysql.gtid_gap, 'GTID')} behind" if mysql.gtid_gap else ""
    if mysql.error:  # a stopped applier has no lag to show
        return Link(flow, "error", note, Tone.BAD)
    lags = any((issue.code, issue.member) == (IssueCode.REPLICA_LAGGING, row.name) for issue in status.issues)
    label = "lag unknown" if mysql.lag_seconds is None else f"lag {mysql.lag_seconds:.1f} s"
    return Link(flow, label, note, Tone.WARNING if lags else Tone.PLAIN)


def _outsider(one: Outsider) -> Node:
    tone = Tone.WARNING if one.acknowledges else Tone.PLAIN
    link = Link(Flow.ACKNOWLEDGED, "semi-sync", tone=tone) if one.acknowledges else Link(Flow.ASYNCHRONOUS, "binlog")
    tags = [] if one.server_id is None else [f"server_id {one.server_id}"]
    return Node("outsider", one.user or "unknown user", "outsider", tone, one.address, tags, link)
