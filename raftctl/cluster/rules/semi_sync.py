"""Apply the commands that change the primary or the semi-sync configuration.

A new primary must have every acknowledged write (rule R6). Each such write is listed in `state.required_gtids`, or is
stored on at least `required_acks` replicas. So a failover finds every write if it asks enough replicas.
For example, if each write is on 2 of 4 replicas, the failover must ask 3 replicas.
A witness that stands in counts as one more replica (`stand_in.py`)."""

from __future__ import annotations

import msgspec

from raftctl.cluster import commands as c
from raftctl.cluster.commands import Rejection
from raftctl.cluster.rules import stand_in
from raftctl.cluster.rules.membership import with_primary
from raftctl.cluster.settings.durability import may_lower_acks
from raftctl.cluster.state import CLUSTER_VERSION, ClusterState, Phase, Settings

replace = msgspec.structs.replace


def _initialize(state: ClusterState, command: c.InitCluster) -> ClusterState | Rejection:
    if not _allows(command.settings, command.required_acks, len(command.sync_set)):
        return Rejection.INVALID_ACKS
    return replace(
        state,
        phase=Phase.PROMOTING,
        epoch=1,
        primary=command.primary,
        required_gtids=command.required_gtids,
        sync_set=tuple(sorted(command.sync_set)),
        held={command.primary: command.required_gtids},
        required_acks=command.required_acks,
        source_acks=command.required_acks,
    )


def assert_invariants(state: ClusterState) -> None:
    """Check the invariants of a semi-synchronous cluster. Runs after every command."""
    assert set(state.sync_set) <= set(state.data_members), "`sync_set` contains only data members"
    assert state.last_primary in state.sync_set, "the primary is in `sync_set`"
    assert set(state.passive) <= set(state.sync_set) - {state.last_primary}, "only replicas of `sync_set` are passive"
    assert state.primary not in state.locked, "the primary's replication account is not locked"
    assert all(m in state.sync_set and gtids <= state.required_gtids for m, gtids in state.held.items()), state.held
    assert 0 <= state.required_acks <= state.source_acks, "the primary waits for the required acknowledgements"
    assert bool(state.early) == (state.phase is Phase.PREPARING), "`early` is set only in the phase PREPARING"
    if state.settings.durability_policy == "available":
        assert state.source_acks <= len(state.acknowledgers), "enough replicas may acknowledge a write"
    stand_in.assert_invariants(state)


def _begin_failover(state: ClusterState, command: c.BeginFailover) -> ClusterState | Rejection:
    if state.phase is Phase.FAILOVER:
        return Rejection.WRONG_PHASE
    if command.target and command.target not in (state.data_members if state.stand_in else state.sync_set):
        return Rejection.NOT_ELIGIBLE
    ended = _end_epoch(state, phase=Phase.FAILOVER, target=command.target)
    return replace(ended, failover_cause=command.cause.value)


def _begin_switchover(state: ClusterState, command: c.BeginSwitchover) -> ClusterState | Rejection:
    if state.phase is not Phase.STEADY:
        return Rejection.WRONG_PHASE
    if command.target not in state.sync_set or command.target == state.primary or command.target in state.locked:
        return Rejection.NOT_ELIGIBLE
    if not command.early:
        return _end_epoch(state, phase=Phase.SWITCHOVER, target=command.target)
    if not set(command.early) <= set(state.unlocked_acknowledgers) - {command.target}:
        return Rejection.INVALID_SET
    return replace(state, phase=Phase.PREPARING, target=command.target, early=command.early)


def _stop_writes(state: ClusterState, _: c.StopWrites) -> ClusterState | Rejection:
    if state.phase is not Phase.PREPARING:
        return Rejection.WRONG_PHASE
    return _end_epoch(state, phase=Phase.SWITCHOVER, target=state.target)


def _end_epoch(state: ClusterState, *, phase: Phase, target: str) -> ClusterState:
    return replace(
        state,
        phase=phase,
        epoch=state.epoch + 1,
        primary="",
        previous_primary=state.last_primary,
        target=target,
        early=(),
    )


