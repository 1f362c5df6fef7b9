"""Online changes of `durability: zone` and `failover.prefer_zone`: what is refused, and when it holds."""

from __future__ import annotations

from collections.abc import Mapping

from raftctl.cluster.settings.durability import wanted_acks, why_not_preferable
from raftctl.cluster.settings.zones import (
    ONE_SPELLING,
    commits_leave_zone,
    is_too_near,
    is_zoned,
    why_ambiguous,
    why_unsuitable,
)
from raftctl.cluster.state import ZONE_DURABILITY, ClusterState, Member, Phase, Settings
from raftctl.planner.evidence.standing import Standing, standing
from raftctl.planner.refusal import Reason, Refusal
from raftctl.reports.facts import MemberReport


def refuse_zones(state: ClusterState, wanted: Settings) -> list[Refusal]:
    """Return why the members do not suit what `wanted` turns on. What is on already never blocks another change."""
    if wanted.durability == ZONE_DURABILITY != state.settings.durability:
        zones = [member.zone for member in state.members.values()]
        if why := why_ambiguous(zones, zones):
            hint = f"{ONE_SPELLING}: `raftctl member set NAME zone=ZONE`"
            return [Refusal(Reason.INVALID_SETTINGS, f"durability cannot be zone: {why}", hint=hint)]
        if wrong := why_unsuitable(state.members.values(), state.engine):
            return [Refusal(Reason.INVALID_SETTINGS, f"durability cannot be zone: {wrong[0]}", hint=wrong[1])]
        if why_unsuitable(_lasting(state), state.engine):
            text = "durability cannot be zone: it would depend on a member that is joining or leaving"
            return [Refusal(Reason.CHANGE_UNDER_WAY, text, hint="wait until that has ended: see `raftctl status`")]
    is_new = wanted.failover_prefer_zone != state.settings.failover_prefer_zone
    if is_new and (wrong := why_not_preferable(wanted.failover_prefer_zone, state.members.values())):
        return [Refusal(Reason.INVALID_SETTINGS, f"failover.prefer_zone: {wrong[0]}", hint=wrong[1])]
    return []


def _lasting(state: ClusterState) -> list[Member]:
    return [
        member
        for member in state.members.values()
        if member.name not in (*state.joining, *state.retiring, state.leaving)
    ]


def turns_zone(state: ClusterState, durability: str) -> bool:
    """Whether a change to `durability` turns `zone` on or off."""
    return (durability == ZONE_DURABILITY) != (state.settings.durability == ZONE_DURABILITY)


def why_not_in_force(state: ClusterState, reports: Mapping[str, MemberReport]) -> str:
    """Return what is missing until the right replicas acknowledge each commit, "" if nothing is.

    A replica that does not work is awaited only if the guarantee depends on it."""
    if not state.engine.traits.counts_acks:
        return ""
    if state.phase is not Phase.STEADY:
        return "the primary is changing"
    if is_zoned(state) and not (commits_leave_zone(state) and state.unlocked_acknowledgers):
        return f"no replica outside zone {state.members[state.primary].zone} has taken over the acknowledgements"
    awaited = _able_to_join(state, reports)
    for name in state.lasting_data_members:
        if name != state.primary and name in awaited and not state.is_to_go(name):
            if name not in state.sync_set or name in state.locked:
                return f"{name} has not joined the sync set again"
            if (name in state.passive) != is_too_near(state, name, state.primary):
                return f"{name} {'does not acknowledge yet' if name in state.passive else 'still acknowledges'}"
    wanted, told = wanted_acks(state, (state.primary, *state.acknowledgers)), reports.get(state.primary)
    if not wanted == state.required_acks == state.source_acks or told is None or told.source_acks != wanted:
        return f"commits on {state.primary} do not yet wait for {wanted} of the replicas"
    seen = {name: awaited[name].observation for name in state.acknowledgers if wanted and name in awaited}
    late = [name for name, observed in seen.items() if observed and not observed.semi_sync.replica_status]
    return f"{late[0]} does not acknowledge yet" if late else ""


def _able_to_join(state: ClusterState, reports: Mapping[str, MemberReport]) -> dict[str, MemberReport]:
    up = {name: report for name, report in reports.items() if standing(state, report) >= Standing.UP}
    return {name: report for name, report in up.items() if not (report.errant or report.damage)}
