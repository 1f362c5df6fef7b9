"""Repair errant transactions that changed no durable data, such as FLUSH SLOW LOGS on a replica. For both engines.

A member proves from its own binary log that they are harmless, and reports them. From then on no failover needs them,
and they cause no rebuild. The primary commits an empty transaction under each GTID, so all members become equal.

An empty transaction hides whatever else has its GTID. So a GTID counts as harmless only if the member has executed it,
and no other server can ever give it to a write."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.plans import Closure, Commits, LocalContext, LocalPlan
from raftctl.planner.view import receives, version_of
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import DIVERGED, MySQLObservation

Reports = Mapping[str, MemberReport]  # the latest of each other member
_SKIPS_SAFELY_SINCE: Final = (8, 0, 33)


class Findings(msgspec.Struct, frozen=True, kw_only=True):
    """What a controller knows about harmless transactions.

    `harmless`: those of its own mysqld. `unexamined`: what its mysqld has executed, and nobody has looked at.
    `missing`: those of other members that its mysqld needs empty transactions for.
    `on_primary`: what the primary has, by its last report. `overdue`: the primary does not repair `harmless`."""

    harmless: GTIDSet = GTIDSet()
    unexamined: GTIDSet = GTIDSet()
    missing: GTIDSet = GTIDSet()
    on_primary: GTIDSet = GTIDSet()
    overdue: bool = False


def claimable(state: ClusterState, me: str, seen: MySQLObservation, gtids: GTIDSet, others: Reports) -> GTIDSet:
    """Return those of `gtids` that member `me` has executed, and whose UUID no other member or group writes under.

    Another member's UUID is allowed for what that member itself has proven harmless."""
    gtids &= seen.gtid_executed
    if seen.group is not None:  # a second group's transactions collide with real ones
        if seen.group.is_foreign and seen.group.foreign_gtids is None:
            return GTIDSet()
        gtids -= seen.group.foreign_gtids or GTIDSet()
    own = gtids.restrict(seen.server_uuid)
    if own == gtids:
        return own
    for report in others.values():
        if report.observation is not None:
            own |= gtids & report.harmless.restrict(report.observation.server_uuid)
    servers = [seen]
    for name, member in state.members.items():
        if member.mysql and name != me:
            if name not in others or (observation := others[name].observation) is None:
                return own  # any UUID may be that member's
            servers.append(observation)
    in_use = {server.server_uuid for server in servers}
    in_use |= {server.group.settings.get("group_name", "").lower() for server in servers if server.group}
    return own | GTIDSet(span for span in gtids.intervals() if span.uuid not in in_use)


def stands_at_conflict(state: ClusterState, report: MemberReport) -> bool:
    """Whether a conflict has stopped the applier of a replica that follows the primary, and so has no crash's tail."""
    channel = report.observation.channel if report.observation else None
    follows = report.member in state.sync_set and report.epoch == state.epoch and receives(state, report)
    return follows and channel is not None and channel.applier_error_code in DIVERGED


def suspects(state: ClusterState, me: str, report: MemberReport, others: Reports) -> GTIDSet:
    """Return the member's transactions that may be errant. This needs no answer from the primary, which may be dead."""
    seen, primary = report.observation, state.last_primary
    if seen is None or primary in (me, ""):
        return report.errant
    known = state.required_gtids | (others[primary].transactions if primary in others else GTIDSet())
    extra = seen.gtid_executed - known
    received = seen.gtid_received | seen.group.gtid_received if seen.group else seen.gtid_received
    return report.errant | extra.restrict(seen.server_uuid) | claimable(state, me, seen, extra - received, others)


def missing(state: ClusterState, me: str, own: MemberReport, others: Reports) -> GTIDSet:
    """Return the other members' harmless transactions that `me` must commit as empty ones.

    The primary commits all of them. A replica commits those that the primary has purged, and so cannot send."""
    if own.observation is None:
        return GTIDSet()
    if state.primary != me:
        source = others.get(state.source_of(me)) if state.primary else None
        purged = source.harmless & source.observation.gtid_purged if source and source.observation else GTIDSet()
        return purged - own.transactions
    claimed = GTIDSet()
    for name, report in others.items():
        if report.observation and report.epoch == state.epoch and (lacking := report.harmless - own.transactions):
            claimed |= claimable(state, name, report.observation, lacking, {**others, me: own})
    return claimed - _unproven(others.values()) if claimed else claimed


def _unproven(reports: Iterable[MemberReport]) -> GTIDSet:
    return GTIDSet.union_of(report.transactions - report.harmless for report in reports)


def dispensable(state: ClusterState, reports: Iterable[MemberReport]) -> GTIDSet:
    """Return the transactions that a new primary may lack: each member that has one has proven it harmless."""
    reports = list(reports)
    return GTIDSet.union_of(report.harmless for report in reports) - _unproven(reports) - state.required_gtids


def amend(
    plan: LocalPlan,
    state: ClusterState,
    seen: MySQLObservation,
    role: MySQLState,
    context: LocalContext,
    found: Findings,
) -> LocalPlan:
    """Add the repair to an engine's plan. Hold back a rebuild for transactions that are or may be harmless."""
    if seen.group is not None and seen.group.is_foreign:
        return plan  # whatever a second group has done, only a rebuild ends it
    if plan.errant:
        return _instead_of_rebuild(plan, state, found) or plan
    lacking = found.missing - seen.holds
    taken = seen.gtid_owned | seen.gtid_reserved  # an earlier commit still waits, or a DBA has set gtid_next
    if not lacking or not context.authority.is_confirmed or lacking & taken:
        return plan
    if any(isinstance(action, do.StartReceiver | do.JoinGroup) for action in plan.actions):
        return msgspec.structs.replace(plan, actions=(do.CommitEmpty(lacking), *plan.actions))
    is_acknowledged = seen.semi_sync.can_commit(state.source_acks) and context.commits is not Commits.STALLED
    is_open = role is MySQLState.PRIMARY and state.phase is Phase.STEADY and seen.writable and not context.just_opened
    # A group that is too small waits for a member, which cannot join before this commit.
    is_held = (
        context.group.closure is Closure.HELD
        and state.phase is Phase.STEADY
        and seen.group is not None
        and seen.group.has_majority
    )
    if ((is_open and is_acknowledged and not _takes_skip_for_ack(seen)) or is_held) and not plan.actions:
        return msgspec.structs.replace(plan, actions=(do.CommitEmpty(lacking, as_primary=True),))
    return plan


def _takes_skip_for_ack(seen: MySQLObservation) -> bool:
    """Whether an empty transaction on this primary could release a client's commit that no replica has received.

    MySQL does not send a replica the GTIDs that it had when it connected. Old versions count such a skipped transaction
    as acknowledged, and with it all earlier ones. 8.0.28 does so, and 8.0.33 does not."""
    return seen.semi_sync.source_enabled and version_of(seen) < _SKIPS_SAFELY_SINCE


def _instead_of_rebuild(plan: LocalPlan, state: ClusterState, found: Findings) -> LocalPlan | None:
    if doubtful := plan.errant - found.harmless:
        note = "looks in its binary log whether its errant transactions changed data"
        return LocalPlan(note=note, errant=doubtful) if doubtful <= found.unexamined else None
    # A MySQL group refuses a member that has more transactions than the group.
    if plan.errant <= found.on_primary:
        return LocalPlan((do.AskPrimary(state.primary),), note=f"compares its transactions with {state.primary} again")
    note = f"waits for {state.primary} to commit empty transactions for {plan.errant}"
    return None if found.overdue else LocalPlan(note=note)
