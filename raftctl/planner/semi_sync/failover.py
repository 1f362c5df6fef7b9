"""Unplanned failover (rules R3, R4, R7).

When does it begin, and which member is promoted?"""

from __future__ import annotations

import msgspec

from raftctl.advice import Advice
from raftctl.cluster.commands import BeginFailover, Cause, Promote, Proof
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules.losses import FLAG
from raftctl.cluster.rules.semi_sync import previous_primary_proves
from raftctl.cluster.settings.durability import can_commit, wanted_acks
from raftctl.cluster.settings.zones import is_zoned, passive_under, rank, zones_of
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.disaster.forced import choose_data
from raftctl.planner.evidence import witness
from raftctl.planner.evidence.high_water import accepting_loss, committed, would_lose
from raftctl.planner.evidence.rehearsal import failures, failures_in
from raftctl.planner.evidence.trust import Use, changed_rows, distrust, drawback, lacking_rows, refuse_promotion
from raftctl.planner.evidence.verdict import Lost, hearing, is_slow
from raftctl.planner.local.errant_repair import dispensable
from raftctl.planner.local.stalls import HANGING_SECONDS
from raftctl.planner.prediction.explanation import why_not_ready, work_seconds
from raftctl.planner.refusal import FAILOVER, Reason, Refusal, not_automatic
from raftctl.planner.semi_sync.diagnosis import RESTART_SECONDS, cannot_apply, diagnose, infeasible, is_far_behind
from raftctl.planner.semi_sync.forgetting import has_forgotten, why_forgotten
from raftctl.planner.semi_sync.recovery import all_acknowledged, recovery_waits, strays
from raftctl.planner.semi_sync.stand_in import with_witness
from raftctl.planner.view import ANNOUNCED_SECONDS, CAUGHT_UP_SECONDS, ClusterView
from raftctl.reports.facts import MemberReport, MySQLState

MORE_REPORTERS_SECONDS = 1.0  # the longest wait for more fenced members, once a promotion is safe
SUCCESSOR_SECONDS = 5.0  # the same, if the failed primary is the only candidate so far
LEASE_MARGIN = 1.25  # on the wait for another host's lease, because clocks may run at different speeds


def consider_failover(state: ClusterState, view: ClusterView) -> BeginFailover | Refusal | None:
    """Begin a failover if the primary is lost and a replica can take over.

    None: the primary is healthy."""
    diagnosis = diagnose(state, view, state.primary) or _crash_loop(state, view)
    if diagnosis is None:
        return None
    if refusal := not_automatic(state, diagnosis.why, FAILOVER):
        return refusal
    held = infeasible(state, view) or _held_back(state, view, diagnosis)
    if held and held.reason is not Reason.WOULD_LOSE_WRITES and diagnosis.cause is Cause.WRITES_LOST:
        return _with_way_out(state, view, diagnosis, held)
    return held or BeginFailover(based_on=state.version, cause=diagnosis.cause, why=diagnosis.why)


def _with_way_out(state: ClusterState, view: ClusterView, diagnosis: Lost, held: Refusal) -> Refusal:
    """A primary that has lost writes never opens by itself. So say what a person can do if no failover follows."""
    report = view.up(state, state.primary)
    has_required = state.required_gtids <= _executed(report) and not (report and report.incomplete)
    way_out = Advice(". To go on without them, run ", FLAG) if has_required else choose_data(state)
    if held.reason is Reason.PRIMARY_ALONE:
        return Refusal(Reason.NO_TARGET, Advice(diagnosis.why, way_out), state.primary)
    return msgspec.structs.replace(held, text=Advice(held.text, f"; {diagnosis.why}", way_out))


def _crash_loop(state: ClusterState, view: ClusterView) -> Lost | None:
    """The primary's controller keeps crashing, and has just ended again.

    Writes go on by the failsafe. So a failover is worth its pause only if they can go on afterwards."""
    if not view.keeps_crashing(state.primary) or view.members[state.primary].hung_up_seconds is None:
        return None
    others = [m for m in _could_go_on(state, view) if not view.keeps_crashing(m)]
    why = f"{state.primary}'s controller ends again and again right after its start"
    return Lost(Cause.HOST_SILENT, why) if others and can_commit(state, others) else None


