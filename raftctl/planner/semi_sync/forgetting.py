"""What follows if a replica has forgotten: by a loss of power (rule R13), or in any other way (rule R16).

Its relay log may then lack acknowledged writes, or be torn. So its word does not count in a failover, until it has
discarded that relay log and received from a primary all that the primary had.

A replica that has acknowledged through its flusher forgets nothing in a power cut, and its word counts. But its relay
log may end in a tear, so it too replaces that before it receives again."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.plans import CatchUp, LocalContext, LocalPlan
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.semi_sync.housekeeping import free_applier
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import Channel, MySQLObservation, ReceiverState

SWITCHOVER_SECONDS = 0.4  # a target that takes longer to apply what it received syncs it instead
FAILOVER_SECONDS = 1.0  # most failovers are over by then, and none of them waits for a sync that is not needed

# --- the leader ---------------------------------------------------------------------------------------


def has_forgotten(state: ClusterState, report: MemberReport) -> bool:
    """Whether a failover must not rely on this member.

    A primary has synced its relay log before its promotion. With `durability: async`, nothing was acknowledged."""
    is_primary = report.member == state.last_primary
    return not state.is_async and (bool(report.lost) if is_primary else report.forgot)


def why_forgotten(state: ClusterState, reports: Iterable[MemberReport]) -> list[Refusal]:
    """Return a refusal for each of these members that has forgotten."""
    names = [report.member for report in reports if has_forgotten(state, report)]
    text = "lost power or data, and may lack writes that it has acknowledged"
    return [Refusal(Reason.MISSING_TRANSACTIONS, f"{name} {text}", name) for name in names]


# --- the replica --------------------------------------------------------------------------------------


def keep_syncing(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> tuple[do.Action, ...]:
    """Return the action that makes a replica that acknowledges follow `acknowledge_from`.

    A passive one gets the mark too, so that it is not promoted with a relay log that a power cut has torn. During a
    promotion no other one gets it, because the new primary may rely on a report without the mark (rule R21)."""
    is_guard = context.catch_up in (CatchUp.GUARD, CatchUp.STAND_BY)
    is_guard = is_guard or (state.phase is Phase.PROMOTING and not context.unsynced)
    if (state.settings.acknowledge_from == "memory" and not is_guard) or me in state.passive:
        return (do.SyncRelayLog(each_event=False),) if seen.relay_log_synced or not context.unsynced else ()
    if seen.uses_flusher and context.flushed and not seen.relay_log_synced:
        return ()
    if seen.uses_flusher and context.flusher:
        return (do.SyncRelayLog(each_event=False, flushed=True),)
    return sync_for_good(context) if seen.relay_log_synced else (do.SyncRelayLog(each_event=True),)


def sync_for_good(context: LocalContext) -> tuple[do.Action, ...]:
    """Return the action after which a loss of power takes nothing from this member."""
    is_marked = context.unsynced or context.flushed
    return (do.SyncRelayLog(each_event=True),) if is_marked and not (context.forgot or context.torn) else ()


def for_relay_log(plan: LocalPlan, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """Complete any role's plan with the way of a new channel.

    Before a channel becomes direct, mysqld syncs each event, unless it is marked as acknowledging from memory."""
    relies_on_flusher = seen.semi_sync.replica_enabled and not (seen.relay_log_synced or context.unsynced)
    actions: list[do.Action] = []
    for action in plan.actions:
        if isinstance(action, do.PointTo) and context.flusher:
            actions.append(msgspec.structs.replace(action, flusher=True))
        elif isinstance(action, do.PointTo) and relies_on_flusher:
            actions += (do.SyncRelayLog(each_event=True), action)
        else:
            actions.append(action)
    return msgspec.structs.replace(plan, actions=tuple(actions))


def secure_for_change(
    state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext
) -> tuple[do.Action, ...]:
    """Return what keeps a replica's word valid if it loses power during a change of primary."""
    if state.phase is Phase.FAILOVER:
        return sync_for_good(context) if context.unsynced and context.epoch_seconds >= FAILOVER_SECONDS else ()
    if me != state.target or context.is_draining or seen.gtid_received <= seen.gtid_executed:
        return ()
    if me in state.passive:
        return (do.WaitApplied(),)
    if not (context.unsynced or seen.in_memory):
        return ()
    return sync_for_good(context) if context.epoch_seconds >= SWITCHOVER_SECONDS else (do.WaitApplied(),)


def replace_relay_log(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan | None:
    """Plan to discard a relay log that may be torn. Return None if that is done.

    It may have the last copy of a write. So the member first applies what is readable, and what is left stays until a
    primary says that it has all of it."""
    if context.proofs.relay_log_replaced:
        return None
    why = "it may end in a tear" if context.torn else "it may lack what it had received"
    channel, note = seen.channel, f"replaces its relay log, because {why}"
    if channel is not None and channel.receiver is not ReceiverState.OFF:
        return LocalPlan((do.StopReceiver(),), note=note)
    if channel is not None and _can_apply_more(seen, channel, context):
        start = () if channel.applier_running else (do.StartApplier(),)
        return LocalPlan(
            (*start, *free_applier(context), do.WaitApplied()), note=f"applies received transactions, and {note}"
        )
    held = context.proofs.primary_executed
    if held is None or context.proofs.receiver_epoch == state.epoch:
        return LocalPlan((do.AskPrimary(state.primary),), note=note)
    if me in state.sync_set and not seen.gtid_received - seen.gtid_executed <= held:
        why = f"{me} has transactions that {state.primary} lost"
        return LocalPlan(note=why, needs_rebuild=why)
    if context.torn and me in state.sync_set and (seen.backlog or not _has_loaded(channel, context)):
        return LocalPlan((do.MarkForgotten(),), note=note)  # it may have acknowledged what it cannot apply
    return LocalPlan((do.DiscardRelayLog(),), note=note)


def _has_loaded(channel: Channel | None, context: LocalContext) -> bool:
    """Whether mysqld could open its relay log. If not, it shows no backlog, whatever the files hold."""
    return channel is not None and (bool(channel.applier_error_code) or not context.proofs.start_failed)


def _can_apply_more(seen: MySQLObservation, channel: Channel, context: LocalContext) -> bool:
    left = seen.gtid_received - seen.gtid_executed
    is_untried = not (channel.applier_running or channel.applier_error_code or context.proofs.start_failed)
    if context.torn and is_untried and not left:
        return True  # only a start shows whether mysqld has loaded the relay log
    if not left or seen.by_hand.delay_seconds:
        return False
    if channel.is_torn and channel.applier_running:
        return True  # the error shows at once, but the workers still finish all that lies before the tear
    if channel.applier_error_code or context.proofs.start_failed:
        return False
    # The header of a relay log may name transactions that an earlier file has lost. The applier then idles.
    return not (context.held_up and channel.applier_running and not left & (seen.gtid_owned | seen.gtid_reserved))


def catch_up(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> tuple[do.Action, ...]:
    """Return the action that ends the forgetting, as soon as this member has all that it may have acknowledged."""
    if not ((context.forgot or context.torn) and context.proofs.relay_log_replaced):
        return ()
    if context.torn:
        return (do.CaughtUp(),)
    held = context.proofs.primary_executed
    if held is not None and held | state.required_gtids <= seen.keeps:
        return (do.CaughtUp(),)
    # Ask again now and then: the answer may name a commit that the primary has lost in a crash, unacknowledged.
    return (do.AskPrimary(state.primary),) if held is None or context.due.accounts_check else ()
