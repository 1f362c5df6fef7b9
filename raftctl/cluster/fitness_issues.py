"""What `status` says about members that a failover cannot rely on, as their controllers report it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from raftctl.cluster.facts import MemberFacts
from raftctl.cluster.fitness import Fitness
from raftctl.cluster.state import ClusterState
from raftctl.cluster.status_model import Issue, IssueCode, Notice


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
    """Name the members of the sync set whose word does not count in a failover (rule R13)."""
    if state is None or state.is_async:
        return
    primary = state.primary or state.previous_primary
    text = (
        "lost power, and may lack the writes that it acknowledged in the second before. It counts in a failover again "
        f"when it has caught up with {primary}. If {primary} is down, start it; if it is lost for good, "
        "see `raftctl force-members --help`"
    )
    for name in state.sync_set:
        if name != primary and name in facts and facts[name].report.forgot:
            yield Issue(IssueCode.ACKNOWLEDGEMENTS_FORGOTTEN, name, text)


def notices(facts: Mapping[str, MemberFacts]) -> tuple[Notice, ...]:
    """Return the violated rows that leave the cluster healthy. Members with the same text share one notice."""
    members: dict[tuple[str, str], list[str]] = {}
    for name, fitness in _verdicts(facts).items():
        for violated in fitness.violations:
            members.setdefault((violated.name, violated.text), []).append(name)
    return tuple(Notice(row, tuple(names), text) for (row, text), names in members.items())
