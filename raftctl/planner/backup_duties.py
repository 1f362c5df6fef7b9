"""Decide who archives the binary log, who makes base backups, and which transactions these may hold (rule R19).

The primary archives: its binary log is what the cluster has committed. While it cannot, or its controller is
down, one replica after the other tries.

Each member decides from the Raft log and the reports that it gets. They need not agree: the archive is indexed
by GTID, so two archivers only store some transactions twice."""

from __future__ import annotations

import enum
import functools
from collections.abc import Mapping
from typing import Final

from raftctl.cluster.comparisons import Drift
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules import losses
from raftctl.cluster.state import CLUSTER_VERSION, ClusterState, MemberRole, Phase
from raftctl.planner.evidence.trust import Use, distrust
from raftctl.reports.backups import BackupReport, BaseOrigin, Duty, Lineage, Order, Summary
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import MySQLObservation

Reports = Mapping[str, MemberReport]  # only of the members that answer

REBUILT_SECONDS: Final = 300.0  # for a rebuilt member to replicate again, before another one makes the base backup
_DEAF_SECONDS: Final = 10.0
_NEEDS_NO_DONOR: Final = (MySQLState.PRIMARY, MySQLState.REPLICA, MySQLState.DOWN)


def lineage_of(state: ClusterState, cluster_id: str) -> Lineage:
    loss_epoch = losses.last_lossy_failover(state)
    return Lineage(cluster_id=cluster_id, founded=state.founded_ms, branch=state.branch, loss_epoch=loss_epoch)


def last_rebuild(state: ClusterState) -> tuple[str, float]:
    """Return the member and the Unix time of the last requested rebuild: ("", 0) if there was none."""
    return state.last_rebuild.member, state.last_rebuild.at_ms / 1000


class Unrestorable(enum.Enum):
    """Why today's members cannot restore a base backup up to the present.

    A new one of any of the `base_candidates` ends each case. So none repeats, also in a half-upgraded cluster."""

    KEY_HOLDER_LOST = enum.auto()
    KEY_HOLDER_REPLACED = enum.auto()  # another server has its name, perhaps with another keyring
    KEY_HOLDER_ASYNC = enum.auto()  # a cluster's restore opens the backup on the next primary
    OTHER_SERIES = enum.auto()  # a later series may not open the files, or may reject a logged statement
    LOG_OF_OTHER_SERIES = enum.auto()  # made during an upgrade, so statements of the old series follow it
    LACKS_ROWS = enum.auto()  # it has only those of InnoDB


def why_unrestorable(origin: BaseOrigin, state: ClusterState, reports: Reports) -> Unrestorable | None:
    """Return None if they can, or if these reports do not tell."""
    if origin.lacks_rows:
        return Unrestorable.LACKS_ROWS
    servers = {name: seen for name, report in reports.items() if (seen := report.observation)}
    holder, unknown = origin.key_holder, _heard_only_by_others(state, reports)
    if not servers or holder in unknown:
        return None
    if holder and (why := _why_holder_cannot(origin, state, servers.get(holder))):
        return why
    return None if unknown else _why_no_series(origin, servers)


def _why_holder_cannot(origin: BaseOrigin, state: ClusterState, seen: MySQLObservation | None) -> Unrestorable | None:
    if seen is None or origin.key_holder not in state.members:
        return Unrestorable.KEY_HOLDER_LOST
    if origin.server_uuid not in ("", seen.server_uuid):
        return Unrestorable.KEY_HOLDER_REPLACED
    if origin.key_holder not in state.data_members:
        return Unrestorable.KEY_HOLDER_ASYNC
    if series_of(seen.version) != series_of(origin.mysql):
        return Unrestorable.OTHER_SERIES
    return None


def _why_no_series(origin: BaseOrigin, servers: Mapping[str, MySQLObservation]) -> Unrestorable | None:
    running = {series_of(seen.version) for seen in servers.values()}
    if series_of(origin.mysql) not in running:
        return Unrestorable.OTHER_SERIES
    if origin.primary_mysql and series_of(origin.primary_mysql) not in running:
        return Unrestorable.LOG_OF_OTHER_SERIES
    return None


def series_of(version: str) -> str:
    """Return "8.4" for "8.4.3-3"."""
    return ".".join(version.split(".")[:2])


def _heard_only_by_others(state: ClusterState, reports: Reports) -> set[str]:
    """These are not lost. Else two replicas without a link between them would replace each other's backup for ever."""
    silent = (set(state.data_members) & set(state.voting_members)) - reports.keys()  # `unheard` names only voters
    unheard = [report.unheard for report in reports.values() if report.unheard is not None]
    return {name for name in silent if any(name not in names for names in unheard)}


def newest_origin(reports: Reports) -> BaseOrigin | None:
    return summary.origin if (summary := newest_summary(reports)) else None


