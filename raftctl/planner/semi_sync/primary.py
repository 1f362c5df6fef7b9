"""Decide what the controller of the primary does with its mysqld, also when it stops being the primary."""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping

import msgspec

from raftctl.cluster.settings.durability import may_lower_acks
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.local.stalls import HANGING_SECONDS
from raftctl.planner.plans import Authority, Commits, Data, LocalContext, LocalPlan
from raftctl.planner.primary.failsafe import Quorum, Terms
from raftctl.planner.semi_sync.forgetting import sync_for_good
from raftctl.planner.semi_sync.housekeeping import (
    check_accounts,
    free_applier,
    keep_accounts,
    keep_next_start,
    keep_settings,
)
from raftctl.planner.semi_sync.replica import INCOMPLETE
from raftctl.reports.observation import Channel, MySQLObservation, ReceiverState

APPLYING_SECONDS = 3.0  # a failover that takes longer may need the word of the previous primary
IGNORED_ACKS_SECONDS = 2 * HANGING_SECONDS  # a failover is quicker than a restart, so it gets its chance first


class Deadlock(enum.Enum):
    """Why a primary with a lease fences itself: nothing else would end its waiting commits. The value is for people."""

    ACKS_IGNORED = "commits hang although the replicas have them, and no failover has begun"
    CLONE_WAITS = "a CLONE from this server waits for commits that no replica can acknowledge"
    LOCKED_OUT = "too few replicas are allowed to acknowledge the waiting commits"
    ACCOUNTS_BLOCKED = "a commit on the read-only primary waits for replicas that cannot connect"