def _held_back(state: ClusterState, view: ClusterView, diagnosis: Lost) -> Refusal | None:
    """Return the reason to delay a failover, or None if the failover may start now.

    The possible reasons:
    - All members were stopped on purpose, and the primary is the last to return.
    - The primary stalls, and no other member could commit in its place.
    - The primary's mysqld is dead, but a restart is probably quicker than a failover.
    - The primary's controller is silent, but mysqld still sends heartbeats, and the controller may be restarting.
    - mysqld still sends heartbeats, and a recent failover had the same cause (`failover.cooldown`)."""
    if waiting := _await_planned_restart(state, view, diagnosis):
        return waiting
    if diagnosis.cause is Cause.MYSQLD_DEAD:
        return _await_restart(state, view, diagnosis)
    if diagnosis.stalled_seconds < HANGING_SECONDS and not can_commit(state, _could_go_on(state, view)):
        why = f"too few replicas would be left to acknowledge, so it gets {HANGING_SECONDS:g} s to recover"
        return Refusal(Reason.TOO_FEW_REPLICAS, f"{diagnosis.why}. After a failover, {why}", state.primary)
    hearers = hearing(state, view)
    if diagnosis.cause is Cause.WRITES_LOST or not hearers:
        return None
    heard = _heard(diagnosis, hearers)
    if waiting := await_controller(state, view, diagnosis):
        return waiting
    left = state.settings.failover_cooldown - view.failover_seconds
    if state.failover_cause == diagnosis.cause.value and left > 0:
        cooldown = state.settings.failover_cooldown
        return Refusal(
            Reason.COOLDOWN,
            f"{heard}; the last failover had the same cause, so failover.cooldown ({cooldown:g} s) must pass first",
        )
    return None


def await_controller(state: ClusterState, view: ClusterView, diagnosis: Lost) -> Refusal | None:
    """Give the primary's silent controller time to restart, while replicas still hear its mysqld."""
    if diagnosis.cause is not Cause.HOST_SILENT or not (hearers := hearing(state, view)):
        return None
    silence = min(view.silence_seconds(state.primary), _replicas_heard_seconds(state, view))
    patience = LEASE_MARGIN * state.settings.lease_ttl
    if state.primary in view.restarting and _failsafe_can_hold(state, hearers):
        patience = max(patience, ANNOUNCED_SECONDS)
    if silence >= patience or _crash_loop(state, view):
        return None
    why = f"{_heard(diagnosis, hearers)}; failover waits up to {patience:g} s for the controller to restart"
    return Refusal(Reason.STILL_HEARD, why, state.primary)


def _failsafe_can_hold(state: ClusterState, hearers: list[str]) -> bool:
    """Whether writes can go on without a lease (rule R14).

    If the watchdog fences after all, the replicas stop hearing mysqld, except where `offline_mode` spares them (R8)."""
    return state.phase is Phase.STEADY and state.required_acks > 0 and len(hearers) >= state.source_acks


def _await_planned_restart(state: ClusterState, view: ClusterView, diagnosis: Lost) -> Refusal | None:
    """Wait for a primary that was stopped while its replicas were down too, as by a package update on all hosts.

    It was killed with commits that no replica has. The package's own mysqld commits these without the pre-start check,
    so a failover would cost a full copy (rule R23). While that mysqld runs, the primary seems not to answer."""
    if not view.primary_restarts or diagnosis.cause not in (Cause.MYSQLD_DEAD, Cause.MYSQLD_UNRESPONSIVE):
        return None
    why = (
        f"mysqld of {state.primary} was stopped together with its replicas, and gets {ANNOUNCED_SECONDS:g} s to return"
    )
    return Refusal(Reason.RESTARTING, Advice(f"{why}. ", FAILOVER, " does not wait"), state.primary)


def _heard(diagnosis: Lost, hearers: list[str]) -> str:
    return f"{diagnosis.why}, but mysqld still sends heartbeats to {', '.join(hearers)}"


def _replicas_heard_seconds(state: ClusterState, view: ClusterView) -> float:
    """Return how long enough replicas for a failover have been reporting. All controllers may just be returning."""
    heard = sorted(view.members[m].heard_seconds for m in state.acknowledgers if view.up(state, m))
    return min(heard[-max(state.fence_quorum(), 1) :], default=0.0)


