"""A witness acknowledges in place of one replica (rule R26).

It joins and leaves as a replica of the sync set does, and a failover counts it as one (rules R3, R6):

    BeginStandIn or Promote -> StopStandIn -> (enough replicas have everything) -> EndStandIn

After a promotion the required GTIDs include all that was acknowledged, so the log ends unless the entry keeps it."""

from __future__ import annotations

from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.commands import Rejection
from raftctl.cluster.settings.durability import stand_ins
from raftctl.cluster.settings.zones import is_too_near
from raftctl.cluster.state import ClusterState, MemberRole, Phase, StandIn


def may_stand_in(state: ClusterState, witness: str, primary: str) -> bool:
    return witness in stand_ins(state) and not is_too_near(state, witness, primary)


def _begin(state: ClusterState, command: c.BeginStandIn) -> ClusterState | Rejection:
    if state.phase not in (Phase.STEADY, Phase.PROMOTING):
        return Rejection.WRONG_PHASE
    stand_in = state.stand_in or StandIn(command.member, log=state.version + 1, is_ending=True)
    if stand_in.witness != command.member or not may_stand_in(state, command.member, state.primary):
        return Rejection.NOT_ELIGIBLE
    return (
        replace(state, stand_in=replace(stand_in, is_ending=False)) if stand_in.is_ending else Rejection.NOTHING_TO_DO
    )


def _stop(state: ClusterState, command: c.StopStandIn) -> ClusterState | Rejection:
    if state.phase is not Phase.STEADY:
        return Rejection.WRONG_PHASE
    if state.stand_in is None or state.acting_witness != command.member:
        return Rejection.NOTHING_TO_DO
    return replace(state, stand_in=replace(state.stand_in, is_ending=True))


def _end(state: ClusterState, command: c.EndStandIn) -> ClusterState | Rejection:
    if state.phase is not Phase.STEADY:
        return Rejection.WRONG_PHASE
    if state.stand_in is None or state.stand_in.witness != command.member or not state.stand_in.is_ending:
        return Rejection.NOT_LOCKED
    return Rejection.STILL_NEEDED if state.is_short_of_replicas() else replace(state, stand_in=None)


def promoted(state: ClusterState, command: c.Promote) -> ClusterState | Rejection:
    """Return `state` with the witness that stands in after this promotion."""
    if not command.witness:
        return replace(state, stand_in=None)
    if not may_stand_in(state, command.witness, command.target):
        return Rejection.NOT_ELIGIBLE
    if not command.keeps_log:
        return replace(state, stand_in=StandIn(command.witness, log=state.version + 1))
    # Only these proofs show that the target has all of the log. After a loss, its GTIDs may be given again (rule R16).
    has_log = command.proof in (c.Proof.WITNESS_FENCED, c.Proof.PRIMARY_FENCED) and not state.accepts_loss
    if state.stand_in is None or state.stand_in.witness != command.witness or not has_log:
        return Rejection.NO_PROOF
    return replace(state, stand_in=replace(state.stand_in, is_ending=False))


def assert_invariants(state: ClusterState) -> None:
    if state.stand_in is not None:
        assert state.members[state.stand_in.witness].role is MemberRole.WITNESS, "only a witness stands in"
        assert state.stand_in.log <= state.version


HANDLERS: dict[type, c.Handler] = {c.BeginStandIn: _begin, c.StopStandIn: _stop, c.EndStandIn: _end}
