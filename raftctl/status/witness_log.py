"""What `status` says about the witness that stands in for a replica, or would if one were missing (rule R26)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.names import FEED_USER
from raftctl.cluster.rules.stand_in import may_stand_in
from raftctl.cluster.settings.durability import stand_ins
from raftctl.cluster.state import ClusterState, Phase
from raftctl.durations import hours_text
from raftctl.planner.evidence.witness import log_in
from raftctl.reports.facts import MySQLState
from raftctl.reports.witness_log import WitnessLog
from raftctl.sizes import size_text
from raftctl.status.catalogue import LOG_HOURS_MIN, LOG_SHARE_MAX
from raftctl.status.entry import Case
from raftctl.status.evidence import Evidence
from raftctl.status.model import Issue, IssueCode, MemberRow, WitnessLogRow

ROOM_BYTES_MIN: Final = 64 << 20


def witness_log_row(evidence: Evidence, rows: tuple[MemberRow, ...]) -> WitnessLogRow | None:
    """Describe the witness that stands in, or else the best one that could. None if there is no such witness."""
    if (state := evidence.state) is None:
        return None
    if state.stand_in is None:
        idle = [_with_figures(WitnessLogRow(name), _told_by(evidence, name)) for name in _on_call(state)]
        return max(idle, key=lambda row: (not row.error, row.room_bytes or 0, row.witness), default=None)
    name, log = state.stand_in.witness, _present_log(evidence, state)
    row = WitnessLogRow(
        name,
        stands_in=True,
        acknowledges=_acknowledges(evidence, state, log),
        absent=tuple(row.name for row in rows if _is_absent(state, row)),
    )
    if log is not None and state.phase is Phase.FAILOVER and (left := _left_to_fetch(evidence, state, log)):
        first = min(left, key=lambda member: left[member])
        row = replace(row, recovering=first, transactions_left=left[first])
    return _with_figures(row, log)


def _on_call(state: ClusterState) -> list[str]:
    primary = state.last_primary
    return [name for name in stand_ins(state) if not primary or may_stand_in(state, name, primary)]


def _told_by(evidence: Evidence, name: str) -> WitnessLog | None:
    return evidence.peers[name].report.witness_log if name in evidence.peers else None


def _present_log(evidence: Evidence, state: ClusterState) -> WitnessLog | None:
    facts = evidence.peers.get(state.stand_in.witness) if state.stand_in else None
    return log_in(state, facts.report if facts else None)


def _with_figures(row: WitnessLogRow, log: WitnessLog | None) -> WitnessLogRow:
    if log is None:
        return row
    return replace(
        row,
        size_bytes=log.size_bytes,
        room_bytes=log.room_bytes,
        seconds_left=0.0 if log.is_full else log.seconds_left,
        is_full=log.is_full,
        is_damaged=log.forgot,
        error=log.trouble or None,
    )


def _acknowledges(evidence: Evidence, state: ClusterState, log: WitnessLog | None) -> bool:
    """The shipper stays connected to mysqld for some seconds after the witness has fallen silent."""
    name, primary = state.acting_witness, evidence.observation(state.primary)
    if not name or primary is None or not any(reader.is_shipper for reader in primary.readers):
        return False
    return name in evidence.heard if log is None else not log.trouble


def _is_absent(state: ClusterState, row: MemberRow) -> bool:
    """Whether this replica should acknowledge, and does not."""
    if row.name not in state.data_members or row.name in (state.last_primary, *state.passive):
        return False
    mysql = row.mysql
    works = mysql is not None and mysql.semi_sync and mysql.replicating_from and not mysql.disk_full
    return not (works and row.name in state.unlocked_acknowledgers)


def _left_to_fetch(evidence: Evidence, state: ClusterState, log: WitnessLog) -> dict[str, int]:
    """Count what is left for each member whose receiver gets the log, and has not failed at that."""
    left = {}
    for name in state.data_members:
        seen, facts = evidence.observation(name), evidence.peers.get(name)
        if seen and facts and seen.channel and seen.channel.source_user == FEED_USER and not facts.report.log_trouble:
            left[name] = (log.logged - seen.holds).count()
    return {name: count for name, count in left.items() if count}


# --- issues -------------------------------------------------------------------------------------------


def witness_issues(evidence: Evidence, row: WitnessLogRow | None) -> Iterator[Issue]:
    if (state := evidence.state) is None or row is None:
        return
    if not row.stands_in:
        yield from _not_ready(evidence, state)
        return
    yield Issue(IssueCode.WITNESS_LOG, row.witness, _story(evidence, state, row))
    if state.acting_witness and state.phase is not Phase.FAILOVER:  # else the log does not grow
        yield from _filling(row)
    yield from _failing(evidence, state, row)


def room_needed(state: ClusterState) -> int:
    """With less space a witness is not ready, whatever the rate of writes."""
    return min(ROOM_BYTES_MIN, state.settings.witness_max_log or ROOM_BYTES_MIN)


def _not_ready(evidence: Evidence, state: ClusterState) -> Iterator[Issue]:
    for name in _on_call(state):
        if (log := _told_by(evidence, name)) and (log.trouble or log.room_bytes < room_needed(state)):
            why = log.trouble or f"its disk has space for only {size_text(log.room_bytes)} of log"
            yield Issue(IssueCode.WITNESS_NOT_READY, name, f"could not stand in for a replica: {why}")


def _story(evidence: Evidence, state: ClusterState, row: WitnessLogRow) -> str:
    """Say for whom the witness stands in, how large its log is, and whether the data have a second copy."""
    whom = ", ".join(row.absent) or "a replica"
    figures = "" if row.size_bytes is None else f" ({size_text(row.size_bytes)})"
    if state.phase is Phase.FAILOVER:
        if row.recovering:
            return f"sends its log{figures} to {row.recovering}. Transactions left: {row.transactions_left:,}"
        return f"has a log{figures} of the last writes of {state.last_primary}, which a data member must take over"
    if not state.acting_witness:
        return f"no longer stands in, and keeps its log{figures} until the replicas have all of it"
    text = f"stands in for {whom}" if row.acknowledges else f"should stand in for {whom}, but does not acknowledge"
    if row.size_bytes is not None:
        text += f": it keeps {size_text(row.size_bytes)} of binary log"
        text += f", with space for {hours_text(row.seconds_left)}" if row.seconds_left else ""
    others = [name for name, member in state.members.items() if member.mysql and name != state.last_primary]
    if others and all(_is_being_copied(evidence, state, name) for name in others):
        text += f". The data have one copy until {' or '.join(others)} is rebuilt, because a log is no copy"
    return text


def _is_being_copied(evidence: Evidence, state: ClusterState, name: str) -> bool:
    mysql = evidence.mysql(name)
    return name in state.rebuilds or bool(mysql and (mysql.incomplete or mysql.state is MySQLState.REBUILDING))


def _filling(row: WitnessLogRow) -> Iterator[Issue]:
    if row.size_bytes is None or row.room_bytes is None:
        return
    if row.is_full:
        text = f"its log is full at {size_text(row.size_bytes)}: {row.error}"
        yield Issue(IssueCode.WITNESS_LOG_FILLING, row.witness, text, Case.FULL)
        return
    limit, left = row.size_bytes + row.room_bytes, row.seconds_left
    if row.size_bytes >= LOG_SHARE_MAX * limit or (left is not None and left < 3600 * LOG_HOURS_MIN):
        when = "When it is full" if left is None else f"At the present rate it is full in {hours_text(left)}. Then"
        text = f"its log has {size_text(row.size_bytes)} of at most {size_text(limit)}. {when}, writes wait"
        yield Issue(IssueCode.WITNESS_LOG_FILLING, row.witness, text)


def _failing(evidence: Evidence, state: ClusterState, row: WitnessLogRow) -> Iterator[Issue]:
    """A shipper fails while the witness is full, broken or gone. That has its own issue, so it is not told again."""
    code = IssueCode.WITNESS_LOG_FAILING
    if row.error and not row.is_full:
        yield Issue(code, row.witness, row.error)
    elif row.is_damaged and state.acting_witness and state.phase is not Phase.FAILOVER and row.acknowledges:
        text = f"its log was damaged or deleted, and {state.last_primary} fills it again"
        yield Issue(code, row.witness, f"{text}. Until then, the last writes are on one disk", Case.REFILLS)
    elif row.is_damaged:
        yield Issue(code, row.witness, "its log was damaged or deleted, so a failover cannot rely on it")
    is_explained = row.witness not in evidence.heard or (bool(row.error) and state.phase is not Phase.FAILOVER)
    for name in state.data_members:
        if name in evidence.peers and (why := evidence.peers[name].report.log_trouble) and not is_explained:
            action = "" if name == state.serving else f"cannot get the log from {row.witness}: "
            yield Issue(code, name, action + why)
