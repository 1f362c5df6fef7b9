"""Must the primary be replaced, and could a failover succeed?"""

from __future__ import annotations

from collections.abc import Mapping

from raftctl.advice import Advice, joined
from raftctl.cluster.commands import Cause
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules.losses import FLAG
from raftctl.cluster.settings.durability import can_commit
from raftctl.cluster.state import ClusterState
from raftctl.planner.disaster.forced import continue_without
from raftctl.planner.evidence import witness
from raftctl.planner.evidence.high_water import committed, would_lose
from raftctl.planner.evidence.rehearsal import can_serve
from raftctl.planner.evidence.trust import Use, refuse_promotion
from raftctl.planner.evidence.verdict import Lost, channels_from_primary, judge
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.semi_sync.forgetting import has_forgotten
from raftctl.planner.semi_sync.recovery import why_no_recovery
from raftctl.planner.semi_sync.replica import holdings
from raftctl.planner.semi_sync.sync_set import GRACE_SECONDS
from raftctl.planner.view import ClusterView, receives
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import DIVERGED

SHUT_OUT_SECONDS = GRACE_SECONDS - 1  # shorter, so that these replicas are still in the sync set
LATE_SECONDS = 2.0  # no report is so much older than another one
RESTART_SECONDS = 30.0  # a mysqld that crashed or is restarted usually answers again within this time


def diagnose(state: ClusterState, view: ClusterView, member: str) -> Lost | None:
    """Return why `member` cannot stay the primary: it is lost, shuts its replicas out, or lacks writes. Else None.

    `member` is the primary. During a switchover, it is the previous primary."""
    if isinstance(verdict := judge(state, view, member), Lost):
        return verdict
    if (report := view.report(state, member)) is None:
        return None
    if why := _shut_out(state, view, member):
        return Lost(Cause.MYSQLD_UNRESPONSIVE, why)
    up = {m: answer for m in state.sync_set if (answer := view.up(state, m))}
    if report.version == state.version and member in up and (seen := report.observation):
        lost = lost_writes(state, up, member) | (committed(state, view) - seen.gtid_executed)
        if lost := lost | _lost_to_the_log(state, view, report):
            return Lost(Cause.WRITES_LOST, f"{member} has lost {lost.count()} transactions")
    return None


def _lost_to_the_log(state: ClusterState, view: ClusterView, primary: MemberReport) -> GTIDSet:
    """Return what the witness has, and the primary no longer. The reports differ in age, so it must be read-only.

    It may have opened a moment ago. But the witness takes no stream from a primary that lacks some of its log."""
    log, seen = witness.present_log(state, view), primary.observation
    if log is None or log.is_receiving or seen is None or not seen.is_read_only:
        return GTIDSet()
    return log.logged - holdings(seen) if view.members[primary.member].closed_seconds >= LATE_SECONDS else GTIDSet()


def unattached(state: ClusterState, view: ClusterView) -> str:
    """Say why commits cannot finish, if replicas try in vain to replicate from a primary that works. Else return "".

    They hear its controller, so the network works. It may be a firewall, `max_connections` or an account."""
    replicas = [m for m in state.acknowledgers if view.up(state, m)]
    shut_out = [m for m in replicas if view.members[m].shut_out_seconds >= SHUT_OUT_SECONDS]
    if not shut_out or len(replicas) - len(shut_out) + witness.acknowledges(state, view) >= state.required_acks:
        return ""
    if state.settings.durability_policy == "available" and any(
        receives(state, view.up(state, m)) for m in state.passive
    ):
        return ""  # the obstacle is between the zones, so the next primary would meet it too. Writes go on in this zone
    channel = channels_from_primary(state, view).get(shut_out[0])
    error = f" (MySQL error {channel.receiver_error_code})" if channel and channel.receiver_error_code else ""
    error += ": max_connections is used up" if channel and channel.finds_no_connection else ""
    return f"mysqld of {state.primary} works, but {', '.join(shut_out)} cannot replicate from it{error}"


def _shut_out(state: ClusterState, view: ClusterView, member: str) -> str:
    """Like `unattached`, but only if a failover would help. Else the replicas must be able to leave the sync set."""
    if member != state.primary or not (why := unattached(state, view)):
        return ""
    replicas = [m for m in state.sync_set if m != member and view.up(state, m)]
    # A primary that gives no answer may be cut off in both directions, so do not count on its acknowledgements.
    channels = channels_from_primary(state, view).values()
    answers = any(channel.receiver_error_code and not channel.cannot_connect for channel in channels)
    commits = can_commit(state, witness.with_witnesses(state, view, replicas))
    helps = any(can_serve(state, view, m) for m in replicas) and (answers or commits)
    may_follow = state.is_failover_automatic and not infeasible(state, view)
    is_held_back = not state.is_failover_automatic and state.settings.durability_policy == "strict"
    return why if helps and (may_follow or is_held_back) else ""


