"""What `status` says about members that a failover cannot rely on, as their controllers report it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from raftctl.cluster.facts import NO_BINARY_LOG, STALLED_SECONDS, MemberFacts, MemberReport, MySQLState, PathFailure
from raftctl.cluster.fitness import Fitness
from raftctl.cluster.state import ClusterState
from raftctl.planner.rehearsal import describe_path
from raftctl.status.model import Issue, IssueCode, Notice


def _verdicts(facts: Mapping[str, MemberFacts]) -> dict[str, Fitness]:
    return {name: one.report.fitness for name, one in sorted(facts.items())}


def fitness_issues(facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    for name, fitness in _verdicts(facts).items():
        if fitness.unfit:
            yield Issue(IssueCode.UNFIT, name, f"neither acknowledges nor is promoted: {fitness.unfit}")
        if fitness.missing_rows:
            yield Issue(IssueCode.ROWS_MISSING, name, fitness.missing_rows)
        if fitness.unprotected:
            yield Issue(IssueCode.WRITES_UNPROTECTED, name, fitness.unprotected)


def forgetting_issues(state: ClusterState | None, facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    """Name the members of the sync set whose word does not count in a failover (rules R13, R16)."""
    if state is None or state.is_async:
        return
    primary = state.primary or state.previous_primary
    text = (
        "lost power or data, and may lack writes that it has acknowledged. It counts in a failover again "
        f"when it has caught up with {primary}. If {primary} is down, start it; if it is lost for good, "
        "see `raftctl failover --help`"
    )
    for name in state.sync_set:
        if name != primary and name in facts and facts[name].report.forgot:
            yield Issue(IssueCode.ACKNOWLEDGEMENTS_FORGOTTEN, name, text)


def data_issues(state: ClusterState | None, facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    """Name writes that do not finish, and data that only one place has (rules R15, R16, R18)."""
    for name, one in sorted(facts.items()):
        for kept in one.kept:
            if kept.is_missed:
                text = (
                    f"{kept.path} has {kept.why}. Copy what you need to the primary, then run on {name}: {kept.remove}"
                )
                yield Issue(IssueCode.DATA_KEPT, name, text)
    if state is None or state.primary not in facts:
        return
    report = facts[state.primary].report
    if (stall := report.stall) and stall.seconds >= STALLED_SECONDS:
        text = f"no write has finished for {stall.seconds:.0f} s: {stall.text}"
        yield Issue(IssueCode.WRITES_STALLED, state.primary, text)
    if report.unreplicated:
        rebuilds = ", then ".join(f"`raftctl member rebuild {m}`" for m in state.data_members if m != state.primary)
        text = (
            f"has {report.unreplicated.count()} transactions that no replica has and no binary log can deliver, "
            f"as after loading a dump: {report.unreplicated}. To copy them to the replicas, run {rebuilds}"
        )
        yield Issue(IssueCode.DATA_NOT_REPLICATED, state.primary, text)


def path_issues(state: ClusterState | None, facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    """Name the rehearsals that fail, for the member that could not be followed (rule R17)."""
    for member, one in sorted(facts.items()):
        for source, failure in sorted(one.report.failed_paths.items()):
            mysql = facts[source].report.mysql if source in facts else None
            if not (state and failure.lasts and mysql and mysql.state in (MySQLState.PRIMARY, MySQLState.REPLICA)):
                continue
            fix = _fix_for_path(state, one.report, facts[source].report, failure)
            yield Issue(IssueCode.PATH_FAILS, source, f"{describe_path(member, source, failure)}. {fix}")


def _fix_for_path(state: ClusterState, follower: MemberReport, source: MemberReport, failure: PathFailure) -> str:
    if failure.code != NO_BINARY_LOG:
        if follower.member != source.member:
            return f"Remove the cause on {source.member}, or between the two hosts"
        return "Run `raftctl bootstrap`" if failure.is_about_account else f"Remove the cause on {source.member}"
    is_behind = source.observation is not None and not source.observation.gtid_purged <= follower.on_disk
    faulty = follower.member if is_behind and follower.member != state.primary and not source.errant else source.member
    rotate = "" if is_behind else f"On {source.member}, run FLUSH LOCAL BINARY LOGS and purge the earlier ones. "
    first = "`raftctl switchover`, then " if faulty == state.primary else ""
    return f"{rotate}If this lasts, run {first}`raftctl member rebuild {faulty}`"


def notices(facts: Mapping[str, MemberFacts]) -> tuple[Notice, ...]:
    """Return the violated rows that leave the cluster healthy. Members with the same text share one notice."""
    members: dict[tuple[str, str], list[str]] = {}
    for name, fitness in _verdicts(facts).items():
        for violated in fitness.violations:
            members.setdefault((violated.name, violated.text), []).append(name)
    return tuple(Notice(row, tuple(names), text) for (row, text), names in members.items())
