"""Rule R17: what follows from the rehearsals of a failover.

Each controller regularly asks the other data members for their binary logs, as its mysqld would after a failover
(`controller/watchers/replication/rehearsals.py`). A *path* is one member following another one."""

from __future__ import annotations

from collections.abc import Mapping

from raftctl.cluster.settings.durability import can_commit
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence.witness import with_witnesses
from raftctl.planner.local.actions import RepairAccounts
from raftctl.planner.view import UP_STATES, ClusterView
from raftctl.reports.facts import MemberReport, PathFailure
from raftctl.reports.observation import MySQLObservation

_LOCKED = 3118  # ER_ACCOUNT_HAS_BEEN_LOCKED


def failures(state: ClusterState, reports: Mapping[str, MemberReport], source: str) -> dict[str, PathFailure]:
    """Return the data members that could not follow `source`. It is among them if its own rehearsal fails."""
    told = {m: reports[m].failed_paths.get(source) for m in state.data_members if m in reports}
    return {m: failure for m, failure in told.items() if failure is not None}


def lasting_failures(state: ClusterState, reports: Mapping[str, MemberReport], source: str) -> dict[str, PathFailure]:
    return {m: failure for m, failure in failures(state, reports, source).items() if failure.lasts}


def unanswered_by(reports: Mapping[str, MemberReport], server: str) -> list[str]:
    """Return the other members whose logins the mysqld of `server` does not answer."""
    paths = {name: report.failed_paths.get(server) for name, report in reports.items() if name != server}
    return sorted(name for name, failure in paths.items() if failure and failure.is_unanswered)


def failures_in(state: ClusterState, view: ClusterView, source: str) -> dict[str, str]:
    """Like `lasting_failures`, for the members that report. Each has a whole sentence."""
    reports = {m: report for m in state.data_members if (report := view.report(state, m))}
    return {m: describe_path(m, source, failure) for m, failure in lasting_failures(state, reports, source).items()}


def can_serve(state: ClusterState, view: ClusterView, candidate: str, *, if_all_return: bool = False) -> bool:
    """Whether the rehearsals let enough members acknowledge the candidate's writes. The primary may be one of them.

    `if_all_return`: also count the members that are down."""
    reports = {m: report for m in state.data_members if (report := view.up(state, m))}
    failed = failures(state, reports, candidate)
    able = [m for m in (state.data_members if if_all_return else reports) if m not in failed]
    return candidate in able and can_commit(state, with_witnesses(state, view, able))


def repair(
    state: ClusterState, me: str, own: Mapping[str, PathFailure], reports: Mapping[str, MemberReport]
) -> RepairAccounts | None:
    """Return the repair of the accounts that this mysqld has refused. Those in `state.locked` stay as they are."""
    if state.phase is not Phase.STEADY:
        return None
    told = {m: reports[m].failed_paths.get(me) for m in state.members if m in reports} | {me: own.get(me)}
    refused = sorted(m for m, failure in told.items() if failure and failure.is_about_account)
    members = tuple(m for m in refused if m != me and m not in state.locked)
    only_unlock = me not in refused and all(failure.code == _LOCKED for m in members if (failure := told[m]))
    return RepairAccounts(members, own=me in refused, only_unlock=only_unlock) if members or me in refused else None


def twin(state: ClusterState, me: str, seen: MySQLObservation | None, reports: Mapping[str, MemberReport]) -> str:
    """Say which member has this server's UUID or id, if this one must give way. No rehearsal shows that.

    A replica gives way to the primary, an async member to a data member, and else the later name to the earlier."""
    primary = state.last_primary
    for source in state.sources.values():
        if seen is not None and seen.server_id == source.server_id:
            fix = "give it another one, and rebuild it"
            return f"it has the server_id of the source {source.name}, and skips its transactions. To fix it: {fix}"
    if seen is None or state.engine.traits.vets_members or me not in state.members:  # a group refuses the second one
        return ""

    def rank(name: str) -> tuple[bool, bool, str]:
        return name != primary, name not in state.data_members, name

    for name, report in sorted(reports.items()):
        other = report.observation
        if other is None or report.mysql is None or report.mysql.state not in UP_STATES:
            continue
        if name not in state.members or rank(name) >= rank(me):
            continue
        if other.server_uuid == seen.server_uuid:
            fix = "delete auto.cnf in its data directory, and restart mysqld"
            return f"it has the server_uuid of {name}, so only one of them can replicate. To fix it: {fix}"
        if other.server_id == seen.server_id:
            fix = "give it another one with SET GLOBAL, and in its option file"
            return f"it has the server_id of {name}, so it would skip that member's transactions. To fix it: {fix}"
    return ""


def describe_path(member: str, source: str, failure: PathFailure) -> str:
    if member == source:
        return f"{source} would not work as the primary: {failure.text}"
    return f"{member} could not replicate from {source}: {failure.text}"
