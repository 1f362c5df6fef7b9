"""Apply the Raft log's commands in a cluster that uses MySQL Group Replication.

The MySQL group replicates the data and elects its primary. The Raft log decides who may be in the group.
If all members have left the group, the log also decides which member bootstraps a new group.

`state.sync_set` lists the members of the last working group. Any of them may hold committed writes.
`state.locked` lists the members that must stay out of the group. raftctl locks their MySQL accounts.
The lock prevents a fault in MySQL. A member of an old group that reaches a new group mistakes the new group for its
own. It then acknowledges writes that no other member has.

A group created without raftctl may use `communication_stack=XCOM`, which ignores account locks.
Its members still cannot reach a new group: new groups always use the `MYSQL` stack, on other ports."""

from __future__ import annotations

import uuid
from typing import Final

import msgspec

from raftctl.cluster import commands as c
from raftctl.cluster.commands import Rejection
from raftctl.cluster.rules.membership import with_primary
from raftctl.cluster.state import ClusterState, MemberRole, Phase

replace = msgspec.structs.replace
_NAMESPACE: Final = uuid.UUID("5ad2e1c5-3b0e-4c51-9b0c-6f1f5ab0a6c4")  # for generating the names of MySQL groups


def name_of_group(state: ClusterState, cluster_id: str) -> str:
    """Return the group's name: the UUID in the GTIDs of the group's transactions.

    The name changes after `force-members`, and when the primary of a two-member group continues alone. In both cases,
    a lost member may have GTIDs that nobody else knows. With a new name, no transaction reuses these GTIDs."""
    first = state.settings.group_name or str(uuid.uuid5(_NAMESPACE, cluster_id))
    if not state.branch and not state.lone_foundings:
        return first
    return str(uuid.uuid5(uuid.UUID(first), f"{state.incarnation}-{state.branch}-{state.lone_foundings}"))


def _initialize(state: ClusterState, command: c.InitCluster) -> ClusterState | Rejection:
    """Let `command.primary` bootstrap a new MySQL group, or take over a running one."""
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


def assert_invariants(state: ClusterState) -> None:
    assert set(state.sync_set) <= set(state.data_members), "only data members are in the group"
    assert state.primary not in state.locked, "the primary's replication account is not locked"
    if state.phase is Phase.STEADY:
        assert not set(state.sync_set) & set(state.locked), "no group member has a locked replication account"
        assert {*state.sync_set, *state.locked} == set(state.data_members), "each member must be in the group or locked"


def founds_alone(state: ClusterState) -> bool:
    """Whether the primary of a group of two must now bootstrap a new group alone."""
    return state.phase is Phase.FAILOVER and state.failover_cause == c.Cause.LAST_PRIMARY


def needed_reporters(state: ClusterState) -> tuple[str, ...]:
    """Return the members that must report their GTIDs before a new group is bootstrapped."""
    return (state.target,) if founds_alone(state) else state.sync_set


def members_needed(state: ClusterState) -> int:
    """Return how many members the setting `durability` asks for: a majority of the data members."""
    return len(state.lasting_data_members) // 2 + 1


def _begin_failover(state: ClusterState, command: c.BeginFailover) -> ClusterState | Rejection:
    """Begin a failover: all members leave the group, and one member bootstraps a new one.

    Exception: if a two-member group has lost one member, the survivor (`command.target`) continues alone.
    Meanwhile, no other server may join the group."""
    # A second BeginFailover (`group-lost`) makes both members report their GTIDs again. It has two possible reasons.
    # Either the survivor hangs and the lost member is back. Or the primary left the group before it was killed,
    # so the group may have continued without it.
    both_count = bool(state.target) and command.cause is c.Cause.GROUP_LOST
    if state.phase is Phase.FAILOVER and not both_count:
        return Rejection.WRONG_PHASE
    # The survivor is the primary: its disk has every acknowledged write, so the lost member need not report its GTIDs.
    is_primary = command.cause is c.Cause.LAST_PRIMARY
    # LAST_OF_TWO: a crash of the survivor may lose writes that then only the lost member has. So a new group needs
    # the GTIDs of both members, until the survivor has continued alone.
    alone = is_primary or command.cause is c.Cause.LAST_OF_TWO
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
    """Let `command.target` bootstrap a new MySQL group.

    All members of the last group must have left it and reported their GTIDs. A majority is not enough: the
    group might have elected a primary without raftctl's knowledge. The last writes might exist only there."""
    if state.phase is not Phase.FAILOVER:
        return Rejection.WRONG_PHASE
    if command.target not in needed_reporters(state):
        return Rejection.NOT_ELIGIBLE
    if not state.required_gtids <= command.target_gtids:
        return Rejection.LACKS_REQUIRED
    if not set(needed_reporters(state)) <= set(command.reporters):
        return Rejection.NO_PROOF
    return replace(
        with_primary(state, command.target),
        phase=Phase.PROMOTING,
        sync_set=needed_reporters(state),
        required_gtids=command.target_gtids,
        locked=tuple(m for m in state.data_members if m != command.target),
        xcom_addresses={},  # members of the old group cannot reach the new one: it uses other ports
        lone_foundings=state.lone_foundings + (state.failover_cause == c.Cause.LAST_PRIMARY),
    )


def _complete_promotion(state: ClusterState, _: c.CompletePromotion) -> ClusterState | Rejection:
    if state.phase is not Phase.PROMOTING:
        return Rejection.WRONG_PHASE
    return _settled(state)


def _settled(state: ClusterState) -> ClusterState:
    """Enter the phase STEADY, and record the group's members in `sync_set`.

    These are all data members except those in `locked`. A majority of them has every acknowledged write."""
    inside = tuple(m for m in state.data_members if m not in state.locked)
    return replace(state, phase=Phase.STEADY, sync_set=inside, required_acks=len(inside) // 2)


def _follow_group(state: ClusterState, command: c.FollowGroup) -> ClusterState | Rejection:
    """Record the primary that the group has elected."""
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
    """Make a member leave the group and stay out."""
    if state.phase is not Phase.STEADY:
        return Rejection.WRONG_PHASE
    if command.member not in state.sync_set or command.member == state.primary:
        return Rejection.INVALID_SET
    return _settled(replace(state, locked=tuple(sorted({*state.locked, command.member}))))


def _admit(state: ClusterState, command: c.Admit) -> ClusterState | Rejection:
    """Let a member join the group. The member must have left every earlier group.

    Rejected during a change of primary, because the new primary may have to bootstrap the group once more."""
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
