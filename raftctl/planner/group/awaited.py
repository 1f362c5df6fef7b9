"""When the writes of a MySQL group wait for one member. Then no client's lock may hold this member up."""

from __future__ import annotations

from raftctl.cluster.group import lacks_members, members_needed, needs_others
from raftctl.cluster.group_view import GroupState, GroupView
from raftctl.cluster.observation import MySQLObservation
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.plans import LocalContext


def is_awaited(state: ClusterState, me: str, group: GroupView) -> bool:
    """Whether this member is to become the primary, or is outside a group that is too small without it."""
    if state.phase is not Phase.STEADY:
        return me in (state.target, state.primary)
    is_needed = me in state.sync_set and len(state.sync_set) <= members_needed(state)
    return not group.members and is_needed and needs_others(state, group)


def must_free_applier(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> bool:
    """Whether to end the sessions that block the applier, if there are any."""
    group = seen.group
    if group is None or not group.members or group.is_foreign:
        return False
    has_backlog = not seen.holds <= seen.gtid_executed
    if group.is_primary and group.has_majority:
        # After a switchover, the only primary is writable, but delays its clients until it has applied everything.
        return context.held_up and (seen.read_only or (has_backlog and not group.has_several_primaries))
    if not context.confirmed:
        return False
    if lacks_members(state, group):  # the backlog of the recovery channel is not observed
        return context.held_up or group.state is GroupState.RECOVERING
    # A failover waits until each member has left the old group.
    must_leave = state.phase is Phase.FAILOVER and group.state is GroupState.ERROR and me in state.sync_set
    # Do not wait for `held_up`: the next action may block for a minute, and no probe runs meanwhile.
    return (has_backlog or context.held_up) and (must_leave or is_awaited(state, me, group))
