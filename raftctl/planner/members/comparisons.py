"""Who takes part in the cluster's own comparisons, and when the leader rebuilds a member that differs (rule R27)."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from raftctl.cluster.commands import BeginRebuild
from raftctl.cluster.comparisons import Due
from raftctl.cluster.state import ClusterState
from raftctl.planner.evidence.trust import Use, distrust
from raftctl.planner.members.absences import can_spare
from raftctl.planner.members.membership import Membership
from raftctl.planner.members.rebuilds import is_left_to_a_person, may_request
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport, MySQLState


class Participants(NamedTuple):
    """`filters`: the members that can be compared now, each with its replication filters.

    `absent`: those that cannot, each with the reason. A delayed member is in neither."""

    filters: dict[str, tuple[str, ...]]
    absent: dict[str, str]


def participants(state: ClusterState, reports: Mapping[str, MemberReport]) -> Participants:
    """`reports`: of the members that answer."""
    found = Participants({}, {})
    for name in (name for name, member in state.members.items() if member.mysql):
        report = reports.get(name)
        seen, shared = (report.observation, report.fitness.shared) if report else (None, None)
        if seen and seen.by_hand.delay_seconds:
            continue
        if report is None or report.mysql is None or report.mysql.state not in (MySQLState.PRIMARY, MySQLState.REPLICA):
            found.absent[name] = "it does not replicate"
        elif name in (*state.rebuilds, *state.joining) or shared is None or shared.filters is None:
            found.absent[name] = "it is being set up"
        elif report.damage:  # a read of the damaged page may end mysqld
            found.absent[name] = "its data are damaged"
        elif name != state.primary and (doubt := distrust(report, Use.FAILOVER)):
            found.absent[name] = f"its rows are in doubt already ({doubt.code})"
        else:
            found.filters[name] = shared.filters
    return found


def outdated(state: ClusterState, reports: Mapping[str, MemberReport]) -> dict[str, tuple[str, ...]]:
    """Return the tables to compare again because a member has got other data, by the UUID of these data.

    A rebuild that a member begins by itself leaves no entry in the log, but its server gets a new UUID."""
    known, tables = state.comparisons, {}
    for name in known.differing.keys() & participants(state, reports).filters if known.differing else ():
        seen, found = reports[name].observation, known.differing[name]
        if seen is not None and seen.server_uuid != found.server_uuid:
            tables[seen.server_uuid] = tuple(found.tables)
    return tables


def possible(state: ClusterState, members: Collection[str]) -> dict[str, Due]:
    """Return the tables that are due, and that one of these `members` has asked for."""
    names = set(members) if len(members) > 1 else set()
    return {table: due for table, due in state.comparisons.due.items() if names.intersection(due.askers)}


def has_own_filters(report: MemberReport) -> bool:
    """A CLONE would bring such an `async` member the tables that it is meant to lack."""
    return bool(report.fitness.unfit_as_data)


def rebuild_differing(state: ClusterState, view: ClusterView, rules: Membership) -> BeginRebuild | None:
    """Return the request for one member at a time. It accepts no loss, so the member first keeps its data (R15)."""
    if not state.comparisons.differing or not may_request(state, view):
        return None
    for name in sorted(state.comparisons.differing):
        report = view.up(state, name)
        if report is None or report.version != state.version or (differs := report.differs) is None:
            continue
        if not differs.is_certain or is_left_to_a_person(state, name) or has_own_filters(report):
            continue
        decided = rules.request_rebuild(state, view, name, by="raftctl", from_primary=True)
        if isinstance(decided, BeginRebuild) and can_spare(state, view, name):
            return replace(decided, why=f"it differs from {state.primary} in {differs.tables}")
    return None