def plan_primary(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    if counting := _count_outsiders(state, seen, context):
        return counting
    if context.lost:  # rule R16
        note = f"stays read-only: it has lost {context.lost.count()} transactions"
        return LocalPlan((do.Fence("it has lost transactions"),) if seen.accepts_writes else (), note=note)
    if not context.authority.is_confirmed:
        return LocalPlan(note="waits for a lease")
    if context.data is not Data.WHOLE:  # after `raftctl force-members`, or a power cut (rules R10, R21)
        why = INCOMPLETE if context.data is Data.INCOMPLETE else "checks the cloned data"
        return LocalPlan(note=f"stays read-only: {why}")
    if not state.required_gtids <= seen.holds:  # rule R4
        return LocalPlan(note=f"lacks {(state.required_gtids - seen.holds).count()} required transactions")
    closing = None if seen.writable else _end_replication(state, seen, context)
    if context.authority is not Authority.LEASED:  # rule R7
        return closing or LocalPlan(note="waits for a lease")
    if closing:
        preparing = _requiring_acks(state, seen, context) + _preparing_accounts(state, seen, context)
        return msgspec.structs.replace(closing, actions=closing.actions + preparing + _opening(state, seen, context))
    if deadlock := _deadlock(state, seen, context):
        return LocalPlan((do.Fence(deadlock.value),))
    if _commit_blocks_accounts(seen, context):
        return LocalPlan((do.FlushPendingAcks(),), note="releases a waiting commit")
    return _serve(state, seen, context)


def _deadlock(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> Deadlock | None:
    is_stalled = context.commits is Commits.STALLED
    lacks_replicas = seen.semi_sync.clients < state.source_acks
    if _ignores_acks(context) and state.is_failover_automatic:
        return Deadlock.ACKS_IGNORED
    if seen.donates and is_stalled and lacks_replicas:
        return Deadlock.CLONE_WAITS
    # End the waiting commits before a locked replica is rebuilt. It may have acknowledged one just before the lock,
    # and the rebuild would erase its copy.
    if is_stalled and seen.semi_sync.wait_sessions and _too_many_locked_out(state, seen, context):
        return Deadlock.LOCKED_OUT
    if _commit_blocks_accounts(seen, context) and lacks_replicas:
        return Deadlock.ACCOUNTS_BLOCKED
    return None


def _commit_blocks_accounts(seen: MySQLObservation, context: LocalContext) -> bool:
    """Whether an administrator wrote during an account change. That commit blocks the changes that let replicas in."""
    return seen.read_only and context.commits is Commits.STALLED and bool(seen.semi_sync.wait_sessions)


def _serve(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """Make the primary writable, or keep it so."""
    note = "" if seen.writable or _may_open(state, seen) else "waits for replicas that can acknowledge"
    kept = check_accounts(state, context) if seen.writable or note else ()  # the replicas may lack their accounts
    kept += keep_next_start(seen) if seen.writable else ()
    actions = _requiring_acks(state, seen, context)
    # The flush also tests whether commits finish (rule R18), so a lock of accounts that keeps failing must not hide it.
    actions += _flush_acks(state, seen, context)
    actions += _preparing_accounts(state, seen, context)
    if not actions and _swaps_replica_while_commits_wait(state, seen, context):
        # While no acknowledgement arrives, MySQL needs a second to end each dump thread.
        actions = (do.FlushPendingAcks(),)
    actions += _opening(state, seen, context)
    return LocalPlan(actions + _forget_replica_role(state, seen, context) + kept, note=note)


def _swaps_replica_while_commits_wait(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> bool:
    """Whether an acknowledging replica is about to be locked out, and others can acknowledge the waiting commits."""
    locks_acknowledger = context.proofs.locked != state.locked and bool(set(state.locked) & set(state.acknowledgers))
    has_others = bool(state.acting_witness or (may_lower_acks(state) and state.unlocked_acknowledgers))
    is_swap = locks_acknowledger and has_others
    return is_swap and seen.writable and bool(seen.semi_sync.wait_sessions)


def _count_outsiders(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> LocalPlan | None:
    """Make commits wait for one more acknowledgement for each outsider, before anything else (rule R6)."""
    acks = state.source_acks + context.outside_acks
    is_short = context.outside_acks and state.source_acks <= seen.semi_sync.waits_for < acks
    return LocalPlan((do.RaiseAcks(acks),)) if is_short else None


def _ignores_acks(context: LocalContext) -> bool:
    """Whether commits have long been waiting for replicas that have received them. Only a restart of mysqld ends that.

    A wait for replicas that lack a commit is no stall (`StallJudge`)."""
    stall = context.stall
    has_hung = stall is not None and stall.where == "commit" and stall.seconds >= IGNORED_ACKS_SECONDS
    return has_hung and context.commits_wait_seconds >= IGNORED_ACKS_SECONDS


def _too_many_locked_out(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> bool:
    """Whether too few replicas can acknowledge commits, because some accounts are locked.

    True only with the durability policy `strict`. With the other policy, commits stop waiting for these replicas.
    A witness that stands in counts unless it has been away or full for a while (rule R26)."""
    is_expected = context.commits_wait_seconds < HANGING_SECONDS or any(reader.is_shipper for reader in seen.readers)
    able = len(state.unlocked_acknowledgers) + bool(state.acting_witness and is_expected)
    strict = not may_lower_acks(state)
    return strict and bool(set(state.locked) & set(state.acknowledgers)) and able < state.source_acks


def _may_open(state: ClusterState, seen: MySQLObservation) -> bool:
    """Whether to allow writes: enough replicas can acknowledge them, or soon will.

    During a promotion, the replicas need not be connected yet: it is enough that they are allowed to acknowledge.

    Allowing writes too early can cause a deadlock. A write waits for a replica, and that replica may first need a CLONE
    from this server. But CLONE waits for the write to finish."""
    expected = state.phase is Phase.PROMOTING and not state.is_short_of_acks()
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
    stop: tuple[do.Action, ...] = () if ended else (do.StopReceiver(),)
    start: tuple[do.Action, ...] = () if channel.applier_running else (do.StartApplier(),)
    if left and seen.by_hand.delay_seconds:
        start = (do.ClearDelay(seen.by_hand.delay_seconds),)
    actions = (*stop, *start, *free_applier(context), do.WaitApplied(state.required_gtids - seen.gtid_executed))
    return LocalPlan(actions, note=f"applies {left} received transactions" if left else "stops receiving")


def _source_is_quiet(state: ClusterState, channel: Channel) -> bool:
    """Whether `channel` points to the previous primary, and that server can no longer commit.

    During a promotion, `state.locked` contains the previous primary if that server might still commit.
    One that `force-members` has made an async member has no lock, and has proven nothing."""
    previous = state.members[state.previous_primary] if state.previous_primary in state.data_members else None
    proven = state.phase is Phase.PROMOTING and state.previous_primary not in state.locked
    return proven and previous is not None and channel.source == previous.mysql


def _requiring_acks(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> tuple[do.Action, ...]:
    """Return the actions that make commits durable, and turn semi-sync on. They must precede those of `_opening`."""
    waits = seen.semi_sync.waits_for
    # Turning semi-sync off can hold up the probe, and the new connection has no proofs.
    expected = state.required_acks if context.proofs.source_acks is None else context.proofs.source_acks
    fewer = f"commits waited for {waits} acknowledgements" if waits < expected else ""
    actions: list[do.Action] = [*keep_settings(seen, fewer if seen.writable else "")]
    acks = state.source_acks + context.outside_acks
    if not waits == context.proofs.source_acks == acks:
        actions.append(do.BecomeSource(acks))
    return tuple(actions)


def _preparing_accounts(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> tuple[do.Action, ...]:
    """Return the actions that let `_opening` lock accounts: nothing holds that up, and every account exists."""
    is_held_up = context.held_up and (not seen.writable or context.proofs.locked != state.locked)
    free: tuple[do.Action, ...] = (do.FreeAccounts(),) if is_held_up else ()
    return free + keep_accounts(state, context)


def _opening(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> tuple[do.Action, ...]:
    """Return the actions that enable writes.

    The order matters: lock the accounts in `state.locked` before the first write."""
    actions: list[do.Action] = []
    if context.proofs.locked != state.locked:
        actions.append(do.LockAccounts(state.locked))
    if seen.offline_mode:
        actions.append(do.DisableOfflineMode())
    if (seen.read_only or seen.super_read_only) and _may_open(state, seen):
        actions.append(do.EnableWrites(state.source_acks + context.outside_acks))
    return tuple(actions)


def _forget_replica_role(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> tuple[do.Action, ...]:
    """Clean up a new primary: remove its replication channel, its semi-sync replica setting and its mark (R13).

    The cleanup keeps the disk busy and would delay the first write. So it waits until the first write is acknowledged.
    If no client writes, it runs after one second."""
    is_expected = bool(seen.semi_sync.wait_sessions) or context.just_opened
    first_write = is_expected and seen.gtid_executed <= state.required_gtids
    if state.phase is not Phase.STEADY or not seen.writable or first_write:
        return ()
    forget = (do.ForgetSource(),) if seen.channel is not None else ()
    silence = (do.SetAcknowledging(on=False),) if seen.semi_sync.replica_enabled else ()
    return (*forget, *silence, *((do.CaughtUp(),) if context.forgot or context.torn else sync_for_good(context)))


def _flush_acks(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> tuple[do.Action, ...]:
    """Unblock writes that still wait, although enough replicas are connected.

    After a replica connects, MySQL can overlook its acknowledgements for up to a second.
    An empty transaction ends this delay, because it triggers new acknowledgements.
    An outsider that hangs is disconnected, so that commits need not wait for it any more."""
    is_demoted = state.phase is Phase.SWITCHOVER and seen.semi_sync.wait_sessions > 0  # FLUSH works if read-only
    able = (seen.writable or is_demoted) and seen.semi_sync.clients >= state.source_acks
    is_due = context.commits is not Commits.FLOWING or (context.due.commit_test and seen.writable)
    flush = (do.FlushPendingAcks(),) if able and is_due else ()
    return (do.DisconnectReaders(context.outsiders_in_the_way), *flush) if context.outsiders_in_the_way else flush


def has_never_opened(state: ClusterState, seen: MySQLObservation) -> bool:
    """Whether this read-only primary has yet to apply some of what it was promoted with.

    No statement that opens it is sent before that is done (rule R4), so it has written nothing in its epoch."""
    has_backlog = state.required_gtids <= seen.holds and not state.required_gtids <= seen.gtid_executed
    return has_backlog and seen.has_no_client_waiting and not any(source.applies for source in seen.sources)


def plan_demotion(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """Stop writes on the previous primary, and prove that no commit is in progress."""
    if seen.is_quiet:
        if context.proofs.stopped_epoch == state.epoch:
            return LocalPlan(note=f"fenced for epoch {state.epoch}")
        # No writes are possible until this is done, so end long queries instead of waiting for them.
        end: tuple[do.Action, ...] = (do.FreeWriters(), do.EndQueries()) if context.held_up else ()
        return LocalPlan((*end, do.StopWriting()), note=f"fenced for epoch {state.epoch}")
    if state.phase is Phase.SWITCHOVER:
        if counting := _count_outsiders(state, seen, context):  # clients go on writing during the drain
            return counting
        free: tuple[do.Action, ...] = (do.FreeWriters(),) if context.held_up else ()
        acks = state.source_acks + context.outside_acks  # the last commits must not wait for an outsider that has left
        fewer = (
            (do.BecomeSource(acks),) if context.authority.is_confirmed and 0 < acks < seen.semi_sync.waits_for else ()
        )
        return LocalPlan(
            (*fewer, *_flush_acks(state, seen, context), *free, do.StopWriting()), note="finishes its writes"
        )
    if seen.has_no_client_waiting and context.epoch_seconds < APPLYING_SECONDS:
        # It was replaced before it opened. A fence would disconnect its readers, or kill a replica that writes need.
        return LocalPlan(note="is read-only, and applies what it has received")
    return LocalPlan((do.Fence(f"epoch {state.epoch} begins"),), note="is being fenced")


def proven_acks(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> int | None:
    """Return how many members must acknowledge a commit on this primary, None if unknown.

    The number applies to every transaction that starts after the observation `seen` (rule R6)."""
    waits = seen.semi_sync.waits_for
    return max(0, waits - context.outside_acks) if state.primary == me and waits == context.proofs.source_acks else None


def terms_for(state: ClusterState, me: str, server_uuids: Mapping[str, str]) -> Terms | None:
    """Return the terms of the failsafe (rule R14) for `me`, None if it must be fenced when its lease ends.

    The terms may be used long after `state`. Each quorum excludes one way to another primary:
    - k replicas that may acknowledge: a failover needs all but k - 1 of them to stop (rule R3).
    - A majority of the data members: `durability` may have become `async`, whose failover stops such a majority.
    - A majority of the voters: `force-members` counts on a lost minority being fenced (rule R10)."""
    if not state.engine.traits.counts_acks or state.serving != me or not state.required_acks:
        return None

    def replicas(names: Iterable[str]) -> tuple[str, ...]:
        return tuple(server_uuids[name] for name in sorted(names) if name != me and name in server_uuids)

    return Terms(
        seconds=state.settings.lease_ttl,
        sync_set=Quorum(replicas(state.unlocked_acknowledgers), state.required_acks),
        data_members=Quorum(replicas(state.data_members), len(state.data_members) // 2),
        members=Quorum(replicas(state.voting_members), len(state.voting_members) // 2),
    )
