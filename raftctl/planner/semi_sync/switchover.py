"""Switchover: check the request, then take the steps until the target takes over."""

from __future__ import annotations

import msgspec

from raftctl.advice import Advice, Verbatim
from raftctl.cluster.commands import (
    AbortSwitchover,
    BeginFailover,
    BeginSwitchover,
    Cause,
    Promote,
    Proof,
    StopWrites,
)
from raftctl.cluster.settings.durability import can_commit, wanted_acks
from raftctl.cluster.settings.zones import is_too_near, is_zoned, passive_under
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence import witness
from raftctl.planner.evidence.rehearsal import can_serve, failures_in
from raftctl.planner.evidence.trust import Use, refuse_promotion, refuse_switchover
from raftctl.planner.evidence.verdict import Lost
from raftctl.planner.local.errant_repair import dispensable
from raftctl.planner.members.member_changes import switchover_target, too_busy
from raftctl.planner.refusal import OVERRULE, Reason, Refusal, not_now, unknown_target
from raftctl.planner.semi_sync.diagnosis import diagnose, infeasible
from raftctl.planner.semi_sync.failover import await_controller
from raftctl.planner.semi_sync.forgetting import why_forgotten
from raftctl.planner.semi_sync.stand_in import with_witness
from raftctl.planner.semi_sync.sync_set import acks_without
from raftctl.planner.view import LAG_SECONDS_MAX, ClusterView, receives
from raftctl.reports.facts import STALLED_SECONDS, MemberReport

PREPARE_SECONDS = 8.0  # the longest wait for replicas to follow the target; late ones follow after the switchover
PREPARE_FAILING_SECONDS = 2.0  # the same for a replica that is lost, or reports an error
PASSIVE_SECONDS = 0.3  # the longest wait for the word of a replica that becomes passive; a late one is locked out
SWITCHOVER_SECONDS = 10.0  # the switchover is cancelled if it takes this long, including the drain of the sessions
_FSYNCS = 20  # so many of a slow disk get their time on top
_LATE_REPORTS = 3  # a replica may skip every second one


def request_switchover(
    state: ClusterState, view: ClusterView, *, target: str = "", by: str
) -> BeginSwitchover | list[Refusal]:
    """Begin a switchover to `target` or to the best replica, or say why not."""
    if refusal := not_now(state):
        return [refusal]
    if diagnosis := diagnose(state, view, state.primary):
        return [
            Refusal(Reason.PRIMARY_UNHEALTHY, f"{diagnosis.why}: a switchover needs a healthy primary", state.primary)
        ]
    if target and (refusal := unknown_target(state, target)):
        return [refusal]
    if refusal := _feeds_from_outside(state, view):
        return [refusal]

    def refuse(member: str) -> Refusal | None:
        return (
            unfit(state, view, member) or _predates_abort(state, view, member) or _nobody_follows(state, view, member)
        )

    chosen = switchover_target(state, view, target, refuse)
    if isinstance(chosen, list):
        return chosen
    early = _early(state, view, chosen)
    return BeginSwitchover(based_on=state.version, target=chosen, early=early, why=f"requested by {by}", by=by)


def _predates_abort(state: ClusterState, view: ClusterView, member: str) -> Refusal | None:
    """Since a report from before a switchover's cancellation, the member may have begun to follow that target."""
    report = view.report(state, member)
    if report is None or report.version >= state.aborted_version:
        return None
    return Refusal(Reason.CHANGE_UNDER_WAY, f"{member} has yet to report after the cancelled switchover", member)


def _nobody_follows(state: ClusterState, view: ClusterView, member: str) -> Refusal | None:
    up = witness.with_witnesses(state, view, (m for m in state.sync_set if view.up(state, m)))
    if is_zoned(state) and not can_commit(state, up):
        return Refusal(Reason.WOULD_LOSE_DURABILITY, f"no replica in another zone could follow {member}", member)
    failed = failures_in(state, view, member)
    if not failed or can_serve(state, view, member):
        return None
    return Refusal(Reason.PATH_FAILS, "; ".join(failed.values()), member)


