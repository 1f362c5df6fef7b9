"""Planned stops of mysqld in the cluster state (rule R23). `planner/members/absences.py` announces and ends them."""

from __future__ import annotations

from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.commands import Rejection
from raftctl.cluster.state import (
    ClusterState,
    PlannedStop,
)


def _announce(state: ClusterState, command: c.AnnounceStop) -> ClusterState | Rejection:
    return state if command.member in state.members else Rejection.UNKNOWN_MEMBER


def _end(state: ClusterState, command: c.EndStop) -> ClusterState | Rejection:
    return state if _ends(state, command) else Rejection.NOTHING_TO_DO


def _ends(state: ClusterState, command: c.EndStop) -> bool:
    return command.member in state.stops and state.stops[command.member].index == command.announcement


def remember(state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
    if isinstance(command, c.AnnounceStop):
        stop = PlannedStop(index, command.at_ms, command.by, command.is_restart)
        return replace(state, stops=state.stops | {command.member: stop})
    if isinstance(command, c.RemoveMember) or (isinstance(command, c.EndStop) and _ends(state, command)):
        return replace(state, stops={name: stop for name, stop in state.stops.items() if name != command.member})
    return state


def is_being_restarted(state: ClusterState, member: str) -> bool:
    """Whether `raftctl restart` has announced the member's stop."""
    return member in state.stops and state.stops[member].is_restart


def assert_invariants(state: ClusterState) -> None:
    assert state.stops.keys() <= state.members.keys(), "only members have planned stops"


HANDLERS: dict[type, c.Handler] = {c.AnnounceStop: _announce, c.EndStop: _end}
