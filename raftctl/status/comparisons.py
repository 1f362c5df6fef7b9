"""What `status` says about the comparisons of the members' rows (rule R27)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from raftctl.cluster.comparisons import Drift
from raftctl.cluster.rules.maintenance import utc
from raftctl.cluster.state import ClusterState
from raftctl.planner.members.comparisons import has_own_filters
from raftctl.planner.members.rebuilds import is_left_to_a_person
from raftctl.reports.differences import Differs, differs
from raftctl.status.entry import Case
from raftctl.status.evidence import Evidence
from raftctl.status.model import ComparisonRow, Issue, IssueCode

_WHY: Final = {  # the first that applies is shown
    Drift.SERVED: "it has the rows of an earlier primary, and the present one was promoted with others",
    Drift.RECURS: "the difference is back after a rebuild",
    Drift.UNSURE: "no replica agrees with the primary",
    Drift.OUTNUMBERED: "at first, no replica agreed with the primary",
    Drift.PENDING: "the comparison goes on",
    Drift.UNLOGGED: "its rows have changed without the binary log",
    Drift.DEFINED: "a table is defined differently, or exists only here",
    Drift.REWRITTEN: "a statement that rewrote the table gave other rows here",
    Drift.OUTVOTED: "another replica agrees with the primary",
}


def comparison_row(evidence: Evidence) -> ComparisonRow | None:
    state = evidence.state
    if state is None or sum(member.mysql is not None for member in state.members.values()) < 2:
        return None
    known, last, primary = state.comparisons, state.comparisons.last_round, evidence.peers.get(state.primary)
    return ComparisonRow(
        last_equal=utc(known.equal_ms) if known.equal_ms else None,
        last_compared=utc(last.began_ms) if last else None,
        not_compared=last.gaps if last else (),
        not_compared_count=last.gap_count if last else 0,
        due=tuple(sorted(known.due)),
        differing={name: tuple(sorted(known.differing[name].tables)) for name, _ in _findings(evidence, state)},
        error=(primary and primary.report.comparison_note) or None,
    )


def _findings(evidence: Evidence, state: ClusterState) -> Iterator[tuple[str, Differs]]:
    for name, known in sorted(state.comparisons.differing.items()):
        seen = evidence.observation(name)
        if found := differs(state, name, seen.server_uuid if seen else known.server_uuid):
            yield name, found


def difference_issues(evidence: Evidence) -> Iterator[Issue]:
    if (state := evidence.state) is None:
        return
    for name, found in _findings(evidence, state):
        why = next(text for drift, text in _WHY.items() if drift in found.drifts)
        text = f"differs from {state.last_primary} in {found.tables}: {why}"
        text += (obstacle := evidence.why_not_rebuilt(name))
        is_repaired = name in state.rebuilds or (
            found.is_certain and not (obstacle or is_left_to_a_person(state, name) or _filters(evidence, name))
        )
        other = Case.LEFT_TO_YOU if found.is_certain else None if found.has_other_rows else Case.DEFINED
        case = Case.REBUILDS if is_repaired else other
        yield Issue(IssueCode.DATA_DIFFERS, name, text, case)


def _filters(evidence: Evidence, name: str) -> bool:
    return name in evidence.peers and has_own_filters(evidence.peers[name].report)
