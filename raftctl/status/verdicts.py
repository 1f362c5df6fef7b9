"""The planner's verdict on each member that has answered, and the issues of those that are busy or slow."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from raftctl.planner.evidence.rehearsal import unanswered_by
from raftctl.planner.evidence.verdict import OVERDUE_SECONDS, Busy, Lost, Slow, Well, hands_over, judge
from raftctl.planner.view import ClusterView
from raftctl.status.evidence import Evidence
from raftctl.status.model import Issue, IssueCode

BUSY_WARNING_SECONDS: Final = 5.0
BUSY_CRITICAL_SECONDS: Final = 60.0

Verdicts = Mapping[str, Well | Busy | Slow | Lost]


def judge_members(evidence: Evidence) -> Verdicts:
    if (state := evidence.state) is None:
        return {}
    view = ClusterView.of({name: facts.report for name, facts in sorted(evidence.peers.items())})
    return {name: judge(state, view, name) for name in view.members if name in state.members}


def verdict_issues(evidence: Evidence, verdicts: Verdicts) -> Iterator[Issue]:
    """A lost member has an issue that says how it was lost."""
    state, reports = evidence.state, {name: facts.report for name, facts in evidence.peers.items()}
    for name, verdict in verdicts.items():
        if isinstance(verdict, Busy) and verdict.seconds >= BUSY_WARNING_SECONDS:
            yield Issue(IssueCode.MEMBER_BUSY, name, verdict.why)
            if state is None or name != state.primary:
                continue
            if unanswered_by(reports, name):
                yield Issue(IssueCode.PRIMARY_BUSY, name, "new logins hang on the primary")
            elif verdict.seconds >= BUSY_CRITICAL_SECONDS:
                yield Issue(IssueCode.PRIMARY_BUSY, name, "the primary has been busy for more than a minute")
        elif isinstance(verdict, Slow):
            if state and name == state.primary and hands_over(state) and verdict.has_hurt_for(OVERDUE_SECONDS):
                yield Issue(IssueCode.PRIMARY_SLOW, name, f"is slow, and has not handed over: {verdict.why}")
            else:
                yield Issue(IssueCode.MEMBER_SLOW, name, f"is slow: {verdict.why}")
