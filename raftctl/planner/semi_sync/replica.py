"""Decide what the controller of a replica does with its mysqld."""

from __future__ import annotations

import msgspec

from raftctl.advice import Advice, Command
from raftctl.cluster.commands import Cause
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.settings.durability import acknowledges_ahead
from raftctl.cluster.state import ClusterState, MemberRole, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.plans import Data, LocalContext, LocalPlan, Suitability
from raftctl.planner.semi_sync.forgetting import (
    catch_up,
    keep_syncing,
    replace_relay_log,
    secure_for_change,
    sync_for_good,
)
from raftctl.planner.semi_sync.housekeeping import (
    check_accounts,
    compare_with,
    free_applier,
    keep_accounts,
    keep_next_start,
    keep_settings,
)
from raftctl.planner.semi_sync.recovery import plan_fetch
from raftctl.reports.observation import DIVERGED, Channel, MySQLObservation, ReceiverState

# The source could not read its binary logs for this replica (ER_SOURCE_FATAL_ERROR_READING_BINLOG since 8.0.26).
READING_ERRORS = frozenset({1236, 13114})
INCOMPLETE = "its data are incomplete, after an unfinished CLONE or a power cut in a catch-up"
GIVEN_UP = "it has writes whose loss a person has accepted"
UNREADABLE = "its relay log cannot be read"
_DISCARD = LocalPlan((do.DiscardRelayLog(),), note="discards its relay log")


