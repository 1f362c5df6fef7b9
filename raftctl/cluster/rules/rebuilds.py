"""Requests for rebuilds in the cluster state, and what people have said about them (rules R15, R23).

A person's request lets the CLONE erase what only that member has. So does `member add`. That permission ends with the
request. A cancellation lasts until a person asks again, and until then raftctl requests no rebuild of that member."""

from __future__ import annotations

from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.commands import Rejection
from raftctl.cluster.state import (
    ClusterState,
    CompletedRebuild,
)


def _begin_rebuild(state: ClusterState, command: c.BeginRebuild) -> ClusterState | Rejection:
    if command.member not in state.members or state.members[command.member].mysql is None:
        return Rejection.UNKNOWN_MEMBER
    if not state.primary:
        return Rejection.WRONG_PHASE
    if command.member == state.primary:
        return Rejection.STILL_NEEDED
    if state.rebuilds.get(command.member) == command.server_uuid:
        return Rejection.NOTHING_TO_DO
    return replace(state, rebuilds=state.rebuilds | {command.member: command.server_uuid})


def _complete_rebuild(state: ClusterState, command: c.CompleteRebuild) -> ClusterState | Rejection:
    if command.member not in state.rebuilds:
        return Rejection.NOTHING_TO_DO
    return replace(state, rebuilds={m: uuid for m, uuid in state.rebuilds.items() if m != command.member})


def _amend(state: ClusterState, command: c.AcceptRebuild | c.CancelRebuild) -> ClusterState | Rejection:
    return state if command.member in state.rebuilds else Rejection.NOTHING_TO_DO


def remember(state: ClusterState, command: c.AnyCommand) -> ClusterState:
    accepted, cancelled = set(state.accepted_rebuilds), set(state.cancelled_rebuilds)
    from_primary, last = set(state.rebuilds_from_primary), state.last_rebuild
    match command:
        case c.BeginRebuild(member=name):
            accepted = accepted | {name} if command.is_accepted else accepted - {name}
            from_primary = from_primary | {name} if command.from_primary else from_primary - {name}
            cancelled.discard(name)
        case c.AcceptRebuild(member=name):
            accepted.add(name)
            cancelled.discard(name)
        case c.AddMember(member=member):
            accepted.add(member.name)
            cancelled.discard(member.name)
        case c.CancelRebuild(member=name):
            accepted.discard(name)
            cancelled.add(name)
        case c.CompleteRebuild(member=name):
            accepted.discard(name)
            last = last if command.is_cancelled else CompletedRebuild(name, command.at_ms)
        case c.CompleteJoin(member=name):
            accepted.discard(name)
    return replace(
        state,
        accepted_rebuilds=tuple(sorted(accepted & {*state.rebuilds, *state.joining})),
        rebuilds_from_primary=tuple(sorted(from_primary & state.rebuilds.keys())),
        cancelled_rebuilds=tuple(sorted(cancelled & state.members.keys())),
        last_rebuild=last,
    )


def assert_invariants(state: ClusterState) -> None:
    accepted, cancelled = set(state.accepted_rebuilds), set(state.cancelled_rebuilds)
    assert accepted <= {*state.rebuilds, *state.joining}, "a permission to erase ends with its request"
    assert set(state.rebuilds_from_primary) <= state.rebuilds.keys(), "the choice of a donor ends with its request"
    assert cancelled <= state.members.keys() - accepted, "a cancellation withdraws the permission to erase"


HANDLERS: dict[type, c.Handler] = {
    c.BeginRebuild: _begin_rebuild,
    c.AcceptRebuild: _amend,
    c.CancelRebuild: _amend,
    c.CompleteRebuild: _complete_rebuild,
}
