"""Draw the status as text: one cluster in full, or one line for each cluster."""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence

from rich.console import Group, RenderableType
from rich.text import Text
from rich.tree import Tree

from raftctl.advice import Advice, joined
from raftctl.cli.views import incident
from raftctl.cli.views.advised import has_command, with_clusters, with_selection, wrapped
from raftctl.cli.views.render import Cell, Column, as_text, table
from raftctl.client import wording
from raftctl.client.wording import count
from raftctl.cluster.state import Engine
from raftctl.reports.facts import MySQLState
from raftctl.status.advice import problems
from raftctl.status.model import MULTI_PRIMARY, ClusterStatus, Health, IssueCode, MemberRow, MySQLRow

_COLUMNS = (
    Column("MEMBER"),
    Column("ADDRESS", rank=4),
    Column("ROLE", rank=6),
    Column("STATE"),
    Column("RAFT", rank=5),
    Column("TERM", rank=9, right=True),
    Column("LAG", rank=1, right=True),
    Column("GTID GAP", rank=3, right=True),
)
_SEMI_SYNC = (Column("SEMI-SYNC", rank=2), Column("LEASE", rank=7, right=True))
_GROUP = (Column("GROUP", rank=2), Column("TO CERTIFY", rank=7, right=True), Column("TO APPLY", rank=7, right=True))
_VIA = Column("VIA", rank=8)
_WIDE = (Column("VERSION"), Column("ZONE"), Column("PRIORITY", right=True))
_WIDE_GROUP = (Column("VIEW"), Column("CONFLICTS", right=True))
_CLUSTERS = (
    Column("CLUSTER"),
    Column("HEALTH"),
    Column("PRIMARY", rank=1),
    Column("QUORUM", rank=2),
    Column("CAN LOSE", rank=4, right=True),
    Column("RAFTCTL", rank=3),
    Column("PROBLEM", wraps=True, cuts=True),
)

_STATE_STYLE: dict[str, str] = {
    MySQLState.PRIMARY: "bold green",
    MySQLState.REPLICA: "green",
    MySQLState.JOINING: "yellow",
    MySQLState.REBUILDING: "yellow",
    MySQLState.FENCED: "red",
    MySQLState.UNRESPONSIVE: "red",
    MySQLState.DOWN: "red",
    wording.UNREACHABLE: "red",
    wording.STOPPED: "red",
    wording.NOT_ASKED: "dim",
}
_HEALTH_STYLE = {Health.OK: "bold green", Health.DEGRADED: "bold yellow", Health.CRITICAL: "bold red"}
_ABSENT = Cell("-", "dim")
_FRAME_LINES = 2  # an empty line, and a heading or the time
_INCIDENT_LINES_MIN = 10  # the table of a large cluster gives way to them


def draw(
    found: Sequence[ClusterStatus],
    width: int,
    *,
    tree: bool = False,
    wide: bool = False,
    brief: bool = False,
) -> RenderableType:
    """Draw one cluster in full, or one line per cluster, within `width` characters.

    `tree` replaces the member table with a replication tree. `wide` adds columns to the member table.
    A command may be longer than `width`.
    `brief`: a cluster with problems gets one screen, about the most urgent one."""
    if len(found) == 1 and brief and found[0].issues:
        return _in_brief(found[0], width, tree=tree)
    if len(found) == 1:
        return _in_full(found[0], width, tree=tree, wide=wide)
    time = Text(f"{_now()}; `raftctl status -c NAME` shows one cluster in full", "dim")
    return Group(table(_CLUSTERS, [_line(status) for status in found], width), Text(""), *_unapplied(found), time)


def _unapplied(found: Sequence[ClusterStatus]) -> list[Text]:
    """Advise one command for all clusters that differ from the inventory."""
    if not (names := [status.cluster for status in found if status.inventory_differs]):
        return []
    text = f"the inventory differs from {count(len(names), 'cluster')}: see `raftctl config apply --dry-run`"
    return [Text(with_clusters(text, ",".join(names)), "yellow")]


def _line(status: ClusterStatus) -> list[Cell]:
    return [
        Cell(status.cluster),
        Cell(status.health.value, _HEALTH_STYLE[status.health]),
        Cell(status.primary or ("unknown" if status.unasked else "none")),
        Cell(wording.quorum_text(status)),
        Cell(str(status.failures_tolerated)),
        Cell(wording.releases(status) or "-"),
        Cell(wording.first_problem(status) or ("differs from the inventory" if status.inventory_differs else "")),
    ]


def _now() -> str:
    return f"as of {dt.datetime.now().astimezone():%H:%M:%S %Z}"


