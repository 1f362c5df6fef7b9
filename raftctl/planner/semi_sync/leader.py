"""Decide which command the leader proposes next, or explain why it proposes none."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.cluster.commands import BeginFailover, Cause, CompletePromotion, GrowSyncSet
from raftctl.cluster.settings.durability import can_commit, stand_ins, wanted_acks
from raftctl.cluster.settings.zones import is_zoned
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence import witness
from raftctl.planner.evidence.rehearsal import can_serve
from raftctl.planner.evidence.trust import Use, refuse_promotion
from raftctl.planner.evidence.verdict import hearing
from raftctl.planner.members.member_changes import keep_members
from raftctl.planner.members.membership import Membership
from raftctl.planner.plans import Verdict
from raftctl.planner.prediction.explanation import work_seconds, work_text
from raftctl.planner.primary.lease import better_leaders
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.semi_sync.diagnosis import cannot_apply, infeasible, unattached
from raftctl.planner.semi_sync.errant import rebuild_errant
from raftctl.planner.semi_sync.failover import choose, consider_failover, flaws
from raftctl.planner.semi_sync.forced import explain_deadlock
from raftctl.planner.semi_sync.primary import has_never_opened
from raftctl.planner.semi_sync.stand_in import begin_for_recovery, plan_stand_in
from raftctl.planner.semi_sync.switchover import advance_switchover, prepare_switchover, request_switchover
from raftctl.planner.semi_sync.sync_set import able_without, acks_without, admit, joins, maintain
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import MySQLObservation

APPLY_SECONDS: Final = 5.0  # a new primary that takes longer to apply what it received may be replaced
FAILING_SECONDS: Final = 10.0  # the same for one whose controller cannot make it writable
SLOW_SECONDS: Final = 10.0  # with so much left to apply, even a member outside the sync set may replace it

_Replacement = BeginFailover | CompletePromotion | GrowSyncSet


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
            return Verdict.of(advance_switchover(state, view))
        case Phase.PREPARING | Phase.PROMOTING | Phase.STEADY:
            return plan_primary(state, view)


def _choose(state: ClusterState, view: ClusterView) -> Verdict:
    chosen = choose(state, view)
    # It is no deadlock if a member has everything, and a person must only skip an error or accept that it lacks rows.
    if isinstance(chosen, list) and not any(_has_way_out(state, refusal) for refusal in chosen):
        deadlock = explain_deadlock(state, view)
        chosen += [deadlock] if deadlock else []
    return Verdict.of(chosen)


def _has_way_out(state: ClusterState, refusal: Refusal) -> bool:
    lacks_rows = refusal.reason is Reason.WOULD_LOSE_WRITES and refusal.member not in ("", state.last_primary)
    return lacks_rows or refusal.reason in (Reason.APPLIER_STOPPED, Reason.FETCHING_LOG)


def plan_primary(state: ClusterState, view: ClusterView) -> Verdict:
    failover = consider_failover(state, view)
    if isinstance(failover, Refusal):
        if begin := begin_for_recovery(state, view, failover):
            return Verdict(begin)
        # Another leader could renew the primary's lease. That is useless if the failover is only delayed and too few
        # replicas hear the primary: writes would still wait, and the new leader would see no reason for a failover.
        waits = failover.reason in (Reason.STILL_HEARD, Reason.COOLDOWN)
        useless = waits and len(hearing(state, view)) < state.source_acks
        return Verdict(refusals=(failover,), successors=() if useless else better_leaders(state, view))
    if failover is not None:
        return Verdict(failover)
    if state.phase is Phase.PREPARING:
        return Verdict.of(prepare_switchover(state, view))
    if state.phase is Phase.PROMOTING and _is_writable(state, view):
        return Verdict(CompletePromotion(based_on=state.version))
    if other := reconsider_target(state, view):
        return Verdict(other)
    if step := plan_stand_in(state, view):
        return Verdict(step)
    kept = keep_members(state, view, membership_rules)
    if kept.command is not None:
        return kept
    command = maintain(state, view) or rebuild_errant(state, view, membership_rules)
    stays = [] if command else _held_in_sync_set(state, view)
    return msgspec.structs.replace(kept, command=command, refusals=(*kept.refusals, *stays))


def _is_writable(state: ClusterState, view: ClusterView) -> bool:
    report = view.report(state, state.primary)
    return bool(report and report.epoch == state.epoch and report.mysql and report.mysql.state is MySQLState.PRIMARY)


# --- a new primary that does not get ready for writes (rule R18) --------------------------------------


def reconsider_target(state: ClusterState, view: ClusterView) -> _Replacement | None:
    """Return the next step to replace a new primary that is stuck, or slow while another member is ready.

    That is a second failover, with the usual proofs (rules R3, R4). A member outside the sync set, such as the old
    primary, first joins it. That is always safe, and needs no replication."""
    report = view.up(state, state.primary)
    seen = report.observation if report else None
    if report is None or seen is None or report.epoch != state.epoch:
        return None
    if why := _why_stuck(state, view, report, seen):
        return _replace_stuck(state, view, seen, why)
    if not seen.writable and (seen.gtid_received - seen.gtid_executed):
        return _replace_applying(state, view, report, seen)
    return None


def _replace_stuck(state: ClusterState, view: ClusterView, seen: MySQLObservation, why: str) -> _Replacement | None:
    """Waiting does not help, so any member that is ready will do."""
    ready = _ready_members(state, view)
    if not (target := _in_sync_set(state, ready)):
        return _bring_in(state, [m for m in ready if _may_join(state, view, m, seen)])
    return _second_failover(state, target, why) if _can_fail_over(state, view, proves_its_end=True) else None


def _replace_applying(
    state: ClusterState, view: ClusterView, report: MemberReport, seen: MySQLObservation
) -> _Replacement | None:
    """Waiting would do, so only a flawless member is worth a second failover.

    An unknown time is not a short one: a single ALTER TABLE can take hours."""
    seconds, stands = work_seconds(report), view.members[state.primary].closed_seconds
    is_slow = stands >= APPLY_SECONDS if seconds is None else seconds >= SLOW_SECONDS
    is_overdue = state.phase is Phase.PROMOTING and view.waited_seconds >= APPLY_SECONDS
    if not (is_slow or is_overdue):
        return None
    is_automatic = state.is_failover_automatic and not _rests(state, view)
    # With more than it was promoted with, a primary that testifies would be promoted again.
    proves = is_slow and has_never_opened(state, seen) and seen.holds - report.harmless <= state.required_gtids
    ready = [m for m in _ready_members(state, view) if _is_flawless(view, m, seen)]
    if target := _in_sync_set(state, ready):
        is_due = (is_overdue or is_automatic) and _can_fail_over(state, view, proves_its_end=proves)
        return _second_failover(state, target, f"{state.primary} has {work_text(report)}") if is_due else None
    # In a pause it joins too, so that `raftctl failover --to` can name it, unless that would end a fast catch-up.
    if not is_slow or (report.relaxed and not is_automatic):
        return None
    outside = [m for m in ready if _may_join(state, view, m, seen)]
    joined = msgspec.structs.replace(state, sync_set=(*state.sync_set, *outside))
    return _bring_in(state, outside) if _can_fail_over(joined, view, proves_its_end=proves) else None


def _can_fail_over(state: ClusterState, view: ClusterView, *, proves_its_end: bool) -> bool:
    """A primary that proves its own end needs no fenced replicas (rule R3)."""
    refusal = infeasible(state, view)
    return refusal is None or (proves_its_end and refusal.reason in (Reason.PRIMARY_ALONE, Reason.TOO_FEW_REPLICAS))


def _ready_members(state: ClusterState, view: ClusterView) -> list[str]:
    return [m for m in state.data_members if m != state.primary and _is_ready(state, view, m)]


def _in_sync_set(state: ClusterState, ready: list[str]) -> str:
    return min((m for m in ready if m in state.sync_set), key=lambda m: m in state.drains, default="")


def _second_failover(state: ClusterState, target: str, why: str) -> BeginFailover:
    why = f"{why}, but {target} has applied all"
    return BeginFailover(based_on=state.version, cause=Cause.PROMOTION_STUCK, why=why, target=target)


def _bring_in(state: ClusterState, outside: list[str]) -> CompletePromotion | GrowSyncSet | None:
    """Return the next step that takes one of these members into the sync set."""
    if outside and state.phase is Phase.PROMOTING:
        return CompletePromotion(based_on=state.version)  # only then may the sync set change
    admitted = next((m for m in outside if m not in state.locked), "")
    return joins(state, admitted) if admitted and state.phase is Phase.STEADY else None


def _why_stuck(state: ClusterState, view: ClusterView, report: MemberReport, seen: MySQLObservation) -> str:
    """Return why waiting does not help this primary, "" if it may."""
    name, closed = state.primary, view.members[state.primary].closed_seconds
    if seen.writable:
        has_served = not seen.gtid_executed - report.harmless <= state.required_gtids
        return unattached(state, view) if not has_served and state.is_failover_automatic else ""
    if left := (seen.gtid_received - seen.gtid_executed).count():
        # One long transaction is work. On a busy host, a single slow test write shows as a short stall.
        hangs = report.stall is not None and report.stall.seconds >= APPLY_SECONDS
        works = seen.channel and seen.channel.applier_running and seen.gtid_owned and not hangs
        has_failed = cannot_apply(report) and view.waited_seconds >= APPLY_SECONDS
        is_stuck = has_failed or (closed >= APPLY_SECONDS and not works)
        return f"{name} cannot apply {left} received transactions" if is_stuck else ""
    assert report.mysql is not None
    is_allowed = state.phase is Phase.PROMOTING or state.is_failover_automatic
    is_stuck = report.mysql.keeps_failing and closed >= FAILING_SECONDS and is_allowed and not _rests(state, view)
    return f"{name} does not become writable: {report.mysql.error}" if is_stuck else ""


def _rests(state: ClusterState, view: ClusterView) -> bool:
    """The next primary may fail for the same reason, so do not go round faster than `failover.cooldown`."""
    return state.failover_cause == Cause.PROMOTION_STUCK and view.failover_seconds < state.settings.failover_cooldown


def _is_flawless(view: ClusterView, member: str, primary: MySQLObservation) -> bool:
    """Whether a failover would choose this member, and then require no write that only this member has.

    The primary may open at any moment. Its first write and such a one could then never be in one history."""
    report = view.members[member].report
    has_more = not report.transactions - report.harmless <= primary.holds
    return not (has_more or report.forgot or any(flaws(view, report)))


def _is_ready(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether the member has applied all that the primary was promoted with, and others could follow it."""
    report = view.up(state, member)
    seen = report.observation if report else None
    if report is None or seen is None or refuse_promotion(state, report, Use.FAILOVER, accepts_loss=False):
        return False
    if report.epoch != state.epoch:
        return False  # the last report of a primary that has just died is still fresh, and shows a perfect member
    return state.required_gtids <= seen.gtid_executed and can_serve(state, view, member, if_all_return=True)


