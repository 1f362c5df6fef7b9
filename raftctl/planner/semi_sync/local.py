"""Decide what a controller does with its own mysqld (semi-sync).

Actions that restrict mysqld run immediately: for example, stop receiving, become read-only, or fence.
Actions that allow more wait for `context.confirmed`: become writable, start receiving, acknowledge writes.
This flag is set when a majority has confirmed that this controller's state is up to date.
Without the wait, a restarted controller could use an old state and reconnect mysqld to an old primary.
That is unsafe, because a failover may rely on this replica to stay disconnected (rule R3)."""

from __future__ import annotations

import msgspec

from raftctl.cluster.commands import Cause
from raftctl.cluster.facts import MySQLState
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.observation import Channel, MySQLObservation, ReceiverState
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.actions import (
    Action,
    AskPrimary,
    BecomeSource,
    CheckAccounts,
    DisableOfflineMode,
    EnableWrites,
    EndQueries,
    Fence,
    FlushPendingAcks,
    ForgetSource,
    FreeAccounts,
    FreeApplier,
    FreeWriters,
    KeepAccounts,
    KeepSettings,
    LockAccounts,
    PointTo,
    Rebuild,
    SetAcknowledging,
    SourceOff,
    StartApplier,
    StartReceiver,
    StopReceiver,
    StopWriting,
    WaitApplied,
)
from raftctl.planner.plans import LocalContext, LocalPlan

# The source could not read its binary logs for this replica (ER_SOURCE_FATAL_ERROR_READING_BINLOG since 8.0.26).
READING_ERRORS = frozenset({1236, 13114})
# The data do not match the transaction, so a retry cannot help: a row, table, column, user or database is missing or
# exists already; a foreign key fails; a type does not fit.
DIVERGED = frozenset({1007, 1008, 1032, 1050, 1051, 1054, 1060, 1061, 1062, 1091, 1146, 1396, 1451, 1452, 1677, 13146})
_INCOMPLETE = "a CLONE did not finish"


