"""Unplanned failover (rules R3, R4, R7).

Is the primary lost, can a failover succeed, and which member is promoted?"""

from __future__ import annotations

from functools import reduce

import msgspec

from raftctl.cluster.commands import BeginFailover, Cause, Promote, Proof
from raftctl.cluster.durability import wanted_acks
from raftctl.cluster.facts import MemberReport, MySQLState
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.observation import Channel, ReceiverState
from raftctl.cluster.semi_sync import previous_primary_proves
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.forced import choose_data
from raftctl.planner.refusal import Reason, Refusal, paused_text
from raftctl.planner.semi_sync.lost_writes import lost_writes
from raftctl.planner.semi_sync.replica import DIVERGED
from raftctl.planner.semi_sync.sync_set import GRACE_SECONDS
from raftctl.planner.view import ClusterView, disk_stall

MORE_REPORTERS_SECONDS = 1.0  # the longest wait for more fenced members, once a promotion is safe
LEASE_MARGIN = 1.25  # after this many times `lease_ttl`, the watchdog has fenced mysqld or the controller is back
APPLY_SECONDS = 5.0  # a new primary that takes longer to apply what it received may be replaced
RESTART_SECONDS = 30.0  # a mysqld that crashed or is restarted usually answers again within this time
HUNG_UP_SECONDS = 0.3  # after a network error, controllers reconnect within this time
TOGETHER_SECONDS = 2.5  # mysqld and its controller may end at slightly different times
# A mysqld counts as frozen if it neither answers nor sends heartbeats for this fraction of the election timeout.
# By default, a controller reports every quarter of that timeout, so the third report exceeds this limit.
UNANSWERED_TIMEOUTS = 0.72
UNANSWERED_SECONDS_MIN = 0.25  # the minimum with a short election timeout, because mysqld may only be busy


class Diagnosis(msgspec.Struct, frozen=True):
    cause: Cause
    why: str


def diagnose(state: ClusterState, view: ClusterView, member: str) -> Diagnosis | None:
    """Return why `member` counts as failed, None if it does not.

    `member` is the primary. During a switchover, it is the previous primary."""
    report = view.report(state, member)
    if report is None:
        if view.silent(state, member):
            deadline = state.settings.silence_deadline
            return Diagnosis(Cause.HOST_SILENT, f"{member}'s controller has been silent for {deadline:g} s")
        return None
    if report.mysql is None:
        return None
    if _cut_off(state, view, member):
        why = f"{member}'s controller closed its connections, and replicas cannot reach its mysqld"
        return Diagnosis(Cause.HOST_SILENT, why)
    if report.mysql.state is MySQLState.DOWN:
        return Diagnosis(Cause.MYSQLD_DEAD, f"mysqld of {member} is down")
    if fell_silent := _fell_silent(state, view, member):
        return fell_silent
    if report.mysql.state is MySQLState.UNRESPONSIVE:
        return Diagnosis(Cause.MYSQLD_UNRESPONSIVE, f"mysqld of {member} does not answer")
    if waits := disk_stall(report):
        return Diagnosis(Cause.MYSQLD_UNRESPONSIVE, waits)
    if refused := _refused(state, view, member):
        why = f"max_connections of {member} is used up: {', '.join(refused)} cannot log in, and commits wait"
        return Diagnosis(Cause.MYSQLD_UNRESPONSIVE, why)
    up = {m: answer for m in state.sync_set if (answer := view.up(state, m))}
    if report.version == state.version and (lost := lost_writes(state, up, member)):
        return Diagnosis(Cause.WRITES_LOST, f"{member} has lost {lost.count()} transactions that replicas have")
    return None


def _refused(state: ClusterState, view: ClusterView, member: str) -> list[str]:
    """Return the replicas that cannot log in to the primary because of `max_connections`.

    This is a deadlock: commits wait for these replicas, and each waiting commit keeps its connection.
    The caller ends the deadlock with a failover."""
    channels = {m: _channel_from(state, view, m, source=member) for m in state.sync_set if m != member}
    refused = [m for m, channel in channels.items() if channel and channel.finds_no_connection]
    lasts = min([view.waited_seconds, *(view.members[m].receiving_age for m in refused)]) >= GRACE_SECONDS
    if not state.required_acks or not lasts or len(refused) < max(state.fence_quorum(), 1):
        return []
    automatic = state.is_failover_automatic and not infeasible(state, view)
    # The policy `available` can also end the deadlock without a failover: commits stop waiting for these replicas.
    return refused if automatic or state.settings.durability_policy == "strict" else []


