"""Break each part of rule R13 on purpose, as `cluster.mutations` does with the other rules."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence.high_water import Held, HighWater
from raftctl.planner.local import actions as do
from raftctl.planner.plans import LocalContext, LocalPlan, Verdict
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.semi_sync.local import decide_local
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import MySQLObservation, ReceiverState
from tests.simulation.cluster.world import Rules

replace = msgspec.structs.replace


def _with_reports(view: ClusterView, change: Callable[[MemberReport], MemberReport]) -> ClusterView:
    return replace(view, members={m: replace(seen, report=change(seen.report)) for m, seen in view.members.items()})


class TrustsWhoForgot(Rules):
    """R13: let a failover count a member that has forgotten."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        return decide(state, _with_reports(view, lambda report: replace(report, forgot=False)))


class TrustsWhoForgotLate(TrustsWhoForgot):
    """R13: check for members that have forgotten only before a failover begins."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        return super().decide(state, view) if state.phase is Phase.FAILOVER else decide(state, view)


class NoMark(Rules):
    """R13: acknowledge from memory without a mark on disk."""

    writes_mark = False


class UnmarksUnsynced(Rules):
    """R13: remove the mark without syncing the relay log."""

    syncs_before_unmarking = False


class CaughtUpUnasked(Rules):
    """R13: let a member count again as soon as it receives and has the required GTIDs."""

    def enough(self, me: str, state: ClusterState) -> GTIDSet | None:
        return state.required_gtids

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        receives = seen.channel is not None and seen.channel.receiver is ReceiverState.ON
        enough = self.enough(me, state)
        if context.forgot and context.proofs.relay_log_replaced and receives and enough is not None:
            return LocalPlan((do.CaughtUp(),) if enough <= seen.holds else ())
        return decide_local(state, me, seen, context)


class CaughtUpByOldAnswer(CaughtUpUnasked):
    """R13: let a member catch up with an answer that the primary gave before the loss of power."""

    def __init__(self) -> None:
        self._answers: dict[tuple[str, int], GTIDSet] = {}

    def enough(self, me: str, state: ClusterState) -> GTIDSet | None:
        return self._answers.get((me, state.epoch))

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        if context.proofs.primary_executed is not None:
            self._answers.setdefault((me, state.epoch), context.proofs.primary_executed | state.required_gtids)
        return super().decide_local(state, me, seen, context)


class CaughtUpWithoutWaiting(Rules):
    """R13: leave the commits that still wait for acknowledgements out of the primary's answer."""

    def answer(self, seen: MySQLObservation) -> GTIDSet:
        return seen.holds


class DiscardsInSyncSet(Rules):
    """R13: let a member that has not forgotten discard an unreadable relay log without leaving S."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        plan = decide_local(state, me, seen, context)
        is_torn = seen.channel is not None and seen.channel.is_torn
        return LocalPlan((do.DiscardRelayLog(),)) if is_torn and plan.needs_rebuild else plan


class ShrinkOnWhoForgot(Rules):
    """R13: let a member leave S because one that has forgotten will catch up, whatever that one holds now."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        primary = view.report(state, state.primary)
        source = primary.observation if primary else None
        if source is None or not state.locked:
            return decide(state, view)

        def complete(report: MemberReport) -> MemberReport:
            if not report.forgot or report.observation is None:
                return report
            seen = replace(report.observation, gtid_received=source.gtid_executed | source.gtid_owned)
            return replace(report, forgot=False, mysql=replace(report.mysql, observation=seen))

        return decide(state, _with_reports(view, complete))


class SwitchoverUnsynced(Rules):
    """R13: promote the target of a switchover with transactions that are only in its memory."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        return decide(state, _with_reports(view, lambda report: replace(report, unsynced=False)))

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        return decide_local(state, me, seen, context if state.primary else replace(context, unsynced=False))


class FencedUnsynced(Rules):
    """R13: let a fenced replica report transactions that are only in its memory."""

    syncs_when_fenced = False


# --- the flusher --------------------------------------------------------------------------------------


class RepliesUnsynced(Rules):
    """R13: let the flusher pass a reply on without a sync."""

    syncs_before_replying = False


class FlushedWithoutSync(UnmarksUnsynced):
    """R13: change the mark of `memory` into that of the flusher without syncing the relay log."""


class DirectWithoutSyncs(Rules):
    """R13: leave the flusher before mysqld syncs each event."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        plan = decide_local(state, me, seen, context)
        if not any(isinstance(action, do.PointTo) for action in plan.actions):
            return plan
        return replace(plan, actions=tuple(one for one in plan.actions if not isinstance(one, do.SyncRelayLog)))


class TakesReceivedForSynced(Rules):
    """R13: let the leader count what a trailing replica has only in its memory."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        def trusted(report: MemberReport) -> MemberReport:
            if report.observation is None:
                return report
            seen = replace(report.observation, in_memory=GTIDSet())
            return replace(report, mysql=replace(report.mysql, observation=seen))

        return decide(state, _with_reports(view, trusted))


class PromotesWhatIsReceived(TakesReceivedForSynced):
    """R13: the same for the target of a switchover."""


class KeepsTheTear(Rules):
    """R13: let a member that has used its flusher go on receiving into the relay log of the last boot."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        proofs = replace(context.proofs, relay_log_replaced=context.proofs.relay_log_replaced or context.torn)
        return decide_local(state, me, seen, replace(context, proofs=proofs))


class StoresWhatIsReceived(Rules):
    """R16: store transactions that a power cut may take, so that a trailing replica seems to have forgotten."""

    def to_store(self, high_water: HighWater) -> Held:
        return high_water.held


class LeavesTheFlusherConnected(Rules):
    """R14: report as fenced while a frozen flusher goes on confirming the old primary's bytes."""

    hangs_up = False
