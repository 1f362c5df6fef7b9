"""Let the cluster know what `raftctl checksum` has found, as if it had compared by itself (rule R27)."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from raftctl.checksum.filters import may_drop
from raftctl.checksum.members import Members
from raftctl.checksum.report import Report
from raftctl.checksum.results import gap_text, left_in_doubt, result_of
from raftctl.checksum.table import TableComparison
from raftctl.client.cluster import Cluster, requester
from raftctl.cluster.comparisons import GAPS_MAX, NAMES_MAX, Round, TableResult, is_ignored
from raftctl.cluster.request_bodies import ComparisonRequest
from raftctl.cluster.state import CLUSTER_VERSION
from raftctl.errors import NoQuorumError
from raftctl.planner.members.comparisons import participants
from raftctl.reports.facts import MemberFacts
from raftctl.waiting import ANSWER_SECONDS

_TABLES_MAX: Final = 2 * NAMES_MAX


class Recording:
    """Leaves out what the cluster's own comparison leaves out. Raises RaftctlError."""

    def __init__(self, cluster: Cluster, members: Members) -> None:
        self._cluster, self._members = cluster, members
        answers = cluster.fetch_all("/v1/member", ANSWER_SECONDS, MemberFacts)
        facts = {name: one for name, one in answers.items() if isinstance(one, MemberFacts)}
        if not facts:
            raise NoQuorumError("no controller answers", hint="see `raftctl status`")
        self.state = max(facts.values(), key=lambda one: (one.state.incarnation, one.raft.applied_index)).state
        self._who = participants(self.state, {name: one.report for name, one in facts.items()})
        self._began_ms = int(1000 * (cluster.now() or 0.0))
        self._results: list[tuple[int | None, TableResult]] = []

    def note(self, done: TableComparison) -> None:
        filters, found = self._who.filters, result_of(done)
        if is_ignored(self.state.settings.checksum_ignore, found.table):
            return
        of_primary = filters.get(self._members.primary, ())
        counts = {name for name in filters if not any(may_drop(one, done.name) for one in (filters[name], of_primary))}
        differing = {name: how for name, how in found.differing.items() if name in counts}
        result = replace(found, equal=tuple(name for name in found.equal if name in counts), differing=differing)
        self._results.append((self._members.epoch, result))

    def send(self, report: Report, *, is_whole: bool) -> None:
        """`is_whole`: no table and no member was left out on purpose. Results from before a change of primary lapse."""
        members, known = self._members, self.state.comparisons.differing.values()
        results = [result for epoch, result in self._results if epoch == members.epoch]
        news = [one for one in results if one.differing or any(one.table in other.tables for other in known)]
        is_round = is_whole and self._began_ms > 0 and len(results) == len(self._results)
        if members.epoch is None or self.state.cluster_version < CLUSTER_VERSION or not (news or is_round):
            return
        body = ComparisonRequest(
            by=requester(),
            epoch=members.epoch,
            server_uuids={name: uuid for name, uuid in members.uuids.items() if name in self._who.filters},
            tables=tuple(news[:_TABLES_MAX]),
            round=self._round(report, results) if is_round else None,
        )
        self._cluster.post(self._cluster.status(), "/v1/comparison", body, ANSWER_SECONDS)

    def _round(self, report: Report, results: list[TableResult]) -> Round:
        odd = {name for one in results for name in one.differing}
        gaps = [*map(gap_text, report.unsettled), *(f"{name}: {why}" for name, why in self._who.absent.items())]
        unproven = odd | left_in_doubt(report.unsettled, self._members.primary, report.members)
        return Round(
            began_ms=self._began_ms,
            tables=report.tables,
            equal=tuple(m for m in report.members if m in self._who.filters and m not in unproven),
            has_differences=bool(odd),
            gaps=tuple(gaps[:GAPS_MAX]),
            gap_count=len(gaps),
        )
