"""What the leader learns about a MySQL group from the members' reports."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftctl.cluster.state import ClusterState
from raftctl.planner.evidence.trust import Use, refuse_promotion
from raftctl.planner.group.local import view_of
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MySQLState
from raftctl.reports.group_view import GroupMember, GroupState, GroupView, lacks_members
from raftctl.reports.observation import MySQLObservation

_KILLED: Final = frozenset({MySQLState.UNRESPONSIVE, MySQLState.REBUILDING})  # a failover kills such a mysqld


def group_views(state: ClusterState, view: ClusterView) -> dict[str, GroupView]:
    """Return the group view of each reachable member that is not in `state.locked`."""
    views = {}
    for name in state.data_members:
        report = view.up(state, name)
        if name not in state.locked and report and report.observation and report.version == state.version:
            views[name] = view_of(report.observation)
    return views


def silent_members(state: ClusterState, view: ClusterView, groups: Mapping[str, GroupView]) -> list[str]:
    """Return the members that must still report before a failover can restart the group.

    The keys of `groups` are the members that have already reported."""
    # Once somebody has reported, do not wait for a mysqld that hangs or runs a CLONE: the failover restarts it.
    # A CLONE might never finish while the group is down.
    return [m for m in state.sync_set if m not in groups and not (groups and view.mysql_state(state, m) in _KILLED)]


def name_of(state: ClusterState, view: ClusterView, member: GroupMember) -> str:
    """Return the name of a member that MySQL lists in the group, "" if it is not in the cluster."""
    for name, seen in view.members.items():
        if seen.report.observation and seen.report.observation.server_uuid == member.server_uuid:
            return name
    return next((name for name, m in state.members.items() if m.mysql == member.address), "")


def last_of_two(state: ClusterState, view: ClusterView, groups: Mapping[str, GroupView]) -> tuple[str, str]:
    """Return a member that is still in a group without a majority, and the lost one if it may go on alone, else ""."""
    blocked = [m for m, group in groups.items() if group.state is not GroupState.OFFLINE]
    survivor = state.primary if state.primary in blocked else next(iter(blocked), "")
    # With XCOM, locking an account does not keep the lost member out.
    lost = _other_of_two(state, view, groups[survivor]) if survivor and not state.xcom_addresses else ""
    # The survivor cannot see that the other mysqld has restarted. That one may have the rows that it lacks (rule R25).
    is_needed = lost in groups and refuse_going_on(state, view, survivor) is not None
    return survivor, "" if is_needed else lost


def refuse_going_on(state: ClusterState, view: ClusterView, survivor: str) -> Refusal | None:
    """Refuse to let the last of two go on alone if it lacks rows, unless a person accepts that (rule R25)."""
    refusal = refuse_promotion(state, view.members[survivor].report, Use.FOUNDING, accepts_loss=False)
    return refusal if refusal and refusal.reason is Reason.WOULD_LOSE_WRITES else None


def _other_of_two(state: ClusterState, view: ClusterView, group: GroupView) -> str:
    """Return the unreachable member of a group of two, if the group may continue without it.

    Otherwise return "". Continuing is safe: the unreachable member has no majority, so it cannot commit."""
    # A recovering member lacks writes.
    if group.state is not GroupState.ONLINE:
        return ""
    others = [m for m in group.members if m.server_uuid != group.server_uuid]
    # A third member in the sync set may have joined the unreachable member unnoticed.
    if len(group.members) != 2 or len(state.sync_set) != 2 or others[0].state is not GroupState.UNREACHABLE:
        return ""
    other = name_of(state, view, others[0])
    return other if other in state.sync_set else ""


def is_ready_primary(state: ClusterState, seen: MySQLObservation | None) -> bool:
    """Whether this is a primary that has applied all that it received.

    It is writable then, unless its controller holds the writes of a group that is too small."""
    if seen is None or seen.group is None or not seen.group.is_primary:
        return False
    has_applied = not (seen.group.certifier_queue or seen.group.applier_queue) and seen.holds <= seen.gtid_executed
    return not (seen.read_only or seen.super_read_only) or (has_applied and lacks_members(state, seen.group))


def unattended_seconds(state: ClusterState, view: ClusterView, name: str, group: GroupView) -> float:
    """Return how long `name` has been a primary of the working `group` without a controller that vouches for it.

    Its controller is silent, or cannot log in. Then it does not answer 200 to `GET /primary`. Otherwise return 0."""
    primaries = [m for m in group.members if m.is_primary and m.state is GroupState.ONLINE]
    if name not in (name_of(state, view, member) for member in primaries):
        return 0.0
    if view.silent(state, name):
        return view.silence_seconds(name)
    if view.mysql_state(state, name) is MySQLState.UNKNOWN:
        seen = view.members[name]
        return min(view.listening_seconds, seen.receiving_age, seen.heard_seconds)
    return 0.0


def has_left(state: ClusterState, view: ClusterView, name: str) -> bool:
    """Whether the member reports that it is in no MySQL group and will not join one by itself."""
    report = view.up(state, name)
    return report is not None and report.version == state.version and report.fenced_epoch == state.epoch
