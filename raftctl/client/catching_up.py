"""Tell from a cluster's status whether the members that a command waits for get any further."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.reports.facts import MySQLState
from raftctl.status.model import ClusterStatus, IssueCode, MySQLRow
from raftctl.waiting import Deadline

_LONG_SECONDS: Final = 5.0


class CatchUp:
    """Renews `deadline` while a member's backlog shrinks, or it works on one long job: a copy or a large transaction.

    Applying alone is no progress, because a replica of a busy primary can do that for ever."""

    def __init__(self, deadline: Deadline) -> None:
        self._deadline = deadline
        self._executed: dict[str, tuple[str | None, Deadline]] = {}
        self._fetched: dict[str, str] = {}
        self._jobs = Counter[str]()  # a backlog grows during a long job, so it is measured anew afterwards

    def note(self, status: ClusterStatus, names: Collection[str | None]) -> None:
        """`names`: the members that matter. None stands for all, as in an issue of the whole cluster."""
        for row in status.members:
            if row.mysql is not None and (row.name in names or None in names):
                self._note(row.name, row.mysql)
                if row.mysql.state == MySQLState.REPLICA:
                    self._note_rows(row.name, status)

    def _note_rows(self, name: str, status: ClusterStatus) -> None:
        """A member that replicates and is still being rebuilt fetches its tables outside InnoDB."""
        for issue in status.issues:
            if (issue.code, issue.member) == (IssueCode.REBUILDING, name) and issue.text != self._fetched.get(name):
                self._fetched[name] = issue.text
                self._deadline.renew()

    def _note(self, name: str, mysql: MySQLRow) -> None:
        if name not in self._executed or self._executed[name][0] != mysql.gtid_executed:
            self._executed[name] = mysql.gtid_executed, Deadline(_LONG_SECONDS)
        is_behind = (mysql.lag_seconds or 0.0) >= (mysql.delay_seconds or 0) + _LONG_SECONDS
        is_on_its_way = is_behind or mysql.state not in (MySQLState.PRIMARY, MySQLState.REPLICA)
        moves = mysql.still_seconds is not None and mysql.still_seconds < _LONG_SECONDS
        if is_on_its_way and moves and self._executed[name][1].has_passed:
            self._jobs[name] += 1
            self._deadline.renew()
        elif left := backlog(mysql):
            self._deadline.note_backlog(left, of=f"{name} {self._jobs[name]}")


def backlog(mysql: MySQLRow) -> int:
    """Return how many transactions it has yet to apply: the primary's, or else those of its own relay log."""
    received, executed = mysql.gtid_received or "", mysql.gtid_executed or ""
    return mysql.gtid_gap or (GTIDSet.parse(received) - GTIDSet.parse(executed)).count()