def _may_join(state: ClusterState, view: ClusterView, member: str, primary: MySQLObservation) -> bool:
    """Only the old primary may have more than the new one: writes that nobody has acknowledged."""
    report = view.members[member].report
    if report.mysql is None or report.mysql.incomplete or report.damage or report.lost or state.is_to_go(member):
        return False
    more = report.transactions - primary.holds - state.required_gtids - report.harmless
    has_diverged = not primary.gtid_executed - view.members[state.primary].report.harmless <= report.transactions
    return not more or (member == state.previous_primary and not state.may_lack_writes and not has_diverged)


# --- changes of members (`planner.members.membership`) --------------------------------------------------------


def _may_retire(state: ClusterState, view: ClusterView, member: str) -> bool:
    del view
    return member not in (*state.sync_set, *state.locked)


def _needed_for_durability(state: ClusterState, view: ClusterView, name: str) -> Refusal | None:
    """With the policy `strict`, refuse a removal if too few replicas remain to acknowledge."""
    if state.stand_in is not None and state.stand_in.witness == name:
        text = f"{name} stands in for a replica, and its log has writes that only {state.last_primary} has besides"
        return Refusal(Reason.WOULD_LOSE_DURABILITY, text, name, "bring the missing replicas back first")
    if name not in state.data_members or name in state.joining or not _is_strict(state):
        return None
    after = msgspec.structs.replace(state, leaving=name)
    if state.stand_in is not None and name not in state.sync_set and not wanted_acks(after, ()):
        return None  # a pair replaces its lost host: without that host's data, the log would protect nothing
    needed = wanted_acks(after, ()) or min(state.required_acks, 1)  # for a single member, wanted_acks is 0
    able = len(able_without(state, view, name)) - (name == state.primary)  # one replica must replace the primary
    if is_zoned(state):  # a passive replica may acknowledge to the next primary
        able = int(
            can_commit(state, [m for m in state.sync_set if m not in (name, *state.locked) and view.up(state, m)])
        )
    if name in state.sync_set and able < needed:
        return _would_lose_durability(state, name, needed)
    return _would_lose_durability(state, name, needed) if len(after.lasting_data_members) - 1 < needed else None


