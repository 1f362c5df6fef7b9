"""What `status` says about the requirements that the members' controllers check."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from raftctl.cluster.facts import MemberFacts
from raftctl.cluster.fitness import Fitness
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


def notices(facts: Mapping[str, MemberFacts]) -> tuple[Notice, ...]:
    """Return the violated rows that leave the cluster healthy. Members with the same text share one notice."""
    members: dict[tuple[str, str], list[str]] = {}
    for name, fitness in _verdicts(facts).items():
        for violated in fitness.violations:
            members.setdefault((violated.name, violated.text), []).append(name)
    return tuple(Notice(row, tuple(names), text) for (row, text), names in members.items())
