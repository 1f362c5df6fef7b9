"""Change the sync set: the primary and the replicas that may acknowledge writes (rule R6).

Removing a replica has two steps. First, `Lockout` makes the primary lock the replica's account and disconnect it.
Second, `ShrinkSyncSet` removes the replica, as soon as enough other replicas have every write from before the lock.

Adding has two steps too. `Admit` unlocks the account: the replica replicates, but does not acknowledge. `GrowSyncSet`
follows when the replica has nearly caught up. Adding is always safe: it removes no copy of an acknowledged write.

With `durability_policy: available`, commits wait for fewer replicas while some are missing. If commits wait for no
replica at all, only the primary is known to have every write. No other member is then promoted.
With `strict`, a witness may stand in for one replica, and counts here as one (`stand_in.py`).

With `durability: zone`, replicas in the primary's zone join as passive ones (rule R20). To let one acknowledge is as
safe as adding it. To make one passive, it is removed and added again."""

from __future__ import annotations

from raftctl.cluster.commands import Admit, ChangeAcks, GrowSyncSet, Lockout, ShrinkSyncSet
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.settings.durability import acknowledges_ahead, may_lower_acks, stand_ins, wanted_acks
from raftctl.cluster.settings.zones import is_too_near, is_zoned, zones_of
from raftctl.cluster.state import CLUSTER_VERSION, ClusterState, Phase
from raftctl.planner.evidence import witness
from raftctl.planner.evidence.standing import Standing, standing
from raftctl.planner.evidence.trust import is_wrong
from raftctl.planner.semi_sync.absence import acknowledging, excused, is_absent, is_connected
from raftctl.planner.view import ClusterView, receives
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import MySQLObservation

Change = Lockout | ShrinkSyncSet | Admit | GrowSyncSet | ChangeAcks

GRACE_SECONDS = 5.0  # a replica that reconnects or restarts within this time stays in the sync set
ATTACHED_SECONDS = 30.0  # the same for one that the primary sees connected, while its own report is outdated
GONE_SECONDS = 120.0  # a host that lost power usually starts again within this time
BLOCKED_SECONDS = 10.0  # a replica that works acknowledges a commit within this time


def maintain(state: ClusterState, view: ClusterView) -> Change | None:
    """Return the next change to the semi-sync setup, or None if none is needed now.

    The setup says which replicas may acknowledge writes, and how many acknowledgements a write needs."""
    change: Change | None = _activate(state, view) or _go_on_without(state, view)
    if change is not None and (state.phase is Phase.STEADY or _is_due_early(state, change)):
        return change
    for member in state.data_members:
        if member == state.primary:
            continue
        if member in state.locked:
            rests = member in view.resting and acks_without(state, view, member) >= max(1, state.required_acks)
            change = _shrink(state, view, member) or (None if rests else admit(state, view, member))
        elif member in state.sync_set:
            change = _leaves(state, view, member) or _deactivate(state, view, member)
        else:
            change = _grow(state, view, member)
        if change is not None and (state.phase is Phase.STEADY or _is_due_early(state, change)):
            return change
    change = _change_acks(state, view)
    return change if change is not None and (state.phase is Phase.STEADY or _is_due_early(state, change)) else None


def _go_on_without(state: ClusterState, view: ClusterView) -> ChangeAcks | None:
    """Lower k before any lockout. That takes one entry, and a replica that is soon back need not join again."""
    away = excused(state, view)
    left = len(state.unlocked_acknowledgers) - len(away)
    if not away or left >= state.source_acks or state.phase is not Phase.STEADY:
        return None
    near = sum(is_too_near(state, m, state.primary) for m in state.acknowledgers)
    if 0 < left <= near < state.required_acks and set(_far(state, view)) - set(away):
        return None  # a near replica that is being locked out could acknowledge alone (rule R20)
    why = ", ".join(f"{m} {'is about to stop' if m in view.stopping else 'does not acknowledge'}" for m in away)
    return ChangeAcks(based_on=state.version, required_acks=min(state.required_acks, left), source_acks=left, why=why)