def _promote(state: ClusterState, command: c.Promote) -> ClusterState | Rejection:
    if state.phase not in (Phase.FAILOVER, Phase.SWITCHOVER):
        return Rejection.WRONG_PHASE
    if command.target not in (state.data_members if command.proof is c.Proof.WITNESS_FENCED else state.sync_set):
        return Rejection.NOT_ELIGIBLE
    if not state.required_gtids <= command.target_gtids:
        return Rejection.LACKS_REQUIRED
    if not _proven(state, command):
        return Rejection.NO_PROOF
    sync_set, locked, passive = set(command.sync_set), set(command.locked), set(command.passive)
    if command.target not in sync_set - locked or not sync_set <= {*state.sync_set, command.target}:
        return Rejection.INVALID_SET
    if not locked <= set(state.data_members) or not passive <= sync_set - {command.target}:
        return Rejection.INVALID_SET
    if not _allows(state.settings, command.required_acks, len(sync_set - passive)):
        return Rejection.INVALID_ACKS
    if isinstance(witnessed := stand_in.promoted(state, command), Rejection):
        return witnessed
    return replace(
        with_primary(witnessed, command.target),
        phase=Phase.PROMOTING,
        required_gtids=command.target_gtids,
        sync_set=tuple(sorted(sync_set)),
        passive=tuple(sorted(passive)),
        held=state.held | {command.target: command.target_gtids},
        required_acks=command.required_acks,
        source_acks=command.required_acks,
        locked=tuple(sorted(locked)),
    )


def _allows(settings: Settings, acks: int, size: int) -> bool:
    """Whether `acks` is a valid number of acknowledgements per commit.

    `size` counts the replicas and the primary. Only the policy `strict` allows more `acks` than replicas."""
    return acks >= 0 and (acks < size or settings.durability_policy == "strict")


def _proven(state: ClusterState, command: c.Promote) -> bool:
    """Whether the members' reports prove that the target has every acknowledged write (rule R3)."""
    reporters = set(command.reporters) & set(state.sync_set)
    if command.target not in command.reporters:
        return False
    match command.proof:
        case c.Proof.REPLICAS_FENCED | c.Proof.WITNESS_FENCED:
            has_witness = state.stand_in is not None and state.stand_in.witness in command.reporters
            enough = len(reporters & set(state.acknowledgers)) + has_witness >= state.fence_quorum()
            is_named_well = has_witness == (command.proof is c.Proof.WITNESS_FENCED)
            is_valid = enough and is_named_well and command.target != state.previous_primary
            return state.phase is Phase.FAILOVER and state.required_acks > 0 and is_valid
        case c.Proof.PRIMARY_FENCED:
            return state.previous_primary in reporters and previous_primary_proves(state)
        case c.Proof.ASYNC_MAJORITY:
            return state.phase is Phase.FAILOVER and state.is_async and len(reporters) >= state.fence_quorum()


def previous_primary_proves(state: ClusterState) -> bool:
    """Whether raftctl may assume that the old primary has all acknowledged writes.

    False only in a failover that began because the primary lost writes."""
    return state.phase is not Phase.FAILOVER or state.failover_cause != c.Cause.WRITES_LOST


def _abort_switchover(state: ClusterState, _: c.AbortSwitchover) -> ClusterState | Rejection:
    if state.phase not in (Phase.PREPARING, Phase.SWITCHOVER):
        return Rejection.WRONG_PHASE
    # If the primary was to be removed, cancel the removal: each new attempt would stop writes again.
    leaving = "" if state.leaving == state.last_primary else state.leaving
    if state.phase is Phase.PREPARING:
        return replace(state, phase=Phase.STEADY, target="", early=(), leaving=leaving)
    return replace(state, phase=Phase.PROMOTING, primary=state.previous_primary, target="", leaving=leaving)


def _complete_promotion(state: ClusterState, _: c.CompletePromotion) -> ClusterState | Rejection:
    if state.phase is not Phase.PROMOTING:
        return Rejection.WRONG_PHASE
    return replace(state, phase=Phase.STEADY)


