"""Who replicates from whom, as trees of members and outsiders. The browser draws them."""

from __future__ import annotations

import enum
from typing import Final

import msgspec

from raftctl.client.wording import UNREACHABLE, count, member_address, member_state
from raftctl.cluster.facts import MySQLState
from raftctl.cluster.state import MemberRole
from raftctl.status.model import ClusterStatus, IssueCode, MemberRow, Outsider
from raftctl.web.summary import Tone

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
