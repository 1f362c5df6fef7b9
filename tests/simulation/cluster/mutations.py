"""Break each safety rule on purpose, to prove that the model's checkers notice.

A mutation gives the production code a false view, or drops an action that it chose. No file is patched.
"""

from __future__ import annotations

import msgspec

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState
from raftctl.planner.evidence.high_water import accepting_loss
from raftctl.planner.local import actions as do
from raftctl.planner.local.actions import Action
from raftctl.planner.plans import Authority, Commits, LocalContext, LocalPlan, Verdict
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.semi_sync.local import decide_local
from raftctl.planner.view import ClusterView, Seen
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import MySQLObservation, ReceiverState
from tests.simulation.cluster.mysqld import UNREACHABLE
from tests.simulation.cluster.world import Rules

replace = msgspec.structs.replace


class OneReporterTooFew(Rules):
    """R3: choose the target with only |S| - k - 1 fenced replicas."""

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        if isinstance(command, c.Promote) and state.required_acks:
            after = apply(replace(state, required_acks=state.required_acks + 1), command, index)[0]
            return replace(after, required_acks=state.required_acks) if after.version != state.version else state
        return super().apply(state, command, index)

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        more = replace(state, required_acks=state.required_acks + 1) if state.required_acks else state
        verdict = decide(more, accepting_loss(view))  # R16 covers for it wherever the leader has heard of the write
        if isinstance(verdict.command, (c.BeginFailover, c.Promote)):
            return verdict
        return decide(state, view)


class TrustsWhatIsLeft(Rules):
    """R3: accept the proof of a previous primary that has lost writes."""

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        if isinstance(command, c.Promote):
            after = apply(replace(state, failover_cause=""), command, index)[0]
            return after if after.version != state.version else state
        return super().apply(state, command, index)

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        without_r16 = view if state.primary else accepting_loss(view)
        return decide(replace(state, failover_cause=""), without_r16)


class LacksRequired(Rules):
    """R4: accept a target without the required GTIDs."""

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        if isinstance(command, c.Promote):
            after = apply(replace(state, required_gtids=GTIDSet()), command, index)[0]
            return after if after.version != state.version else state
        return super().apply(state, command, index)

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        return decide(replace(state, required_gtids=GTIDSet()), view)

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        return decide_local(replace(state, required_gtids=GTIDSet()), me, seen, context)


class _Unapplied(Rules):
    @staticmethod
    def _blind(seen: MySQLObservation) -> MySQLObservation:
        return replace(seen, gtid_received=seen.gtid_received & seen.gtid_executed)


class OpenBeforeApplied(_Unapplied):
    """R4: let the target accept writes before it has applied what it received."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        if state.primary == me and state.required_gtids <= seen.holds:
            plan = decide_local(replace(state, required_gtids=GTIDSet()), me, self._blind(seen), context)
            return replace(plan, actions=tuple(a for a in plan.actions if not isinstance(a, do.ForgetSource)))
        return decide_local(state, me, seen, context)


class RepointBeforeApplied(_Unapplied):
    """R5: let a replica change its source before it has applied what it received."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        blind = self._blind(seen) if state.primary not in ("", me) else seen
        return decide_local(state, me, blind, context)


class _BlindPrimary(Rules):
    """Hides transactions that the primary had when the current acknowledgement rules took effect."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        seen = view.members.get(state.primary)
        if seen:
            first = self._blinded(seen.first or seen.report)
            view = replace(view, members={**view.members, state.primary: replace(seen, first=first)})
        return decide(state, view)

    def _blinded(self, report: MemberReport) -> MemberReport:
        if report.mysql is None or report.mysql.observation is None:
            return report
        return replace(report, mysql=replace(report.mysql, observation=self.changed(report.mysql.observation)))

    def changed(self, observation: MySQLObservation) -> MySQLObservation:
        raise NotImplementedError


class ShrinkWithoutHolders(_BlindPrimary):
    """R6: let a member leave S before k others hold what it acknowledged."""

    def changed(self, observation: MySQLObservation) -> MySQLObservation:
        return replace(observation, gtid_executed=GTIDSet(), gtid_owned=GTIDSet())


class ShrinkWithoutRequired(Rules):
    """R6: shrink S below k without making the primary's transactions the required GTIDs."""

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        after = super().apply(state, command, index)
        return replace(after, required_gtids=state.required_gtids) if isinstance(command, c.ShrinkSyncSet) else after


