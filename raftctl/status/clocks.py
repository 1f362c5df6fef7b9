"""Name the members whose clocks are wrong. The controllers compare them, so this machine's clock plays no part."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from raftctl.cluster.clocks import ClockFacts
from raftctl.cluster.facts import MemberFacts
from raftctl.status.evidence import Evidence
from raftctl.status.model import Issue, IssueCode


def best_informed(answers: Iterable[MemberFacts]) -> ClockFacts | None:
    """Return the view of the controller that knows the most clocks. Each caller chooses the same one."""
    told = [facts.clocks for facts in sorted(answers, key=lambda facts: facts.node) if facts.clocks]
    return max(told, key=lambda clocks: clocks.compared, default=None)


def clock_issues(evidence: Evidence) -> Iterator[Issue]:
    if (clocks := best_informed(evidence.peers.values())) is None:
        return
    has_majority = 2 * len(clocks.wrong) < clocks.compared
    doubt = "" if has_majority else "; no majority of the clocks agrees, so check them all"
    for name, ahead in sorted(clocks.wrong.items()):
        how = f"{abs(ahead):.0f} s {'ahead of' if ahead > 0 else 'behind'}"
        yield Issue(IssueCode.CLOCK_WRONG, name, f"its clock is {how} the cluster's time{doubt}")
