"""Compare the chosen tables of a cluster, one after the other. Writes nothing, and takes no lock on the cluster."""

from __future__ import annotations

import contextlib
import dataclasses
import time
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftctl.backoff import Backoff
from raftctl.checksum.limits import Limits
from raftctl.checksum.members import Disturbed, Members, OutOfTime, Roles
from raftctl.checksum.questions import Databases, Tables
from raftctl.checksum.recording import Recording
from raftctl.checksum.report import Gap, Reason, Report, Result, cure
from raftctl.checksum.table import TableComparison
from raftctl.client.cluster import Cluster
from raftctl.client.lookup import require_administrator
from raftctl.client.mysql_login import admin_endpoint, admin_secret, log_in
from raftctl.client.wording import count
from raftctl.cluster.comparisons import is_ignored
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import MemberRole
from raftctl.errors import MySQLError, RaftctlError, UsageError
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.table_definitions import SYSTEM_SCHEMAS, TableName, quoted
from raftctl.reports.facts import MySQLState
from raftctl.secret import Secret
from raftctl.status.model import ClusterStatus

Progress = Callable[[str, float], None]
Choose = Callable[[Sequence[str], Collection[str], Collection[TableName]], list[TableName]]

PROGRAM: Final = "raftctl-checksum"
_ATTEMPTS: Final = 5


def compare_cluster(
    cluster: Cluster, patterns: Sequence[str], excluded: Sequence[str], limits: Limits, progress: Progress
) -> Report:
    """Compare the members with the DBA's login. Raises RaftctlError if the comparison cannot begin."""
    inventory = cluster.inventory
    require_administrator(inventory)
    password = admin_secret(inventory.admin)
    now = cluster.require_quorum()
    known = [row.name for row in now.members]
    names, skipped = choose_members(now, [inventory.full_name(name, known) for name in excluded])
    log_in_at = partial(log_in_as_dba, cluster, password)
    members = Members(names, log_in_at, lambda: roles(cluster.status()), limits)
    recording = Recording(cluster, members)
    ignored = recording.state.settings.checksum_ignore

    def choose(named: Sequence[str], schemas: Collection[str], tables: Collection[TableName]) -> list[TableName]:
        return [one for one in choose_tables(named, schemas, tables) if named or not is_ignored(ignored, str(one))]

    if ignored and not patterns:
        skipped.append(Gap(Reason.EXCLUDED, f"checksum.ignore names {ignored}"))
    report = compare(members, patterns, progress, skipped, choose, finished=recording.note)
    try:
        recording.send(report, is_whole=not (patterns or excluded))
    except RaftctlError as error:
        return replace(report, cure=(*report.cure, f"the cluster has not stored this result: {error}"))
    return report


def log_in_as_dba(cluster: Cluster, password: Secret, member: str) -> Connection:
    endpoint = admin_endpoint(cluster.inventory.host(member), cluster.inventory.admin, password)
    return log_in(dataclasses.replace(endpoint, program=PROGRAM))


def roles(now: ClusterStatus) -> Roles:
    servers = {row.name: row.mysql for row in now.members if row.mysql}
    copying = frozenset(name for name, one in servers.items() if one.state == MySQLState.REBUILDING)
    errant = {name: GTIDSet.parse(one.errant) for name, one in servers.items() if one.errant}
    return Roles(now.primary or "", now.epoch, copying, errant)


def choose_members(now: ClusterStatus, excluded: Collection[str], at_least: int = 2) -> tuple[list[str], list[Gap]]:
    """Return the members to compare, and those that are skipped. Raises UsageError."""
    servers = {row.name: row.mysql for row in now.members if row.mysql}
    replicas = [name for name in servers if name != now.primary]
    if wrong := [name for name in excluded if name not in replicas]:
        raise UsageError(f"{wrong[0]} is not a replica of {now.cluster}", hint="see `raftctl status`")
    skipped = {name: Gap(Reason.EXCLUDED, "--skip names it", name) for name in excluded}
    for row in now.members:
        if row.role == MemberRole.ASYNC and row.mysql and row.mysql.delay_seconds:
            skipped[row.name] = Gap(Reason.DELAYED, f"it is delayed by {row.mysql.delay_seconds} s", row.name)
    names = [name for name in servers if name not in skipped]
    if len(names) < at_least:
        causes = [f"{name}: {gap.text}" for name, gap in skipped.items()]
        raise UsageError(f"{now.cluster} has no replica to compare", causes=causes, hint="see `raftctl status`")
    return names, list(skipped.values())