def order_for(me: str, state: ClusterState, reports: Reports, lineage: Lineage) -> Order:
    executed, (rebuilt, rebuilt_at) = committed(state, reports), last_rebuild(state)
    archivers = _with_backups([state.primary, *whole_replicas(state, reports)], reports)
    if state.primary not in reports:
        archivers = _with_backups(list(_following(state, reports)), reports)
    now = told.now if me in reports and (told := reports[me].backup) else 0.0
    is_rebuilt_unfit = rebuilt not in _base_replicas(state, reports) and abs(now - rebuilt_at) > REBUILT_SECONDS
    duties = {Duty.BASE} if base_member(state, reports) == me else set()
    for name, told in archivers.items():
        if name == me:
            duties.add(Duty.ARCHIVE)
        if not told.archive.error or told.archive.is_foreign:
            break
    lacking = [told.archive.lacks for told in archivers.values()]
    are_all_asked = lacking and archivers.keys() >= set(state.data_members)
    is_needed = me in (state.primary, state.target) and me not in base_candidates(state, reports)
    origin = newest_origin(reports)
    primary = reports[state.primary].observation if state.primary in reports else None
    return Order(
        lineage=lineage,
        epoch=state.epoch,
        executed=executed,
        kept=GTIDSet() if executed is None else _kept(executed, state, reports),
        is_primary=state.primary == me,
        duties=frozenset(() if executed is None else duties),
        may_copy=not is_needed and me not in state.rebuilds,
        base_runs_elsewhere=bool(set(_running_base_jobs(reports)) - {me}),
        lost=functools.reduce(GTIDSet.__and__, lacking) if are_all_asked else GTIDSet(),
        required=state.required_gtids,
        survived=losses.survivors(state),
        rebuilt=rebuilt_at,
        covers_rebuild=rebuilt in (me, state.primary) or is_rebuilt_unfit,
        unrestorable=origin if origin and why_unrestorable(origin, state, reports) else None,
        primary_mysql=primary.version if primary else "",
        changes=sum(report.backup.base.changed_at for report in reports.values() if report.backup),
        summary=newest_summary(reports),
        can_be_compared=me != state.primary and state.cluster_version >= CLUSTER_VERSION,
        proven=_proven(state, reports),
        wrong=state.comparisons.wrong,
        served=_served(state),
        promoted=state.comparisons.turned_ms / 1000,
    )


def _served(state: ClusterState) -> tuple[str, ...]:
    found = (one.tables.items() for one in state.comparisons.differing.values() if not one.is_rebuilt)
    return tuple(sorted({table for drifts in found for table, drift in drifts if drift is Drift.SERVED}))


def _proven(state: ClusterState, reports: Reports) -> dict[str, float]:
    """Return by server UUID when a comparison last found all of its rows equal to the primary's."""
    return {
        seen.server_uuid: at_ms / 1000
        for name, at_ms in state.comparisons.proven_ms.items()
        if name in reports and (seen := reports[name].observation)
    }


def newest_summary(reports: Reports) -> Summary | None:
    """Prefer that of an archiver that works: a wrong clock must not make an old one last."""
    told = [report.backup for report in reports.values() if report.backup]
    known = [(report.archive.runs and not report.archive.error, report.summary) for report in told if report.summary]
    return max(known, key=lambda pair: (pair[0], pair[1].complete_to))[1] if known else None


def _running_base_jobs(reports: Reports) -> list[str]:
    return [name for name, told in _with_backups(sorted(reports), reports).items() if told.base.runs]


def base_member(state: ClusterState, reports: Reports) -> str:
    """Return who makes the next base backup, "" if nobody can."""
    if running := _running_base_jobs(reports):
        return running[0]
    candidates = _with_backups(base_candidates(state, reports), reports)
    (rebuilt, at), summary = last_rebuild(state), newest_summary(reports)
    if (
        (its := candidates.get(rebuilt))
        and rebuilt not in _last_resorts(state, reports)
        and summary
        and summary.misses(at)
        and not summary.is_base_due(its.schedule, its.now)
    ):
        return rebuilt  # also after a failure: no other one would do
    failed_at = {name: told.base.ended_at if told.base.error else -1.0 for name, told in candidates.items()}
    donors = {name for name in candidates if (seen := reports[name].observation) and seen.donates}
    return min(failed_at, key=lambda name: (name in donors, failed_at[name]), default="")


def base_candidates(state: ClusterState, reports: Reports) -> list[str]:
    """The best comes first: the replicas with the primary's rows, or else the primary; then those that differ.

    The primary always comes before those that differ, also if the other replicas only fail."""
    replicas, (rebuilt, at), summary = (
        _base_replicas(state, reports),
        last_rebuild(state),
        newest_summary(reports),
    )
    if rebuilt in replicas:  # it alone may have rows that the primary got without the binary log
        is_peer = state.members[rebuilt].role is state.members[replicas[0]].role
        if is_peer or (summary and summary.misses(at)):
            replicas.sort(key=lambda name: name != rebuilt)
    differing = _last_resorts(state, reports)
    primary = _free_primary(state, reports) if differing or not replicas else []
    return [*replicas, *primary, *differing]


