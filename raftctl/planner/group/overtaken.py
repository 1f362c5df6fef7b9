"""Which running action a new failover must not wait for. MySQL cannot cancel these, so mysqld is killed."""

from __future__ import annotations

from raftctl.cluster.commands import Cause
from raftctl.cluster.state import ClusterState
from raftctl.planner.local.actions import Action, ForceGroup, FoundGroup, JoinGroup


def why_to_end(running: Action | None, state: ClusterState) -> str | None:
    """Return why to kill mysqld in the failover that has just begun, None to let `running` finish."""
    if isinstance(running, (FoundGroup, JoinGroup)):
        return "its group is lost, and START GROUP_REPLICATION would block for a minute"
    # Then every member must report, and the next plan would kill this one, too.
    if isinstance(running, ForceGroup) and state.failover_cause == Cause.GROUP_LOST:
        return "the lost member has returned, and group_replication_force_members would block for a minute"
    return None
