"""What a controller does with its own mysqld in a MySQL group.

The group mostly runs by itself. The Raft log tells the controller when to bootstrap, join or leave the group.
While the group can commit, a healthy member leaves only if the Raft log says so."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.cluster.commands import Cause
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules.group import founds_alone, members_needed
from raftctl.cluster.state import ClusterState, MemberRole, Phase
from raftctl.planner.group.settings import WEIGHT_AVOIDED, WEIGHT_IN_DOUBT, single_primary_mode, wrong_settings
from raftctl.planner.local import actions as do
from raftctl.planner.local.stalls import has_stalled
from raftctl.planner.plans import Closure, Data, LocalContext, LocalPlan, Relief
from raftctl.planner.semi_sync import local as semi_sync
from raftctl.planner.semi_sync.housekeeping import (
    check_accounts,
    compare_with,
    keep_next_start,
    keep_settings,
    with_accounts,
)
from raftctl.planner.semi_sync.replica import GIVEN_UP, INCOMPLETE, rebuild_from
from raftctl.reports.facts import STALLED_SECONDS, MySQLState
from raftctl.reports.group_view import GroupState, GroupView, lacks_members, needs_others, present_members
from raftctl.reports.observation import DIVERGED, MySQLObservation

NEW_GROUP_TRANSACTIONS: Final = 1000
END_UNKNOWN_SECONDS: Final = 1.0  # of a switchover. More time does not help a session that is outside a transaction
END_CLIENTS_SECONDS: Final = 4.0  # from 8.0.29 on, MySQL ends most transactions after 3 s
END_SESSIONS_SECONDS: Final = 10.0
END_MYSQLD_SECONDS: Final = 15.0
# An account, a role or a grant is missing on this member. Any other error counts once it has recurred.
_DIVERGED: Final = DIVERGED | {1133, 1141, 1147, 1403, 1410, 3162, 3523}
SECOND_GROUP: Final = "somebody has bootstrapped a second group on it"


def decide_local(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """Return the actions for member `me`. Requires a fresh observation of a reachable mysqld."""
    if state.phase is Phase.UNINITIALIZED:
        return LocalPlan(note="knows no cluster yet")
    plan = _decide(state, me, seen, context)
    if any(map(_is_last_resort, plan.actions)):
        return plan  # nothing that may fail comes before it
    if _change_hangs(context) and not any(isinstance(action, do.EndTransactions) for action in plan.actions):
        plan = msgspec.structs.replace(plan, actions=(do.EndTransactions(spares_known=True), *plan.actions))
    if _must_free_applier(state, me, seen, context):
        # First, because account changes, STOP GROUP_REPLICATION and a change of primary all wait for the applier.
        plan = msgspec.structs.replace(plan, actions=(do.FreeApplier(), *plan.actions))
    if (
        not seen.offline_mode
        and _may_have_old_rows(state, me, seen, context)
        and not any(map(_decides_on_clients, plan.actions))
    ):
        # It needs no quorum of controllers, and comes first: what follows may fail for as long as it is cut off.
        is_unaware = view_of(seen).state is GroupState.ONLINE and not view_of(seen).is_foreign
        refuse = do.RefuseClients(is_cut_off=is_unaware and me not in state.stops)  # a shutdown begins like that, too
        plan = msgspec.structs.replace(plan, actions=(refuse, *plan.actions))
    return plan


def _may_have_old_rows(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> bool:
    """Whether the group may commit without this data member. Only MySQL's views count (rule R14)."""
    if not _is_in_group_by_role(state, me) or _is_to_stay_out(state, me):
        return False
    if not context.authority.is_confirmed and seen.channel is not None and not view_of(seen).members:
        return False  # `state` may be a snapshot from before this member became async
    if state.phase is Phase.PROMOTING and (state.primary == me or state.epoch == 1):
        return False  # it has all transactions, or the cluster's first group is only beginning
    return not view_of(seen).has_majority or context.group.is_expelled


def _decides_on_clients(action: do.Action) -> bool:
    return isinstance(action, do.Fence | do.JoinGroup | do.ForceGroup)