def _is_due_early(state: ClusterState, change: Change) -> bool:
    """Whether `change` may run while a promotion is still in progress.

    True only if the new primary has too few replicas to acknowledge writes, and `change` adds one or asks for fewer.
    Any other change would interrupt the new primary while it is becoming writable."""
    asks_for_fewer = isinstance(change, ChangeAcks) and change.source_acks < state.source_acks
    asks_for_fewer &= state.cluster_version >= CLUSTER_VERSION  # the previous version's rule rejects that
    return (asks_for_fewer or isinstance(change, Admit | GrowSyncSet)) and state.is_short_of_acks()


def _observation(report: MemberReport | None) -> MySQLObservation | None:
    return report.observation if report else None


def _last_known_data(report: MemberReport | None) -> MySQLObservation | None:
    """Return the last known state of the member's data, even if mysqld is down now.

    Returns None if a CLONE is replacing the data or has left them incomplete."""
    gone = report and report.mysql and (report.mysql.incomplete or report.mysql.state is MySQLState.REBUILDING)
    return None if gone else _observation(report)


def able_without(state: ClusterState, view: ClusterView, member: str) -> list[str]:
    """Return the replicas in the sync set, except `member`, that can acknowledge now."""
    others = (m for m in state.unlocked_acknowledgers if m != member)
    return [m for m in others if standing(state, view.report(state, m)) >= Standing.ATTACHED]


def acks_without(state: ClusterState, view: ClusterView, member: str) -> int:
    """Return how many acknowledgements a commit can get now without `member`: from replicas, and from the witness."""
    return len(able_without(state, view, member)) + witness.acknowledges(state, view)


def _leaves(state: ClusterState, view: ClusterView, member: str) -> Lockout | None:
    leaves = _let_go if state.is_to_go(member) else _lockout
    return _shut_out(state, view, member) or leaves(state, view, member) or _set_aside(state, view, member)


def _set_aside(state: ClusterState, view: ClusterView, member: str) -> Lockout | None:
    """Lock out a replica whose rows are wrong, so that it is never alone with the last writes (rule R27)."""
    if member in state.passive or view.waited_seconds < GRACE_SECONDS or not _is_spared(state, view, member):
        return None
    return Lockout(based_on=state.version, member=member, why=f"{member} differs from {state.primary}")