def decide_local(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """Return the actions for member `me`. Its mysqld answers and was just observed."""
    if state.phase is Phase.UNINITIALIZED:
        return LocalPlan(note="knows no cluster yet")
    if state.primary == me:
        return plan_primary(state, seen, context)
    if not state.primary:
        was_primary = state.previous_primary == me
        return plan_demotion(state, seen, context) if was_primary else plan_standby(state, seen, context)
    return _follow(state, me, seen, context)


# --- the primary ------------------------------------------------------------------------------------


def plan_primary(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    if not context.confirmed:
        return LocalPlan(note="waits for a lease")
    if context.incomplete or context.unverified:  # only `raftctl force-members` promotes such a member (rule R10)
        return LocalPlan(note="stays read-only: " + (_INCOMPLETE if context.incomplete else "checks the cloned data"))
    if not state.required_gtids <= seen.holds:
        return LocalPlan(note=f"lacks {(state.required_gtids - seen.holds).count()} required transactions")
    closing = _end_replication(state, seen, context)
    if not context.lease_valid:
        return closing if closing and not seen.writable else LocalPlan(note="waits for a lease")
    if closing and not seen.writable:
        return msgspec.structs.replace(closing, actions=closing.actions + _opening(state, seen, context))
    if seen.donates and context.commits_stalled and seen.semi_sync.clients < state.source_acks:
        return LocalPlan((Fence("a CLONE from this server waits for commits that no replica can acknowledge"),))
    # End the waiting commits before a locked replica is rebuilt. It may have acknowledged one just before the lock,
    # and the rebuild would erase its copy.
    if context.commits_stalled and seen.semi_sync.wait_sessions and _too_many_locked_out(state):
        return LocalPlan((Fence("too few replicas are allowed to acknowledge the waiting commits"),))
    note = "" if seen.writable or _may_open(state, seen) else "waits for replicas that can acknowledge"
    kept = check_accounts(state, context) + keep_next_start(seen) if seen.writable else ()
    opening = _opening(state, seen, context) + _flush_acks(state, seen, context)
    return LocalPlan(opening + _forget_replica_role(state, seen, context) + kept, note=note)


def _too_many_locked_out(state: ClusterState) -> bool:
    """Whether too few replicas can acknowledge commits, because some accounts are locked.

    True only with the durability policy `strict`. With the other policy, commits stop waiting for these replicas."""
    able = [m for m in state.sync_set if m not in (state.primary, *state.locked)]
    strict = state.settings.durability_policy == "strict"
    return strict and bool(set(state.locked) & set(state.sync_set)) and len(able) < state.source_acks


def _may_open(state: ClusterState, seen: MySQLObservation) -> bool:
    """Whether to allow writes: enough replicas can acknowledge them, or soon will.

    During a promotion, the replicas need not be connected yet: it is enough that they are allowed to acknowledge.

    Allowing writes too early can cause a deadlock. A write waits for a replica, and that replica may first need a CLONE
    from this server. But CLONE waits for the write to finish."""
    expected = state.phase is Phase.PROMOTING and not state.is_short_of_replicas()
    return expected or seen.semi_sync.clients >= state.source_acks


def _end_replication(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> LocalPlan | None:
    """Plan how the new primary ends replication before its first write (rule R4).

    After a failover, it stops its receiver thread and applies its relay log. After a switchover, it only applies the
    relay log. That is faster, and safe because the previous primary is read-only and has no commit in progress.
    Return None if nothing is left to do. Actions that the caller appends run only after the relay log is applied."""
    channel = seen.channel
    left = (seen.gtid_received - seen.gtid_executed).count()
    ended = channel is None or channel.receiver is ReceiverState.OFF or _source_is_quiet(state, channel)
    if channel is None or (ended and not left):
        return None
    stop: tuple[Action, ...] = () if ended else (StopReceiver(),)
    start: tuple[Action, ...] = () if channel.applier_running else (StartApplier(),)
    actions = (*stop, *start, *_free_applier(context), WaitApplied())
    return LocalPlan(actions, note=f"applies {left} received transactions" if left else "stops receiving")


def _source_is_quiet(state: ClusterState, channel: Channel) -> bool:
    """Whether `channel` points to the previous primary, and that server can no longer commit.

    During a promotion, `state.locked` contains the previous primary if that server might still commit."""
    previous = state.members.get(state.previous_primary)
    proven = state.phase is Phase.PROMOTING and state.previous_primary not in state.locked
    return proven and previous is not None and channel.source == previous.mysql


def _free_applier(context: LocalContext) -> tuple[Action, ...]:
    """End client sessions that block the applier, if it makes no progress.

    One client loses its lock or its long query. That is better than letting all writes wait for the applier."""
    return (FreeApplier(),) if context.held_up else ()


def _opening(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> tuple[Action, ...]:
    """Return the actions that enable writes.

    The order matters: turn semi-sync on and lock the accounts in `state.locked` before the first write."""
    waits = seen.semi_sync.waits_for
    fewer = f"commits waited for {waits} acknowledgements" if waits < (context.proofs.source_acks or 0) else ""
    actions: list[Action] = [*keep_settings(seen, fewer if seen.writable else "")]
    if not waits == context.proofs.source_acks == state.source_acks:
        actions.append(BecomeSource(state.source_acks))
    if context.held_up and (not seen.writable or context.proofs.locked != state.locked):
        actions.append(FreeAccounts())
    actions += _keep_accounts(state, context)
    if context.proofs.locked != state.locked:
        actions.append(LockAccounts(state.locked))
    if seen.offline_mode:
        actions.append(DisableOfflineMode())
    if (seen.read_only or seen.super_read_only) and _may_open(state, seen):
        actions.append(EnableWrites(state.source_acks))
    return tuple(actions)


def keep_settings(seen: MySQLObservation, more: str = "") -> tuple[Action, ...]:
    """Return the action that restores MySQL settings which somebody has changed.

    `more` is extra text for the entry in `raftctl history`. It does not change what the action restores."""
    found = (*seen.changed_settings, *([more] if more else []))
    changed = tuple(setting.partition(" ")[0] for setting in seen.changed_settings)
    return (KeepSettings(found, changed=changed),) if found else ()


def keep_next_start(seen: MySQLObservation) -> tuple[Action, ...]:
    """Plan to remove SET PERSIST values that would be wrong after mysqld restarts.

    Put this action last in a plan, so that its failure does not block other actions.
    It can fail because older raftctl versions did not grant raftctl's admin account the needed privilege."""
    if not seen.persisted_settings:
        return ()
    found = tuple(f"{name} was persisted" for name in seen.persisted_settings)
    return (KeepSettings(found, persisted=seen.persisted_settings),)


def _keep_accounts(state: ClusterState, context: LocalContext) -> tuple[Action, ...]:
    if context.proofs.accounts == state.accounts:
        return ()
    return (KeepAccounts(state.accounts, _with_accounts(state), state.locked),)


def check_accounts(state: ClusterState, context: LocalContext) -> tuple[Action, ...]:
    if not context.accounts_due or context.proofs.accounts != state.accounts:
        return ()
    return (CheckAccounts(_with_accounts(state)),)


def _with_accounts(state: ClusterState) -> tuple[tuple[str, str], ...]:
    return tuple((m.name, m.uid) for m in state.members.values() if m.mysql)


def _forget_replica_role(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> tuple[Action, ...]:
    """Clean up a new primary: remove its replication channel and its semi-sync replica setting.

    The cleanup keeps the disk busy and would delay the first write. So it waits until the first write is acknowledged.
    If no client writes, it runs after one second."""
    is_expected = bool(seen.semi_sync.wait_sessions) or context.just_opened
    first_write = is_expected and seen.gtid_executed <= state.required_gtids
    if state.phase is not Phase.STEADY or not seen.writable or first_write:
        return ()
    forget = (ForgetSource(),) if seen.channel is not None else ()
    return (*forget, SetAcknowledging(on=False)) if seen.semi_sync.replica_enabled else forget


def _flush_acks(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> tuple[Action, ...]:
    """Unblock writes that still wait, although enough replicas are connected.

    After a replica connects, MySQL can overlook its acknowledgements for up to a second.
    An empty transaction ends this delay, because it triggers new acknowledgements."""
    able = seen.writable and seen.semi_sync.clients >= state.source_acks
    return (FlushPendingAcks(),) if able and (context.commits_stalled or context.replica_connected) else ()


# --- a change of primary ----------------------------------------------------------------------------


def plan_demotion(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """Stop writes on the previous primary, and prove that no commit is in progress."""
    if seen.is_quiet:
        if context.proofs.stopped_epoch == state.epoch:
            return LocalPlan(note=f"fenced for epoch {state.epoch}")
        # No writes are possible until this is done, so end long queries instead of waiting for them.
        end: tuple[Action, ...] = (FreeWriters(), EndQueries()) if context.held_up else ()
        return LocalPlan((*end, StopWriting()), note=f"fenced for epoch {state.epoch}")
    if state.phase is Phase.SWITCHOVER:
        free: tuple[Action, ...] = (FreeWriters(),) if context.held_up else ()
        return LocalPlan((*_flush_acks(state, seen, context), *free, StopWriting()), note="finishes its writes")
    return LocalPlan((Fence(f"epoch {state.epoch} begins"),), note="is being fenced")


def proven_acks(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> int | None:
    """Return how many replicas must acknowledge a commit on this primary, None if unknown.

    The number applies to every transaction that starts after the observation `seen` (rule R6)."""
    waits = seen.semi_sync.waits_for
    return waits if state.primary == me and waits == context.proofs.source_acks else None


def promised_epoch(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> int:
    """Return the number of the current change of primary if this member is fenced, else 0.

    A replica is fenced when it has stopped receiving. The old primary is fenced when it has stopped writing.
    The caller must observe mysqld (`seen`) after that stop, not before."""
    if state.primary or context.proofs.stopped_epoch != state.epoch:
        return 0
    if context.incomplete or has_lost_its_data(state, me, seen):
        return 0
    if state.previous_primary == me:
        return state.epoch if seen.is_quiet else 0
    if state.phase is not Phase.FAILOVER:
        return 0
    receiving = seen.channel is not None and seen.channel.receiver is not ReceiverState.OFF
    return 0 if receiving or seen.accepts_writes else state.epoch


def plan_standby(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """Return the actions for a replica while there is no primary.

    In a failover it stops receiving, so that it cannot acknowledge (rule R3). In a switchover it keeps receiving."""
    if seen.accepts_writes:
        return LocalPlan((Fence("writable without being the primary"),), note="is being fenced")
    if state.phase is Phase.SWITCHOVER:
        return LocalPlan(note=f"waits for {state.target} to take over")
    actions: tuple[Action, ...] = ()
    receiving = seen.channel is not None and seen.channel.receiver is not ReceiverState.OFF
    if receiving or context.proofs.stopped_epoch != state.epoch:
        actions += (StopReceiver(),)
    if _can_apply(seen.channel, context):
        actions += (StartApplier(),)
    return LocalPlan(actions, note=f"fenced for epoch {state.epoch}")


def _can_apply(channel: Channel | None, context: LocalContext) -> bool:
    """Whether to start the applier.

    If the applier stopped with an error, the cause may be temporary, such as a lock or a full disk.
    A retry is safe, because MySQL skips the GTIDs that it has already applied."""
    if channel is None or channel.applier_running:
        return False
    return channel.applier_error_code == 0 or (context.retry_applier and channel.applier_error_code not in DIVERGED)


# --- a replica --------------------------------------------------------------------------------------


def _follow(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    if seen.writable or seen.semi_sync.wait_sessions:
        return LocalPlan((Fence(f"{state.primary} is the primary"),), note="is being fenced")
    if not seen.is_read_only:
        # A long statement of the applier also blocks SET super_read_only. Do not fence then: that would kill mysqld,
        # and the statement would start again after the restart.
        is_applying = not (seen.gtid_received | seen.gtid_owned) <= seen.gtid_executed
        may_wait = context.was_super_read_only or not context.held_up or is_applying
        if seen.read_only and not seen.semi_sync.source_enabled and may_wait:
            # read_only still keeps applications from writing. Account changes turn super_read_only off for a moment,
            # and a fence would disconnect all clients.
            on = KeepSettings(("super_read_only = 0",), changed=("super_read_only",))
            actions = () if context.was_super_read_only else (*_free_applier(context), on)
            return LocalPlan(actions, note="becomes read-only")
        return LocalPlan((Fence(f"{state.primary} is the primary"),), note="becomes read-only")
    if seen.semi_sync.source_enabled:
        return LocalPlan((SourceOff(),), note="stops waiting for acknowledgements")
    if kept := keep_settings(seen):
        return LocalPlan(kept)
    if not context.confirmed:
        return LocalPlan(note="waits for the controllers' quorum")
    acknowledging = me in state.sync_set and state.source_acks > 0
    if not seen.semi_sync.replica_enabled == seen.relay_log_synced == acknowledging:
        return LocalPlan((SetAcknowledging(on=acknowledging),), note="enables semi-sync" if acknowledging else "")
    is_new = me in state.joining and me not in state.sync_set
    if context.incomplete or (has_lost_its_data(state, me, seen) and not is_new):
        earlier = state.required_gtids & seen.gtid_executed
        lost = "its data were reset to an older state" if earlier else "its data are gone"
        why = _INCOMPLETE if context.incomplete else lost
        return _stop_and_rebuild(state, me, seen, why)  # the leader drops it from the sync set once it stops receiving
    if context.unverified:
        return LocalPlan(note="checks the cloned data")
    if state.rebuilds.get(me) == seen.server_uuid and me not in state.sync_set:
        return _stop_and_rebuild(state, me, seen, "requested")
    lost_writes = state.failover_cause == Cause.WRITES_LOST and state.previous_primary == me
    if lost_writes and me not in state.sync_set and not state.required_gtids <= seen.gtid_executed:
        # This member may have received the lost GTIDs before it became the primary. MySQL would not send them again.
        return _stop_and_rebuild(state, me, seen, "it has lost writes")
    # A member outside the sync set may have followed this primary in an earlier epoch, and may have transactions that
    # were later removed from the primary. So it first compares its GTIDs with the primary's.
    compared = me in state.sync_set or context.proofs.primary_executed is not None
    if not _points_to(state, me, seen.channel) or not compared or not context.password_in_use:
        return _repoint(state, me, seen, context)
    return _receive(state, me, seen, context)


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
    if seen.channel is not None and seen.channel.receiver is not ReceiverState.OFF:
        return LocalPlan((StopReceiver(),), note="stops receiving transactions before the rebuild")
    return _rebuild(state, me, why)


def _points_to(state: ClusterState, me: str, channel: Channel | None) -> bool:
    return channel is not None and channel.source == state.members[state.source_of(me)].mysql


def _repoint(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """Apply the relay log, compare GTIDs with the primary, then change the source (rule R5).

    A member of the sync set skips the comparison if it cannot be ahead of its new source. There are two such cases:
    - The member has only transactions that every primary must have (`state.required_gtids`).
    - In a switchover, the member and its new source both got all their data from the old primary."""
    channel, primary, source = seen.channel, state.primary, state.source_of(me)
    if channel is not None and channel.receiver is not ReceiverState.OFF:
        return LocalPlan((StopReceiver(),), note=f"leaves {channel.source}")
    if not seen.gtid_received <= seen.gtid_executed:
        start: tuple[Action, ...] = (StartApplier(),) if _can_apply(channel, context) else ()
        actions = (*start, *_free_applier(context), WaitApplied())
        return LocalPlan(actions, note="applies received transactions before it changes its source")
    known = state.required_gtids | context.errant
    if me in state.sync_set and me not in state.locked and (source != primary or seen.gtid_executed <= known):
        return LocalPlan((PointTo(source), StartReceiver(), StartApplier()), note=f"follows {source}")
    if _points_to(state, me, channel) and context.password_in_use:
        return LocalPlan((ForgetSource(),), note=f"compares its transactions with {primary} again")
    if context.proofs.primary_executed is None or context.proofs.receiver_epoch == state.epoch:
        # This member may have received transactions that the primary did not have when it answered: ask again.
        return LocalPlan((AskPrimary(primary),), note=f"compares its transactions with {primary}")
    # A primary that is still being promoted may not have applied everything yet. The required GTIDs include all that it
    # must have.
    only_here = seen.gtid_executed - (context.proofs.primary_executed | known)
    if only_here:
        why = f"it has {only_here.count()} transactions that {primary} lacks: {only_here}"
        return _rebuild(state, me, why, errant=only_here)
    if lost := context.proofs.primary_executed.restrict(seen.server_uuid) - holdings(seen):
        # A replica ignores transactions that it wrote itself, so replication would never bring them back.
        return _rebuild(state, me, f"it has lost {lost.count()} transactions that it wrote as primary")
    if me in state.joining and _is_to_be_seeded(state, seen, context.proofs.primary_executed):
        return _rebuild(state, me, "it is new")
    if me in state.locked:
        return LocalPlan(note=f"waits to be admitted by {primary}")
    return LocalPlan((PointTo(primary), StartReceiver(), StartApplier()), note=f"follows {primary}")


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
    return LocalPlan((Rebuild(state.primary, why),), note=f"is rebuilt: {why}", errant=errant)


def _receive(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    channel = seen.channel
    assert channel is not None
    actions: list[Action] = []
    if channel.receiver is not ReceiverState.OFF and me in state.locked and me not in state.sync_set:
        actions.append(StopReceiver())  # the leader admits a locked-out member only if its receiver is stopped
    if channel.receiver is ReceiverState.OFF:
        if why := _why_never_served(state, me, channel):
            if me not in state.sync_set:
                return _rebuild(state, me, why)
            # The error may be from an earlier epoch of this primary, so retry once. Repeated tries would make the
            # leader believe that this member receives again.
            tried = me in state.locked or context.proofs.receiver_epoch == state.epoch
            return msgspec.structs.replace(_must_leave(why), actions=() if tried else (StartReceiver(),))
        if me in state.locked:
            return LocalPlan(note=f"waits to be admitted by {state.primary}")
        actions.append(StartReceiver())
    if _can_apply(channel, context):
        actions.append(StartApplier())
    if seen.offline_mode:
        actions.append(DisableOfflineMode())
    if not context.held_up:  # an account change would leave super_read_only off until the applier's statement ends
        actions += _keep_accounts(state, context)
    actions += check_accounts(state, context) + keep_next_start(seen)
    return LocalPlan(tuple(actions), note=channel.receiver_error or channel.applier_error)


def _why_never_served(state: ClusterState, me: str, channel: Channel) -> str:
    """Return why this replica can never replicate from the primary, or "" if it can.

    The error code alone is not enough, because MySQL uses the same code for temporary problems."""
    if channel.receiver_error_code in READING_ERRORS:
        if "purged" in channel.receiver_error:
            return f"{state.primary} has purged binary logs that {me} needs"
        if "has more GTIDs" in channel.receiver_error:
            return f"{me} has transactions that {state.primary} lost"
    return ""


# --- reporting --------------------------------------------------------------------------------------


def holdings(seen: MySQLObservation) -> GTIDSet:
    """Return the transactions that this mysqld has executed, received, or written to its binary log.

    This includes its own commits that wait for an acknowledgement (gtid_owned): replicas may have applied them already.
    It excludes other servers' GTIDs in gtid_owned: the applier may have received only a part of such a transaction."""
    return seen.gtid_owned.restrict(seen.server_uuid) | seen.holds


def describe(state: ClusterState, me: str, seen: MySQLObservation) -> MySQLState:
    """Return this mysqld's state for reports and `status`."""
    if state.primary == me:
        return MySQLState.PRIMARY if seen.writable else MySQLState.JOINING
    if not state.primary or seen.offline_mode:
        replicating = state.phase is Phase.SWITCHOVER and state.previous_primary != me
        return MySQLState.REPLICA if replicating else MySQLState.FENCED
    following = _points_to(state, me, seen.channel) and seen.channel is not None
    if following and seen.channel and seen.channel.receiver is ReceiverState.ON and seen.channel.applier_running:
        return MySQLState.REPLICA
    return MySQLState.JOINING