def _could_go_on(state: ClusterState, view: ClusterView) -> list[str]:
    """Return the replicas that work or that a new primary would take into the sync set, and a witness to help them."""
    reports = [view.up(state, m) for m in state.data_members if m != state.primary]
    able = [r.member for r in reports if r and not r.unfit and (r.member in state.sync_set or _may_join(state, r))]
    return witness.with_witnesses(state, view, able) if able else []


def _may_join(state: ClusterState, report: MemberReport) -> bool:
    is_sound = not (report.errant or report.damage or cannot_apply(report) or state.is_to_go(report.member))
    return is_sound and state.required_gtids <= report.transactions


def _await_restart(state: ClusterState, view: ClusterView, diagnosis: Lost) -> Refusal | None:
    """Give the primary's dead mysqld time to restart if all candidates lag far behind.

    A new primary must catch up before it accepts writes. One large ALTER TABLE can delay that by 20 minutes.
    A backlog of known length needs no wait if it is short, or if the old primary can take over again after its
    restart (`leader.reconsider_target`)."""
    up = {m: report for m in state.sync_set if m != state.primary and (report := view.up(state, m))}
    since = min((view.members[m].receiving_age for m in up), default=RESTART_SECONDS)
    if since >= RESTART_SECONDS or not all(is_far_behind(r) or _is_held_behind(state, r) for r in up.values()):
        return None
    known = [seconds for report in up.values() if (seconds := work_seconds(report))]
    if known and (min(known) < RESTART_SECONDS or len(up) > max(state.required_acks, 1)):
        return None
    why = f"{diagnosis.why}, but replication lags on {', '.join(up)}. So raftctl waits for the primary to restart"
    return Refusal(Reason.LAGGING, why, state.primary)


def _is_held_behind(state: ClusterState, report: MemberReport) -> bool:
    """Whether a drained member has a backlog. MySQL tells no lag while the applier is stopped."""
    seen = report.observation
    if report.member not in state.drains or seen is None or seen.channel is None:
        return False
    return not seen.channel.applier_running and not seen.gtid_received <= seen.gtid_executed


def _executed(report: MemberReport | None) -> GTIDSet:
    observation = report.observation if report else None
    return observation.gtid_executed if observation else GTIDSet()


# --- choosing the promotion target ------------------------------------------------------------------


def choose(state: ClusterState, view: ClusterView) -> Promote | list[Refusal]:
    """Return the command that promotes a member, or the reasons why the failover must wait.

    Consider only members that report being fenced for this failover: they accept no writes and receive no transactions.
    Even an old report is valid: the member stays fenced until a promotion, and its data stays on disk."""
    assert state.phase is Phase.FAILOVER
    view = accepting_loss(view) if state.accepts_loss else view
    fenced = view.fenced(state, state.sync_set)
    refusals = _unfenced(state, view, fenced)
    for proof, pool in _proofs(state, view, fenced):
        loss = would_lose(state, view, pool.values())
        target, refusals = ("", [loss]) if loss else _best(state, view, pool)
        if target and not (proof is Proof.REPLICAS_FENCED and _awaits_log(state, view, pool[target])):
            made = promotion(state, target=target, pool=pool, proof=proof)
            waiting = _wait_for_more(state, view, fenced, made)
            return waiting or _without_tail(state, view, fenced, with_witness(state, view, made))
    return _recover(state, view, fenced, refusals) if state.stand_in else refusals


def _awaits_log(state: ClusterState, view: ClusterView, target: MemberReport) -> bool:
    """The replicas fetch the witness's log. Without it, `target` would be behind them, and cost each a copy."""
    log = witness.present_log(state, view)
    if log is None or log.forgot or view.waited_seconds > SUCCESSOR_SECONDS:
        return False
    assert state.stand_in is not None
    return not (witness.final_log(state, view.report(state, state.stand_in.witness)) and log.logged <= target.holds)