def infeasible(state: ClusterState, view: ClusterView) -> Refusal | None:
    """Return why a failover could not succeed now, None if it could.

    Without this check, a hopeless failover would fence the replicas and interrupt writes for longer."""
    if state.required_acks == 0 and not state.is_async:
        text = f"{state.primary} accepted writes without waiting for a replica, so the replicas may lack some writes"
        return Refusal(Reason.PRIMARY_ALONE, text)
    up = [r for m in state.sync_set if m != state.primary and (r := view.up(state, m))]
    refusal = _too_few_to_fence(state, up) or _may_lack_writes(state, view, up) or _none_can_take_over(state, view, up)
    return why_no_recovery(state, view) if refusal and state.stand_in else refusal


def _too_few_to_fence(state: ClusterState, up: list[MemberReport]) -> Refusal | None:
    """Enough of the replicas that acknowledge must stop receiving (rule R3). `up`: the sync set's that work."""
    asked, needed = [report for report in up if report.member not in state.passive], state.fence_quorum()
    if not up or len(asked) < needed:
        have = f"only {len(asked)}" if asked else "none"
        text = f"a safe failover needs {max(needed, 1)} of the semi-sync replicas, but {have} can be reached"
        return Refusal(Reason.TOO_FEW_REPLICAS, text)
    return None


def _may_lack_writes(state: ClusterState, view: ClusterView, up: list[MemberReport]) -> Refusal | None:
    """Enough of them must still have what they acknowledged (rule R13), and what the primary committed (rule R16)."""
    # The report of a replica that still receives may be a moment too old. `choose` will have a final one.
    loss = None if any(receives(state, report) for report in up) else would_lose(state, view, up)
    forgetful = [report.member for report in up if has_forgotten(state, report)]
    trusted = [report for report in up if report.member not in (*forgetful, *state.passive)]
    if forgetful and (len(forgetful) == len(up) or len(trusted) < state.fence_quorum()):
        text = Advice(
            f"{', '.join(forgetful)} lost power or data after acknowledging writes, so only {state.primary} "
            f"surely has all of them. Start {state.primary} to lose nothing. To accept a loss, run ",
            FLAG,
        )
        text = Advice(f"{', '.join(forgetful)} lost power or data. ", loss.text) if loss else text
        return Refusal(Reason.PRIMARY_ALONE, Advice(text, continue_without(state, view, (state.primary,))))
    return loss


def _none_can_take_over(state: ClusterState, view: ClusterView, up: list[MemberReport]) -> Refusal | None:
    """The new primary must have the required transactions and trusted rows, and apply its backlog (R4, R25)."""
    if not any(state.required_gtids <= report.transactions and not report.incomplete for report in up):
        why = "no reachable replica has all transactions that the primary had when it was promoted"
        return Refusal(Reason.LACKS_REQUIRED, why)
    refusals = [one for r in up if (one := refuse_promotion(state, r, Use.FAILOVER, accepts_loss=view.accepts_loss))]
    if len(refusals) == len(up):
        first = min(refusals, key=lambda refusal: refusal.reason is not Reason.WOULD_LOSE_WRITES)
        is_errant = first.reason is Reason.ERRANT_TRANSACTIONS  # no `failover` accepts these
        way_on = continue_without(state, view, (state.primary,)) if is_errant else ""
        return Refusal(first.reason, Advice(joined("; ", (refusal.text for refusal in refusals)), way_on))
    if all(map(cannot_apply, up)):
        names = ", ".join(r.member for r in up)
        why = f"{names} cannot apply the received transactions: repair {state.primary}, or see docs/operate/recovery.md"
        return Refusal(Reason.APPLIER_STOPPED, why)
    return None


def cannot_apply(report: MemberReport) -> bool:
    """Whether the applier has work left, but stopped with an error that no retry can fix.

    At a tear it shows its error while its workers still finish the whole transactions."""
    seen = report.observation
    if seen is None or (channel := seen.channel) is None:
        return False
    return (
        channel.applier_error_code in DIVERGED or (channel.is_torn and not channel.applier_running)
    ) and is_far_behind(report)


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
            lost |= report.transactions.restrict(seen.server_uuid) - holdings(seen)
    return lost
