"""Compare the cluster's rows with those of a source, and let the cluster keep the result for the cutover."""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence

from msgspec.structs import replace

from raftctl.checksum.limits import Limits
from raftctl.checksum.members import Roles
from raftctl.checksum.report import Report
from raftctl.checksum.run import Progress, choose_members, compare, roles
from raftctl.checksum.source import WithSource, side_of
from raftctl.client.cluster import Cluster
from raftctl.cluster.state import OutsideSource
from raftctl.errors import RefusedError
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.variables import read
from raftctl.mysql.sources.grants import OwnGrants
from raftctl.mysql.table_definitions import databases
from raftctl.operations.source_access import SourceAccess


def compare_source(
    cluster: Cluster,
    source: OutsideSource,
    limits: Limits,
    progress: Progress,
    patterns: Sequence[str] = (),
    excluded: Sequence[str] = (),
) -> Report:
    """`excluded`: replicas. Raises RaftctlError if the comparison cannot begin."""
    now, side = cluster.require_quorum(), side_of(source)
    if not now.primary:
        raise RefusedError(f"{cluster.name} has no primary", reason="no-primary", hint="see `raftctl status`")
    if source.loaded is None:
        raise RefusedError(f"the copy from {source.name} is unfinished", reason="source", hint="repeat it first")
    known = [row.name for row in now.members]
    names, skipped = choose_members(now, [cluster.inventory.full_name(name, known) for name in excluded], at_least=1)
    access, primary = SourceAccess(cluster, now, source), now.primary

    def ask() -> Roles:
        nonlocal primary
        found = roles(cluster.status())
        primary = found.primary or primary
        return dataclasses.replace(found, primary=side)

    def log_in(name: str) -> Connection:
        return access.source(primary) if name == side else access.member(name)

    with access.source(primary) as conn:
        sides = WithSource(names, log_in, ask, limits, _readable(conn, source))
    report = sides.explained(compare(sides, patterns, progress, skipped, sides.choose))
    latest = SourceAccess(cluster, cluster.status(), source)  # another comparison may have ended meanwhile
    latest.keep(source, sides.added_to(latest.findings.compared, report, primary))
    members = tuple(name for name in report.members if name != side)
    return replace(
        report, primary=primary, members=members, source=source.name, cure=_cure(report, source.name, primary)
    )


def followed(conn: Connection, source: OutsideSource) -> list[str]:
    """Return the source's databases that the cluster follows, as the source spells them."""
    if not source.databases:
        return sorted(databases(conn))
    ignores_case = read(conn, "lower_case_table_names")
    return [name.lower() if ignores_case else name for name in source.databases]


def _readable(conn: Connection, source: OutsideSource) -> dict[str, set[str]]:
    """Return the privileges on each followed database. MySQL hides what an account may not read."""
    grants, names = OwnGrants(conn), followed(conn, source)
    needed = names if source.databases else ["", *names]
    if hidden := [name for name in needed if "SELECT" not in grants.on(name)]:
        text = f"the source's account {source.login.user} lacks SELECT on {hidden[0] or '*'}.*, so nothing is compared"
        raise RefusedError(text, reason="source", hint="grant SELECT and TRIGGER on the source")
    return {name: grants.on(name) for name in names}


def _cure(report: Report, name: str, primary: str) -> tuple[str, ...]:
    odd, again = sorted({one.member for one in report.differences}), f"`raftctl checksum --source {name}`"
    if primary in odd:
        return (
            f"correct these tables on {primary}, and run {again}",
            f"or begin again: run `raftctl source remove {name}`, drop the databases here, and copy them",
        )
    return tuple(f"run `raftctl member rebuild {member} --from-primary`, then {again}" for member in odd)
