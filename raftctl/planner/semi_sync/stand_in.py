"""When a witness begins to stand in for a replica, and when it ends (rule R26).

To begin is always safe, like adding a replica to the sync set. The witness leaves as a replica does (rule R6): the
primary stops shipping, enough replicas get all that the primary had then, and only then the log is deleted."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from raftctl.cluster.commands import BeginStandIn, EndStandIn, Promote, Proof, StopStandIn
from raftctl.cluster.rules.stand_in import may_stand_in
from raftctl.cluster.settings.durability import wanted_acks
from raftctl.cluster.settings.zones import is_too_near
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence import witness
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.semi_sync.absence import acknowledging, missed
from raftctl.planner.semi_sync.sync_set import has_left, has_nearly_caught_up, holders_among
from raftctl.planner.view import ClusterView


def plan_stand_in(state: ClusterState, view: ClusterView) -> BeginStandIn | StopStandIn | EndStandIn | None:
    if state.acting_witness:
        return _stop(state, view)
    return _begin(state, view) or _end(state, view)


def _begin(state: ClusterState, view: ClusterView) -> BeginStandIn | None:
    name = witness.candidate(state, view, state.primary)
    if not name or view.up(state, state.primary) is None:
        return None
    away = _away(state, view)
    if len(state.unlocked_acknowledgers) - len(away) >= _needed(state, away):
        return None
    why = ", ".join(f"{m} {why}" for m, why in away.items()) or "too few replicas may acknowledge"
    return BeginStandIn(based_on=state.version, member=name, why=f"keeps the binary log and acknowledges: {why}")


def _needed(state: ClusterState, away: Collection[str]) -> int:
    """Return how many acknowledgements a commit needs, or should need if the witness lets k rise to the settings.

    k does not rise for a member that is still joining: without its data, the log would protect nothing.
    Nor after a forced membership: an absent member may be gone for good, and the log would only fill."""
    if state.incarnation > 1:
        return state.source_acks
    wanted = wanted_acks(state, state.sync_set)
    replicas = set(state.lasting_data_members) - {state.primary, *state.joining}
    can_rise = len(state.unlocked_acknowledgers) - len(away) + 1 >= wanted and len(replicas) >= wanted
    return max(state.source_acks, wanted if can_rise else 0)


def begin_for_recovery(state: ClusterState, view: ClusterView, refusal: Refusal) -> BeginStandIn | None:
    """Begin an empty log if the primary is lost, and only a member outside the sync set could take over.

    Such a member may have every acknowledged write, but starts and is promoted only on a witness's word."""
    is_hopeless = state.is_short_of_replicas() or refusal.reason is Reason.LACKS_REQUIRED
    has_outsider = not set(state.data_members) <= set(state.sync_set)
    if state.stand_in or state.phase is Phase.PREPARING or view.up(state, state.primary):
        return None
    if not (is_hopeless and has_outsider and (name := witness.candidate(state, view, state.primary))):
        return None
    why = f"testifies for a member outside the sync set: no replica can replace {state.primary}"
    return BeginStandIn(based_on=state.version, member=name, why=why)


def _away(state: ClusterState, view: ClusterView) -> dict[str, str]:
    """Return the acknowledging replicas on which the next commits cannot count, each with the reason."""
    found, in_vain = {}, missed(state, view)
    for member in state.unlocked_acknowledgers:
        report = view.up(state, member)
        if member in view.stopping:
            found[member] = "is about to stop"
        elif member in state.rebuilds or (report and report.needs_rebuild):
            found[member] = "must be rebuilt"
        elif member in in_vain or has_left(state, view, member):
            found[member] = "does not acknowledge"
    return found


def _stop(state: ClusterState, view: ClusterView) -> StopStandIn | None:
    if state.phase is not Phase.STEADY:
        return None
    name, away = state.acting_witness, _away(state, view)
    ready = [m for m in acknowledging(state, view) if m not in away and has_nearly_caught_up(state, view, m)]
    if is_too_near(state, name, state.primary):
        why = "it is in the primary's zone"
    elif len(ready) >= _needed(state, away):
        why = f"{', '.join(ready)} can acknowledge" if ready else "writes no longer wait for a replica"
    else:
        return None
    return StopStandIn(based_on=state.version, member=name, why=f"gets no more writes: {why}")


def _end(state: ClusterState, view: ClusterView) -> EndStandIn | None:
    report = view.report(state, state.primary)
    if state.stand_in is None or state.phase is not Phase.STEADY or report is None:
        return None
    if report.version != state.version or report.ships:
        return None
    holders = holders_among(state, view, state.unlocked_acknowledgers)
    if len(holders) < state.required_acks:
        return None
    why = f"all transactions are also on {', '.join(holders)}" if holders else "writes no longer wait for a replica"
    return EndStandIn(based_on=state.version, member=state.stand_in.witness, why=f"deletes its log: {why}")


def with_witness(state: ClusterState, view: ClusterView, promote: Promote) -> Promote:
    """Let a witness stand in from the first write on, if the new primary would have too few replicas."""
    if _needs_log(state, promote):
        assert state.stand_in is not None
        return replace(promote, witness=state.stand_in.witness, keeps_log=True, in_one_zone=False)
    replicas = set(promote.sync_set) - {promote.target, *promote.passive, *promote.locked}
    able = [m for m in witness.with_witnesses(state, view, ()) if may_stand_in(state, m, promote.target)]
    if len(replicas) >= promote.required_acks or not able:
        return promote
    return replace(promote, witness=able[0], in_one_zone=False)


def _needs_log(state: ClusterState, promote: Promote) -> bool:
    """Whether the log stays a copy that the durability counts on.

    Otherwise the previous primary has what the log has, and so a new log can begin with the promotion."""
    target, previous = promote.target, state.previous_primary
    if state.stand_in is None or state.accepts_loss or not may_stand_in(state, state.stand_in.witness, target):
        return False
    has_log = promote.proof in (Proof.WITNESS_FENCED, Proof.PRIMARY_FENCED)
    return has_log and (target == previous or is_too_near(state, previous, target))
