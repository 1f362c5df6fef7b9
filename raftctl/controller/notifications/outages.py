"""Measure how long the primary had failed before its failover began. The history has only the time after that."""

from __future__ import annotations

from typing import Final

from raftctl.cluster.facts import MySQLState
from raftctl.cluster.state import ClusterState
from raftctl.planner.reports import ReportBook

EPOCHS_MAX: Final = 20


class Outages:
    """`noticed` has these seconds by the epoch that then began, for the changes that this controller has led."""

    def __init__(self, book: ReportBook) -> None:
        self.noticed: dict[int, float] = {}
        self._book = book
        self._worked: tuple[str, float] | None = None  # the primary, and when it last worked
        self._works = False

    def watch(self, primary: str, now: float) -> None:
        """Call this regularly."""
        if (report := self._book.latest(primary)) is None or report.mysql is None:
            return
        mysql, worked = report.mysql, self._works
        self._works = mysql.state is MySQLState.PRIMARY
        if self._works or worked:
            waits = max(report.unanswered_seconds, mysql.disk_waits_seconds, mysql.commits_wait_seconds)
            self._worked = primary, now - self._book.age(primary, now) - waits

    def state_changed(self, before: ClusterState, after: ClusterState, now: float, *, leads: bool) -> None:
        if after.epoch == before.epoch:
            return
        self.watch(before.primary, now)
        if leads and self._worked is not None and self._worked[0] == before.primary:
            self.noticed = dict([*self.noticed.items(), (after.epoch, now - self._worked[1])][-EPOCHS_MAX:])
        self._worked, self._works = None, False