def _is_last_resort(action: do.Action) -> bool:
    return action in (do.EndSessions(), do.LeaveGroup(kill=True))


def last_resort(relief: Relief) -> tuple[do.Action, ...]:
    """Return the next step against a mysqld that hangs. A session may be the cause, so those end before mysqld does."""
    match relief:
        case Relief.UNTRIED:
            return (do.EndSessions(),)
        case Relief.AWAITED:
            return ()
        case Relief.TRIED:
            return (do.LeaveGroup(kill=True),)


def _change_hangs(context: LocalContext) -> bool:
    """Whether a change of primary keeps writes out for no visible reason. The log may know nothing of that change."""
    stall = context.stall
    return stall is not None and stall.where == "election" and stall.seconds >= STALLED_SECONDS


def _decide(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    group = view_of(seen)
    if group.is_foreign:
        return _foreign(state, me, seen, context)
    if context.group.plugin_hangs and state.phase is Phase.STEADY and group.state is not GroupState.ONLINE:
        return LocalPlan(last_resort(context.group.relief), note="START or STOP GROUP_REPLICATION hangs")
    if not _is_in_group_by_role(state, me) and group.state is GroupState.OFFLINE:
        return semi_sync.decide_local(state, me, seen, context)  # an async member replicates from the primary
    if group.state is GroupState.ERROR:
        # MySQL becomes read-only only after clients release their table locks, so end these sessions.
        free = () if seen.is_read_only else (do.FreeWriters(),)
        return LocalPlan((*free, do.LeaveGroup()), note=_because("leaves the group after an error", context))
    if group.state in (GroupState.ONLINE, GroupState.RECOVERING):
        return _inside(state, me, seen, context)
    return _outside(state, me, seen, context)


def view_of(seen: MySQLObservation) -> GroupView:
    return seen.group or GroupView(seen.server_uuid)


def is_closing(seen: MySQLObservation) -> bool:
    """Whether MySQL is making a former primary read-only. The new primary accepts no writes before that ends."""
    return seen.super_read_only and not seen.read_only and not view_of(seen).is_primary


def _is_in_group_by_role(state: ClusterState, me: str) -> bool:
    return me in state.members and state.members[me].role is MemberRole.DATA


def _because(note: str, context: LocalContext) -> str:
    return f"{note}. Last error: {context.group.error}" if context.group.error else note


def _foreign(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """Take mysqld out of a second group. Its transactions there count as errant, whatever their GTIDs are."""
    group = view_of(seen)
    if not context.authority.is_confirmed:
        return LocalPlan(note="is in an unknown group, and waits for the controllers' quorum")
    if not seen.is_read_only:
        return LocalPlan((do.Fence(SECOND_GROUP),), note=f"becomes read-only: {SECOND_GROUP}")
    if group.members or group.foreign_gtids is None:
        is_blocked = 2 * group.reachable <= len(group.members) and bool(group.members)
        return LocalPlan((do.LeaveGroup(kill=is_blocked),), note=f"leaves its group: {SECOND_GROUP}")
    return msgspec.structs.replace(_outside(state, me, seen, context), errant=group.foreign_gtids)


# --- in a group -------------------------------------------------------------------------------------


def _inside(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    group = view_of(seen)
    if not context.authority.is_confirmed:
        return _unconfirmed(state, me, seen, context)
    if plan := _leave_or_wait(state, me, seen, context):
        return plan
    steps_down = state.steps_down(me) and group.is_primary
    is_short = lacks_members(state, group)
    hold = (do.HoldWrites(),) if is_short and group.is_primary and not seen.is_read_only else ()
    # MySQL does not change the primary while a member is unreachable, so no client is in its way then.
    if (steps_down and not context.is_draining and group.reachable == len(group.members)) or is_closing(seen):
        plan = _step_down(seen, context)
        return msgspec.structs.replace(plan, actions=plan.actions + hold)  # last: a running change may refuse it
    if hold:
        return LocalPlan(hold, note=_too_few(state, group))
    closure = context.group.closure
    is_due = closure is Closure.HELD or (closure is Closure.UNEXPLAINED and state.is_failover_automatic)
    if is_due and not is_short and state.phase is Phase.STEADY:
        return LocalPlan((do.EnableWrites(0),), note="accepts writes again")
    actions = _keep_locks(state, me, seen, context)
    if state.phase is Phase.SWITCHOVER and state.target == me and not group.is_primary:
        actions += (do.BecomePrimary(),)
    if group.state is GroupState.RECOVERING:
        if _lasting_error(seen, context):
            return LocalPlan((do.LeaveGroup(),), note="leaves the group: its data differ from the group's data")
        return LocalPlan(actions, note=_because("catches up with the group", context))
    note = _too_few(state, group) if is_short and group.is_primary else ""
    return LocalPlan(actions + _keep_online_member(state, me, seen, context), note=note)


def _unconfirmed(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    opens = seen.offline_mode and _may_serve_again(state, me, seen, context)
    return LocalPlan((do.DisableOfflineMode(),) if opens else (), note="waits for the controllers' quorum")


def _may_serve_again(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> bool:
    """Whether to undo RefuseClients although `state` may be old, because the partition has ended (rule R14).

    Only a confirmed log tells whether another group is the cluster's, or whether the policy `strict` holds."""
    group = view_of(seen)
    if not (context.group.is_back and group.state is GroupState.ONLINE) or _may_be_expelled(context):
        return False
    if me in state.locked or context.data is not Data.WHOLE:
        return False
    if group.is_primary:
        return not (seen.read_only or seen.super_read_only) and present_members(group) >= members_needed(state)
    return seen.is_read_only


def _may_be_expelled(context: LocalContext) -> bool:
    """After a network failure, an expelled member sees a whole group for some seconds."""
    return context.group.is_expelled or (context.group.was_cut_off and not context.group.is_vouched_for)


def _leave_or_wait(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan | None:
    """Plan for a member that must leave its group, or whose group cannot commit. Return None for any other."""
    group = view_of(seen)
    if me in state.locked or not _is_in_group_by_role(state, me):
        # In a busy group of two, leaving may cost the other member its majority. That member founds the group again.
        return LocalPlan((do.LeaveGroup(kill=not group.has_majority),), note="must not be in the group, and leaves it")
    if not group.has_majority or (founds_alone(state) and state.target == me):
        return _without_majority(state, me, seen, context)
    if _has_stalled(context) and _may_end(state, seen, context) and state.is_failover_automatic:
        # The others elect a new primary. Or this member founds the group again: its disk has all acknowledged writes.
        return LocalPlan(last_resort(context.group.relief), note="writes or logins hang")
    # Leaving while another member is unreachable might cost the group its majority.
    if _is_to_leave(state, me, seen, context) and all(m.state is not GroupState.UNREACHABLE for m in group.members):
        return LocalPlan((do.LeaveGroup(),), note="leaves the group")
    if state.steps_down(me) and context.disk_stalled:
        # With a stalled disk, mysqld can neither commit nor become read-only. Ending its sessions would only let the
        # change of primary advance to a step that waits for this server for ever.
        return LocalPlan((do.LeaveGroup(kill=True),), note="gives up the primary role, because its disk hangs")
    return None


def _has_stalled(context: LocalContext) -> bool:
    """Whether no write has finished on this primary for too long (rule R18).

    One cause is a fault of MySQL: a joining member counts for the majority before it is visible as a member. If it
    dies in that moment, and the primary was alone, commits wait for ever."""
    return context.stall is not None and has_stalled(context.stall, in_group=True)


def _may_end(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> bool:
    """Whether a primary that has stalled may be killed. One that has yet to open may hold writes only in memory.

    So it gives way only if the others keep their majority, or if its election hangs and the sync set has just the two
    members that are in the group. Then no acknowledged write is only on the disk of a member that was lost."""
    reachable = view_of(seen).reachable
    if context.group.closure is Closure.HELD or not seen.read_only or reachable > 2:
        return True
    return context.stall is not None and context.stall.where == "election" and reachable == len(state.sync_set) == 2


def _step_down(seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """End what MySQL waits for before this server is read-only.

    Meanwhile, all writes of the group wait, and MySQL refuses nearly all other statements."""
    group, seconds = view_of(seen), context.group.switchover_seconds
    # An administrator's statement has survived offline_mode. A group of two would lose its majority by a kill.
    if seconds >= END_MYSQLD_SECONDS and seen.offline_mode and group.schema_change and group.reachable > 2:
        return LocalPlan((do.LeaveGroup(kill=True),), note=f"all writes wait for a change of {group.schema_change}")
    # The new primary would be killed in the end, although it only waits for this server.
    if seconds >= END_SESSIONS_SECONDS and is_closing(seen) and context.group.relief is Relief.UNTRIED:
        return LocalPlan((do.EndSessions(),), note="cannot become read-only")
    ends = (do.EndTransactions(spares_known=seconds < END_CLIENTS_SECONDS),) if seconds >= END_UNKNOWN_SECONDS else ()
    return LocalPlan((*ends, do.FreeWriters()), note="gives up the primary role")


def _too_few(state: ClusterState, group: GroupView) -> str:
    count = f"{present_members(group)} of the {members_needed(state)} members that `durability_policy: strict` needs"
    return f"its group has only {count}. Writes go on when enough are back"


def _keep_online_member(
    state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext
) -> tuple[do.Action, ...]:
    """Keep the settings and accounts of a member that is ONLINE."""
    group = view_of(seen)
    actions = keep_settings(seen)
    if checks := check_accounts(state, context):
        actions += (*checks, _unlock(state))  # somebody may have locked one by hand
    if context.due.commit_test:
        actions += (do.FlushPendingAcks(),)  # an empty transaction tests whether the group can commit
    # A member can join only if the others log in there. No rehearsal sees the password that MySQL has stored for that.
    if not context.password_in_use or (checks and len(group.members) < len(state.sync_set)):
        actions += (do.UseGroupAccount(),)
    if wrong := wrong_settings(state, me, group, weight=_lowered_weight(group, context)):
        actions += (do.ChangeGroupSettings(wrong),)
    actions += _change_mode(state, me, group)
    # MySQL may be about to make a new primary writable. In a group that is too small, clients must not be there then.
    may_open = group.is_primary and lacks_members(state, group) and context.group.closure is Closure.NONE
    if seen.offline_mode and not (may_open or _may_be_expelled(context)):
        actions += (do.DisableOfflineMode(),)
    is_secondary = state.phase is Phase.STEADY and state.primary != me and not group.is_primary
    if is_secondary and not (seen.super_read_only or context.was_super_read_only):
        # Somebody turned super_read_only off, or an account change was interrupted. Skip `state.primary`: in an
        # election, MySQL makes it read-only, and a SET of ours that times out would leave two writable primaries.
        actions += (do.KeepSettings(("super_read_only = 0",), changed=("super_read_only",)),)
    return actions + keep_next_start(seen)


def _lowered_weight(group: GroupView, context: LocalContext) -> int | None:
    """Return the weight of a member that MySQL should not elect, None for any other."""
    if group.is_primary:
        return None  # with a stalled disk it must be killed, and a SET statement could delay that
    if context.group.has_rows_in_doubt:
        return WEIGHT_IN_DOUBT
    return WEIGHT_AVOIDED if context.disk_stalled or context.group.is_poor_successor else None


def _change_mode(state: ClusterState, me: str, group: GroupView) -> tuple[do.Action, ...]:
    """Let the primary change single_primary_mode, once all members are ONLINE."""
    mode = single_primary_mode(state)
    is_due = group.settings.get("single_primary_mode", mode) != mode
    is_possible = state.phase is Phase.STEADY and state.primary == me and group.is_primary and not group.schema_change
    if is_due and is_possible and all(member.state is GroupState.ONLINE for member in group.members):
        return (do.ChangeGroupMode(state.settings.group_single_primary_mode),)
    return ()


def _is_to_leave(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> bool:
    """Whether this member must leave the MySQL group now. Always False for the primary.

    A member leaves before raftctl removes it, rebuilds it, or gives it the role `async`.
    It also leaves if its CLONE did not finish, because a failover cannot use its data."""
    goes = _is_to_stay_out(state, me) or state.rebuilds.get(me) == seen.server_uuid or context.data is Data.INCOMPLETE
    is_only_primary = view_of(seen).is_primary and not view_of(seen).has_several_primaries
    return goes and state.phase is Phase.STEADY and state.primary != me and not is_only_primary


def _is_to_stay_out(state: ClusterState, me: str) -> bool:
    return me == state.leaving or me in state.retiring


def _without_majority(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    locks = _keep_locks(state, me, seen, context)
    if _may_go_on_alone(state, me, seen):
        return LocalPlan(locks or (do.ForceGroup(offline=needs_others(state, view_of(seen))),), note="goes on alone")
    if state.phase is Phase.FAILOVER:
        return LocalPlan((do.LeaveGroup(kill=True),), note="leaves a group that has lost its majority")
    return LocalPlan(locks, note="its group has lost the majority, so it refuses applications")


def _may_go_on_alone(state: ClusterState, me: str, seen: MySQLObservation) -> bool:
    """Whether the Raft log allows this member to continue alone in a group of two.

    This is safe: the other member cannot commit alone, and the Raft log does not allow it to rejoin."""
    group = view_of(seen)
    others = [m.address for m in group.members if m.server_uuid != seen.server_uuid]
    return state.failover_cause == Cause.LAST_OF_TWO and state.target == me and len(others) == 1


def _keep_locks(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> tuple[do.Action, ...]:
    """Create the replication accounts, and lock the accounts of the members in `state.locked`.

    One server with unlocked accounts would let those members into the group. So each server locks them
    before joining. A member never locks its own account, because mysqld needs it to connect to itself."""
    others = tuple(m for m in state.locked if m != me)
    actions: tuple[do.Action, ...] = ()
    if context.proofs.accounts != state.accounts:
        actions += (do.KeepAccounts(state.accounts, with_accounts(state), others),)
    if context.proofs.locked != others:
        actions += (do.LockAccounts(others),)
    # Writes wait for this member, so end backups that block account statements. A late ForceGroup takes a minute.
    if actions and _writes_wait_for(state, me, view_of(seen)) and (context.held_up or state.phase is Phase.FAILOVER):
        return (do.FreeAccounts(), *actions)
    # A member that this server refuses is ONLINE as long as a third one passes their messages on. When that one fails,
    # these two have no majority. So an unlock does not wait for a backup, but a lock does.
    return (_unlock(state), *actions) if actions and context.held_up else actions


def _unlock(state: ClusterState) -> do.UnlockAccounts:
    return do.UnlockAccounts(tuple(m for m in state.data_members if m not in state.locked))


# --- outside ----------------------------------------------------------------------------------------


def _outside(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    if not seen.is_read_only:
        return LocalPlan((do.Fence("it is in no group"),), note="becomes read-only")
    if state.phase is Phase.FAILOVER:
        proven = context.proofs.stopped_epoch == state.epoch
        return LocalPlan(() if proven else (do.LeaveGroup(),), note="has left the group because of a failover")
    if not context.authority.is_confirmed:
        return LocalPlan(note="waits for the controllers' quorum")
    if me in state.locked:
        proven = context.proofs.stopped_epoch == state.epoch
        return LocalPlan(() if proven else (do.LeaveGroup(),), note="waits to be admitted to the group")
    if state.primary == me:
        return _found(state, me, seen, context)
    if not state.primary:
        return LocalPlan(note=f"waits for {state.target} to become the primary")
    if _is_to_stay_out(state, me):
        return _stay_out(state, context)
    if context.group.newer_primary:  # MySQL would refuse both the join and a CLONE
        versions = f"it has MySQL {seen.version}, and the group has {context.group.newer_primary}"
        return LocalPlan(note=f"cannot join: {versions}. Upgrade it, for example with playbooks/upgrade.yml")
    return _join(state, me, seen, context)


def _found(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    if state.phase is not Phase.PROMOTING:
        return LocalPlan(note="waits for the group to elect another primary")
    if context.data is not Data.WHOLE:
        return LocalPlan(note="does not bootstrap the group, because this member's data may be incomplete")
    if not state.required_gtids <= seen.holds:
        return LocalPlan(note=f"lacks {(state.required_gtids - seen.holds).count()} required transactions")
    if seen.channel is not None:  # `force-members` has promoted an async member
        return LocalPlan(_end_channel(seen), note="applies what it has received, then bootstraps the group")
    found = do.FoundGroup(offline=needs_others(state, view_of(seen)))
    return LocalPlan(_keep_locks(state, me, seen, context) or (found,), note=_because("bootstraps the group", context))


def _end_channel(seen: MySQLObservation) -> tuple[do.Action, ...]:
    """ForgetSource stops receiving, and refuses to do more until the relay log is applied (rule R5)."""
    is_stuck = seen.channel and not seen.channel.applier_running and not seen.gtid_received <= seen.gtid_executed
    return (do.StartApplier(),) if is_stuck else (do.ForgetSource(),)


def _stay_out(state: ClusterState, context: LocalContext) -> LocalPlan:
    """Leave the group permanently. Then check that the remaining group can still commit."""
    if context.proofs.stopped_epoch != state.epoch:
        return LocalPlan((do.LeaveGroup(),), note="has left the group")
    # The primary answers only if the group can commit. A group that still works has lost no acknowledged write.
    if context.proofs.primary_executed is None:
        return compare_with(state.primary)
    return LocalPlan(note="has left the group permanently")


def _join(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """Join the group. Rebuild this member first if its data are missing or unusable."""
    primary, group = state.primary, view_of(seen)
    if group.is_foreign and context.data is Data.WHOLE:
        return rebuild_from(primary, SECOND_GROUP)
    if context.data is Data.INCOMPLETE or state.rebuilds.get(me) == seen.server_uuid:
        return LocalPlan((do.Rebuild(primary, INCOMPLETE if context.data is Data.INCOMPLETE else "requested"),))
    if context.data is Data.UNVERIFIED:
        return LocalPlan(note="checks the cloned data")
    if seen.channel and seen.receiver_runs:
        # Whatever it received after the primary's answer would look errant.
        return LocalPlan((do.StopReceiver(),), note=f"leaves {seen.channel.source}")
    if context.proofs.primary_executed is None or context.proofs.receiver_epoch == state.epoch:
        return compare_with(primary)
    errant = seen.holds - (context.proofs.primary_executed | state.required_gtids)
    if errant:
        why = f"it has {errant.count()} transactions that {primary} lacks: {errant}"
        return rebuild_from(primary, why, errant=errant)
    if context.has_given_up:
        return rebuild_from(primary, GIVEN_UP)
    if not seen.gtid_executed and (context.lost or not _is_new(state, context.proofs.primary_executed)):
        return rebuild_from(primary, "it has no data")
    if context.group.needs_purged:  # else MySQL would run CLONE by itself, and keep nothing (rule R15)
        return rebuild_from(primary, f"all others have purged binary logs that {me} needs")
    if error := _lasting_error(seen, context):
        why = f"it cannot apply the group's transactions: {error}"
        if not context.group.may_rebuild:
            return LocalPlan(note=f"is rebuilt again after a pause, because {why}")
        return rebuild_from(primary, why)
    if seen.channel is not None:  # the channel is left from the time when this was an async member
        return LocalPlan(_end_channel(seen), note="applies what it has received, then joins the group")
    join = (do.JoinGroup(),) if context.group.may_join else ()
    return LocalPlan(_keep_locks(state, me, seen, context) or join, note=_because("joins the group", context))


def _is_new(state: ClusterState, primary_executed: GTIDSet) -> bool:
    """Whether a new member needs no CLONE: the group began empty and has few transactions."""
    return not state.required_gtids and primary_executed.count() < NEW_GROUP_TRANSACTIONS


def _lasting_error(seen: MySQLObservation, context: LocalContext) -> str:
    """Return the applier's error if no retry can fix it, else ""."""
    if (failure := view_of(seen).failure) and failure.gtid and GTIDSet.parse(failure.gtid) <= seen.gtid_executed:
        return ""  # a person has skipped that transaction, and MySQL shows the error until the next join
    codes = (*view_of(seen).applier_errors, *([seen.channel.applier_error_code] if seen.channel else ()))
    diverged = ", ".join(str(code) for code in codes if code in _DIVERGED)
    if diverged or (context.group.applier_fails_for_good and not context.disk_stalled):
        return view_of(seen).error or (f"applier: MySQL error {diverged}" if diverged else context.group.error)
    return ""


# --- clients' locks: none may hold up a member for which writes wait ---------------------------------


def _writes_wait_for(state: ClusterState, me: str, group: GroupView) -> bool:
    """Whether this member is to become the primary, or is outside a group that is too small without it."""
    if state.phase is not Phase.STEADY:
        return me in (state.target, state.primary)
    is_needed = me in state.sync_set and len(state.sync_set) <= members_needed(state)
    return not group.members and is_needed and needs_others(state, group)


def _must_free_applier(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> bool:
    """Whether to end the sessions that block the applier, if there are any."""
    group = seen.group
    if group is None or not group.members or group.is_foreign:
        return False
    has_backlog = not seen.holds <= seen.gtid_executed
    if group.is_primary and group.has_majority:
        # After a switchover, the only primary is writable, but delays its clients until it has applied everything.
        return context.held_up and (seen.read_only or (has_backlog and not group.has_several_primaries))
    if not context.authority.is_confirmed:
        return False
    if lacks_members(state, group):  # the backlog of the recovery channel is not observed
        return context.held_up or group.state is GroupState.RECOVERING
    if context.group.primary_awaits_members and context.held_up:
        return True
    # A failover waits until each member has left the old group.
    must_leave = state.phase is Phase.FAILOVER and group.state is GroupState.ERROR and me in state.sync_set
    # Do not wait for `held_up`: the next action may block for a minute, and no probe runs meanwhile.
    return (has_backlog or context.held_up) and (must_leave or _writes_wait_for(state, me, group))


# --- reporting --------------------------------------------------------------------------------------


def holdings(seen: MySQLObservation) -> GTIDSet | None:
    """Return the primary's GTIDs. A joining member compares its own GTIDs with them.

    Return None unless `seen` is the primary of a group that can commit: other servers may lack acknowledged writes."""
    group = view_of(seen)
    return seen.gtid_owned | seen.holds if group.is_primary and group.has_majority else None


def describe(state: ClusterState, me: str, seen: MySQLObservation) -> MySQLState:
    """Return this mysqld's state for reports and `status`."""
    if not _is_in_group_by_role(state, me):
        return semi_sync.describe(state, me, seen)
    group = view_of(seen)
    outside = group.state in (GroupState.OFFLINE, GroupState.ERROR)
    if not group.has_majority and not (outside and state.primary):
        return MySQLState.FENCED
    if group.is_primary and lacks_members(state, group):
        return MySQLState.FENCED
    if group.state is not GroupState.ONLINE or seen.offline_mode:
        return MySQLState.JOINING
    is_primary = group.is_primary and (state.primary == me or not group.has_several_primaries)
    return MySQLState.PRIMARY if is_primary else MySQLState.REPLICA


def promised_epoch(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> int:
    """Return `state.epoch` if this member has left the group and promises to stay out, else 0.

    The epoch is a number that grows with each change of primary. The promise ends when the epoch changes."""
    # A member with an unfinished CLONE may promise too: the group had all its transactions when the CLONE began.
    group = view_of(seen)
    if group.is_foreign and (group.foreign_gtids is None or not context.authority.is_confirmed):
        return 0  # its GTIDs prove nothing until it reports which ones are errant
    proven = context.proofs.stopped_epoch == state.epoch and group.state is GroupState.OFFLINE
    goes = _is_to_stay_out(state, me) and context.proofs.primary_executed is not None
    waits = state.phase is Phase.FAILOVER or me in state.locked or goes
    return state.epoch if proven and waits and seen.is_read_only else 0


def proven_acks(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> int | None:
    """Return None: in a MySQL group, commits wait for its majority, not for semi-sync acknowledgements."""
    del state, me, seen, context
    return None
