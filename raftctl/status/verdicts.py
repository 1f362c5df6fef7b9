"""The planner's verdict on each member that has answered, and the issues of those that are busy or slow."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from raftctl.cluster.state import ClusterState
from raftctl.planner.verdict import OVERDUE_SECONDS, Busy, Lost, Slow, Well, hands_over, judge
from raftctl.planner.view import ClusterView
from raftctl.status.evidence import Evidence
from raftctl.status.model import Issue, IssueCode

BUSY_WARNING_SECONDS: Final = 5.0

Verdicts = Mapping[str, Well | Busy | Slow | Lost]


def judge_members(evidence: Evidence) -> Verdicts:
    if (state := evidence.state) is None:
        return {}
    view = ClusterView.of({name: facts.report for name, facts in sorted(evidence.peers.items())})
    return {name: judge(state, view, name) for name in view.members if name in state.members}


def verdict_issues(state: ClusterState | None, verdicts: Verdicts) -> Iterator[Issue]:
    """A lost member has an issue that says how it was lost."""
    for name, verdict in verdicts.items():
        if isinstance(verdict, Busy) and verdict.seconds >= BUSY_WARNING_SECONDS:
            yield Issue(IssueCode.MEMBER_BUSY, name, verdict.why)
        elif isinstance(verdict, Slow):
            if state and name == state.primary and hands_over(state) and verdict.has_hurt_for(OVERDUE_SECONDS):
                yield Issue(IssueCode.PRIMARY_SLOW, name, f"is slow, and has not handed over: {verdict.why}")
            else:
                yield Issue(IssueCode.MEMBER_SLOW, name, f"is slow: {verdict.why}")