def _without_tail(state: ClusterState, view: ClusterView, fenced: dict[str, MemberReport], made: Promote) -> Promote:
    """Require of a primary that is promoted again only what may have been acknowledged, if the witness proves that.

    Crash recovery has committed more. If this host now fails for good, nobody could get those transactions."""
    if not made.keeps_log or made.target != state.previous_primary:
        return made
    if (needed := all_acknowledged(state, view, _acknowledging(state, fenced))) is None:
        return made
    return msgspec.structs.replace(made, target_gtids=made.target_gtids & (needed | committed(state, view)))


def _acknowledging(state: ClusterState, fenced: dict[str, MemberReport]) -> dict[str, MemberReport]:
    return {m: report for m, report in _testifying(state, fenced).items() if m in state.acknowledgers}


def _recover(
    state: ClusterState, view: ClusterView, fenced: dict[str, MemberReport], refusals: list[Refusal]
) -> Promote | list[Refusal]:
    """Promote a member that has all that the witness and the replicas may have acknowledged (rule R26)."""
    assert state.stand_in is not None
    replicas = _acknowledging(state, fenced)
    needed = all_acknowledged(state, view, replicas)
    if needed is None or not state.required_acks:
        return [*recovery_waits(state, view), *refusals]
    if _outsiders_may_ack(state, view):
        return [*recovery_waits(state, view), _until_lease_ends(state)]
    others = view.fenced(state, set(state.data_members) - {state.previous_primary, *replicas})
    unfit = {m: strays(state, r, needed) or _ineligible(state, view, m, r, needed) for m, r in others.items()}
    pool = replicas | {m: others[m] for m in sorted(others) if unfit[m] is None}
    target, refused = _best(msgspec.structs.replace(state, required_gtids=needed), view, pool)
    if not target:
        waiting = recovery_waits(state, view)
        told = {refusal.member for refusal in waiting}
        rest = [one for one in (*refused, *unfit.values()) if one and one.member not in told]
        return [*waiting, *rest] or refusals
    if loss := would_lose(state, view, pool.values()):
        return [loss]
    pool = {m: report for m, report in pool.items() if m == target or m in state.sync_set}
    made = promotion(state, target=target, pool=pool, proof=Proof.WITNESS_FENCED)
    return with_witness(state, view, made)


def _testifying(state: ClusterState, fenced: dict[str, MemberReport]) -> dict[str, MemberReport]:
    return {m: report for m, report in fenced.items() if not has_forgotten(state, report)}


def _wait_for_more(
    state: ClusterState, view: ClusterView, fenced: dict[str, MemberReport], made: Promote
) -> list[Refusal] | None:
    """Return reasons to delay the promotion briefly, or None to promote now.

    Only replicas that are already fenced join the new sync set. With too few of them, raftctl would have to lower the
    durability. To avoid that, wait a moment for the other replicas. Also wait a moment for a requested target,
    for one that will stay, or for one whose zone, older MySQL or smaller backlog matters.
    Wait longer to promote the failed primary again: its fault may last, and no replica could replace it then.
    The same holds for any but the member that is ready, in a failover that has no other purpose."""
    late = [m for m in state.sync_set if m not in fenced and m != state.previous_primary and view.up(state, m)]
    is_same = made.target == state.previous_primary and not state.target
    is_in_vain = is_same or (state.failover_cause == Cause.PROMOTION_STUCK and made.target != state.target)
    needed = is_in_vain or made.required_acks < state.required_acks or state.target in late
    needed = needed or _is_avoided(state, made.target)
    needed = needed or any(_is_worth_a_wait(state, view, m, made.target) for m in late)
    if not needed or not late or view.waited_seconds > (SUCCESSOR_SECONDS if is_in_vain else MORE_REPORTERS_SECONDS):
        return None
    return [Refusal(Reason.NOT_FENCED, f"{m} is not fenced yet", m) for m in late]


def _is_worth_a_wait(state: ClusterState, view: ClusterView, member: str, target: str) -> bool:
    """Whether `durability: zone` may need this replica, or its rows, zone, series of MySQL or backlog are better."""
    is_better = len(zones_of(state, (member, target))) > 1 and rank(state, member) < rank(state, target)
    is_older = () < view.series(member) < view.series(target)
    is_quicker = _behind(view, member) < _behind(view, target) or is_slow(state, view, target)
    is_sounder = drawback(view.members[member].report) < drawback(view.members[target].report)
    is_worth = is_better or is_older or is_quicker or is_sounder or is_zoned(state)
    return is_worth and not _has_just_left(state, view, member)


