"""The rules of the engine `group`."""

from __future__ import annotations

from msgspec.structs import replace

from raftctl.cluster.commands import Cause, Rejection
from raftctl.cluster.state import MemberRole, Phase
from raftctl.migrations.log.version5 import commands as c
from raftctl.migrations.log.version5.membership import with_primary
from raftctl.migrations.log.version5.state import ClusterState


def _initialize(state: ClusterState, command: c.InitCluster) -> ClusterState | Rejection:
    data = {m.name for m in command.members if m.role is MemberRole.DATA}
    if command.adopts_group:
        adopted = replace(
            state,
            epoch=1,
            primary=command.primary,
            required_gtids=command.required_gtids,
            locked=tuple(sorted(data - set(command.sync_set))),
            xcom_addresses=command.xcom_addresses,
        )
        return _settled(adopted)
    return replace(
        state,
        phase=Phase.PROMOTING,
        epoch=1,
        primary=command.primary,
        required_gtids=command.required_gtids,
        sync_set=(command.primary,),
        locked=tuple(sorted(data - {command.primary})),
    )


def founds_alone(state: ClusterState) -> bool:
    return state.phase is Phase.FAILOVER and state.failover_cause == Cause.LAST_PRIMARY


def needed_reporters(state: ClusterState) -> tuple[str, ...]:
    return (state.target,) if founds_alone(state) else state.sync_set


def _begin_failover(state: ClusterState, command: c.BeginFailover) -> ClusterState | Rejection:
    both_count = bool(state.target) and command.cause is Cause.GROUP_LOST
    if state.phase is Phase.FAILOVER and (not both_count):
        return Rejection.WRONG_PHASE
    is_primary = command.cause is Cause.LAST_PRIMARY
    alone = is_primary or command.cause is Cause.LAST_OF_TWO
    if alone and (command.target not in state.sync_set or len(state.sync_set) != 2):
        return Rejection.NOT_ELIGIBLE
    if is_primary and command.target != state.primary:
        return Rejection.NOT_ELIGIBLE
    return replace(
        state,
        phase=Phase.FAILOVER,
        epoch=state.epoch + 1,
        primary="",
        previous_primary=state.last_primary,
        target=command.target,
        failover_cause=command.cause.value,
        locked=tuple(m for m in state.data_members if m != command.target) if alone else state.locked,
    )


def _promote(state: ClusterState, command: c.Promote) -> ClusterState | Rejection:
    if state.phase is not Phase.FAILOVER:
        return Rejection.WRONG_PHASE
    if command.target not in needed_reporters(state):
        return Rejection.NOT_ELIGIBLE
    if not state.required_gtids <= command.certificate:
        return Rejection.LACKS_REQUIRED
    if not set(needed_reporters(state)) <= set(command.reporters):
        return Rejection.NO_PROOF
    return replace(
        with_primary(state, command.target),
        phase=Phase.PROMOTING,
        sync_set=needed_reporters(state),
        required_gtids=command.certificate,
        locked=tuple(m for m in state.data_members if m != command.target),
        xcom_addresses={},
        lone_foundings=state.lone_foundings + (state.failover_cause == Cause.LAST_PRIMARY),
    )


def _complete_promotion(state: ClusterState, _: c.CompletePromotion) -> ClusterState | Rejection:
    if state.phase is not Phase.PROMOTING:
        return Rejection.WRONG_PHASE
    return _settled(state)


def _settled(state: ClusterState) -> ClusterState:
    inside = tuple(m for m in state.data_members if m not in state.locked)
    return replace(state, phase=Phase.STEADY, sync_set=inside, required_acks=len(inside) // 2)


def _follow_group(state: ClusterState, command: c.FollowGroup) -> ClusterState | Rejection:
    if command.primary not in state.data_members or command.primary in state.locked:
        return Rejection.NOT_ELIGIBLE
    if state.phase is Phase.PROMOTING:
        return Rejection.WRONG_PHASE
    if command.primary == state.primary:
        return Rejection.NOTHING_TO_DO
    elected = with_primary(_settled(state), command.primary)
    return replace(elected, epoch=state.epoch + 1, previous_primary=state.last_primary)


def _begin_switchover(state: ClusterState, command: c.BeginSwitchover) -> ClusterState | Rejection:
    if state.phase is not Phase.STEADY:
        return Rejection.WRONG_PHASE
    if command.target not in state.sync_set or command.target == state.primary:
        return Rejection.NOT_ELIGIBLE
    return replace(state, phase=Phase.SWITCHOVER, primary="", previous_primary=state.primary, target=command.target)


def _abort_switchover(state: ClusterState, _: c.AbortSwitchover) -> ClusterState | Rejection:
    if state.phase is not Phase.SWITCHOVER:
        return Rejection.WRONG_PHASE
    leaving = "" if state.leaving == state.previous_primary else state.leaving
    return replace(state, phase=Phase.STEADY, primary=state.previous_primary, target="", leaving=leaving)


def _lockout(state: ClusterState, command: c.Lockout) -> ClusterState | Rejection:
    if state.phase is not Phase.STEADY:
        return Rejection.WRONG_PHASE
    if command.member not in state.sync_set or command.member == state.primary:
        return Rejection.INVALID_SET
    return _settled(replace(state, locked=tuple(sorted({*state.locked, command.member}))))


def _admit(state: ClusterState, command: c.Admit) -> ClusterState | Rejection:
    if state.phase is not Phase.STEADY:
        return Rejection.WRONG_PHASE
    if command.member not in state.locked:
        return Rejection.NOT_LOCKED
    return _settled(replace(state, locked=tuple(m for m in state.locked if m != command.member)))


HANDLERS: dict[type, c.Handler] = {
    c.InitCluster: _initialize,
    c.BeginFailover: _begin_failover,
    c.Promote: _promote,
    c.CompletePromotion: _complete_promotion,
    c.FollowGroup: _follow_group,
    c.BeginSwitchover: _begin_switchover,
    c.AbortSwitchover: _abort_switchover,
    c.Lockout: _lockout,
    c.Admit: _admit,
}
