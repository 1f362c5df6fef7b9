"""When something last moved on a member's mysqld. Times are monotonic seconds."""

from __future__ import annotations

from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.planner.local.circumstances import Circumstances
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import MySQLObservation

SETTLED: Final = frozenset({MySQLState.PRIMARY, MySQLState.REPLICA})


class Movement:
    def __init__(self, now: float) -> None:
        self.moved_at = now
        self.executed = GTIDSet()
        self._visited: set[object] = set()  # where it has been since its last transaction

    def note(
        self,
        report: MemberReport,
        seen: MySQLObservation | None,
        known: Circumstances,
        now: float,
        *,
        is_applying: bool,
    ) -> None:
        """One long transaction of the applier counts as movement, and so do the bytes of a CLONE. A circle does not."""
        state = report.mysql.state if report.mysql else None
        if seen is not None and seen.gtid_executed != self.executed:
            self.executed, self._visited = seen.gtid_executed, set()
        position = (report.epoch, state, known.note)
        if state in SETTLED:
            self._visited &= {position}  # it has arrived, so its next fault begins a new way
        if position not in self._visited or is_applying:
            self.moved_at = now
        self._visited.add(position)
