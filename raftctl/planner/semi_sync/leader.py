"""Decide which command the leader proposes next, or explain why it proposes none."""

from __future__ import annotations

import msgspec

from raftctl.cluster.commands import AnyCommand, CompletePromotion
from raftctl.cluster.facts import MySQLState
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.lease import better_leaders
from raftctl.planner.member_changes import keep_members
from raftctl.planner.plans import Verdict
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.semi_sync.diagnosis import hearing
from raftctl.planner.semi_sync.failover import choose, consider_failover
from raftctl.planner.semi_sync.forced import explain_deadlock
from raftctl.planner.semi_sync.membership import held_in_sync_set, membership_rules
from raftctl.planner.semi_sync.promotion import reconsider_target
from raftctl.planner.semi_sync.switchover import advance_switchover, prepare_switchover
from raftctl.planner.semi_sync.sync_set import maintain
from raftctl.planner.view import ClusterView


def decide(state: ClusterState, view: ClusterView) -> Verdict:
    """Decide what the leader does next.

    Only the leader may call this, on a state that it knows to be current. Pure: the same state and view give the same
    verdict."""
    match state.phase:
        case Phase.UNINITIALIZED:
            return Verdict()
        case Phase.FAILOVER:
            return _choose(state, view)
        case Phase.SWITCHOVER:
            return _verdict(advance_switchover(state, view))
        case Phase.PREPARING | Phase.PROMOTING | Phase.STEADY:
            return plan_primary(state, view)


def _choose(state: ClusterState, view: ClusterView) -> Verdict:
    chosen = choose(state, view)
    if isinstance(chosen, list) and Reason.APPLIER_STOPPED not in {refusal.reason for refusal in chosen}:
        deadlock = explain_deadlock(state, view)  # no deadlock if a member has everything and must only skip an error
        chosen += [deadlock] if deadlock else []
    return _verdict(chosen)


def plan_primary(state: ClusterState, view: ClusterView) -> Verdict:
    failover = consider_failover(state, view)
    if isinstance(failover, Refusal):
        # Another leader could renew the primary's lease. That is useless if the failover is only delayed and too few
        # replicas hear the primary: writes would still wait, and the new leader would see no reason for a failover.
        waits = failover.reason in (Reason.STILL_HEARD, Reason.COOLDOWN)
        useless = waits and len(hearing(state, view)) < state.source_acks
        return Verdict(refusals=(failover,), successors=() if useless else better_leaders(state, view))
    if failover is not None:
        return Verdict(failover)
    if state.phase is Phase.PREPARING:
        return _verdict(prepare_switchover(state, view))
    if state.phase is Phase.PROMOTING and _is_writable(state, view):
        return Verdict(CompletePromotion(based_on=state.version))
    if other := reconsider_target(state, view):
        return Verdict(other)
    kept = keep_members(state, view, membership_rules)
    if kept.command is not None:
        return kept
    command = maintain(state, view)
    stays = [] if command else held_in_sync_set(state, view)
    return msgspec.structs.replace(kept, command=command, refusals=(*kept.refusals, *stays))


def _is_writable(state: ClusterState, view: ClusterView) -> bool:
    report = view.report(state, state.primary)
    return bool(report and report.epoch == state.epoch and report.mysql and report.mysql.state is MySQLState.PRIMARY)


def _verdict(result: AnyCommand | list[Refusal]) -> Verdict:
    return Verdict(refusals=tuple(result)) if isinstance(result, list) else Verdict(result)