def plan_standby(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """Return the actions for a replica while there is no primary.

    In a failover it stops receiving, so that it cannot acknowledge (rule R3). In a switchover it keeps receiving."""
    if seen.accepts_writes:
        return LocalPlan((do.Fence("writable without being the primary"),), note="is being fenced")
    if state.phase is Phase.SWITCHOVER:
        return LocalPlan(secure_for_change(state, me, seen, context), note=f"waits for {state.target} to take over")
    if context.last_writes_from and (fetching := _fetch_last_writes(state, seen, context)):
        return fetching
    if fetching := plan_fetch(state, me, seen, context):
        return fetching
    actions: tuple[do.Action, ...] = ()
    if seen.receiver_runs or context.proofs.stopped_epoch != state.epoch:
        actions += (do.StopReceiver(),)
    if _can_apply(seen.channel, context) and not _may_stay_behind(state, me, seen.channel):
        actions += (do.StartApplier(),)
    if context.log_to_fetch and seen.backlog:  # it can fetch only when that is applied
        actions += free_applier(context)
    return LocalPlan(actions + secure_for_change(state, me, seen, context), note=f"fenced for epoch {state.epoch}")


def _fetch_last_writes(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> LocalPlan | None:
    """Plan to follow the member that alone has the last writes. Return None to be fenced for now."""
    source, channel = context.last_writes_from, seen.channel
    note = f"gets the last writes from {source}, which lacks rows and cannot be promoted"
    if channel is None or not context.authority.is_confirmed or context.proofs.stopped_epoch != state.epoch:
        return None
    if seen.receiver_runs:
        works = channel.source == state.members[source].mysql and not channel.receiver_error_code
        return LocalPlan(note=note) if works else None
    if seen.backlog:  # a change of the source could discard it (rule R5)
        return None
    return LocalPlan((do.PointTo(source), do.StartReceiver(), do.StartApplier()), note=note)


def _can_apply(channel: Channel | None, context: LocalContext) -> bool:
    """Whether to start the applier.

    If the applier stopped with an error, the cause may be temporary, such as a lock or a full disk.
    A retry is safe, because MySQL skips the GTIDs that it has already applied."""
    if channel is None or channel.applier_running:
        return False
    return channel.applier_error_code == 0 or (context.due.applier_retry and channel.applier_error_code not in DIVERGED)


def _was_stopped(channel: Channel | None) -> bool:
    """Whether somebody has stopped the applier.

    A mysqld that has not heard from its source has just started, and nobody has stopped anything there."""
    if channel is None or channel.applier_running or channel.applier_error_code:
        return False
    return channel.receiver is not ReceiverState.OFF or channel.heard_seconds is not None


def _is_left_alone(state: ClusterState, me: str, channel: Channel | None) -> bool:
    return me in state.drains and _was_stopped(channel)


def _may_stay_behind(state: ClusterState, me: str, channel: Channel | None) -> bool:
    """Whether a stopped applier stays so even in a change of primary. No write ever waits for an async member."""
    return _is_left_alone(state, me, channel) and me not in state.data_members


def plan_replica(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    if seen.writable or seen.semi_sync.wait_sessions:
        return LocalPlan((do.Fence(f"{state.primary} is the primary"),), note="is being fenced")
    if not seen.is_read_only:
        return _become_read_only(state, seen, context)
    if seen.semi_sync.source_enabled:
        return LocalPlan((do.SourceOff(),), note="stops waiting for acknowledgements")
    if kept := keep_settings(seen):
        return LocalPlan(kept)
    if not context.authority.is_confirmed:
        return LocalPlan(note="waits for the controllers' quorum")
    acknowledging = _should_acknowledge(state, me, context)
    if context.suitability is Suitability.TWIN:
        # Its source would end the other member's connection, or it would skip transactions.
        return LocalPlan((do.StopReceiver(),) if seen.receiver_runs else (), note="does not replicate: it is unfit")
    is_sound = not (context.data is Data.INCOMPLETE or (context.lost and has_lost_its_data(state, me, seen)))
    if (context.forgot or context.torn) and is_sound and (replacing := replace_relay_log(state, me, seen, context)):
        return replacing
    if seen.semi_sync.replica_enabled != acknowledging or (seen.relay_log_synced and not acknowledging):
        plan = LocalPlan((do.SetAcknowledging(on=acknowledging),), note="enables semi-sync" if acknowledging else "")
        return _or_leave(state, me, seen, plan, context)
    syncing = keep_syncing(state, me, seen, context) if acknowledging or me in state.passive else sync_for_good(context)
    if syncing and acknowledging and not seen.relay_log_synced:
        return LocalPlan(syncing)
    return _with_syncing(state, seen, context, _follow(state, me, seen, context), syncing)


def _with_syncing(
    state: ClusterState, seen: MySQLObservation, context: LocalContext, plan: LocalPlan, syncing: tuple[do.Action, ...]
) -> LocalPlan:
    """Add the actions for the relay log and its marks (rule R13) to the `plan` of a replica that goes on receiving."""
    if seen.channel is None or seen.channel.receiver is not ReceiverState.ON or do.StopReceiver() in plan.actions:
        return plan  # what only makes it faster waits until it receives
    # The removal of the mark comes last, because a relay log that cannot be synced must not block its own repair.
    first, last = ((), syncing) if do.SyncRelayLog(each_event=True) in syncing else (syncing, ())
    return msgspec.structs.replace(plan, actions=first + catch_up(state, seen, context) + plan.actions + last)


def _should_acknowledge(state: ClusterState, me: str, context: LocalContext) -> bool:
    """The log decides who may (rule R6). An unfit member does not wait for the log."""
    uses_semi_sync = state.source_acks > 0 or acknowledges_ahead(state, has_flusher=context.flusher)
    return me in state.acknowledgers and uses_semi_sync and context.suitability is Suitability.FIT


def _become_read_only(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    # A long statement of the applier also blocks SET super_read_only. Do not fence then: that would kill mysqld,
    # and the statement would start again after the restart.
    is_applying = not (seen.gtid_received | seen.gtid_owned) <= seen.gtid_executed
    may_wait = context.was_super_read_only or not context.held_up or is_applying
    if seen.read_only and not seen.semi_sync.source_enabled and may_wait:
        # read_only still keeps applications from writing. Account changes turn super_read_only off for a moment,
        # and a fence would disconnect all clients.
        on = do.KeepSettings(("super_read_only = 0",), changed=("super_read_only",))
        actions = () if context.was_super_read_only else (*free_applier(context), on)
        return LocalPlan(actions, note="becomes read-only")
    return LocalPlan((do.Fence(f"{state.primary} is the primary"),), note="becomes read-only")


def _follow(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """Plan to replicate from the right source, after a rebuild if that is needed."""
    if why := _why_data_are_unusable(state, me, seen, context):
        return _stop_and_rebuild(state, me, seen, why)  # the leader drops it from the sync set once it stops receiving
    if context.data is Data.UNVERIFIED:
        return LocalPlan(note="checks the cloned data")
    if state.rebuilds.get(me) == seen.server_uuid and me not in state.sync_set:
        return _stop_and_rebuild(state, me, seen, "requested")
    if why := _why_replication_cannot_repair(state, me, seen, context):
        return _stop_and_rebuild(state, me, seen, why)
    if why := _why_writes_need_its_rebuild(state, me, seen, context):
        return _stop_and_rebuild(state, me, seen, why)
    if discarding := _discard_unreadable(state, me, seen, context):
        return discarding
    # A member outside the sync set may have followed this primary in an earlier epoch, and may have transactions that
    # were later removed from the primary. So it first compares its GTIDs with the primary's.
    compared = me in state.sync_set or _is_compared(state, me, seen, context)
    if not points_to(state, me, seen.channel) or not compared:
        return _or_leave(state, me, seen, _repoint(state, me, seen, context), context)
    if not context.password_in_use:
        return _change_login(state, me, seen, context)
    if seen.uses_flusher != context.flusher and (changing := _change_way(state, me, seen, context)):
        return _or_leave(state, me, seen, changing, context)
    return _or_leave(state, me, seen, _receive(state, me, seen, context), context)


def _why_data_are_unusable(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> str:
    """Return "" unless the data are incomplete, older than the cluster knows them, or gone. A new member has none."""
    if context.data is Data.INCOMPLETE:
        return INCOMPLETE
    is_new = me in state.joining and me not in state.sync_set
    is_lost = _was_reset(state, seen) if context.forgot and not context.lost else has_lost_its_data(state, me, seen)
    if is_new or not is_lost:
        return ""
    return "its data were reset to an older state" if state.required_gtids & seen.gtid_executed else "its data are gone"


def _why_replication_cannot_repair(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> str:
    """Return "" unless the member has lost or kept transactions in a way that only a rebuild mends (rule R16)."""
    lost_writes = state.failover_cause == Cause.WRITES_LOST and state.previous_primary == me
    if lost_writes and me not in state.sync_set and not state.required_gtids <= seen.gtid_executed:
        # This member may have received the lost GTIDs before it became the primary. MySQL would not send them again.
        return "it has lost writes"
    if context.lost.restrict(seen.server_uuid):
        return "it has lost transactions that it wrote as primary"
    if context.has_given_up and me not in state.sync_set:
        return GIVEN_UP
    if any(lost.first == 1 for lost in context.lost.intervals()):
        # Older data lack only the last transactions. Here the rows may still exist, and must not be applied twice.
        return "its GTIDs were reset"
    if context.has_passed_backlog and not context.disk_stalled:  # MySQL does not send again what it has received
        return "its GTIDs were reset"
    return ""


def _why_writes_need_its_rebuild(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> str:
    """Return "" unless writes need this replica, and its own rows keep it out of the sync set.

    A witness stands in for it only until its log is full."""
    if me in state.sync_set or not state.is_short_of_replicas():
        return ""
    if context.rebuildable and not context.errant:
        return "a filter has dropped rows, and writes need this replica"
    if _is_blocked_by_errant(seen, context):
        return "its errant transactions stop replication, and writes need it"
    return ""


def _is_blocked_by_errant(seen: MySQLObservation, context: LocalContext) -> bool:
    has_diverged = seen.channel is not None and seen.channel.applier_error_code in DIVERGED
    return has_diverged and bool(context.errant & seen.gtid_executed)


def _discard_unreadable(
    state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext
) -> LocalPlan | None:
    """Plan to discard a relay log that MySQL cannot read. A member of the sync set must first leave it.

    Its received GTIDs do not show what would be lost: MySQL finds them by reading the relay log."""
    channel = seen.channel
    if channel is None or channel.applier_running:
        return None
    if me not in state.sync_set and (channel.is_torn or _cannot_start(seen, context)):
        step = do.DiscardRelayLog() if channel.receiver is ReceiverState.OFF else do.StopReceiver()
        return LocalPlan((step,), note=UNREADABLE)
    if not channel.is_torn or (not points_to(state, me, channel) and seen.gtid_received <= seen.gtid_executed):
        return None  # a change of the source discards it
    stop = () if channel.receiver is ReceiverState.OFF else (do.StopReceiver(),)
    return LocalPlan(stop, note=f"must leave the sync set: {UNREADABLE}", needs_rebuild=UNREADABLE)


def _cannot_start(seen: MySQLObservation, context: LocalContext) -> bool:
    """If the index of the relay logs is wrong, START REPLICA itself fails, and the applier shows no error."""
    return context.proofs.start_failed and not (seen.channel and seen.channel.applier_error_code)


def _or_leave(
    state: ClusterState, me: str, seen: MySQLObservation, plan: LocalPlan, context: LocalContext
) -> LocalPlan:
    """If replication cannot start, try again, but tell the leader not to wait for this member for ever."""
    must_leave = _cannot_start(seen, context) and me in state.sync_set and not plan.needs_rebuild
    return msgspec.structs.replace(plan, needs_rebuild="replication cannot start") if must_leave else plan


def _is_compared(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> bool:
    """A replica with a backlog keeps its channel while it compares, so an answer alone proves nothing."""
    if (held := context.proofs.primary_executed) is None:
        return False
    return context.proofs.receiver_epoch == state.epoch or _mend(state, me, seen, context, held) is None


def _change_login(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """Give the receiver another password or address. A replica that lags must go on acknowledging meanwhile."""
    assert seen.channel is not None
    if me not in state.locked and _is_left_alone(state, me, seen.channel):
        return _receive(state, me, seen, context)
    is_delaying = seen.by_hand.delay_seconds and seen.channel.applier_running
    if me in state.locked or (seen.gtid_received <= seen.gtid_executed and not is_delaying):
        return _repoint(state, me, seen, context)
    if not seen.channel.applier_running:
        return _receive(state, me, seen, context)
    source = state.source_of(me)
    return LocalPlan((do.PointTo(source, keeps_relay_log=True), do.StartReceiver()), note=f"follows {source}")


def _change_way(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan | None:
    """Plan to enter or leave the flusher. Return None while MySQL would discard a backlog (rule R5).

    The source stays, so nothing is compared: the primary's controller may be away while writes go on (rule R14)."""
    assert seen.channel is not None
    if me in state.locked:
        return _repoint(state, me, seen, context)
    if not seen.channel.applier_running and seen.backlog:
        return None
    note = f"connects {'through the flusher' if context.flusher else 'directly'}"
    if not seen.channel.applier_running and seen.receiver_runs:
        return LocalPlan((do.StopReceiver(),), note=note)  # until then, a backlog can still arrive
    change = do.PointTo(state.source_of(me), keeps_relay_log=seen.channel.applier_running)
    return LocalPlan((change, do.StartReceiver()), note=note)


def has_lost_its_data(state: ClusterState, me: str, seen: MySQLObservation) -> bool:
    """Whether this server was reinstalled, reset, or restored from older data.

    The cluster records which GTIDs the server must have. The check looks whether any of them are missing.
    Crash recovery causes no false alarm, because it removes only unacknowledged transactions (rule R9).
    A rebuild causes none either, because the server leaves the sync set first."""
    if not state.primary and state.previous_primary == me:
        return not state.required_gtids <= seen.holds
    return state.lost_data(me, seen.holds) or _was_reset(state, seen)


def _was_reset(state: ClusterState, seen: MySQLObservation) -> bool:
    """Whether somebody ran `RESET BINARY LOGS AND GTIDS` on this replica.

    A reset empties gtid_executed. Later transactions then leave a gap in it, and this function looks for such a gap."""
    executed, needed = seen.gtid_executed, state.required_gtids
    if needed and not needed & executed:
        return True
    if not state.primary:  # the next primary needs everything that was received
        needed |= seen.gtid_received
    gaps = [gap for gap in (needed - executed).intervals() if executed.has(gap.uuid, gap.last + 1, gap.tag)]
    # A gap at the start always means a reset. A gap in the middle (`1-5:9-12`) can also come from parallel replication
    # before raftctl was installed. But a running applier would then be filling one of the gaps.
    runs = seen.channel is not None and seen.channel.applier_running
    fills = not runs or any(seen.gtid_owned.has(gap.uuid, gap.first, gap.tag) for gap in gaps)
    return any(not fills or not executed.has(gap.uuid, gap.first - 1, gap.tag) for gap in gaps)


def _must_leave(why: str, *, errant: GTIDSet = GTIDSet()) -> LocalPlan:  # noqa: B008 (frozen)
    return LocalPlan(note=f"must stop acknowledging writes before its rebuild: {why}", errant=errant, needs_rebuild=why)


def _stop_and_rebuild(state: ClusterState, me: str, seen: MySQLObservation, why: str) -> LocalPlan:
    if seen.receiver_runs:
        return LocalPlan((do.StopReceiver(),), note="stops receiving transactions before the rebuild")
    return _rebuild(state, me, why)


def points_to(state: ClusterState, me: str, channel: Channel | None) -> bool:
    return channel is not None and channel.source == state.members[state.source_of(me)].mysql


def _repoint(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """Compare what this member has *received* with the primary, then change the source and keep the relay log (R5).

    An acknowledgement needs only the receiver, so the new primary does not wait for this member's backlog.

    A member of the sync set skips the comparison if it cannot be ahead of its new source. There are two such cases:
    - The member has only transactions that every primary must have (`state.required_gtids`).
    - In a switchover, the member and its new source both got all their data from the old primary."""
    channel, primary, source = seen.channel, state.primary, state.source_of(me)
    if channel is not None and channel.receiver is not ReceiverState.OFF:
        return LocalPlan((do.StopReceiver(),), note=f"leaves {channel.source}")
    if _may_stay_behind(state, me, channel) and not points_to(state, me, channel):
        return LocalPlan(note=f"its applier was stopped, so it follows {source} when the drain ends")
    is_held = bool(seen.by_hand.delay_seconds) or me in state.drains
    is_known = source != primary or seen.holds <= state.required_gtids | context.errant
    if me not in state.sync_set or me in state.locked or not is_known:
        if points_to(state, me, channel) and context.password_in_use and not (seen.backlog or is_held):
            return LocalPlan((do.ForgetSource(),), note=f"compares its transactions with {primary} again")
        if context.proofs.primary_executed is None or context.proofs.receiver_epoch == state.epoch:
            # This member may have received transactions that the primary did not have when it answered: ask again.
            return compare_with(primary)
        if mending := _mend(state, me, seen, context, context.proofs.primary_executed):
            return mending
        if me in state.locked:
            return LocalPlan(note=f"waits to be admitted by {primary}")
    if channel is None or not seen.backlog:
        # Beside an applier that catches up, each change of an account takes seconds.
        accounts = () if me in state.sync_set else keep_accounts(state, context)
        actions = (do.PointTo(source), do.StartReceiver(), *accounts, do.StartApplier())
        return LocalPlan(actions, note=f"follows {source}")
    if channel.applier_error_code:  # MySQL keeps the relay log only while the applier runs
        return _DISCARD if is_held and me not in state.sync_set else _apply_first(seen, context)
    start = () if channel.applier_running else (do.StartApplier(),)
    return LocalPlan((*start, do.PointTo(source, keeps_relay_log=True), do.StartReceiver()), note=f"follows {source}")


def _mend(
    state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext, held: GTIDSet
) -> LocalPlan | None:
    """Return what this member must do before it can follow a primary that has `held`, None if nothing."""
    # A primary that is still being promoted may not have applied everything yet. The required GTIDs include all that it
    # must have.
    known = held | state.required_gtids | state.copied_gtids | context.errant
    only_here = seen.gtid_executed - known
    has_stayed_a_replica = me in state.proven_replicas and me not in state.joining
    if only_here and only_here == only_here.restrict(seen.server_uuid) and has_stayed_a_replica:
        # Somebody wrote them here. Once that is on record, it goes on as if they were found while it replicates (R23).
        return LocalPlan(note="records its errant transactions", errant=only_here, keeps_errant=True)
    is_held = bool(seen.by_hand.delay_seconds) or me in state.drains
    if not seen.backlog <= known:
        # Outside the sync set, nobody has acknowledged these writes, and to apply them would cost a rebuild. Writes
        # that may have been acknowledged are applied, so that the rebuild saves them from the binary log.
        if me in state.sync_set or ((only_here or state.may_lack_writes) and not is_held):
            return _apply_first(seen, context)
        return _DISCARD
    if only_here:
        why = f"it has {only_here.count()} transactions that {state.primary} lacks: {only_here}"
        return _rebuild(state, me, why, errant=only_here)
    if lost := held.restrict(seen.server_uuid) - holdings(seen):
        # A replica ignores transactions that it wrote itself, so replication would never bring them back.
        return _rebuild(state, me, f"it has lost {lost.count()} transactions that it wrote as primary")
    if me in state.joining and _is_to_be_seeded(state, seen, held):
        return _rebuild(state, me, "it is new")
    # Outside the sync set, no mark tells of a power cut (rule R13). Only the applier can show that a relay log from
    # before mysqld's start is whole, and no acknowledged write may come to lie behind a tear.
    is_inherited = seen.channel is not None and seen.channel.heard_seconds is None and me not in state.sync_set
    return _apply_first(seen, context) if seen.backlog and is_inherited and not is_held else None


def _apply_first(seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    start = (do.StartApplier(),) if _can_apply(seen.channel, context) else ()
    actions = (*start, *free_applier(context), do.WaitApplied())
    return LocalPlan(actions, note="applies received transactions before it changes its source")


def _is_to_be_seeded(state: ClusterState, seen: MySQLObservation, primary_executed: GTIDSet) -> bool:
    """Whether a new member needs a CLONE: it is empty, or it lacks `state.required_gtids`.

    The primary's binary logs may not go back far enough to replicate the missing data."""
    return not state.required_gtids <= seen.holds or (not seen.gtid_executed and bool(primary_executed))


def _rebuild(state: ClusterState, me: str, why: str, *, errant: GTIDSet = GTIDSet()) -> LocalPlan:  # noqa: B008 (frozen)
    """Plan a CLONE, but wait while this member is allowed to acknowledge writes.

    Also wait while its replication account is locked."""
    if me in state.sync_set:
        return _must_leave(why, errant=errant)
    if me in state.locked:
        return LocalPlan(note=f"needs a rebuild, and waits for access to {state.primary}: {why}", errant=errant)
    return rebuild_from(state.primary, why, errant=errant)


def rebuild_from(donor: str, why: str, *, errant: GTIDSet = GTIDSet()) -> LocalPlan:  # noqa: B008 (frozen)
    return LocalPlan((do.Rebuild(donor, why),), note=f"is rebuilt: {why}", errant=errant)


def _receive(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    channel = seen.channel
    assert channel is not None
    actions: list[do.Action] = []
    if channel.receiver is not ReceiverState.OFF and me in state.locked and me not in state.sync_set:
        actions.append(do.StopReceiver())  # the leader admits a locked-out member only if its receiver is stopped
    if channel.receiver is ReceiverState.OFF:
        if why := _why_never_served(state, me, channel):
            return _plan_unserved(state, me, context, why)
        if me in state.locked:
            return LocalPlan(note=f"waits to be admitted by {state.primary}")
        actions.append(do.StartReceiver())
    if state.paused is not None and _was_stopped(channel) and do.StopReceiver() not in actions:
        return LocalPlan(tuple(actions), note=Advice("its applier was stopped, and stays so until ", Command("resume")))
    note = channel.receiver_error or channel.applier_error
    is_data = state.members[me].role is MemberRole.DATA and me not in state.retiring
    if _is_left_alone(state, me, channel):
        note = note or "its applier was stopped, and stays so until the drain ends"
    elif seen.by_hand.delay_seconds and is_data and channel.receiver is not ReceiverState.OFF and not actions:
        actions.append(do.ClearDelay(seen.by_hand.delay_seconds))
    elif _can_apply(channel, context):
        actions.append(do.StartApplier())
    if seen.offline_mode:
        actions.append(do.DisableOfflineMode())
    # While the applier is held up, an account change would leave super_read_only off until its statement ends.
    if not (context.held_up or _is_about_to_receive(channel)):
        actions += keep_accounts(state, context)
    actions += check_accounts(state, context) + keep_next_start(seen)
    return LocalPlan(tuple(actions), note=note)


def _plan_unserved(state: ClusterState, me: str, context: LocalContext, why: str) -> LocalPlan:
    """Plan the rebuild of a replica that the primary's binary logs cannot serve."""
    if me not in state.sync_set:
        return _rebuild(state, me, why)
    # The error may be from an earlier epoch of this primary, so retry once. Repeated tries would make the
    # leader believe that this member receives again.
    tried = me in state.locked or context.proofs.receiver_epoch == state.epoch
    return msgspec.structs.replace(_must_leave(why), actions=() if tried else (do.StartReceiver(),))


def _is_about_to_receive(channel: Channel) -> bool:
    """No probe runs during an action. A slow one that began now would get a working replica locked out."""
    return channel.receiver is ReceiverState.CONNECTING and not channel.receiver_error


def _why_never_served(state: ClusterState, me: str, channel: Channel) -> str:
    """Return why this replica can never replicate from the primary, or "" if it can.

    The error code alone is not enough, because MySQL uses the same code for temporary problems."""
    if channel.receiver_error_code in READING_ERRORS:
        if "purged" in channel.receiver_error:
            return f"{state.primary} has purged binary logs that {me} needs"
        if "has more GTIDs" in channel.receiver_error:
            return f"{me} has transactions that {state.primary} lost"
    return ""


def holdings(seen: MySQLObservation) -> GTIDSet:
    """Return the transactions that this mysqld has executed, received, or written to its binary log.

    This includes its own commits that wait for an acknowledgement (gtid_owned): replicas may have applied them already.
    It excludes other servers' GTIDs in gtid_owned: the applier may have received only a part of such a transaction.
    But those of an outside source are in gtid_owned only while they commit."""
    follows_source = seen.sources and seen.channel is None
    return (seen.gtid_owned if follows_source else seen.gtid_owned.restrict(seen.server_uuid)) | seen.holds
