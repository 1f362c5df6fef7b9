"""Decide what a controller does with its own mysqld, and when that may start (semi-sync).

Actions that restrict mysqld run immediately: for example, stop receiving, become read-only, or fence.
Actions that allow more wait for `Authority.CONFIRMED`: become writable, start receiving, acknowledge writes.
It means that a majority has confirmed that this controller's state is up to date.
Without the wait, a restarted controller could use an old state and reconnect mysqld to an old primary.
That is unsafe, because a failover may rely on this replica to stay disconnected (rule R3)."""

from __future__ import annotations

import math

from msgspec.structs import replace

from raftctl.cluster.commands import BeginFailover, Promote
from raftctl.cluster.settings.zones import is_too_near
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence import witness
from raftctl.planner.plans import Compare, Data, LocalContext, LocalPlan, Start, Wait
from raftctl.planner.semi_sync.catch_up import with_catch_up, without_own_settings
from raftctl.planner.semi_sync.failover import choose, consider_failover
from raftctl.planner.semi_sync.forgetting import for_relay_log
from raftctl.planner.semi_sync.primary import has_never_opened, plan_demotion, plan_primary
from raftctl.planner.semi_sync.replica import has_lost_its_data, plan_replica, plan_standby, points_to
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MySQLState
from raftctl.reports.observation import MySQLObservation, ReceiverState

# After a crash the primary's mysqld stays down this long, so that the leader can begin a failover. If it started
# earlier, it would commit transactions that the next primary lacks.
GRACE_SECONDS = 1.0
# During a failover the old primary's mysqld stays down this long, even if the failover seems to need its report.
CHANGE_SECONDS = 5.0
# The same if it seems not to. After that the failover counts as stuck, and writes matter more than a full copy.
STUCK_SECONDS = 60.0