def _feeds_from_outside(state: ClusterState, view: ClusterView) -> Refusal | None:
    """Refuse while a named channel runs on the primary: read-only does not stop it, so it would go on writing."""
    seen = view.observation(state, state.primary)
    running = [repr(channel.name) for channel in seen.by_hand.channels if channel.runs] if seen else []
    if not running:
        return None
    text = f"{state.primary} replicates on the channel {', '.join(running)}, which a switchover does not move"
    hint = Advice(
        "run ",
        Verbatim("STOP REPLICA FOR CHANNEL ..."),
        " there. For a channel that moves, see `raftctl source add --help`",
    )
    return Refusal(Reason.NOT_SUPPORTED, text, state.primary, hint)


def _early(state: ClusterState, view: ClusterView, target: str) -> tuple[str, ...]:
    """Return the replicas that can switch to `target` before the old primary stops writes.

    These replicas can acknowledge the target's first write at once. The old primary keeps enough replicas for its own
    commits. If it crashes now, no write is lost: a replica keeps its transactions when its source changes (R3, R6)."""
    others = [m for m in state.unlocked_acknowledgers if m != target]
    receiving = [m for m in others if receives(state, view.up(state, m))]
    fit = [m for m in receiving if _follows_at_once(state, view, m)]
    fit = [m for m in fit if not is_too_near(state, m, target)]
    stay = state.source_acks - (target not in state.passive) - (len(receiving) - len(fit))
    return tuple(fit[max(stay, 0) :])


def _follows_at_once(state: ClusterState, view: ClusterView, member: str) -> bool:
    refusal = unfit(state, view, member)
    return refusal is None or refusal.reason is Reason.LAGGING


def request_failover(
    state: ClusterState,
    view: ClusterView,
    *,
    target: str = "",
    by: str,
    accepts_loss: bool = False,
    even_if_healthy: bool = False,
) -> BeginFailover | list[Refusal]:
    """Begin the failover that an operator requests, or say why not.

    The checks against data loss are the same as for an automatic failover. The request skips delays such as
    `failover.cooldown`. It also works while automatic failover is paused or turned off."""
    if refusal := not_now(state):
        return [refusal]
    if target and (refusal := unknown_target(state, target)):
        return [refusal]
    told = view.report(state, target) if target else None
    if told and (refusal := refuse_promotion(state, told, Use.FAILOVER, accepts_loss=accepts_loss)):
        return [refusal]
    if target and target not in state.sync_set and state.stand_in is None:
        text = f"{target} is not in the sync set: commits do not wait for it, so it may lack acknowledged writes"
        return [Refusal(Reason.NOT_IN_SYNC_SET, text, target)]
    diagnosis = diagnose(state, view, state.primary)
    is_healthy = diagnosis is None and _serves(state, view) and not view.keeps_crashing(state.primary)
    if is_healthy and not even_if_healthy:
        text = f"{state.primary} is healthy: use `raftctl switchover`"
        return [Refusal(Reason.PRIMARY_HEALTHY, text, state.primary, OVERRULE)]
    proves_its_end = accepts_loss and view.up(state, state.primary) is not None
    if not proves_its_end and (refusal := infeasible(state, view)):
        return [refusal]
    why = f"requested by {by}" + (f": {diagnosis.why}" if diagnosis else "")
    cause = Cause.WRITES_LOST if diagnosis and diagnosis.cause is Cause.WRITES_LOST else Cause.REQUESTED
    return BeginFailover(based_on=state.version, cause=cause, why=why, target=target, by=by)


def _serves(state: ClusterState, view: ClusterView) -> bool:
    """Whether the primary accepts writes, they finish, and enough replicas receive them.

    A writable primary is not enough: if a firewall blocks its replicas, every commit waits."""
    report = view.up(state, state.primary)
    writable = report is not None and report.observation is not None and report.observation.writable
    if report and report.mysql and (report.stall or report.mysql.commits_wait_seconds >= STALLED_SECONDS):
        return False
    return writable and acks_without(state, view, state.primary) >= state.source_acks


def unfit(state: ClusterState, view: ClusterView, member: str) -> Refusal | None:
    """Return why `member` cannot take over in a switchover now, None if it can."""
    if refusal := refuse_switchover(view.report(state, member)):
        return refusal
    if member not in state.sync_set:
        return Refusal(Reason.NOT_IN_SYNC_SET, f"{member} is not in the sync set: it acknowledges no writes", member)
    if member in state.locked:
        return Refusal(
            Reason.LOCKED_OUT, f"{member} cannot acknowledge writes: its replication account is locked", member
        )
    report = view.up(state, member)
    if report is None:
        return view.why_not_up(state, member)
    if member in view.stopping:
        return Refusal(Reason.MYSQLD_DOWN, f"mysqld of {member} is about to stop", member)
    if view.keeps_crashing(member):
        return Refusal(Reason.NOT_REPORTING, f"{member}'s controller keeps crashing", member)
    return next(iter(why_forgotten(state, (report,))), None) or _not_following(state, report)


