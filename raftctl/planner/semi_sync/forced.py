"""The rules of `raftctl force-members` for semi-synchronous replication (rule R10)."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from raftctl.advice import Advice
from raftctl.cluster.apply import apply
from raftctl.cluster.commands import BeginFailover, Cause, Promote
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.disaster.forced import choose_data, continue_without
from raftctl.planner.evidence import witness
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.semi_sync.diagnosis import infeasible, lost_writes
from raftctl.planner.semi_sync.explain import as_fenced
from raftctl.planner.semi_sync.failover import choose
from raftctl.planner.semi_sync.replica import has_lost_its_data
from raftctl.planner.view import ClusterView, Seen
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import MySQLObservation, ReceiverState


def hears_mysqld(seen: MySQLObservation, address: str) -> str:
    """Return "still replicates from that host" if `seen` replicates from `address`, else ""."""
    channel = seen.channel
    receives = channel is not None and channel.receiver is ReceiverState.ON and channel.source == address
    return "still replicates from that host" if receives else ""


def continues_by_itself(state: ClusterState, reports: Mapping[str, MemberReport]) -> bool:
    """Whether the members recover without an operator once Raft has a majority.

    True if the primary answers and has its data, or if the leader's failover rules would promote a member."""
    primary = state.last_primary
    if state.phase is not Phase.FAILOVER:
        lost = lost_writes(state, reports, primary)
        if primary in reports and not lost:
            return True
        if infeasible(state, _view(state, reports)):
            return False
        cause = Cause.WRITES_LOST if lost else Cause.REQUESTED
        state, _ = apply(state, BeginFailover(based_on=state.version, cause=cause), 0)
    return isinstance(choose(state, as_fenced(state, _view(state, reports))), Promote)


def _view(state: ClusterState, reports: Mapping[str, MemberReport]) -> ClusterView:
    """Build a leader's view from `reports`, without the members that have lost their data."""
    members = {
        name: Seen(report=report, age=0.0)
        for name, report in reports.items()
        if (mysql := report.mysql) and (seen := mysql.observation)
        if not mysql.incomplete and not has_lost_its_data(state, name, seen)
    }
    members |= {name: Seen(report=report, age=0.0) for name, report in reports.items() if report.witness_log}
    return ClusterView(members, listening_seconds=float("inf"), version_seconds=float("inf"))


def explain_deadlock(state: ClusterState, view: ClusterView) -> Refusal | None:
    """Tell the operator what to do if none of the reachable members can ever be promoted.

    Returns None otherwise. Also returns None if the leader is new and may still be missing reports."""
    if view.listening_seconds < state.settings.silence_deadline:
        return None
    reports = {m: report for m in state.sync_set if (report := view.up(state, m))}
    others = {m: report for m in state.members if (report := view.up(state, m) or witness.report_of(state, view, m))}
    if continues_by_itself(state, others if state.stand_in else reports):
        return None
    missing = [m for m in state.sync_set if m not in reports]
    if missing:
        text = Advice(
            f"no member can be promoted without {' or '.join(missing)}", continue_without(state, view, missing)
        )
    else:
        text = Advice("no single member has all transactions", choose_data(state))
    return Refusal(Reason.NO_TARGET, text)


def proves_all_acknowledged(state: ClusterState, replicas: Collection[str]) -> bool:
    """Whether `replicas` together have every acknowledged write of the last primary (rule R3)."""
    return state.required_acks > 0 and len(set(replicas) - set(state.passive)) >= state.fence_quorum()