def choose_tables(patterns: Sequence[str], schemas: Collection[str], known: Collection[TableName]) -> list[TableName]:
    """Return the tables that `DB` or `DB.TABLE` name, each part with or without backticks. Raises UsageError."""
    named: dict[str, list[TableName]] = {form: [] for name in schemas for form in (name, quoted(name))}
    for one in known if patterns else ():
        for database in (one.database, quoted(one.database)):
            for form in (database, f"{database}.{one.table}", f"{database}.{quoted(one.table)}"):
                named.setdefault(form, []).append(one)
    for pattern in (pattern for pattern in patterns if pattern not in named):
        if pattern.partition(".")[0].strip("`") in SYSTEM_SCHEMAS:
            why = "each member has its own accounts, statistics and replication state"
            raise UsageError(f"{pattern} cannot be compared", causes=[why], hint="name your own databases, or none")
        hint = "write DB or DB.TABLE as SHOW TABLES spells it; a view has no rows to compare"
        raise UsageError(f"no member has a database or table {pattern!r}", hint=hint)
    return sorted({one for pattern in patterns for one in named[pattern]} if patterns else known)


def compare(
    members: Members,
    patterns: Sequence[str],
    progress: Progress,
    skipped: Sequence[Gap] = (),
    choose: Choose = choose_tables,
    *,
    finished: Callable[[TableComparison], None] = lambda _: None,
) -> Report:
    """Once the tables are known, every failure becomes a part of the report."""
    done: dict[TableName, TableComparison] = {}
    gaps = []

    def attempt() -> None:
        done[name] = TableComparison(members, name)
        done[name].run(lambda rows: progress(f"comparing {name} ({rows:,} rows)", at / len(chosen)))
        finished(done[name])

    with contextlib.closing(members):
        progress("waiting for the replicas", 0.0)
        chosen = _despite_changes(members, lambda: _list_tables(members, patterns, choose))
        for at, name in enumerate(chosen):
            if len(members.names) < 2:
                break
            try:
                _despite_changes(members, attempt)
            except (Disturbed, MySQLError) as error:
                gaps.append(Gap(Reason.FAILED, str(error), table=str(name)))
            except RaftctlError as error:
                reason = Reason.TIMEOUT if isinstance(error, OutOfTime) else Reason.FAILED
                gaps.append(Gap(reason, f"{error}; {count(len(chosen) - at, 'table')} left, beginning with {name}"))
                break
    return _report(members, list(done.values()), gaps, skipped)


def _despite_changes[T](members: Members, work: Callable[[], T]) -> T:
    """Repeat `work` with new sessions after a failover, a lost member or DDL. Raises the last error."""
    pauses = Backoff(0.1, 1.0)
    for _ in range(_ATTEMPTS):
        try:
            if not members.sessions:
                members.connect()
            return work()
        except (Disturbed, MySQLError) as error:
            members.close()
            last = error
            time.sleep(pauses.failed())
    raise last


def _list_tables(members: Members, patterns: Sequence[str], choose: Choose) -> list[TableName]:
    schemas, known = members.read(Databases()), members.read(Tables())
    return choose(patterns, set().union(*schemas.values()), set().union(*known.values()))


def _report(members: Members, done: Sequence[TableComparison], gaps: Sequence[Gap], skipped: Sequence[Gap]) -> Report:
    differences = tuple(one for table in done for one in table.differences)
    unsettled = (*members.lost, *(one for table in done for one in table.unsettled), *gaps)
    primary = members.ask().primary or members.primary  # the cure depends on who it is now
    return Report(
        result=Result.DIFFERENT if differences else Result.INCOMPLETE if unsettled else Result.EQUAL,
        primary=primary,
        members=tuple(members.names),
        tables=sum(not table.skipped for table in done),
        rows=sum(table.rows for table in done),
        differences=differences,
        unsettled=unsettled,
        skipped=(*skipped, *(one for table in done for one in table.skipped)),
        cure=cure(differences, primary, members.names),
    )