class ShrinkWithoutOwned(_BlindPrimary):
    """R6: ignore waiting commits when counting the holders."""

    def changed(self, observation: MySQLObservation) -> MySQLObservation:
        return replace(observation, gtid_owned=GTIDSet())


def _with_flag(view: ClusterView, *, on: bool) -> ClusterView:
    """Return a view in which all members report this acknowledging flag."""
    return replace(view, members={m: _flagged(seen, on=on) for m, seen in view.members.items()})


def _flagged(seen: Seen, *, on: bool) -> Seen:
    mysql = seen.report.mysql
    if mysql is None or mysql.observation is None:
        return seen
    semi_sync = replace(mysql.observation.semi_sync, replica_enabled=on)
    observation = replace(mysql.observation, semi_sync=semi_sync)
    return replace(seen, report=replace(seen.report, mysql=replace(mysql, observation=observation)))


class UnsyncedHolders(Rules):
    """R2: count a replica as holder although it does not sync its relay log."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        change = decide(state, view)
        return decide(state, _with_flag(view, on=True)) if state.source_acks > state.required_acks else change


class OutsidersAcknowledge(Rules):
    """R6: let a member outside S replicate with its acknowledging flag on."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        return decide(state, _with_flag(view, on=False))

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        plan = decide_local(state, me, seen, context)
        if do.SetAcknowledging(on=False) in plan.actions and state.primary not in ("", me):
            semi_sync = replace(seen.semi_sync, replica_enabled=False)
            return decide_local(state, me, replace(seen, semi_sync=semi_sync, relay_log_synced=False), context)
        return plan


class ReopenUnconfirmed(Rules):
    """R8: let a restarted controller enable writes on an unconfirmed state."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        return decide_local(state, me, seen, replace(context, authority=Authority.LEASED))


class _Dropping(Rules):
    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        plan = decide_local(state, me, seen, self.pretend(state, context))
        return replace(plan, actions=tuple(a for a in plan.actions if not self.dropped(a)))

    def pretend(self, state: ClusterState, context: LocalContext) -> LocalContext:
        return context

    def dropped(self, action: Action) -> bool:
        return False


class NoAcknowledgements(_Dropping):
    """R2: enable writes on a primary that does not wait for acknowledgements."""

    open_is_verified = False

    def dropped(self, action: Action) -> bool:
        return isinstance(action, do.BecomeSource)


class LocksNobody(Rules):
    """R6: let the primary report locked accounts that it did not lock."""

    locks_accounts = False


class RaiseAtOnce(Rules):
    """R6: raise k before the primary waits for that many acknowledgements."""

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        after = super().apply(state, command, index)
        return replace(after, required_acks=after.source_acks) if isinstance(command, c.ChangeAcks) else after


class RaiseWithoutHolders(_BlindPrimary):
    """R6: raise k before that many members hold the primary's earlier transactions."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        return super().decide(state, view) if state.source_acks > state.required_acks else decide(state, view)

    def changed(self, observation: MySQLObservation) -> MySQLObservation:
        return replace(observation, gtid_executed=GTIDSet(), gtid_owned=GTIDSet())