def _is_spared(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether the member's rows are wrong, and enough other replicas acknowledge."""
    if not is_wrong(view.report(state, member)):
        return False
    others = [m for m in acknowledging(state, view) if not is_wrong(view.report(state, m)) and not state.is_to_go(m)]
    others = [m for m in others if not is_too_near(state, m, state.primary)]
    return len(others) >= max(1, state.source_acks, wanted_acks(state, state.data_members))


def _shut_out(state: ClusterState, view: ClusterView, member: str) -> Lockout | None:
    """Lock an unfit replica's account, even if writes must then wait: its acknowledgements protect nothing."""
    report = view.up(state, member)
    if report is None or not report.unfit:
        return None
    return Lockout(based_on=state.version, member=member, why=f"{member} is unfit: {report.unfit}")


def _let_go(state: ClusterState, view: ClusterView, member: str) -> Lockout | None:
    """Lock a replica's account, unless writes need this replica's acknowledgements."""
    if acks_without(state, view, member) < state.required_acks and not _may_lower(state, view):
        return None
    why = "will be rebuilt"
    if member in (state.leaving, *state.retiring):
        why = "is removed" if member == state.leaving else "becomes async"
    return Lockout(based_on=state.version, member=member, why=f"{member} {why}")


def _lockout(state: ClusterState, view: ClusterView, member: str) -> Lockout | None:
    """Decide whether to lock the account of a replica that stopped receiving transactions.

    While this replica is allowed to acknowledge writes, a failover might have to wait for it."""
    waited = _unreceiving_seconds(state, view, member)
    if waited < GRACE_SECONDS and not _is_replaced(state, view, member):
        return None
    if waited < ATTACHED_SECONDS and _has_attached_unobserved(state, view, member):
        return None
    if acks_without(state, view, member) < state.required_acks and not _may_lower(state, view):
        # Writes wait for this member already, so removing it helps only if a rebuild can then begin.
        why = _given_up(state, view, member)
        return Lockout(based_on=state.version, member=member, why=why) if why else None
    is_needed = len(able_without(state, view, member)) < state.required_acks
    if _may_acknowledge(state, view, member) or (is_needed and _goes_on_without_controller(state, view, member)):
        return None
    return Lockout(based_on=state.version, member=member, why=f"{member} does not receive from {state.primary}")


def _unreceiving_seconds(state: ClusterState, view: ClusterView, member: str) -> float:
    seen = view.members.get(member)
    receiving_age = seen.receiving_age if seen else float("inf")
    # Each decision restarts the grace, but the members of a lost zone do not get it one after the other.
    zone = state.members[member].zone
    is_next = zone and zone in zones_of(state, state.locked) and view.up(state, member) is None
    waited = min(receiving_age, view.listening_seconds if is_next else view.waited_seconds)
    if primary := view.members.get(state.primary):  # no replica could receive while the primary's mysqld was down
        waited = min(waited, primary.running_seconds)
    return waited


def has_left(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether the replica's grace is over, also on an idle primary, where no waiting commit shows its absence."""
    waited = _unreceiving_seconds(state, view, member)
    is_attaching = waited < ATTACHED_SECONDS and _has_attached_unobserved(state, view, member)
    is_there = is_attaching or _goes_on_without_controller(state, view, member)
    return waited >= GRACE_SECONDS and not is_there and _primary_can_go_on(state, view)


def _goes_on_without_controller(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether only the replica's controller has ended. Its mysqld needs none, and a witness would (rule R14)."""
    primary, seen = view.up(state, state.primary), view.members.get(member)
    if seen is None or seen.hung_up_seconds is None or primary is None or primary.mysql is None:
        return False
    return is_connected(state, view, member) and not primary.mysql.commits_wait_seconds


def _has_attached_unobserved(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether the replica receives, although its report does not show that: no probe runs during a slow action.

    The primary may list a connection that is dead. So any sign of trouble on either side counts for more."""
    replica, primary = view.up(state, member), view.up(state, state.primary)
    if replica is None or primary is None or primary.mysql is None or primary.mysql.commits_wait_seconds:
        return False
    channel = replica.observation.channel if replica.observation else None
    has_failed = channel and channel.source == state.members[state.primary].mysql and channel.receiver_error_code
    is_in_trouble = has_failed or replica.needs_rebuild or is_absent(state, view, member)
    return is_connected(state, view, member) and not is_in_trouble


def _is_replaced(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether durability was lowered, and others acknowledge instead. No failover is possible until `member` leaves."""
    if state.settings.durability_policy != "available" or member in view.stopping or not is_absent(state, view, member):
        return False
    others = acknowledging(state, view)
    is_lowered = state.source_acks < _wanted(state, state.acknowledgers) or not _far(state, view)
    return is_lowered and 0 < state.required_acks == state.source_acks <= len(others)


def _may_acknowledge(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Guess whether a replica still acknowledges writes, although it seems to be down.

    The evidence is indirect. The other replicas are too few to acknowledge a commit.
    Yet the primary reports enough connected replicas, and no commit hangs."""
    primary = view.members.get(state.primary)
    source = _observation(primary.report if primary else None)
    before = _observation(primary.earlier if primary else None)
    if source is None or view.up(state, member) or acks_without(state, view, member) >= state.required_acks:
        return False
    if set(state.locked) & set(state.acknowledgers):
        return False  # a locked-out member must leave the sync set, and this member's silence would block that
    # `clients` alone is not reliable: MySQL may count a dead replica as connected for 16 minutes.
    waits = before is not None and bool(source.gtid_owned & before.gtid_owned)
    return source.semi_sync.clients >= state.source_acks and not waits


def _given_up(state: ClusterState, view: ClusterView, member: str) -> str:
    """Return a reason to stop waiting for the replica `member`, or "" to keep waiting.

    Either the replica needs a CLONE, or it has been away for long and blocks another member's rebuild."""
    report = view.up(state, member)
    if report and report.needs_rebuild:
        return f"{member} must be rebuilt: {report.needs_rebuild}"
    if report and report.unfit:
        return f"{member} is unfit: {report.unfit}"
    helped = members_to_rebuild(state, view)
    if not helped or not _is_gone(state, view, member):
        return ""
    return f"{member} is gone, and {', '.join(helped)} must be rebuilt"


def members_to_rebuild(state: ClusterState, view: ClusterView) -> list[str]:
    return [m for m in state.sync_set if (report := view.up(state, m)) and (report.needs_rebuild or report.unfit)]


def _is_gone(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether commits are blocked and `member` has been down for GONE_SECONDS or more.

    The delay leaves time for a reboot."""
    seen, source = view.members.get(member), _observation(view.report(state, state.primary))
    away = min(seen.receiving_age if seen else float("inf"), view.listening_seconds)
    # Ask the primary, because a member that the leader cannot reach may still be replicating.
    # MySQL may count a dead replica as connected for 16 minutes, so commits that hang are evidence too.
    primary = view.up(state, state.primary)
    hang = primary is not None and primary.mysql is not None and primary.mysql.commits_wait_seconds >= BLOCKED_SECONDS
    waits = hang or (source is not None and source.semi_sync.clients < state.source_acks)
    return waits and view.up(state, member) is None and away >= GONE_SECONDS


def _may_lower(state: ClusterState, view: ClusterView) -> bool:
    """Whether `required_acks` may be lowered: the policy is `available` and the primary works."""
    return state.settings.durability_policy == "available" and _primary_can_go_on(state, view)


def _primary_can_go_on(state: ClusterState, view: ClusterView) -> bool:
    report = view.up(state, state.primary)
    if report is None or report.mysql is None:
        return False
    return report.mysql.state is MySQLState.PRIMARY or _is_left_closed(state, view, report)


def _is_left_closed(state: ClusterState, view: ClusterView, report: MemberReport) -> bool:
    """Whether a restarted primary stays read-only because its replicas are gone.

    Replicas count as gone after GONE_SECONDS, which is longer than a host needs to reboot. The wait is for a primary
    whose disk may have lost writes in a power failure. It is short if its host has been running all the time."""
    source = _observation(report)
    if source is None or report.epoch != state.epoch or not state.required_gtids <= source.holds:
        return False
    missing = [m for m in state.unlocked_acknowledgers if not receives(state, view.up(state, m))]
    away = [view.members[m].receiving_age if m in view.members else float("inf") for m in missing]
    stayed_on = bool(away) and max(away) < view.members[state.primary].heard_seconds < float("inf")
    # A replica that is up has only been waiting for this primary, and may have writes that the primary has lost.
    are_down = all(view.up(state, m) is None for m in missing)
    patience = GRACE_SECONDS if stayed_on and are_down else GONE_SECONDS
    return source.semi_sync.clients < state.source_acks and min([view.listening_seconds, *away]) >= patience


def _shrink(state: ClusterState, view: ClusterView, member: str) -> ShrinkSyncSet | None:
    """Remove `member` from the sync set, together with all other replicas that are locked out.

    A replica is locked out if its replication account on the primary is locked, so that it cannot acknowledge.
    Return None until enough other replicas hold every transaction that these replicas may have acknowledged."""
    if member not in state.sync_set:
        return None
    leavers = tuple(m for m in state.sync_set if m in state.locked)
    rest = state.unlocked_acknowledgers
    lowered = may_lower_acks(state)
    acks = min(state.required_acks, _wanted(state, rest)) if lowered else state.required_acks
    report = view.report(state, state.primary)
    if report is None or report.version != state.version or not set(leavers) <= set(report.locked):
        return None
    has_witness = acks == len(rest) + 1 and witness.acknowledges(state, view)
    if not (lowered or has_witness) and acks > len(rest) and all(_given_up(state, view, m) for m in leavers):
        return _leave_short(state, report, leavers, helped=members_to_rebuild(state, view))
    # Some transactions may be only on the primary and on `leavers`. `required_acks` other replicas must get them first.
    holders = _holders_with_witness(state, view, rest)
    if len(holders) < acks:
        return None
    why = f"all transactions are also on {', '.join(holders)}" if acks else "writes no longer wait for a replica"
    return ShrinkSyncSet(based_on=state.version, members=leavers, required_acks=acks, why=why)


def _leave_short(
    state: ClusterState, report: MemberReport, leavers: tuple[str, ...], *, helped: list[str]
) -> ShrinkSyncSet | None:
    """Remove `leavers` from the sync set, even though writes must then wait (policy `strict`).

    The caller has checked that the accounts of `leavers` are locked, and that too few other replicas remain.
    So no new write can be acknowledged, and the primary's gtid_executed has every acknowledged write.
    The command records that set, and every later primary must have it.
    Return None while a commit is in progress: it may be acknowledged, or a crash may still undo it."""
    source = _observation(report)
    if source is None or report.source_acks != state.source_acks or source.gtid_owned:
        return None
    if not state.required_gtids <= source.gtid_executed:
        return None
    return ShrinkSyncSet(
        based_on=state.version,
        members=leavers,
        required_acks=state.required_acks,
        required_gtids=source.gtid_executed,
        why=f"{', '.join(helped)} must be repaired or rebuilt from {state.primary}; writes wait until that is done",
    )


def holders_among(state: ClusterState, view: ClusterView, members: tuple[str, ...]) -> list[str]:
    """Return the `members` that have caught up and hold the primary's transactions as if they had acknowledged them."""
    if (everything := _held_by_primary(state, view)) is None:
        return []
    # The GTIDs of an unfit member prove nothing about its rows. One that has forgotten discards its relay log.
    reports = [report for m in members if (report := view.report(state, m)) and not (report.unfit or report.forgot)]
    observations = {report.member: _last_known_data(report) for report in reports}
    # A member that does not acknowledge yet may not have synced its transactions to disk.
    return [m for m, o in observations.items() if o and o.semi_sync.replica_enabled and everything <= o.keeps]


def _holders_with_witness(state: ClusterState, view: ClusterView, members: tuple[str, ...]) -> list[str]:
    everything = _held_by_primary(state, view)
    has_log = everything is not None and witness.vouches_for(state, view, everything)
    return holders_among(state, view, members) + [state.acting_witness] * has_log


def _held_by_primary(state: ClusterState, view: ClusterView) -> GTIDSet | None:
    """Only what it had at its last account lock, its last new `source_acks`, or the end of its shipping matters."""
    seen = view.members[state.primary]
    source = _observation(seen.first or seen.report)
    return source.gtid_executed | source.gtid_owned if source else None


def _change_acks(state: ClusterState, view: ClusterView) -> ChangeAcks | None:
    """Return the next step towards the configured number of acknowledgements per commit.

    A commit waits for `source_acks` replicas. A failover expects each write on `required_acks` replicas.
    So `required_acks` must never exceed `source_acks`. A decrease goes into the Raft log before the primary
    applies it. An increase raises `source_acks` first, and `required_acks` only when that many replicas
    have every earlier write."""
    k, waits = state.required_acks, state.source_acks
    wanted = _wanted(state, state.acknowledgers)
    replicas = state.unlocked_acknowledgers
    if wanted < waits:
        lower = min(k, wanted)
        return ChangeAcks(based_on=state.version, required_acks=lower, source_acks=wanted, why="fewer are wanted")
    if wanted > waits:
        ready = [m for m in replicas if has_nearly_caught_up(state, view, m)]
        if not waits:  # its controller must turn semi-sync on next, so it must not be in the middle of a long action
            ready = [m for m in ready if view.members[m].report.version == state.version]
        if (
            (recent := _recently_executed(state, view)) is not None
            and stand_ins(state)
            and witness.acknowledges(state, view)
        ):
            ready += [state.acting_witness] * witness.vouches_for(state, view, recent)
        is_alone = not k and state.settings.durability_policy == "available"  # then one replica is better than none
        step = max(1, min(wanted, len(ready))) if is_alone and not waits else wanted
        if len(ready) >= step and (waits or not _are_connecting(state, view, step)):
            why = f"{', '.join(ready)} can acknowledge"
            return ChangeAcks(based_on=state.version, required_acks=k, source_acks=step, why=why)
        if not is_alone:
            return None
    report = view.report(state, state.primary)
    if waits == k or report is None or report.version != state.version or report.source_acks != waits:
        return None
    holders = _holders_with_witness(state, view, replicas)
    if len(holders) < waits:
        return None
    why = f"all transactions are also on {', '.join(holders)}"
    return ChangeAcks(based_on=state.version, required_acks=waits, source_acks=waits, why=why)


def _are_connecting(state: ClusterState, view: ClusterView, wanted: int) -> bool:
    """Whether to wait for replicas to connect with semi-sync."""
    connected = len(acknowledging(state, view))
    has_flusher = any(seen.uses_flusher for m in state.acknowledgers if (seen := view.observation(state, m)))
    return (
        acknowledges_ahead(state, has_flusher=has_flusher)
        and connected < wanted
        and view.waited_seconds < GRACE_SECONDS
    )


def has_nearly_caught_up(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether the member holds what the primary had a moment ago.

    Commits would not wait long for such a member."""
    report, recent = view.up(state, member), _recently_executed(state, view)
    observation = _observation(report)
    if observation is None or recent is None or not receives(state, report) or is_absent(state, view, member):
        return False
    return recent <= observation.holds


def _recently_executed(state: ClusterState, view: ClusterView) -> GTIDSet | None:
    """Return what the primary had a moment ago.

    Its newest report will not do: reports are up to a second apart, and it may write thousands of transactions then."""
    primary = view.members.get(state.primary)
    source = _observation(primary.earlier or primary.report) if primary else None
    return source.gtid_executed if source else None


def admit(state: ClusterState, view: ClusterView, member: str) -> Admit | None:
    """Decide whether to unlock the member's replication account. None: keep it locked."""
    report = view.up(state, member)
    observation = _observation(report)
    if report is None or observation is None or report.version != state.version:
        return None
    if _is_meant_to_stay_out(state, view, member):
        return None
    if member in state.sync_set and not _may_acknowledge_again(state, view, member, report, observation):
        return None
    if not observation.super_read_only or observation.semi_sync.source_enabled:
        return None
    if member not in state.sync_set and (observation.semi_sync.replica_enabled or observation.receiver_runs):
        return None  # it could acknowledge from outside the sync set, or receive before it has compared its GTIDs
    return Admit(based_on=state.version, member=member)


def _is_meant_to_stay_out(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether the lock is a step of a change: the member is replaced, is to go, or becomes passive (rule R20)."""
    if member in state.sync_set and _is_replaced(state, view, member):
        return True
    is_going = state.is_to_go(member) and (member in state.sync_set or member == state.leaving)
    if is_going and not _is_needed_after_all(state, view, member):
        return True
    return member in state.acknowledgers and is_too_near(state, member, state.primary) and bool(_far(state, view))


def _may_acknowledge_again(
    state: ClusterState, view: ClusterView, member: str, report: MemberReport, observation: MySQLObservation
) -> bool:
    """Whether a locked-out member may keep its place in the sync set."""
    if report.errant or report.needs_rebuild or report.unfit or _is_spared(state, view, member):
        return False  # it must leave the sync set first; after that, it needs its account for the rebuild
    if not _has_locked(state, view, member):
        return False  # wait for the lock: only then can `_shrink` tell whether writes can go on without this member
    # It must be able to connect. Once it reaches the primary, the error changes to 'account is locked'.
    channel = observation.channel
    return not (channel and (channel.cannot_connect or channel.finds_no_connection))


def _has_locked(state: ClusterState, view: ClusterView, member: str) -> bool:
    report = view.report(state, state.primary)
    return report is not None and report.version == state.version and member in report.locked


def _is_needed_after_all(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether `member` is still needed because too few other replicas can acknowledge writes."""
    if member not in state.sync_set:
        return _lacks_acks(state, view)
    lost = acks_without(state, view, member) < state.required_acks and not _may_lower(state, view)
    return lost and view.waited_seconds >= GRACE_SECONDS


def _may_help_out(state: ClusterState, view: ClusterView, report: MemberReport) -> bool:
    """Whether a replica with errant transactions may acknowledge again, because writes wait. It is never promoted.

    Not if they have the primary's UUID: the replica would skip the writes that get these numbers."""
    source = view.observation(state, state.primary)
    if source is None or report.errant.restrict(source.server_uuid):
        return False
    return _lacks_acks(state, view) and view.waited_seconds >= GRACE_SECONDS


def _lacks_acks(state: ClusterState, view: ClusterView) -> bool:
    """Whether writes wait until the sync set grows."""
    return len(state.acknowledgers) + witness.acknowledges(state, view) < state.required_acks


def _grow(state: ClusterState, view: ClusterView, member: str) -> GrowSyncSet | None:
    report = view.up(state, member)
    observation = _observation(report)
    if report is None or report.mysql is None or observation is None or report.unfit:
        return None
    if (report.errant and not _may_help_out(state, view, report)) or _is_spared(state, view, member):
        return None
    if state.is_to_go(member) and (member in state.rebuilds or not _is_needed_after_all(state, view, member)):
        return None
    if report.version != state.version or report.mysql.state is not MySQLState.REPLICA or report.damage:
        return None
    if not has_nearly_caught_up(state, view, member) or not state.required_gtids <= observation.holds:
        return None
    return joins(state, member)


def joins(state: ClusterState, member: str) -> GrowSyncSet:
    is_near = is_too_near(state, member, state.primary)
    why = "may take over, but does not acknowledge: it is in the primary's zone" if is_near else ""
    return GrowSyncSet(based_on=state.version, member=member, passive=is_near, why=why)


# --- who acknowledges, with `durability: zone` and on the way from it (rule R20) ----------------------


def _far(state: ClusterState, view: ClusterView) -> list[str]:
    """Return the replicas in other zones on which commits can rely."""
    able = [m for m in able_without(state, view, state.primary) if not is_absent(state, view, m)]
    return [m for m in able if not is_too_near(state, m, state.primary) and not state.is_to_go(m)]


def _wanted(state: ClusterState, replicas: tuple[str, ...]) -> int:
    """Return the k for these acknowledging replicas. It does not fall to what the primary's zone alone can give."""
    wanted = wanted_acks(state, (state.primary, *replicas))
    near = sum(is_too_near(state, m, state.primary) for m in replicas)
    if near and (state.settings.durability_policy == "strict" or near < len(replicas)):
        return max(wanted, min(state.required_acks, near + 1))
    return wanted


def _deactivate(state: ClusterState, view: ClusterView, member: str) -> Lockout | None:
    """Begin to make a replica passive, once commits would not wait long for the other zones."""
    if member in state.passive or not is_too_near(state, member, state.primary):
        return None
    ready = [m for m in _far(state, view) if has_nearly_caught_up(state, view, m)]
    ready = [m for m in ready if (seen := view.observation(state, m)) and seen.semi_sync.replica_status]
    why = f"{member} stops acknowledging, because it is in the primary's zone"
    return Lockout(based_on=state.version, member=member, why=why, becomes_passive=True) if ready else None


def _activate(state: ClusterState, view: ClusterView) -> GrowSyncSet | None:
    for member in state.passive:
        is_attached = standing(state, view.report(state, member)) >= Standing.ATTACHED
        if member not in state.locked and is_attached and (why := _why_active(state, view, member)):
            why, in_one_zone = f"may acknowledge writes: {why}", is_too_near(state, member, state.primary)
            return GrowSyncSet(based_on=state.version, member=member, why=why, in_one_zone=in_one_zone)
    return None


def _why_active(state: ClusterState, view: ClusterView, member: str) -> str:
    if not is_zoned(state):
        if view.members[member].report.version != state.version:
            return ""  # it may have failed with the primary, and the failover would then need its word
        # Raise k first if the others suffice. Else a write could be neither in two zones nor on enough replicas.
        is_rising = state.required_acks < wanted_acks(state, state.sync_set) <= len(state.unlocked_acknowledgers)
        return "" if is_rising and view.waited_seconds < GRACE_SECONDS else "its zone no longer matters"
    if not is_too_near(state, member, state.primary):
        return "it is outside the primary's zone"
    far = [m for m in state.unlocked_acknowledgers if not is_too_near(state, m, state.primary)]
    is_allowed = _may_lower(state, view) or not state.source_acks
    is_alone = is_allowed and all(m in excused(state, view) or _leaves(state, view, m) for m in far)
    return "no other zone can, so they are only in one zone" if is_alone else ""