def _summary(status: ClusterStatus) -> Text:
    health = status.health.value, _HEALTH_STYLE[status.health]
    return Text.assemble(f"{status.cluster}: ", health, f"; {summary_text(status)}")


def _in_brief(status: ClusterStatus, width: int, *, tree: bool) -> RenderableType:
    summary, end = _summary(status), Text(f"{_now()}; --all shows every problem and detail", "dim")
    members = [Text(""), _tree(status) if tree else _table(status, width, wide=False, brief=True)]
    room = incident.SCREEN_LINES - len(wrapped(summary.plain, incident.SCREEN_COLUMNS)) - _FRAME_LINES
    if (beside_members := room - len(status.members) - _FRAME_LINES) >= _INCIDENT_LINES_MIN:
        room = beside_members
    else:
        members = []
    told = []
    for paragraph in incident.paragraphs(status, room):
        lines = wrapped(joined(" ", paragraph.lines()), width - incident.LABEL_COLUMNS)
        text = paragraph.label.ljust(incident.LABEL_COLUMNS) + f"\n{' ' * incident.LABEL_COLUMNS}".join(lines)
        told.append(Text(text, paragraph.style, overflow="ignore"))
    return Group(summary, Text(""), *told, *members, end)


def _in_full(status: ClusterStatus, width: int, *, tree: bool, wide: bool) -> RenderableType:
    def prose(text: str, style: str = "", lead: str = "") -> Text:
        if not lead and not has_command(text):
            return Text(text, style)
        lines = wrapped(with_selection(text), width - len(lead))
        return Text(lead + f"\n{' ' * len(lead)}".join(lines), style, overflow="ignore")

    issues: list[RenderableType] = []
    for problem in problems(status):
        for issue in problem.issues:
            text = Advice(f"{issue.member or status.cluster}: ", issue.text, f" ({issue.code})")
            lead = "  - " if issue in problem.consequences else ""
            issues.append(prose(text, "red" if problem.is_critical else "yellow", lead))
        if problem.advice:
            issues.append(prose(problem.advice, lead="  -> "))
    members = _tree(status) if tree else _table(status, width, wide=wide)
    saved = [as_text(text, "dim") for text in wording.kept_data(status)]
    outsiders = [
        Text(f"{one.member}: {one} reads its binary log, and is not a member", "dim")
        for one in status.outsiders
        if not (one.acknowledges and any(issue.code is IssueCode.OUTSIDER_ACKNOWLEDGES for issue in status.issues))
    ]
    notices = [as_text(text) for text in (*wording.catch_ups(status), *wording.notices(status))]
    notices += [prose(text) for text in (*wording.needed_zones(status), *wording.without_zone(status))]
    unfinished = (*wording.drains(status), *wording.mixed_versions(status), *wording.pending_restarts(status))
    pending = [prose(text, "yellow") for text in (*unfinished, *wording.unapplied(status.inventory_differs))]
    below = [*issues, *notices, *outsiders, *pending, *saved]
    where = status.durability.acknowledge_from if status.durability.required_acks else None
    note = Text(_now() + (f"; replicas acknowledge from {where}" if where else ""), "dim")
    backup = [prose(wording.backup_text(status.backup))] if status.backup else []
    has_zones = status.zones and status.primary
    zones = [prose(f"{wording.zones_text(status)}; {wording.acknowledgers_text(status)}")] if has_zones else []
    compared = wording.comparison_text(status.comparison) if status.comparison else ""
    above = [
        _summary(status),
        *zones,
        *backup,
        *map(Text, filter(None, (compared, *map(wording.source_text, status.sources), wording.forecast_text(status)))),
        note,
    ]
    return Group(*above, Text(""), members, *([Text(""), *below] if below else []))


def _table(status: ClusterStatus, width: int, *, wide: bool, brief: bool = False) -> RenderableType:
    in_group = status.engine == Engine.GROUP
    columns = (*_COLUMNS, *(_GROUP if in_group else _SEMI_SYNC), _VIA)
    if wide:
        columns += (*_WIDE, *(_WIDE_GROUP if in_group else ()))
    rows = [_cells(row, status, in_group=in_group) for row in status.members]
    if status.zones and not wide:
        rows = [
            [*cells[: len(columns)], Cell(row.zone or "-")] for cells, row in zip(rows, status.members, strict=True)
        ]
        columns += (Column("ZONE", rank=2),)
    if brief and len({row.role for row in status.members}) > 1:  # a witness must not look like a broken replica
        columns = tuple(Column("ROLE") if column.title == "ROLE" else column for column in columns)
    return table(columns, rows, width)


