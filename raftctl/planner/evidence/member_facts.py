"""Build a controller's answer to `GET /v1/member` from what it remembers. `status` is made of these answers.

The controller adds what only its host knows, such as its certificates. The simulation uses the answer as it is."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from raftctl import __version__
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules.sources import in_brief
from raftctl.cluster.state import ClusterState
from raftctl.planner.evidence.reports import ReportBook
from raftctl.planner.local.memory import Memory
from raftctl.reports.facts import MemberFacts, MemberReport, RaftFacts, RecentFailover

RECENT_SECONDS: Final = 3600.0


def member_facts(
    state: ClusterState, raft: RaftFacts, report: MemberReport, book: ReportBook, memory: Memory | None, now: float
) -> MemberFacts:
    """`book` has the reports that this member has heard. `memory` is None on a witness."""
    of_primary, earlier = book.latest(state.primary or state.previous_primary), book.earlier(report.member)
    others = sorted(set(raft.voters) - {report.member})
    unheard = tuple(name for name in others if book.age(name, now) >= state.settings.silence_deadline)
    return MemberFacts(
        node=report.member,
        version=__version__,
        raft=raft,
        report=replace(report, unheard=unheard),
        state=replace(state, history=(), credentials={}, notified={}, sources=in_brief(state)),
        primary_held=of_primary.transactions if of_primary else GTIDSet(),
        executed_earlier=earlier.observation.gtid_executed if earlier and earlier.observation else None,
        primary_long_ago=book.executed_long_ago(state.primary),
        still_seconds=round(now - memory.movement.moved_at, 1) if memory else None,
        wait=memory.waiting.wait(now) if memory else None,
    )


def recent_failover(state: ClusterState, now_ms: int) -> RecentFailover | None:
    """Return how the last failover began, if `status` should still mention it."""
    last = state.last_failover
    if last is None or (seconds := (now_ms - last.at_ms) / 1000) > RECENT_SECONDS:
        return None
    return RecentFailover(last.previous_primary, round(max(seconds, 0.0)), last.why)