def _last_resorts(state: ClusterState, reports: Reports) -> list[str]:
    """A base backup with old drift is better than none, although a restore refuses it by default (`verdicts.py`)."""
    equal = _base_replicas(state, reports)
    return [name for name in _base_replicas(state, reports, Use.BACKUP) if name not in equal]


def _free_primary(state: ClusterState, reports: Reports) -> list[str]:
    """It gives one CLONE at a time, so no replica may need it as a donor."""
    is_settled = all(report.mysql is None or report.mysql.state in _NEEDS_NO_DONOR for report in reports.values())
    if not is_settled or state.rebuilds or state.joining or _executed(state, reports) is None:
        return []
    seen = reports[state.primary].observation  # a CLONE hangs while commits wait
    return [state.primary] if seen and seen.semi_sync.can_commit(state.source_acks) else []


def _base_replicas(state: ClusterState, reports: Reports, use: Use = Use.DONOR) -> list[str]:
    """A restore spreads its base backup to all members, so that needs the rows of a donor.

    The keys of encrypted data must be on a member that can become the primary."""
    replicas, origin = whole_replicas(state, reports, use), newest_origin(reports)
    if origin and origin.key_holder:
        return [name for name in replicas if name in state.data_members]
    return replicas


def _with_backups(names: list[str], reports: Reports) -> dict[str, BackupReport]:
    return {name: told for name in names if name in reports and (told := reports[name].backup)}


def whole_replicas(state: ClusterState, reports: Reports, use: Use = Use.BACKUP) -> list[str]:
    """Return the replicas whose rows are the primary's. Those that are least likely to be promoted come first."""

    def is_whole(report: MemberReport) -> bool:
        mysql, seen = report.mysql, report.observation
        if mysql is None or seen is None or mysql.state not in (MySQLState.REPLICA, MySQLState.PRIMARY):
            return False
        return report.epoch == state.epoch and distrust(report, use) is None

    others = [member for name, member in state.members.items() if name in reports and name != state.primary]
    others = [member for member in others if member.name not in state.drains and not state.is_to_go(member.name)]
    others.sort(key=lambda member: (member.role is MemberRole.ASYNC, -member.priority, member.name), reverse=True)
    return [member.name for member in others if is_whole(reports[member.name])]


def committed(state: ClusterState, reports: Reports) -> GTIDSet | None:
    """Return the primary's transactions, None while no primary takes writes.

    Its mysqld works on without its controller (rule R14). Then the replicas tell what they have received from it."""
    if state.primary in reports:
        return _executed(state, reports)
    following = _following(state, reports)
    return GTIDSet.union_of(following.values()) if following else None


def _following(state: ClusterState, reports: Reports) -> dict[str, GTIDSet]:
    """Return the replicas of the sync set that hear the primary's mysqld, and what they have got from it."""
    found = {}
    for name in whole_replicas(state, reports) if state.phase is Phase.STEADY else ():
        if name not in state.sync_set or (seen := reports[name].observation) is None:
            continue
        if seen.group and seen.group.has_majority and seen.group.primary:
            hears = True
        else:
            channel, source = seen.channel, state.members[state.primary].mysql
            hears = channel is not None and channel.source == source and channel.hears(_DEAF_SECONDS)
        if hears and state.required_gtids <= seen.holds:  # nobody can judge now whether its own ones are errant
            found[name] = seen.holds - (seen.holds.restrict(seen.server_uuid) - state.required_gtids - _known(reports))
    return found


def _known(reports: Reports) -> GTIDSet:
    return summary.archived if (summary := newest_summary(reports)) else GTIDSet()


def _executed(state: ClusterState, reports: Reports) -> GTIDSet | None:
    report = reports.get(state.primary)
    if state.phase is not Phase.STEADY or report is None or report.epoch != state.epoch or report.mysql is None:
        return None
    seen = report.observation
    return seen.gtid_executed if seen and seen.writable and report.mysql.state is MySQLState.PRIMARY else None


def _kept(executed: GTIDSet, state: ClusterState, reports: Reports) -> GTIDSet:
    """A primary that has recovered from a crash has executed transactions that no replica has acknowledged.

    If no replica's controller answers, nobody can tell. Should a failover then cut what is archived, the archive begins
    a new history (`backup/storage/catalog.py`)."""
    replicas = state.acknowledgers
    if not (state.engine.traits.counts_acks and state.required_acks and any(name in reports for name in replicas)):
        return executed
    return executed & GTIDSet.union_of(reports[name].transactions for name in replicas if name in reports)