def _needed_meanwhile(state: ClusterState, view: ClusterView, name: str) -> Refusal | None:
    """With the policy `strict`, refuse a rebuild if too few other replicas can acknowledge, even with a witness."""
    able = len(able_without(state, view, name)) + bool(witness.candidate(state, view, state.primary))
    if name in state.sync_set and able < state.required_acks and _is_strict(state):
        return _would_lose_durability(state, name, state.required_acks)
    return None


def _held_in_sync_set(state: ClusterState, view: ClusterView) -> list[Refusal]:
    """Return a refusal for each replica that should leave the sync set but must stay for now.

    Without such a replica, too few others could acknowledge writes."""
    going = (m for m in state.sync_set if state.is_to_go(m) and m not in (state.primary, *state.locked))
    return [
        _would_lose_durability(state, m, state.required_acks)
        for m in going
        if acks_without(state, view, m) < state.required_acks
    ]


def _would_lose_durability(state: ClusterState, name: str, needed: int) -> Refusal:
    text = (
        f"without {name}, writes would wait: too few replicas could acknowledge them. Each write needs "
        f"{needed} of the replicas (durability: {state.settings.durability}, durability_policy: strict)"
    )
    hint = (
        "add a member first, or bring the missing replicas back. To go on with fewer copies, run "
        "`raftctl config set durability_policy=available`, and set strict again afterwards"
    )
    return Refusal(Reason.WOULD_LOSE_DURABILITY, text, name, hint)


def _is_strict(state: ClusterState) -> bool:
    return state.settings.durability_policy == "strict"


def should_survive(state: ClusterState, name: str, *, voters: int) -> bool:
    """The other members must be a Raft majority, and enough to commit."""
    rest = [m for m in (*state.lasting_data_members, *stand_ins(state)) if m != name]
    return voters > 2 and (name not in state.data_members or can_commit(state, rest))


membership_rules: Final = Membership(
    circle="the sync set",
    request_switchover=request_switchover,
    may_retire=_may_retire,
    admit=admit,
    refuse_removal=_needed_for_durability,
    refuse_rebuild=_needed_meanwhile,
)