def _has_just_left(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether the member may be lost together with the primary, although its last report is still fresh."""
    seen = view.members[member]
    return seen.hung_up_seconds is not None or seen.age >= 3 * state.settings.report_interval


def flaws(view: ClusterView, report: MemberReport) -> tuple[int, bool]:
    return drawback(report), view.keeps_crashing(report.member)


def _best(state: ClusterState, view: ClusterView, pool: dict[str, MemberReport]) -> tuple[str, list[Refusal]]:
    """Return the best member of `pool` to promote ("" if none), and why others are unfit."""
    refusals = eligibility(state, view, pool)
    eligible = [m for m, refusal in refusals.items() if refusal is None]
    found = distrust(pool[state.target], Use.SWITCHOVER) if state.target in eligible else None
    if view.accepts_loss and found and found.can_be_accepted:
        eligible = [state.target]  # a person has named it, and has accepted what it lacks
    flawed = {m: flaws(view, pool[m]) for m in eligible}
    reports = {m: seen.report for m, seen in view.members.items()}
    failed = {m: 0 if m == state.target else len(failures(state, reports, m)) for m in eligible}  # rule R17
    chosen = min(eligible, key=lambda m: (*flawed[m], failed[m], *_preference(state, view, m)), default="")
    return chosen, [r for r in refusals.values() if r]


def eligibility(state: ClusterState, view: ClusterView, pool: dict[str, MemberReport]) -> dict[str, Refusal | None]:
    """Return for each member of `pool` why it cannot be promoted, None if it can.

    The new primary must have every transaction that any member of `pool` has, except errant ones (rule R4).
    Harmless ones do not count either, unless a member has them without such a proof."""
    required = GTIDSet.union_of(r.holds - r.errant - r.harmless for r in pool.values())
    return {m: _ineligible(state, view, m, report, required) for m, report in pool.items()}


def promotion(state: ClusterState, *, target: str, pool: dict[str, MemberReport], proof: Proof) -> Promote:
    """Return the command that promotes `target`, which must have every acknowledged write.

    `pool` has the candidates' reports. A candidate may have extra, unacknowledged transactions that `target` lacks.
    The command leaves such a candidate out of the new sync set."""
    holds = pool[target].holds
    sync_set = tuple(m for m, report in pool.items() if report.holds - report.harmless <= holds and not report.unfit)
    reporters = (*pool, state.stand_in.witness) if state.stand_in and proof is Proof.WITNESS_FENCED else tuple(pool)
    others = ", ".join(m for m in reporters if m != target)
    lacks, changed = lacking_rows(state, pool[target]), changed_rows(state, pool[target])
    flaw = f"; {changed}" if changed else ""
    passive = passive_under(state, target, sync_set)
    if in_one_zone := is_zoned(state) and len(zones_of(state, sync_set)) == 1:
        flaw += "; no replica in another zone is left to acknowledge"
    if target in state.passive and proof is Proof.REPLICAS_FENCED and not state.accepts_loss:
        # Its zone may be failing host by host. The next failover must not wait for what nobody has acknowledged.
        holds &= _testified(state, pool)
    return Promote(
        based_on=state.version,
        target=target,
        target_gtids=holds - dispensable(state, pool.values()),
        sync_set=sync_set,
        passive=passive,
        in_one_zone=in_one_zone,
        lacks_rows=bool(lacks),
        required_acks=wanted_acks(state, set(sync_set) - set(passive)),
        locked=tuple(m for m in state.data_members if m not in sync_set),
        proof=proof,
        reporters=reporters,
        why=(f"has all transactions of {others}" if others else "the only candidate") + _caveat(state, proof) + flaw,
    )


def _caveat(state: ClusterState, proof: Proof) -> str:
    if proof is not Proof.ASYNC_MAJORITY:
        return ""
    return f"; durability is async: transactions that only {state.previous_primary} had are lost"


def _proofs(
    state: ClusterState, view: ClusterView, fenced: dict[str, MemberReport]
) -> list[tuple[Proof, dict[str, MemberReport]]]:
    """Return the proofs that a promotion is safe now, each with its candidates (rule R3).

    There are three proofs, in the order of preference:
    1. Enough replicas are fenced that have not forgotten (rule R13). One of them then has every acknowledged write.
    2. The previous primary is fenced, and has reported its transactions.
    3. With `durability: async`, a majority is fenced and the previous primary's lease has expired."""
    proofs = []
    replicas = {m: r for m, r in _testifying(state, fenced).items() if m != state.previous_primary}
    if (
        state.required_acks > 0
        and len(replicas.keys() - set(state.passive)) >= state.fence_quorum()
        and not _outsiders_may_ack(state, view)
    ):
        proofs += [(Proof.REPLICAS_FENCED, pool) for pool in _pools(state, view, replicas)]
    previous = fenced.get(state.previous_primary)
    if previous and previous_primary_proves(state) and not _has_gone_backwards(state, view, previous):
        proofs.append((Proof.PRIMARY_FENCED, fenced))
    if state.is_async and len(fenced) >= state.fence_quorum() and lease_is_over(state, view):
        proofs.append((Proof.ASYNC_MAJORITY, fenced))
    return proofs


def _pools(state: ClusterState, view: ClusterView, replicas: dict[str, MemberReport]) -> list[dict[str, MemberReport]]:
    """Return the sets of candidates to try. A passive replica is often ahead, by writes that nobody has acknowledged.

    These must neither make a poor candidate win, nor hold up the others."""
    passive = [m for m in state.passive if m in replicas]
    ahead = tuple(m for m in passive if not replicas[m].holds - replicas[m].harmless <= _testified(state, replicas))
    sound = {m for m, report in replicas.items() if _is_sound(state, view, report)} if ahead else set()
    poor = tuple(m for m in passive if _has_just_left(state, view, m) or (m in ahead and sound and m not in sound))
    pools = ({m: r for m, r in replicas.items() if m not in out} for out in dict.fromkeys((poor, ahead, ())))
    return [pool for pool in pools if pool]


def _is_sound(state: ClusterState, view: ClusterView, report: MemberReport) -> bool:
    name = report.member
    is_avoided = _is_avoided(state, name) or failures_in(state, view, name)
    return not (is_avoided or is_slow(state, view, name) or any(flaws(view, report)) or why_not_ready(report))


def _is_avoided(state: ClusterState, name: str) -> bool:
    """Whether the member is drained, or is about to be stopped, removed, rebuilt or made async."""
    return state.is_to_go(name) or name in state.drains or name in state.stops


def _testified(state: ClusterState, replicas: dict[str, MemberReport]) -> GTIDSet:
    """Return all that may have been acknowledged, if enough of `replicas` are fenced (rule R3)."""
    return state.required_gtids | GTIDSet.union_of(r.holds for m, r in replicas.items() if m not in state.passive)


def _has_gone_backwards(state: ClusterState, view: ClusterView, primary: MemberReport) -> bool:
    """If so, it may have lost more than anybody has seen, and proves nothing (rule R16)."""
    return not state.is_async and (bool(primary.lost) or not committed(state, view) <= primary.holds)


def _outsiders_may_ack(state: ClusterState, view: ClusterView) -> bool:
    """Whether the previous primary may still commit with the acknowledgements of servers that are not members.

    Its controller prevents that for the outsiders that it has seen. Where one is, another may come."""
    seen = view.members.get(state.previous_primary)
    if seen is not None and (not seen.report.has_outside_acks or seen.report.fenced_epoch == state.epoch):
        return False
    return not lease_is_over(state, view)


def lease_is_over(state: ClusterState, view: ClusterView) -> bool:
    """Whether the previous primary's permission to accept writes (its lease) has surely ended.

    `durability: async` and outsiders need this. After a failover begins, raftctl waits for the sum of three times:
    - One election timeout. During this time, an old leader without a majority can still grant a lease.
    - The duration of that lease.
    - One more lease duration. If the previous primary's controller restarts, writes can continue that long.
    And the failsafe lasts for one lease after the replicas have stopped, plus one after a restart (rule R14).
    Both times are multiplied by LEASE_MARGIN."""
    # A lease from before `raft.election_timeout` was lowered may still run.
    timeout = max(state.settings.election_timeout, view.lease_timeout)
    settings = msgspec.structs.replace(state.settings, election_timeout=timeout)
    down = view.report(state, state.previous_primary)
    if down and down.epoch == state.epoch and down.mysql and down.mysql.state is MySQLState.DOWN:
        return True  # its controller knows the new epoch and will not enable writes again
    stopped = [view.members[m].fenced_seconds for m in view.fenced(state, state.voting_members)]
    if min(stopped, default=float("inf")) < LEASE_MARGIN * 2 * settings.lease_ttl:
        return False
    return view.version_seconds >= LEASE_MARGIN * (2 * settings.lease_ttl + settings.election_timeout)


def _ineligible(
    state: ClusterState, view: ClusterView, member: str, report: MemberReport, required: GTIDSet
) -> Refusal | None:
    if refusal := refuse_promotion(state, report, Use.FAILOVER, accepts_loss=view.accepts_loss):
        return refusal
    if not state.required_gtids <= report.holds:
        return Refusal(
            Reason.LACKS_REQUIRED,
            f"{member} lacks {(state.required_gtids - report.holds).count()} transactions that the cluster must keep",
            member,
        )
    missing = required - report.holds
    if missing:
        return Refusal(
            Reason.MISSING_TRANSACTIONS,
            f"{member} lacks {missing.count()} transactions that another member has",
            member,
        )
    if not report.holds <= _executed(report) and (forgotten := why_forgotten(state, (report,))):
        return forgotten[0]  # its relay log may be torn
    if view.up(state, member) is None:
        return Refusal(Reason.NOT_REPORTING, f"{member} does not answer any more", member)
    if cannot_apply(report):
        return Refusal(
            Reason.APPLIER_STOPPED, f"an error stopped the applier of {member}: see docs/operate/recovery.md", member
        )
    return None


def _preference(state: ClusterState, view: ClusterView, member: str) -> tuple[object, ...]:
    """Sort key for candidates with equal data. The lowest key wins.

    The requested target wins. Next, avoid a member that will not stay, and then the failed primary.
    During an upgrade, the oldest series of MySQL is next: all others can follow it.
    Then avoid a slow member, and take the one that is ready first. Last, zone and priority decide, and the name."""
    return (
        member != state.target,
        _is_avoided(state, member),
        member == state.previous_primary,
        view.series(member),
        is_slow(state, view, member),
        _behind(view, member),
        rank(state, member),
        member,
    )


def _behind(view: ClusterView, member: str) -> int:
    """Return how many transactions the member has yet to apply, 0 if it keeps up with what it receives."""
    seen = view.members[member].report.observation
    if seen is None or (seen.apply_lag_seconds is not None and seen.apply_lag_seconds < CAUGHT_UP_SECONDS):
        return 0
    return seen.backlog.count()


def _until_lease_ends(state: ClusterState) -> Refusal:
    how = "may commit with an outsider's acknowledgement" if state.required_acks else "can commit without replicas"
    why = f"{state.previous_primary} {how}, so failover waits until its lease ends"
    return Refusal(Reason.LEASE_NOT_EXPIRED, why, state.previous_primary)


def _unfenced(state: ClusterState, view: ClusterView, fenced: dict[str, MemberReport]) -> list[Refusal]:
    fenced = {m: report for m, report in fenced.items() if m not in state.passive}
    count = len(_testifying(state, fenced))
    if count >= state.fence_quorum() and (state.required_acks == 0 or _outsiders_may_ack(state, view)):
        return [_until_lease_ends(state)]
    refusals = [Refusal(Reason.TOO_FEW_FENCED, f"too few members are fenced for a safe promotion: {count} so far")]
    if forgotten := why_forgotten(state, fenced.values()):
        accept = Refusal(Reason.WOULD_LOSE_WRITES, Advice("to accept that writes may be lost, run ", FLAG))
        is_enough = len(fenced) >= state.fence_quorum() and view.waited_seconds >= SUCCESSOR_SECONDS
        refusals += [*forgotten, *([would_lose(state, view, fenced.values()) or accept] if is_enough else [])]
    for m in state.sync_set:
        if m in fenced or m in state.passive:
            continue
        if view.up(state, m) is None:
            refusals.append(view.why_not_up(state, m))
        else:
            refusals.append(Refusal(Reason.NOT_FENCED, f"{m} is not fenced yet", m))
    return refusals
