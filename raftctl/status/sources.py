"""The rows and issues of the outside sources."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from raftctl.cluster.state import CLUSTER_VERSION, ClusterState, OutsideSource
from raftctl.planner.evidence.trust import READERS_LAG_SECONDS
from raftctl.reports.error_numbers import FULL_TEXT
from raftctl.reports.observation import ReceiverState
from raftctl.status.evidence import Evidence
from raftctl.status.model import Issue, IssueCode, SourceRow, SourceState


def judge_sources(evidence: Evidence) -> tuple[tuple[SourceRow, ...], tuple[Issue, ...]]:
    if (state := evidence.state) is None:
        return (), ()
    rows = tuple(_row(evidence, state, source) for _, source in sorted(state.sources.items()))
    return rows, tuple(issue for row in rows for issue in _issues(evidence, state, row))


def _row(evidence: Evidence, state: ClusterState, source: OutsideSource) -> SourceRow:
    row = SourceRow(
        source.name, source.address, state.primary or None, SourceState.STARTING, databases=source.databases
    )
    if source.loaded is None:
        return replace(row, state=SourceState.COPYING)
    seen, mysql = evidence.observation(state.primary), evidence.mysql(state.primary)
    if seen is None or mysql is None or not seen.writable:
        return row
    channel = next((one for one in seen.sources if one.name == source.channel), None)
    if channel is not None and channel.applies and channel.receiver is ReceiverState.ON:
        return replace(row, state=SourceState.FOLLOWING, lag_seconds=channel.lag_seconds)
    unseen = source.loaded - seen.gtid_executed  # of the primary's own, the last probe may just be too old
    errors = (
        unseen != unseen.restrict(seen.server_uuid) and "a part of the copy is lost. Repeat it with --copy",
        channel and channel.applier_error,
        _error_on(evidence, state.primary, source),
        channel and channel.receiver_error,
        mysql.error,
    )
    error = next(filter(None, errors), None)
    return replace(row, state=SourceState.FAILING, error=error) if error else row


def _error_on(evidence: Evidence, member: str, source: OutsideSource) -> str:
    return evidence.facts[member].source_errors.get(source.channel, "") if member in evidence.facts else ""


def _issues(evidence: Evidence, state: ClusterState, row: SourceRow) -> Iterator[Issue]:
    which = f"the source {row.name} ({row.address})"
    if row.error:
        seen = evidence.observation(state.primary)
        more = f". {FULL_TEXT}" if seen and any(one.applier_error == row.error for one in seen.sources) else ""
        yield Issue(IssueCode.SOURCE_FAILING, None, f"cannot follow {which}: {_on_one_line(row.error)}{more}")
    if row.state is not SourceState.FOLLOWING:
        return
    if state.sources[row.name].login.needs_pin and state.cluster_version >= CLUSTER_VERSION:
        yield Issue(IssueCode.SOURCE_UNVERIFIED, None, f"does not verify the certificate of {which}")
    if (row.lag_seconds or 0.0) > READERS_LAG_SECONDS:
        yield Issue(IssueCode.SOURCE_LAGGING, None, f"is {row.lag_seconds:.0f} s behind {which}")
    for member in state.data_members:
        if error := _error_on(evidence, member, state.sources[row.name]):
            yield Issue(
                IssueCode.SOURCE_FAILING, member, f"could not start a channel from {which}: {_on_one_line(error)}"
            )


def _on_one_line(error: str) -> str:
    return " ".join(error.split())