def _tree(status: ClusterStatus) -> RenderableType:
    """Draw each member below the one that it replicates from."""
    trees = {row.name: Tree(_leaf(row, status), guide_style="dim") for row in status.members}
    sources = {row.name: row.mysql.replicating_from for row in status.members if row.mysql}

    def is_in_a_ring(name: str) -> bool:
        upstream = name
        return any((upstream := sources.get(upstream) or "") == name for _ in sources)

    roots = []
    for name, branch in trees.items():
        if (source := sources.get(name)) in trees and not is_in_a_ring(name):
            trees[source].children.append(branch)
        else:
            roots.append(branch)
    return Group(*roots) if roots else Text("no members")


def _leaf(row: MemberRow, status: ClusterStatus) -> Text:
    state, lag = _state(row, status), row.mysql.lag_seconds if row.mysql else None
    what = (row.role, "") if row.mysql is None and row.via else (state.text, state.style)
    behind = "" if lag is None else f", {lag:.1f} s behind"
    return Text.assemble((row.name, "bold"), f"  {wording.member_address(row)}  ", what, behind)


def summary_text(status: ClusterStatus) -> str:
    """Return one line: quorum, primary, tolerated failures and transactions at risk."""
    if status.unasked:
        return "quorum and primary unknown"
    risk = status.at_risk
    parts = [
        f"quorum {wording.quorum_text(status)}",
        f"primary {status.primary or 'none'}",
        *([f"VIP {status.vip.address} on {status.vip.holder or 'no known host'}"] if status.vip else []),
        *([f"{status.group_mode} mode"] if status.group_mode == MULTI_PRIMARY else []),
        f"can take {count(status.failures_tolerated, 'failure')}",
        "transactions at risk: unknown"
        if risk.transactions is None
        else f"{count(risk.transactions, 'transaction')} at risk",
    ]
    if risk.waiting_commits:
        parts.append(f"{count(risk.waiting_commits, 'commit')} waiting")
    parts += [f"{row.name} drained" for row in status.members if row.drained_until]
    if status.pause is not None:
        parts.append("automatic failover paused")
    elif status.failover_automatic is False:
        parts.append("automatic failover off")
    return ", ".join(filter(None, [*parts, wording.failover_text(status)]))


def _cells(row: MemberRow, status: ClusterStatus, *, in_group: bool) -> list[Cell]:
    mysql = row.mysql
    group = mysql.group if mysql else None
    own = [_semi_sync(mysql, status, is_passive=row.passive) if mysql else _ABSENT, _seconds(row.lease_seconds)]
    if in_group:
        own = [
            Cell(f"{group.state} {group.reachable}/{group.members}") if group else _ABSENT,
            _number(group.certifier_queue if group else None),
            _number(group.applier_queue if group else None),
        ]
    return [
        Cell(row.name),
        Cell(wording.member_address(row)),
        Cell(row.role),
        _state(row, status),
        _raft(row),
        _number(row.raft.term),
        _seconds(mysql.lag_seconds if mysql else None),
        _number(mysql.gtid_gap if mysql else None),
        *own,
        Cell(row.via) if row.via else _ABSENT,
        Cell((row.mysql and row.mysql.version) or "-"),
        Cell(row.zone or "-"),
        Cell(str(row.priority)),
        Cell(group.view) if group else _ABSENT,
        _number(group.conflicts if group else None),
    ]


def _raft(row: MemberRow) -> Cell:
    if not (row.should_vote or row.is_voter):
        return Cell("no vote")
    return Cell(row.raft.state or "-", "bold" if row.raft.state == "leader" else "")


def _state(row: MemberRow, status: ClusterStatus) -> Cell:
    state = wording.member_state(row, status)
    if state and row.mysql and row.mysql.relaxed:
        return Cell(f"{state} (no fsync)", "yellow")
    return _ABSENT if state is None else Cell(state, _STATE_STYLE.get(state, ""))


def _semi_sync(mysql: MySQLRow, status: ClusterStatus, *, is_passive: bool) -> Cell:
    """Return the table cell that shows the member's semi-sync status."""
    if mysql.semi_sync is None:
        return _ABSENT
    if not mysql.semi_sync:
        return Cell("passive" if is_passive else "off")
    if mysql.acknowledging_replicas is None:
        return Cell("acks")
    required = status.durability.required_acks  # unknown if no controller answered
    witness = f" + {status.acknowledging_witness}" if status.acknowledging_witness else ""
    return Cell(f"{mysql.acknowledging_replicas}{witness}{'' if required is None else f' (needs {required})'}")


def _number(value: int | None) -> Cell:
    return _ABSENT if value is None else Cell(str(value))


def _seconds(value: float | None) -> Cell:
    return _ABSENT if value is None else Cell(f"{value:.1f}s")