def _not_following(state: ClusterState, report: MemberReport) -> Refusal | None:
    channel = report.observation.channel if report.observation else None
    member = report.member
    # The source counts too: once writes stop, a replica that was about to change its source no longer does.
    if channel is None or not receives(state, report):
        return Refusal(Reason.NOT_REPLICATING, f"{member} is not connected to the primary", member)
    if not channel.applier_running:
        why = f": {channel.applier_error}" if channel.applier_error else " without an error"
        return Refusal(Reason.APPLIER_STOPPED, f"the applier of {member} has stopped{why}", member)
    lags, statement = (channel.apply_lag_seconds or 0.0) > LAG_SECONDS_MAX, report.long_statement
    if statement is not None and (lags or statement.kind):
        text = f"{member} applies {statement}: writes would wait for that, and raftctl cannot tell how long"
        return Refusal(Reason.LAGGING, text, member)
    return Refusal(Reason.LAGGING, f"{member} is {channel.apply_lag_seconds:.0f} s behind", member) if lags else None


def prepare_switchover(state: ClusterState, view: ClusterView) -> StopWrites | AbortSwitchover | list[Refusal]:
    """Decide whether a switchover stops writes now, waits, or aborts.

    Some replicas (`state.early`) change their source to the future primary before writes stop.
    Wait for these replicas: writes go on now, but would wait for them afterwards. Abort if the target is unsuitable."""
    assert state.phase is Phase.PREPARING
    if refusal := unfit(state, view, state.target) or too_busy(state, view, state.primary):
        return AbortSwitchover(based_on=state.version, why=refusal.text)
    late = [m for m in state.early if not _receives_from_target(state, view, m)]
    if any(view.waited_seconds < _patience(view.up(state, m)) for m in late):
        return [Refusal(Reason.NOT_REPLICATING, f"{m} does not replicate from {state.target} yet", m) for m in late]
    why = (
        f"{', '.join(late)} did not follow {state.target} in time" if late else f"{state.target} is ready to take over"
    )
    return StopWrites(based_on=state.version, why=why)


def _patience(report: MemberReport | None) -> float:
    channel = report.observation.channel if report and report.observation else None
    return PREPARE_SECONDS if channel is not None and not channel.receiver_error_code else PREPARE_FAILING_SECONDS