class LowerBeforeCommit(Rules):
    """R6: lower the primary's acknowledgements before the log has the lower k."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        fewer = min(state.source_acks, seen.semi_sync.clients) if seen.writable else state.source_acks
        return decide_local(replace(state, source_acks=fewer), me, seen, context)


class AloneIsAsync(Rules):
    """R7: promote a replica although only the primary was known to hold everything."""

    def _async(self, state: ClusterState) -> ClusterState:
        durability = state.settings.durability if state.required_acks else "async"
        return replace(state, settings=replace(state.settings, durability=durability))

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        if not isinstance(command, c.BeginFailover | c.Promote):
            return super().apply(state, command, index)
        after = super().apply(self._async(state), command, index)
        return state if after.version == state.version else replace(after, settings=state.settings)

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        verdict = decide(self._async(state), view)
        return verdict if isinstance(verdict.command, c.BeginFailover | c.Promote) else decide(state, view)


class NotQuiet(Rules):
    """R3: let the previous primary report fenced as soon as super_read_only reads ON."""

    def promised_epoch(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> int:
        if state.previous_primary == me and not state.primary and seen.super_read_only:
            return state.epoch
        return super().promised_epoch(state, me, seen, context)


class NotStopped(Rules):
    """R3: let a replica report itself fenced before its receiver has stopped."""

    def promised_epoch(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> int:
        if state.previous_primary != me and not state.primary:
            return state.epoch
        return super().promised_epoch(state, me, seen, context)


class ReadOnlyBySuperAlone(Rules):
    """R8: treat super_read_only as in force while statements still run."""

    fences_between_probes = False  # that is a second guard, which would hide the fault

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        return decide_local(state, me, replace(seen, read_only=seen.super_read_only), context)


class StrayStatements(Rules):
    """Do not end abandoned statements, so that one may take effect after a promise."""

    ends_stray_statements = False


class OpenUnverified(Rules):
    """R8: enable writes on a restarted mysqld that waits for no acknowledgements."""

    open_is_verified = False


class SameUuidAfterRebuild(Rules):
    """R9: keep the UUID after a rebuild, so that removed numbers are used again."""

    rebuild_renews_uuid = False


class NoComparison(Rules):
    """R9: do not compare a returning member with the primary."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        asked = context.proofs.primary_executed is not None
        proofs = replace(context.proofs, primary_executed=seen.gtid_executed) if asked else context.proofs
        return decide_local(state, me, seen, replace(context, proofs=proofs))


class NeverNudges(Rules):
    """Never flush, so that commits with lost acknowledgements wait for the next write."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        return decide_local(state, me, seen, replace(context, commits=Commits.FLOWING))


class HungUpIsLost(Rules):
    """Treat a host as lost as soon as its controller hangs up."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        return decide(state, replace(view, members={m: self._lost(seen) for m, seen in view.members.items()}))

    def _lost(self, seen: Seen) -> Seen:
        observation = seen.report.mysql.observation if seen.report.mysql else None
        if observation is None or observation.channel is None or observation.channel.receiver is ReceiverState.ON:
            return seen
        error = {"receiver": ReceiverState.CONNECTING, "receiver_error_code": UNREACHABLE, "heard_seconds": 0.0}
        observation = replace(observation, channel=replace(observation.channel, **error))
        return replace(seen, report=replace(seen.report, mysql=replace(seen.report.mysql, observation=observation)))


class SilenceIsEnough(Rules):
    """Treat a host as lost after a short silence of its controller, although replicas hear its mysqld."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        return decide(state, replace(view, members={m: self._deaf(seen) for m, seen in view.members.items()}))

    def _deaf(self, seen: Seen) -> Seen:
        observation = seen.report.mysql.observation if seen.report.mysql else None
        if observation is None or observation.channel is None:
            return seen
        observation = replace(observation, channel=replace(observation.channel, heard_seconds=1.0))
        return replace(seen, report=replace(seen.report, mysql=replace(seen.report.mysql, observation=observation)))


class UnheardSilence(Rules):
    """Let a leader count silence from before it listened."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        members = {name: replace(seen, heard_seconds=float("inf")) for name, seen in view.members.items()}
        return decide(state, replace(view, members=members, listening_seconds=float("inf")))


class StaleDecision(Rules):
    """Apply a command although another decision was committed after it was made."""

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        if isinstance(command, c.Decision):
            command = replace(command, based_on=state.version)
        return super().apply(state, command, index)


class OutsidersCount(Rules):
    """R6: let the acknowledgement of a server that is not a member stand in for a member's."""

    def extra(self, seen: MySQLObservation) -> int:
        return 0

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        extra = self.extra(seen) if state.source_acks else 0
        return decide_local(state, me, seen, replace(context, outside_acks=extra))


class ForgetsOutsiders(OutsidersCount):
    """R6: wait for fewer acknowledgements as soon as an outsider has left."""

    def extra(self, seen: MySQLObservation) -> int:
        return len(seen.readers)
