"""Break rule R26 on purpose, as `mutations.py` does with the other rules."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local.witness_log import Mark, accepts, current
from raftctl.planner.plans import Verdict
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport
from tests.simulation.cluster.world import Rules


def _told(view: ClusterView, change: Callable[[MemberReport], MemberReport]) -> ClusterView:
    members = {
        name: replace(seen, report=change(seen.report), first=seen.first and change(seen.first))
        for name, seen in view.members.items()
    }
    return replace(view, members=members)


class AcknowledgesUnsynced(Rules):
    """R26: acknowledge a record before it is synced."""

    syncs_log_first = False


class AcceptsUnconfirmed(Rules):
    """R26: let a restarted witness take a stream while it still replays the Raft log."""

    confirms_before_accepting = False


class AcceptsWhenFenced(Rules):
    """R26: let a witness add to its log in a failover."""

    @staticmethod
    def accepts(state: ClusterState, me: str, sender: str, log: int) -> bool:
        return accepts(replace(state, primary=state.last_primary, phase=Phase.STEADY), me, sender, log)


class QuorumWithoutWitness(Rules):
    """R26: fail over on the word of the replicas alone."""

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        return super().apply(replace(state, stand_in=None) if isinstance(command, c.Promote) else state, command, index)

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        return super().decide(replace(state, stand_in=None) if state.phase is Phase.FAILOVER else state, view)


class PromotesWithoutLog(Rules):
    """R26: wait for the witness to be fenced, but not for anybody to get its log."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        def emptied(report: MemberReport) -> MemberReport:
            log = report.witness_log
            return replace(report, witness_log=replace(log, logged=GTIDSet())) if log else report

        return super().decide(state, _told(view, emptied) if state.phase is Phase.FAILOVER else view)


class EndsWithoutHolders(Rules):
    """R26: delete the log as soon as the primary has stopped shipping."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        command = super().decide(replace(state, required_acks=0), view).command
        return Verdict(command) if isinstance(command, c.EndStandIn) else super().decide(state, view)


class EndsWhileShipping(Rules):
    """R26: delete the log although the primary's shipper has not ended."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        return super().decide(state, _told(view, lambda report: replace(report, ships=False)))


class ShrinksWithoutLog(Rules):
    """R26: let a replica leave before the witness vouches for what that replica has acknowledged."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        seen = view.observation(state, state.primary)

        def boasting(report: MemberReport) -> MemberReport:
            log = report.witness_log
            return replace(report, witness_log=replace(log, start=seen.gtid_executed)) if log and seen else report

        return super().decide(state, _told(view, boasting))


class DeletedLogTestifies(Rules):
    """R26: let a witness whose log is damaged go on as if it had acknowledged only the rest."""

    @staticmethod
    def damaged_mark(mark: Mark) -> Mark:
        return mark


class LostMarkTestifies(Rules):
    """R26: let a witness without any file take the present log for a new one."""

    @staticmethod
    def current_mark(stored: Mark | None, state: ClusterState, me: str) -> Mark:
        return current(stored or Mark(), state, me)


class BeginsAtExecuted(Rules):
    """R26: begin the log after all that the primary has executed, also after its crash."""

    def start_of_log(self, replicated: GTIDSet | None, kept: GTIDSet) -> GTIDSet:
        return kept


class DropsLogOfSamePrimary(Rules):
    """R26: begin a new log when the same primary is promoted again."""

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        is_promotion = isinstance(command, c.Promote)
        return super().apply(state, replace(command, keeps_log=False) if is_promotion else command, index)


class KeepsLogAfterLoss(Rules):
    """R26: keep the log although a person has given some of its transactions up."""

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        after = super().apply(state, command, index)
        is_lossy = isinstance(command, c.Promote) and state.accepts_loss and after is not state
        return replace(after, stand_in=state.stand_in) if is_lossy else after
