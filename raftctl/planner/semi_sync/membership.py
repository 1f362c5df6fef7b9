"""Semi-synchronous replication: the rules for removing or rebuilding a member.

The durability policy `strict` refuses both if too few replicas would remain to acknowledge writes."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.cluster.durability import wanted_acks
from raftctl.cluster.state import ClusterState
from raftctl.planner.membership import Membership
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.semi_sync.switchover import request_switchover
from raftctl.planner.semi_sync.sync_set import able_without, admit, is_to_go
from raftctl.planner.view import ClusterView


def _may_retire(state: ClusterState, view: ClusterView, member: str) -> bool:
    del view
    return member not in (*state.sync_set, *state.locked)


def _needed_for_durability(state: ClusterState, view: ClusterView, name: str) -> Refusal | None:
    """With the policy `strict`, refuse a removal if too few replicas remain to acknowledge."""
    if name not in state.data_members or name in state.joining or not _is_strict(state):
        return None
    after = msgspec.structs.replace(state, leaving=name)
    needed = wanted_acks(after, ()) or min(state.required_acks, 1)  # for a single member, wanted_acks is 0
    able = len(able_without(state, view, name)) - (name == state.primary)  # one replica must replace the primary
    if name in state.sync_set and able < needed:
        return _would_lose_durability(state, name, needed)
    return _would_lose_durability(state, name, needed) if len(after.lasting_data_members) - 1 < needed else None


def _needed_meanwhile(state: ClusterState, view: ClusterView, name: str) -> Refusal | None:
    """With the policy `strict`, refuse a rebuild if too few other replicas can acknowledge."""
    if name in state.sync_set and len(able_without(state, view, name)) < state.required_acks and _is_strict(state):
        return _would_lose_durability(state, name, state.required_acks)
    return None


def held_in_sync_set(state: ClusterState, view: ClusterView) -> list[Refusal]:
    """Return a refusal for each replica that should leave the sync set but must stay for now.

    Without such a replica, too few others could acknowledge writes."""
    going = (m for m in state.sync_set if is_to_go(state, m) and m not in (state.primary, *state.locked))
    return [
        _would_lose_durability(state, m, state.required_acks)
        for m in going
        if len(able_without(state, view, m)) < state.required_acks
    ]


def _would_lose_durability(state: ClusterState, name: str, needed: int) -> Refusal:
    text = (
        f"without {name}, writes would wait: too few replicas could acknowledge them. Each write needs "
        f"{needed} of the replicas (durability: {state.settings.durability}, durability_policy: strict)"
    )
    hint = "add a member first, bring the missing replicas back, or lower the durability"
    return Refusal(Reason.WOULD_LOSE_DURABILITY, text, name, hint)


def _is_strict(state: ClusterState) -> bool:
    return state.settings.durability_policy == "strict"


membership_rules: Final = Membership(
    circle="the sync set",
    request_switchover=request_switchover,
    may_retire=_may_retire,
    admit=admit,
    refuse_removal=_needed_for_durability,
    refuse_rebuild=_needed_meanwhile,
)
