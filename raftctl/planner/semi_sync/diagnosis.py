"""Has the primary failed, and could a failover succeed? docs/understand/failures.md lists the signs."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from raftctl.cluster.accepted_loss import FLAG
from raftctl.cluster.commands import Cause
from raftctl.cluster.durability import can_commit
from raftctl.cluster.facts import MemberReport, MySQLState
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.observation import Channel, ReceiverState
from raftctl.cluster.state import ClusterState
from raftctl.planner.forced import continue_without
from raftctl.planner.high_water import committed, would_lose
from raftctl.planner.local.stalls import STALL_SECONDS
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.rehearsal import can_serve
from raftctl.planner.semi_sync.forgetting import has_forgotten
from raftctl.planner.semi_sync.replica import DIVERGED, holdings
from raftctl.planner.semi_sync.sync_set import GRACE_SECONDS
from raftctl.planner.view import ClusterView, disk_stall, receives

SHUT_OUT_SECONDS = GRACE_SECONDS - 1  # shorter, so that these replicas are still in the sync set
RESTART_SECONDS = 30.0  # a mysqld that crashed or is restarted usually answers again within this time
HUNG_UP_SECONDS = 0.3  # after a network error, controllers reconnect within this time
TOGETHER_SECONDS = 2.5  # mysqld and its controller may end at slightly different times
# A mysqld counts as frozen if it neither answers nor sends heartbeats for this fraction of the election timeout.
# By default, a controller reports every quarter of that timeout, so the third report exceeds this limit.
UNANSWERED_TIMEOUTS = 0.72
UNANSWERED_SECONDS_MIN = 0.25  # the minimum with a short election timeout, because mysqld may only be busy


class Diagnosis(msgspec.Struct, frozen=True):
    """`stalled_seconds`: how long the fault has lasted, if it may end by itself at any moment."""

    cause: Cause
    why: str
    stalled_seconds: float = float("inf")


def diagnose(state: ClusterState, view: ClusterView, member: str) -> Diagnosis | None:
    """Return why `member` counts as failed, None if it does not.

    `member` is the primary. During a switchover, it is the previous primary."""
    report = view.report(state, member)
    if report is None:
        if view.silent(state, member):
            deadline = state.settings.silence_deadline
            why = f"{member}'s controller has been silent for {deadline:g} s"
            return Diagnosis(Cause.HOST_SILENT, why, view.silence_seconds(member))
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
        return Diagnosis(Cause.MYSQLD_UNRESPONSIVE, f"mysqld of {member} does not answer", report.unanswered_seconds)
    if waits := disk_stall(report):
        return Diagnosis(Cause.MYSQLD_UNRESPONSIVE, waits, report.mysql.disk_waits_seconds)
    if (stall := report.stall) and stall.seconds >= STALL_SECONDS and not stall.is_on_purpose:
        why = f"no write has finished on {member} for {STALL_SECONDS:g} s"
        return Diagnosis(Cause.MYSQLD_UNRESPONSIVE, why, stall.seconds)
    if why := _shut_out(state, view, member):
        return Diagnosis(Cause.MYSQLD_UNRESPONSIVE, why)
    up = {m: answer for m in state.sync_set if (answer := view.up(state, m))}
    if report.version == state.version and member in up and (seen := report.observation):
        lost = lost_writes(state, up, member) | (committed(state, view) - seen.gtid_executed)
        if lost:
            return Diagnosis(Cause.WRITES_LOST, f"{member} has lost {lost.count()} transactions")
    return None


def unattached(state: ClusterState, view: ClusterView) -> str:
    """Say why commits cannot finish, if replicas try in vain to replicate from a primary that works. Else return "".

    They hear its controller, so the network works. It may be a firewall, `max_connections` or an account."""
    replicas = [m for m in state.acknowledgers if view.up(state, m)]
    shut_out = [m for m in replicas if view.members[m].shut_out_seconds >= SHUT_OUT_SECONDS]
    if not shut_out or len(replicas) - len(shut_out) >= state.required_acks:
        return ""
    if state.settings.durability_policy == "available" and any(
        receives(state, view.up(state, m)) for m in state.passive
    ):
        return ""  # the obstacle is between the zones, so the next primary would meet it too. Writes go on in this zone
    channel = _channel_from(state, view, shut_out[0], source=state.primary)
    error = f" (MySQL error {channel.receiver_error_code})" if channel and channel.receiver_error_code else ""
    error += ": max_connections is used up" if channel and channel.finds_no_connection else ""
    return f"mysqld of {state.primary} works, but {', '.join(shut_out)} cannot replicate from it{error}"


def _shut_out(state: ClusterState, view: ClusterView, member: str) -> str:
    """Like `unattached`, but only if a failover would help. Else the replicas must be able to leave the sync set."""
    if member != state.primary or not (why := unattached(state, view)):
        return ""
    replicas = [m for m in state.sync_set if m != member and view.up(state, m)]
    # A primary that gives no answer may be cut off in both directions, so do not count on its acknowledgements.
    channels = [channel for m in replicas if (channel := _channel_from(state, view, m, source=member))]
    answers = any(channel.receiver_error_code and not channel.cannot_connect for channel in channels)
    helps = any(can_serve(state, view, m) for m in replicas) and (answers or can_commit(state, replicas))
    may_follow = state.is_failover_automatic and not infeasible(state, view)
    is_held_back = not state.is_failover_automatic and state.settings.durability_policy == "strict"
    return why if helps and (may_follow or is_held_back) else ""


def _cut_off(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether the primary `member` is certainly unreachable, so a failover need not wait.

    A restart of its controller alone must not cause a failover. So two things must happen at the same time:
    - The primary's controller closes its connection to the Raft leader.
    - Enough replicas for a failover lose their connection to the primary, and do not reconnect.

    Return False if the leader's own machine was recently frozen, because that also closes connections."""
    away = view.members[member].hung_up_seconds
    if away is None or away < HUNG_UP_SECONDS or view.listening_seconds < state.settings.silence_deadline:
        return False
    told = [m for m in state.acknowledgers if m in view.members and view.members[m].age < away]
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
    silence, unanswered = view.silence_seconds(member), seen.report.unanswered_seconds
    if silence >= settings.election_timeout:
        why = f"{member}'s controller and mysqld have been silent for {settings.election_timeout:g} s"
        found = Diagnosis(Cause.HOST_SILENT, why, silence)
    elif unanswered >= max(UNANSWERED_TIMEOUTS * settings.election_timeout, UNANSWERED_SECONDS_MIN):
        why = f"mysqld of {member} has answered neither its controller nor its replicas for {unanswered:.1f} s"
        found = Diagnosis(Cause.MYSQLD_UNRESPONSIVE, why, unanswered)
    else:
        return None
    was_silent = state.failover_cause in (Cause.HOST_SILENT, Cause.MYSQLD_UNRESPONSIVE)
    if state.is_async or (was_silent and view.failover_seconds < settings.failover_cooldown):
        return None
    replicas = [m for m in state.acknowledgers if _speaks(state, view, m)]
    channels = [channel for m in replicas if (channel := _channel_from(state, view, m, source=member))]
    longest = found.stalled_seconds + TOGETHER_SECONDS
    lost = [channel for channel in channels if _is_deaf(channel, settings.deaf_seconds, longest)]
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
    observation = view.observation(state, member)
    channel = observation.channel if observation else None
    return channel if channel and channel.source == state.members[source].mysql else None