def _lockout(state: ClusterState, command: c.Lockout) -> ClusterState | Rejection:
    if state.phase is not Phase.STEADY:
        return Rejection.WRONG_PHASE
    if command.member not in state.sync_set or command.member in (state.primary, *state.locked):
        return Rejection.INVALID_SET
    return replace(state, locked=tuple(sorted({*state.locked, command.member})))


def _shrink(state: ClusterState, command: c.ShrinkSyncSet) -> ClusterState | Rejection:
    if state.phase is not Phase.STEADY:
        return Rejection.WRONG_PHASE
    leavers, acks = set(command.members), command.required_acks
    if not leavers or not leavers <= set(state.locked) & set(state.sync_set):
        return Rejection.NOT_LOCKED
    rest = tuple(m for m in state.sync_set if m not in leavers)
    lowered = acks < state.required_acks
    if acks > state.required_acks or (lowered and not may_lower_acks(state)):
        return Rejection.INVALID_ACKS
    replicas = len(set(rest) - set(state.passive)) - 1
    if 0 <= acks <= replicas + bool(state.acting_witness and not command.required_gtids):
        return replace(state, sync_set=rest, required_acks=acks, source_acks=acks)
    # Fewer than `required_acks` replicas remain, so they may lack acknowledged writes. The required GTIDs must
    # therefore include every acknowledged write. Only the policy `strict` allows this.
    if (
        state.settings.durability_policy != "strict"
        or not command.required_gtids
        or not state.required_gtids <= command.required_gtids
    ):
        return Rejection.INVALID_SET
    return replace(state, sync_set=rest, source_acks=acks, required_gtids=command.required_gtids)


def _admit(state: ClusterState, command: c.Admit) -> ClusterState | Rejection:
    if not state.primary:
        return Rejection.WRONG_PHASE
    if command.member not in state.locked:
        return Rejection.NOT_LOCKED
    return replace(state, locked=tuple(m for m in state.locked if m != command.member))


def _grow(state: ClusterState, command: c.GrowSyncSet) -> ClusterState | Rejection:
    if state.phase is not Phase.STEADY and not (state.phase is Phase.PROMOTING and state.is_short_of_replicas()):
        return Rejection.WRONG_PHASE
    if command.member in state.passive and not command.passive and command.member not in state.locked:
        return replace(state, passive=tuple(m for m in state.passive if m != command.member))
    if command.member not in state.data_members or command.member in (*state.sync_set, *state.locked):
        return Rejection.INVALID_SET
    joined = tuple(sorted({*state.sync_set, command.member}))
    passive = tuple(sorted({*state.passive, command.member})) if command.passive else state.passive
    return replace(state, sync_set=joined, passive=passive, held=state.held | {command.member: state.required_gtids})


def _change_acks(state: ClusterState, command: c.ChangeAcks) -> ClusterState | Rejection:
    k, waits = command.required_acks, command.source_acks
    is_lower = waits < state.source_acks and state.cluster_version >= CLUSTER_VERSION
    if state.phase is not Phase.STEADY and not (state.phase is Phase.PROMOTING and is_lower):
        return Rejection.WRONG_PHASE
    if (k, waits) == (state.required_acks, state.source_acks):
        return Rejection.NOTHING_TO_DO
    has_witness = bool(state.acting_witness) and state.settings.durability_policy == "strict"
    if not 0 <= k <= waits or not (is_lower or waits <= len(state.acknowledgers) + has_witness):
        return Rejection.INVALID_ACKS
    if k > state.required_acks and not k <= waits == state.source_acks:
        return Rejection.INVALID_ACKS  # `source_acks` must be raised first, in an earlier command
    return replace(state, required_acks=k, source_acks=waits)


HANDLERS: dict[type, c.Handler] = {
    c.InitCluster: _initialize,
    c.BeginFailover: _begin_failover,
    c.BeginSwitchover: _begin_switchover,
    c.StopWrites: _stop_writes,
    c.Promote: _promote,
    c.AbortSwitchover: _abort_switchover,
    c.CompletePromotion: _complete_promotion,
    c.Lockout: _lockout,
    c.ShrinkSyncSet: _shrink,
    c.Admit: _admit,
    c.GrowSyncSet: _grow,
    c.ChangeAcks: _change_acks,
    **stand_in.HANDLERS,
}