def _receives_from_target(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether the member is ready to acknowledge the writes of the switchover's target.

    A running receiver is not enough: semi-sync starts only several round trips after the login."""
    report = view.up(state, member)
    seen = report.observation if report else None
    acknowledges = bool(seen and seen.semi_sync.replica_status) or state.source_acks == 0
    return acknowledges and receives(msgspec.structs.replace(state, primary=state.target), report)


def advance_switchover(
    state: ClusterState, view: ClusterView
) -> Promote | AbortSwitchover | BeginFailover | list[Refusal]:
    """Return the next step of the running switchover, or why it waits.

    The previous primary must first report that it is read-only and that no commit is in progress (rule R3). Replicas
    keep receiving from it. The target is promoted once it holds all transactions in that report.
    """
    assert state.phase is Phase.SWITCHOVER
    previous, target = state.previous_primary, state.target
    if diagnosis := diagnose(state, view, previous):
        return _fail_over_instead(state, view, diagnosis)
    if view.silent(state, target) or (view.report(state, target) and not view.up(state, target)):
        return AbortSwitchover(based_on=state.version, why=f"{target} was lost during the switchover")
    report = view.report(state, target)
    if refusal := refuse_switchover(report):
        return AbortSwitchover(based_on=state.version, why=refusal.text)
    final = view.report(state, previous)
    if final is None or final.fenced_epoch != state.epoch:
        return _wait(state, view, Refusal(Reason.NOT_FENCED, f"{previous} is still finishing its writes", previous))
    if report is None or not final.holds <= report.durable:
        return _wait(
            state, view, Refusal(Reason.MISSING_TRANSACTIONS, f"{target} is still receiving transactions", target)
        )
    heard = view.members[target]
    if heard.hung_up_seconds is not None or heard.age > _LATE_REPORTS * state.settings.report_interval:
        # It may have died during the drain.
        return _wait(state, view, Refusal(Reason.NOT_REPORTING, f"{target}'s report is late", target))
    return _promote_target(state, view, final, report)


def _fail_over_instead(state: ClusterState, view: ClusterView, diagnosis: Lost) -> BeginFailover | list[Refusal]:
    """Decide about a previous primary that has failed during the switchover."""
    previous = state.previous_primary
    # It still commits during the drain. If no commit waits for a replica, an early failover would lose those.
    last = view.members[previous].report.observation if previous in view.members else None
    serving = msgspec.structs.replace(state, primary=state.serving)
    if state.is_async and last and last.writable and (waiting := await_controller(serving, view, diagnosis)):
        return [waiting]
    return BeginFailover(based_on=state.version, cause=diagnosis.cause, why=f"during a switchover: {diagnosis.why}")


def _promote_target(
    state: ClusterState, view: ClusterView, final: MemberReport, report: MemberReport
) -> Promote | list[Refusal]:
    """Promote the target, whose `report` has all of the previous primary's `final` one.

    A replica in the target's zone must become passive. One that may still acknowledge is locked out (rule R20)."""
    previous, target = state.previous_primary, state.target
    near = passive_under(
        state, target, [m for m in state.sync_set if m not in state.locked or is_too_near(state, m, target)]
    )
    doubtful = {m for m in near if not _cannot_acknowledge_to_target(state, view, m)}
    if (late := [m for m in near if m in doubtful and view.up(state, m)]) and view.waited_seconds < PASSIVE_SECONDS:
        return [Refusal(Reason.NOT_FENCED, f"{m} may still acknowledge writes", m) for m in late]
    promote = Promote(
        based_on=state.version,
        target=target,
        target_gtids=report.durable - dispensable(state, (final, report)),
        sync_set=tuple(m for m in state.sync_set if m not in doubtful),
        passive=tuple(m for m in near if m not in doubtful),
        required_acks=wanted_acks(state, set(state.sync_set) - set(near)),
        locked=tuple(sorted({*state.locked, *doubtful})),
        proof=Proof.PRIMARY_FENCED,
        reporters=(previous, target),
        why=f"{previous} is read-only and {target} has all its transactions",
    )
    return with_witness(state, view, promote)


def _cannot_acknowledge_to_target(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether the member follows the target only after its controller has learned that it is passive (rule R20).

    It may still be connected to the target from an earlier epoch, or from a switchover that was given up."""
    report = view.up(state, member)
    seen = report.observation if report and report.epoch == state.epoch else None
    return seen is not None and (seen.channel is None or seen.channel.source != state.members[state.target].mysql)


def _wait(state: ClusterState, view: ClusterView, refusal: Refusal) -> AbortSwitchover | list[Refusal]:
    old = view.report(state, state.previous_primary)
    if view.waited_seconds > (limit := SWITCHOVER_SECONDS + _FSYNCS * (old.slow_fsync_seconds if old else 0.0)):
        return AbortSwitchover(based_on=state.version, why=f"not done within {limit:.0f} s: {refusal.text}")
    return [refusal]


def steps_of_change(state: ClusterState, change: BeginSwitchover | BeginFailover) -> tuple[str, ...]:
    """Describe the steps of a switchover or failover for the operator."""
    if isinstance(change, BeginSwitchover):
        early = f"other replicas follow {change.target}, while {state.primary} still accepts writes"
        return (
            *([early] if change.early else []),
            f"epoch {state.epoch + 1} begins: {state.primary} finishes its running commits and becomes read-only",
            f"{change.target} receives and applies everything that {state.primary} has",
            f"{change.target} becomes writable",
            f"the other replicas and {state.primary} follow {change.target}",
            *(f"{m} is drained, but its applier must run for that" for m in state.drains if m != state.primary),
        )
    helper = state.stand_in.witness if state.stand_in else ""
    asked = f"the members in the sync set and {helper}" if helper else "the members in the sync set"
    return (
        f"epoch {state.epoch + 1} begins: {state.primary} is fenced",
        f"at least {state.fence_quorum()} of {asked} must stop receiving and report their GTIDs",
        *([f"the data members get what they lack from the log on {helper}"] if helper else []),
        f"{change.target or 'the most advanced of them'} applies what it received and becomes writable",
        "the others follow it",
    )