def hearing(state: ClusterState, view: ClusterView) -> list[str]:
    """Return the acknowledging replicas that recently got data or a heartbeat from the primary."""
    replicas = [m for m in state.acknowledgers if _speaks(state, view, m)]
    channels = {m: _channel_from(state, view, m, source=state.primary) for m in replicas}
    return [m for m, channel in channels.items() if channel and channel.hears(state.settings.deaf_seconds)]


def infeasible(state: ClusterState, view: ClusterView) -> Refusal | None:
    """Return why a failover could not succeed now, None if it could.

    Without this check, a hopeless failover would fence the replicas and interrupt writes for longer."""
    if state.required_acks == 0 and not state.is_async:
        text = f"{state.primary} accepted writes without waiting for a replica, so the replicas may lack some writes"
        return Refusal(Reason.PRIMARY_ALONE, text)
    up = [r for m in state.sync_set if m != state.primary and (r := view.up(state, m))]
    asked, needed = [report for report in up if report.member not in state.passive], state.fence_quorum()
    if not up or len(asked) < needed:
        have = f"only {len(asked)}" if asked else "none"
        text = f"a safe failover needs {max(needed, 1)} of the semi-sync replicas, but {have} can be reached"
        return Refusal(Reason.TOO_FEW_REPLICAS, text)
    # The report of a replica that still receives may be a moment too old. `choose` will have a final one.
    loss = None if any(receives(state, report) for report in up) else would_lose(state, view, up)
    forgetful = [report.member for report in up if has_forgotten(state, report)]
    if forgetful and (len(forgetful) == len(up) or sum(r.member not in forgetful for r in asked) < needed):
        text = (
            f"{', '.join(forgetful)} lost power or data after acknowledging writes, so only {state.primary} surely has "
            f"all of them. Start {state.primary} to lose nothing. To accept a loss, run `{FLAG}`"
        )
        text = f"{', '.join(forgetful)} lost power or data. {loss.text}" if loss else text
        return Refusal(Reason.PRIMARY_ALONE, text + continue_without(state, view, (state.primary,)))
    if loss:
        return loss
    if not any(state.required_gtids <= report.on_disk and not report.incomplete for report in up):
        why = "no reachable replica has all transactions that the primary had when it was promoted"
        return Refusal(Reason.LACKS_REQUIRED, why)
    if all(report.unfit for report in up):
        return Refusal(Reason.NO_TARGET, "; ".join(f"{report.member} is unfit: {report.unfit}" for report in up))
    if all(map(cannot_apply, up)):
        names = ", ".join(r.member for r in up)
        why = f"{names} cannot apply the received transactions: repair {state.primary}, or see docs/operate/recovery.md"
        return Refusal(Reason.APPLIER_STOPPED, why)
    return None