def _cut_off(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether the primary `member` is certainly unreachable, so a failover need not wait.

    A restart of its controller alone must not cause a failover. So two things must happen at the same time:
    - The primary's controller closes its connection to the Raft leader.
    - Enough replicas for a failover lose their connection to the primary, and do not reconnect.

    Return False if the leader's own machine was recently frozen, because that also closes connections."""
    away = view.members[member].hung_up_seconds
    if away is None or away < HUNG_UP_SECONDS or view.listening_seconds < state.settings.silence_deadline:
        return False
    told = [m for m in state.sync_set if m != member and m in view.members and view.members[m].age < away]
    channels = {m: channel for m in told if (channel := _channel_from(state, view, m, source=member))}
    lost = [m for m, channel in channels.items() if _lost_since(channel, view.members[m].age, away)]
    receiving = any(channel.receiver is ReceiverState.ON for channel in channels.values())
    return len(lost) >= max(state.fence_quorum(), 1) and not receiving


def _fell_silent(state: ClusterState, view: ClusterView, member: str) -> Diagnosis | None:
    """Detect a silent primary before the normal timeout, if two signals agree.

    Signal 1: the primary's controller is silent, or gets no answer from mysqld. Signal 2: enough replicas get no more
    heartbeats from that mysqld. One signal alone may only mean a restarting controller or a slow answer.

    A short pause of the primary gives both signals too, and causes a needless failover. So this check fires at most
    once per `failover.cooldown`. It never fires with `durability: async`, where a failover can lose writes."""
    seen, settings = view.members[member], state.settings
    silence, unanswered = min(seen.age, view.listening_seconds), seen.report.unanswered_seconds
    if silence >= settings.election_timeout:
        why = f"{member}'s controller and mysqld have been silent for {settings.election_timeout:g} s"
        found, since = Diagnosis(Cause.HOST_SILENT, why), silence
    elif unanswered >= max(UNANSWERED_TIMEOUTS * settings.election_timeout, UNANSWERED_SECONDS_MIN):
        why = f"mysqld of {member} has answered neither its controller nor its replicas for {unanswered:.1f} s"
        found, since = Diagnosis(Cause.MYSQLD_UNRESPONSIVE, why), unanswered
    else:
        return None
    was_silent = state.failover_cause in (Cause.HOST_SILENT, Cause.MYSQLD_UNRESPONSIVE)
    if state.is_async or (was_silent and view.failover_seconds < settings.failover_cooldown):
        return None
    replicas = [m for m in state.sync_set if m != member and _speaks(state, view, m)]
    channels = [channel for m in replicas if (channel := _channel_from(state, view, m, source=member))]
    lost = [channel for channel in channels if _is_deaf(channel, settings.deaf_seconds, since + TOGETHER_SECONDS)]
    heard = any(channel.hears(settings.deaf_seconds) for channel in channels)
    return found if len(lost) >= max(state.fence_quorum(), 1) and not heard else None


def _is_deaf(channel: Channel, shortest: float, longest: float) -> bool:
    """Whether a replica last heard its source between `shortest` and `longest` seconds ago.

    A replica that is still connecting does not count, because its source may just have restarted."""
    heard, lost = channel.heard_seconds, channel.receiver is ReceiverState.ON or channel.cannot_connect
    return lost and heard is not None and shortest <= heard < longest


def _speaks(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether the member's last report is younger than one election timeout."""
    return member in view.members and view.members[member].age < state.settings.election_timeout


def _lost_since(channel: Channel, age: float, away: float) -> bool:
    """Whether a replica lost its source and cannot reconnect.

    Only a loss at about the time when the source's controller disconnected, or later, counts.
    The replica's report is `age` seconds old. The controller disconnected `away` seconds ago."""
    heard = channel.heard_seconds
    return channel.cannot_connect and heard is not None and heard + age < away + TOGETHER_SECONDS


def _channel_from(state: ClusterState, view: ClusterView, member: str, *, source: str) -> Channel | None:
    """Return the member's channel if its mysqld answers and replicates from `source`."""
    report = view.up(state, member)
    observation = report.mysql.observation if report and report.mysql else None
    channel = observation.channel if observation else None
    return channel if channel and channel.source == state.members[source].mysql else None


def consider_failover(state: ClusterState, view: ClusterView) -> BeginFailover | Refusal | None:
    """Begin a failover if the primary is lost and a replica can take over.

    None: the primary is healthy."""
    diagnosis = diagnose(state, view, state.primary)
    if diagnosis is None:
        return None
    if state.paused is not None:
        return Refusal(Reason.PAUSED, f"{diagnosis.why}; {paused_text(state.paused)}")
    if not state.settings.failover_automatic:
        return Refusal(Reason.AUTOMATIC_OFF, f"{diagnosis.why}; failover.automatic is false: run `raftctl failover`")
    held = infeasible(state, view) or _held_back(state, view, diagnosis)
    if held and held.reason is Reason.PRIMARY_ALONE and diagnosis.cause is Cause.WRITES_LOST:
        return Refusal(Reason.NO_TARGET, f"{diagnosis.why}{choose_data(state)}", state.primary)
    return held or BeginFailover(based_on=state.version, cause=diagnosis.cause, why=diagnosis.why)


def _held_back(state: ClusterState, view: ClusterView, diagnosis: Diagnosis) -> Refusal | None:
    """Return the reason to delay a failover, or None if the failover may start now.

    There are three possible reasons:
    - The primary's mysqld is dead, but a restart is probably quicker than a failover.
    - The primary's controller is silent, but mysqld still sends heartbeats and its lease has not expired.
    - mysqld still sends heartbeats, and a recent failover had the same cause (`failover.cooldown`)."""
    if diagnosis.cause is Cause.MYSQLD_DEAD:
        return _await_restart(state, view, diagnosis)
    witnesses = hearing(state, view)
    if diagnosis.cause is Cause.WRITES_LOST or not witnesses:
        return None
    heard = f"{diagnosis.why}, but mysqld still sends heartbeats to {', '.join(witnesses)}"
    seen = view.members.get(state.primary)
    silence = min(seen.age if seen else float("inf"), view.listening_seconds)
    if diagnosis.cause is Cause.HOST_SILENT and silence < LEASE_MARGIN * state.settings.lease_ttl:
        why = f"{heard}; failover waits until the primary's permission to accept writes has expired"
        return Refusal(Reason.STILL_HEARD, why, state.primary)
    left = state.settings.failover_cooldown - view.failover_seconds
    if state.failover_cause == diagnosis.cause.value and left > 0:
        cooldown = state.settings.failover_cooldown
        return Refusal(
            Reason.COOLDOWN,
            f"{heard}; the last failover had the same cause, so failover.cooldown ({cooldown:g} s) must pass first",
        )
    return None


def _await_restart(state: ClusterState, view: ClusterView, diagnosis: Diagnosis) -> Refusal | None:
    """Give the primary's dead mysqld time to restart if all candidates lag far behind.

    A new primary must catch up before it accepts writes. One large ALTER TABLE can delay that by 20 minutes."""
    up = {m: report for m in state.sync_set if m != state.primary and (report := view.up(state, m))}
    since = min((view.members[m].receiving_age for m in up), default=RESTART_SECONDS)
    if since >= RESTART_SECONDS or not all(map(_is_far_behind, up.values())):
        return None
    why = f"{diagnosis.why}, but replication lags on {', '.join(up)}. So raftctl waits for the primary to restart"
    return Refusal(Reason.LAGGING, why, state.primary)


def _is_far_behind(report: MemberReport) -> bool:
    seen = report.observation
    if seen is None or seen.channel is None or seen.gtid_received <= seen.gtid_executed:
        return False
    return seen.channel.applier_error_code != 0 or (seen.channel.apply_lag_seconds or 0.0) > RESTART_SECONDS


def hearing(state: ClusterState, view: ClusterView) -> list[str]:
    """Return the replicas in `sync_set` that recently got data or a heartbeat from the primary."""
    replicas = [m for m in state.sync_set if m != state.primary and _speaks(state, view, m)]
    channels = {m: _channel_from(state, view, m, source=state.primary) for m in replicas}
    return [m for m, channel in channels.items() if channel and channel.hears(state.settings.deaf_seconds)]


def reconsider_target(state: ClusterState, view: ClusterView) -> BeginFailover | None:
    """Begin a second failover if the new primary is slow to apply its relay log.

    Another replica must have applied everything already. The usual safety rules of a failover hold (R3 and R4)."""
    report = view.up(state, state.primary)
    seen = report.mysql.observation if report and report.mysql else None
    if state.phase is not Phase.PROMOTING or report is None or seen is None or report.epoch != state.epoch:
        return None
    left = (seen.gtid_received - seen.gtid_executed).count()
    if view.waited_seconds < APPLY_SECONDS or not left or seen.writable or infeasible(state, view):
        return None
    done = [m for m in state.sync_set if m != state.primary and state.required_gtids <= _executed(view.up(state, m))]
    if not done:
        return None
    why = f"{state.primary} still has {left} received transactions to apply, but {done[0]} has applied all"
    return BeginFailover(based_on=state.version, cause=Cause.PROMOTION_STUCK, why=why, target=done[0])


def _executed(report: MemberReport | None) -> GTIDSet:
    observation = report.mysql.observation if report and report.mysql else None
    return observation.gtid_executed if observation else GTIDSet()


def infeasible(state: ClusterState, view: ClusterView) -> Refusal | None:
    """Return why a failover could not succeed now, None if it could.

    Without this check, a hopeless failover would fence the replicas and interrupt writes for longer."""
    if state.required_acks == 0 and not state.is_async:
        text = f"{state.primary} accepted writes without waiting for a replica, so the replicas may lack some writes"
        return Refusal(Reason.PRIMARY_ALONE, text)
    up = [r for m in state.sync_set if m != state.primary and (r := view.up(state, m))]
    needed = state.fence_quorum()
    if not up or len(up) < needed:
        have = f"only {len(up)}" if up else "none"
        text = f"a safe failover needs {max(needed, 1)} of the semi-sync replicas, but {have} can be reached"
        return Refusal(Reason.TOO_FEW_REPLICAS, text)
    if not any(state.required_gtids <= report.on_disk for report in up):
        why = "no reachable replica has all transactions that the primary had when it was promoted"
        return Refusal(Reason.LACKS_REQUIRED, why)
    if all(map(_cannot_apply, up)):
        names = ", ".join(r.member for r in up)
        why = f"{names} cannot apply the received transactions: repair {state.primary}, or see docs/failures.md"
        return Refusal(Reason.APPLIER_STOPPED, why)
    return None


def _cannot_apply(report: MemberReport) -> bool:
    """Whether the applier has work left, but stopped with an error that no retry can fix."""
    seen = report.observation
    return bool(seen and seen.channel and seen.channel.applier_error_code in DIVERGED) and _is_far_behind(report)


# --- choosing the promotion target ------------------------------------------------------------------


def choose(state: ClusterState, view: ClusterView) -> Promote | list[Refusal]:
    """Return the command that promotes a member, or the reasons why the failover must wait.

    Consider only members that report being fenced for this failover: they accept no writes and receive no transactions.
    Even an old report is valid: the member stays fenced until a promotion, and its data stays on disk."""
    assert state.phase is Phase.FAILOVER
    fenced = {
        m: view.members[m].report
        for m in state.sync_set
        if m in view.members and view.members[m].report.fenced_epoch == state.epoch
    }
    refusals = _unfenced(state, view, fenced)
    for proof, pool in _proofs(state, view, fenced):
        target, refusals = _best(state, view, pool)
        if target:
            made = promotion(state, target=target, pool=pool, proof=proof)
            return _wait_for_more(state, view, fenced, made) or made
    return refusals


def _wait_for_more(
    state: ClusterState, view: ClusterView, fenced: dict[str, MemberReport], made: Promote
) -> list[Refusal] | None:
    """Return reasons to delay the promotion briefly, or None to promote now.

    Only replicas that are already fenced join the new sync set. With too few of them, raftctl would have to lower the
    durability. To avoid that, wait a moment for the other replicas. Also wait a moment for a requested target."""
    late = [m for m in state.sync_set if m not in fenced and m != state.previous_primary and view.up(state, m)]
    needed = made.required_acks < state.required_acks or state.target in late
    if not needed or not late or view.waited_seconds > MORE_REPORTERS_SECONDS:
        return None
    return [Refusal(Reason.NOT_FENCED, f"{m} is not fenced yet", m) for m in late]


def _best(state: ClusterState, view: ClusterView, pool: dict[str, MemberReport]) -> tuple[str, list[Refusal]]:
    """Return the best member of `pool` to promote ("" if none), and why others are unfit."""
    refusals = eligibility(state, view, pool)
    eligible = [m for m, refusal in refusals.items() if refusal is None]
    # Promote a damaged member only if no other one has everything: that is better than losing a write.
    chosen = min(eligible, key=lambda m: (bool(pool[m].damage), *_preference(state, m)), default="")
    return chosen, [r for r in refusals.values() if r]


def eligibility(state: ClusterState, view: ClusterView, pool: dict[str, MemberReport]) -> dict[str, Refusal | None]:
    """Return for each member of `pool` why it cannot be promoted, None if it can.

    The new primary must have every transaction that any member of `pool` has, except errant ones (rule R4)."""
    required = reduce(GTIDSet.__or__, (r.holds - r.errant for r in pool.values()), GTIDSet())
    return {m: _ineligible(state, view, m, report, required) for m, report in pool.items()}


def promotion(state: ClusterState, *, target: str, pool: dict[str, MemberReport], proof: Proof) -> Promote:
    """Return the command that promotes `target`, which must have every acknowledged write.

    `pool` has the candidates' reports. A candidate may have extra, unacknowledged transactions that `target` lacks.
    The command leaves such a candidate out of the new sync set."""
    certificate = pool[target].holds
    sync_set = tuple(m for m, report in pool.items() if report.holds <= certificate)
    others = ", ".join(m for m in pool if m != target)
    return Promote(
        based_on=state.version,
        target=target,
        certificate=certificate,
        sync_set=sync_set,
        required_acks=wanted_acks(state, sync_set),
        locked=tuple(m for m in state.data_members if m not in sync_set),
        proof=proof,
        reporters=tuple(pool),
        why=(f"has all transactions of {others}" if others else "the only candidate") + _caveat(state, proof),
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
    1. Enough replicas are fenced. One of them then has every acknowledged write.
    2. The previous primary is fenced, and has reported its transactions.
    3. With `durability: async`, a majority is fenced and the previous primary's lease has expired."""
    proofs = []
    replicas = {m: r for m, r in fenced.items() if m != state.previous_primary}
    if state.required_acks > 0 and len(replicas) >= max(state.fence_quorum(), 1):
        proofs.append((Proof.REPLICAS_FENCED, replicas))
    if state.previous_primary in fenced and previous_primary_proves(state):
        proofs.append((Proof.PRIMARY_FENCED, fenced))
    if state.is_async and len(fenced) >= state.fence_quorum() and lease_is_over(state, view):
        proofs.append((Proof.ASYNC_MAJORITY, fenced))
    return proofs


def lease_is_over(state: ClusterState, view: ClusterView) -> bool:
    """Whether the previous primary's permission to accept writes (its lease) has surely ended.

    Only `durability: async` needs this. After a failover begins, raftctl waits for the sum of three times:
    - One election timeout. During this time, an old leader without a majority can still grant a lease.
    - The duration of that lease.
    - One more lease duration. If the previous primary's controller restarts, writes can continue that long.
    The sum is multiplied by 1.25, because clocks may run at different speeds."""
    settings = state.settings
    down = view.report(state, state.previous_primary)
    if down and down.epoch == state.epoch and down.mysql and down.mysql.state is MySQLState.DOWN:
        return True  # its controller knows the new epoch and will not enable writes again
    return view.version_seconds >= 1.25 * (2 * settings.lease_ttl + settings.election_timeout)


def _ineligible(
    state: ClusterState, view: ClusterView, member: str, report: MemberReport, required: GTIDSet
) -> Refusal | None:
    if report.errant:
        return Refusal(Reason.ERRANT_TRANSACTIONS, f"{member} has errant transactions {report.errant}", member)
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
    if view.up(state, member) is None:
        return Refusal(Reason.NOT_REPORTING, f"{member} does not answer any more", member)
    if _cannot_apply(report):
        return Refusal(
            Reason.APPLIER_STOPPED, f"an error stopped the applier of {member}: see docs/failures.md", member
        )
    return None


def _preference(state: ClusterState, member: str) -> tuple[bool, bool, bool, int, str]:
    """Sort key for candidates with equal data. The lowest key wins.

    The requested target wins. Next, avoid a member that will be removed, rebuilt or made async. Next, avoid the failed
    primary. Then the highest priority decides, and finally the name."""
    return (
        member != state.target,
        member in (state.leaving, *state.retiring, *state.rebuilds),
        member == state.previous_primary,
        -state.members[member].priority,
        member,
    )


def _unfenced(state: ClusterState, view: ClusterView, fenced: dict[str, MemberReport]) -> list[Refusal]:
    if state.required_acks == 0 and len(fenced) >= state.fence_quorum():
        why = f"{state.previous_primary} can commit without replicas, so failover waits until its lease ends"
        return [Refusal(Reason.LEASE_NOT_EXPIRED, why, state.previous_primary)]
    refusals = [
        Refusal(Reason.TOO_FEW_FENCED, f"too few members are fenced for a safe promotion: {len(fenced)} so far")
    ]
    for m in state.sync_set:
        if m in fenced:
            continue
        if view.up(state, m) is None:
            refusals.append(view.why_not_up(state, m))
        else:
            refusals.append(Refusal(Reason.NOT_FENCED, f"{m} is not fenced yet", m))
    return refusals