def decide_local(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    """Return the actions for member `me`. Its mysqld answers and was just observed."""
    plan = _plan_role(state, me, without_own_settings(seen, context.catch_up), context)
    return with_catch_up(for_relay_log(plan, seen, context), context.catch_up)


def _plan_role(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
    if state.phase is Phase.UNINITIALIZED:
        return LocalPlan(note="knows no cluster yet")
    if state.primary == me:
        return plan_primary(state, seen, context)
    if not state.primary:
        has_served = _may_have_served(state, me, seen)
        return plan_demotion(state, seen, context) if has_served else plan_standby(state, me, seen, context)
    return plan_replica(state, me, seen, context)


def _may_have_served(state: ClusterState, me: str, seen: MySQLObservation) -> bool:
    """One that has never opened is fenced like a replica: the lock of `StopWriting` would wait for its applier."""
    return state.previous_primary == me and not (state.phase is Phase.FAILOVER and has_never_opened(state, seen))


def promised_epoch(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> int:
    """Return the number of the current change of primary if this member is fenced, else 0.

    A replica is fenced when it has stopped receiving. The old primary is fenced when it has stopped writing.
    The caller must observe mysqld (`seen`) after that stop, not before."""
    if state.primary or context.proofs.stopped_epoch != state.epoch or context.catch_up.is_marked:
        return 0
    # If a person has accepted a loss, an incomplete replica counts as fenced. Its report says that it holds nothing.
    is_excused = context.data is Data.INCOMPLETE and me != state.previous_primary and state.accepts_loss
    if (context.data is Data.INCOMPLETE or has_lost_its_data(state, me, seen)) and not is_excused:
        return 0
    if _may_have_served(state, me, seen):
        return state.epoch if seen.is_quiet else 0
    if state.phase is not Phase.FAILOVER:
        return 0
    return 0 if seen.receiver_runs or seen.accepts_writes else state.epoch


def describe(state: ClusterState, me: str, seen: MySQLObservation) -> MySQLState:
    """Return this mysqld's state for reports and `status`."""
    if state.primary == me:
        return MySQLState.PRIMARY if seen.writable else MySQLState.JOINING
    if not state.primary or seen.offline_mode:
        replicating = state.phase is Phase.SWITCHOVER and state.previous_primary != me
        return MySQLState.REPLICA if replicating else MySQLState.FENCED
    channel = seen.channel
    if channel is None or not points_to(state, me, channel) or channel.receiver is not ReceiverState.ON:
        return MySQLState.JOINING
    is_held = me in state.drains and not channel.applier_error_code
    return MySQLState.REPLICA if channel.applier_running or is_held else MySQLState.JOINING


def decide_start(state: ClusterState, me: str, view: ClusterView, *, waited: float) -> Start | Wait | Compare:
    """Decide whether mysqld of `me` may start (rule R9).

    Crash recovery commits everything in the binary log, even transactions that the current primary lacks. Only a CLONE
    could then remove them. So before the start, a member removes them from its binary log. Exception: a replica in the
    sync set starts at once. It is never ahead of the primary, and a failover may need to know its GTIDs.

    `state` must be current: a majority confirmed it after mysqld ended. `waited`: how long a majority has been
    confirming this epoch. `view`: the reports that this member has heard."""
    if state.phase is Phase.UNINITIALIZED:
        return Start("not bootstrapped")
    if state.primary == me:
        return _as_primary(state, me, view, waited)
    if not state.primary and state.previous_primary == me:
        if waited < CHANGE_SECONDS or (waited < STUCK_SECONDS and _replicas_suffice(state, view)):
            return Wait(f"the new primary is not chosen yet (epoch {state.epoch})")
        return Start("raftctl may need this member's GTIDs to choose a new primary")
    if me in state.sync_set:
        return Start("has nothing that the primary lacks")
    if start := _for_recovery(state, me, view, waited):
        return start
    if not state.primary:
        return Wait(f"the new primary is not chosen yet (epoch {state.epoch})")
    return Compare(state.primary)


def _for_recovery(state: ClusterState, me: str, view: ClusterView, waited: float) -> Start | Compare | None:
    """Let this member start without a lost primary, because it may have to take the witness's log over (rule R26).

    The last promotion has decided about its own transactions: those that count are in the required GTIDs.
    Only a primary in its zone may have more of them, which must not be cut either (rule R20)."""
    log, primary = witness.present_log(state, view), state.last_primary
    if log is None or me not in state.data_members or view.up(state, primary) or waited < GRACE_SECONDS:
        return None
    if me in state.proven_replicas:
        return Start(f"{primary} does not answer, and this member may have to take over")
    return None if is_too_near(state, me, primary) else Compare(primary, held=state.required_gtids | log.holds)


def _as_primary(state: ClusterState, me: str, view: ClusterView, waited: float) -> Start | Wait:
    successors = state.data_members if state.stand_in else state.sync_set
    replaceable = state.is_failover_automatic and any(member != me for member in successors)
    is_due = replaceable and isinstance(consider_failover(state, view), BeginFailover)
    if replaceable and waited < (CHANGE_SECONDS if is_due else GRACE_SECONDS):
        return Wait("this member was the primary, and a failover may still replace it")
    return Start("is the primary")


def _replicas_suffice(state: ClusterState, view: ClusterView) -> bool:
    """Whether the leader will promote a replica, once those that work are fenced and all its waits are over."""
    if state.phase is not Phase.FAILOVER:
        return False
    members = {}
    for name, seen in view.members.items():
        report = seen.report
        works = view.up(state, name) and report.mysql and not (report.mysql.keeps_failing or report.incomplete)
        if works and name != state.previous_primary and report.fenced_epoch != state.epoch:
            report = replace(report, fenced_epoch=state.epoch, holds=report.transactions)
        members[name] = replace(seen, report=report, fenced_seconds=math.inf)
    later = replace(view, members=members, listening_seconds=math.inf, version_seconds=math.inf)
    return isinstance(choose(state, later), Promote)