def cannot_apply(report: MemberReport) -> bool:
    """Whether the applier has work left, but stopped with an error that no retry can fix."""
    seen = report.observation
    channel = seen.channel if seen else None
    return bool(channel and (channel.applier_error_code in DIVERGED or channel.is_torn)) and is_far_behind(report)


def is_far_behind(report: MemberReport) -> bool:
    seen = report.observation
    if seen is None or seen.channel is None or seen.gtid_received <= seen.gtid_executed:
        return False
    return seen.channel.applier_error_code != 0 or (seen.channel.apply_lag_seconds or 0.0) > RESTART_SECONDS


def lost_writes(state: ClusterState, reports: Mapping[str, MemberReport], primary: str) -> GTIDSet:
    """Return the transactions that the primary is known to have lost.

    The primary lacks what it had (rule R16) or what the Raft log requires. Or a replica has transactions that this
    primary wrote but no longer has. `reports` come from members whose mysqlds answer.

    One cause is a power failure, if the disk confirms writes too early. Another is a restore of older data. Some
    acknowledged writes may then exist only on replicas, so never rebuild a replica from such a primary."""
    seen = reports[primary].observation if primary in reports else None
    if seen is None:
        return GTIDSet()
    holds = GTIDSet() if reports[primary].incomplete else seen.holds
    lost = (state.required_gtids - holds) | reports[primary].lost
    for member, report in reports.items():
        # A newer report alone can make a replica seem ahead. But not if the replica itself has compared its GTIDs
        # (`needs_rebuild`), and the primary is read-only.
        if member in state.sync_set and member != primary and report.needs_rebuild and not seen.writable:
            lost |= report.on_disk.restrict(seen.server_uuid) - holdings(seen)
    return lost
