"""A failover while a witness stands in (rule R26): a data member gets the witness's log, and takes over.

The witness is fenced and testifies like a replica, but cannot be promoted. Any data member that has everything from
before the log may fetch it, also one outside the sync set. Its controller serves the log to its receiver."""

from __future__ import annotations

from collections.abc import Mapping

from raftctl.advice import Advice, joined
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import FEED_USER
from raftctl.cluster.rules.losses import FLAG
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence import witness
from raftctl.planner.evidence.trust import Use, refuse_promotion
from raftctl.planner.local import actions as do
from raftctl.planner.plans import LocalContext, LocalPlan, LogToFetch
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.semi_sync.forgetting import has_forgotten
from raftctl.planner.semi_sync.housekeeping import free_applier
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import MySQLObservation
from raftctl.reports.witness_log import WitnessLog

# --- the leader ---------------------------------------------------------------------------------------


def why_no_recovery(state: ClusterState, view: ClusterView) -> Refusal | None:
    """Return why a failover could not succeed with the witness's log, None if it could."""
    assert state.stand_in is not None
    name, log = state.stand_in.witness, witness.present_log(state, view)
    if log is None:
        return Refusal(Reason.TOO_FEW_REPLICAS, f"{name} has acknowledged writes, and does not answer", name)
    if log.forgot and not view.accepts_loss:
        return _forgotten(state, name)
    up = [report for m in state.data_members if m != state.primary and (report := view.up(state, m))]
    trusted = [r for r in up if r.member in state.acknowledgers and not has_forgotten(state, r)]
    if len(trusted) + 1 < state.fence_quorum():
        text = f"a safe failover needs {name} and {state.fence_quorum() - 1} of the semi-sync replicas"
        return Refusal(Reason.TOO_FEW_REPLICAS, f"{text}, but {len(trusted) or 'none'} can be reached")
    refusals = [_cannot_use(state, view, report, log) for report in up]
    if None in refusals:
        return None
    if not refusals:
        text = f"{name} has the last writes, but no other data member can be reached to take them over"
        return Refusal(Reason.TOO_FEW_REPLICAS, text)
    found = [refusal for refusal in refusals if refusal]
    return Refusal(found[0].reason, joined("; ", (refusal.text for refusal in found)))


def _forgotten(state: ClusterState, name: str) -> Refusal:
    text = Advice(
        f"the log on {name} was damaged or deleted, so only {state.last_primary} surely has all acknowledged "
        f"writes. Start {state.last_primary} to lose nothing. To accept a loss, run ",
        FLAG,
    )
    return Refusal(Reason.WOULD_LOSE_WRITES, text, state.last_primary)


def _cannot_use(state: ClusterState, view: ClusterView, report: MemberReport, log: WitnessLog) -> Refusal | None:
    if refusal := refuse_promotion(state, report, Use.FAILOVER, accepts_loss=view.accepts_loss):
        return refusal
    if missing := _before(state, log) - report.transactions:
        text = f"{report.member} lacks {missing.count()} transactions from before the witness's log"
        return Refusal(Reason.LACKS_REQUIRED, text, report.member)
    return None


def _before(state: ClusterState, log: WitnessLog) -> GTIDSet:
    """Return what a member must have by itself, because the log cannot give it."""
    return (state.required_gtids | log.start) - log.logged


def all_acknowledged(state: ClusterState, view: ClusterView, replicas: Mapping[str, MemberReport]) -> GTIDSet | None:
    """Return all that may have been acknowledged, if the witness and these fenced `replicas` prove it (rule R3)."""
    seen = view.members.get(state.stand_in.witness) if state.stand_in else None
    if seen is None or (log := witness.final_log(state, seen.report)) is None:
        return None
    if len(replicas) + 1 < state.fence_quorum():
        return None
    return (
        state.required_gtids | log.holds | GTIDSet.union_of(r.holds - r.errant - r.harmless for r in replicas.values())
    )


