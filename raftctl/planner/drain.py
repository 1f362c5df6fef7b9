"""Requests to drain a member, and to end that. For both engines.

A drained member goes on acknowledging, so the cluster is as durable as before. Outside the sync set it could receive a
write that no successor has, and would need a CLONE just when a new primary waits for it."""

from __future__ import annotations

import msgspec

from raftctl.cluster.commands import DrainMember, Undrain
from raftctl.cluster.request_bodies import DrainRequest
from raftctl.cluster.state import ClusterState, MemberRole
from raftctl.planner.membership import Membership, not_steady, unknown_member
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.view import ClusterView


def request_drain(
    state: ClusterState, view: ClusterView, rules: Membership, request: DrainRequest
) -> DrainMember | list[Refusal]:
    """Drain a replica if writes can go on without it. For a drained member, only the end changes."""
    name = request.name
    refusal = not_steady(state) or unknown_member(state, name)
    if refusal or (refusal := None if name in state.drains else _needed(state, view, rules, name)):
        return [refusal]
    return DrainMember(
        based_on=state.version, member=name, seconds=request.seconds, reason=request.reason, by=request.by
    )


def request_undrain(state: ClusterState, name: str, *, by: str) -> Undrain | list[Refusal]:
    """Return [] if the member is not drained."""
    if refusal := unknown_member(state, name):
        return [refusal]
    return Undrain(member=name, by=by) if name in state.drains else []


def _needed(state: ClusterState, view: ClusterView, rules: Membership, name: str) -> Refusal | None:
    if state.members[name].role is MemberRole.WITNESS:
        return Refusal(Reason.NOT_A_DATA_MEMBER, f"{name} is a witness: it has no MySQL to drain", name)
    if name == state.primary:
        return Refusal(Reason.ALREADY_PRIMARY, f"{name} is the primary", name, "run `raftctl switchover` first")
    # Somebody may stop a drained member at any time, so none of them counts.
    others = [m for m in state.data_members if m in state.drains and m != state.primary]
    without = msgspec.structs.replace(view, members={m: seen for m, seen in view.members.items() if m not in others})
    refusal = rules.refuse_rebuild(state, without, name)
    if refusal is None:
        return None
    if not others:
        hint = (
            "bring the missing replicas back. To keep an applier stopped without a drain, run `raftctl pause --for 2h`"
        )
        return msgspec.structs.replace(refusal, hint=hint)
    text = f"{', '.join(others)} is drained already, and writes could stop without {name} too"
    return Refusal(refusal.reason, text, name, f"run `raftctl member undrain {others[0]}` first")


def steps(command: DrainMember | Undrain) -> tuple[str, ...]:
    name = command.member
    if isinstance(command, Undrain):
        return (f"{name} gets reads again and may be promoted. raftctl starts its applier if that is stopped",)
    return (
        f"{name} gets no reads, and is promoted only if no other member can be",
        f"raftctl leaves a stopped applier on {name} alone, until the primary changes",
    )