def strays(state: ClusterState, report: MemberReport, acknowledged: GTIDSet) -> Refusal | None:
    """Refuse a member outside the sync set whose further transactions may lie beneath the log's writes.

    Those that it has received from the lost primary do not: it was ahead of the witness, and has fetched nothing.
    One without a channel has fetched nothing either. It removes its channel after a restart, to compare again.
    So a former primary may have a tail of its own, if nothing has been acknowledged since."""
    more, seen = report.holds - report.harmless - acknowledged, report.observation
    if not more or report.member in state.sync_set or seen is None:
        return None
    has_followed = seen.channel is None or seen.channel.source == state.members[state.previous_primary].mysql
    was_primary = seen.channel is None and report.member not in (*state.proven_replicas, *state.joining)
    is_mere_tail = was_primary and not (state.may_lack_writes or state.losses)  # else a person may have given it up
    if is_mere_tail or (has_followed and not more.restrict(seen.server_uuid)):
        return None
    text = f"{report.member} has {more.count()} transactions that {state.previous_primary} did not have"
    return Refusal(Reason.ERRANT_TRANSACTIONS, text, report.member)


def recovery_waits(state: ClusterState, view: ClusterView) -> list[Refusal]:
    """Say what the failover awaits of the witness, and of the members that fetch its log."""
    assert state.stand_in is not None
    name = state.stand_in.witness
    report = view.members[name].report if name in view.members else None
    if (log := witness.final_log(state, report)) is None:
        has_forgotten = (told := witness.log_in(state, report)) is not None and told.forgot
        unfenced = Refusal(Reason.NOT_FENCED, f"{name} has acknowledged writes, and is not fenced yet", name)
        return [_forgotten(state, name) if has_forgotten and not state.accepts_loss else unfenced]
    found = []
    for member in state.data_members:
        if member != state.previous_primary and (report := view.up(state, member)):
            text = f"{member} must first get the log on {name}, which has {log.logged.count()} transactions"
            fetches = None if log.logged <= report.transactions else Refusal(Reason.FETCHING_LOG, text, member)
            found.append(_cannot_use(state, view, report, log) or fetches)
    return [refusal for refusal in found if refusal]


# --- a data member ------------------------------------------------------------------------------------


def log_to_fetch(state: ClusterState, own: MemberReport, reports: Mapping[str, MemberReport]) -> LogToFetch | None:
    """Return the log that this member should get now. `reports`: who answers.

    One that cannot be promoted gets it too, so that a person who chooses that member loses no acknowledged write."""
    if state.phase is not Phase.FAILOVER or state.stand_in is None or own.incomplete or own.unfit:
        return None
    name = state.stand_in.witness
    log = witness.final_log(state, reports.get(name))
    if log is None or own.member not in state.data_members or own.member == state.previous_primary:
        return None
    return LogToFetch(name, log.log, before=_before(state, log), logged=log.logged)


def plan_fetch(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan | None:
    """Plan to get the witness's log. Return None to be fenced for now, and to apply the relay log."""
    log, channel = context.log_to_fetch, seen.channel
    if log is None or not context.authority.is_confirmed or context.proofs.stopped_epoch != state.epoch:
        return None
    is_spare = seen.backlog <= log.logged or me not in state.sync_set
    if _is_stuck_at_a_tear(seen) and is_spare and log.before <= seen.gtid_executed:
        actions = (do.StopReceiver(),) if seen.receiver_runs else (do.DiscardRelayLog(),)
        return LocalPlan(actions, note=f"replaces its torn relay log by the log on {log.witness}")
    if not log.before <= seen.holds or not (left := (log.logged - seen.holds).count()):
        return None
    note = f"gets {left} more transactions from the log on {log.witness}"
    if channel is not None and seen.receiver_runs:
        works = channel.source_user == FEED_USER and not channel.receiver_error_code
        return LocalPlan(free_applier(context), note=note) if works else None
    if seen.backlog:  # a change of the source would discard it (rule R5)
        return None
    if seen.semi_sync.source_enabled:  # the applier would wait for acknowledgements
        return LocalPlan((do.SourceOff(),), note=note)
    if seen.semi_sync.replica_enabled or seen.relay_log_synced:  # StopReceiver syncs it all, before the report
        return LocalPlan((do.SetAcknowledging(on=False),), note=note)
    return LocalPlan((do.FetchLog(log.witness, log.number), do.StartReceiver(), do.StartApplier()), note=note)


def _is_stuck_at_a_tear(seen: MySQLObservation) -> bool:
    channel = seen.channel
    return channel is not None and channel.is_torn and not channel.applier_running and bool(seen.backlog)
