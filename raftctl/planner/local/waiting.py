"""Measure whether a member that does not fill its role is getting there. Times are monotonic seconds.

Joining, starting, recovering, rebuilding and promoting are all one wait. `Wait.is_stuck` judges it."""

from __future__ import annotations

import dataclasses
import math
from typing import Final, NamedTuple

from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence.standing import Standing, standing
from raftctl.reports.facts import MemberReport, MySQLFacts, Wait
from raftctl.reports.group_view import GroupState

CIRCLE_SECONDS: Final = 60.0  # a stage to which the member returns sooner is part of a circle
GAIN_SECONDS: Final = 5.0  # it catches up if it lacks fewer transactions than so long ago
CAUGHT_UP_SECONDS: Final = 1.0


class Job(NamedTuple):
    """A copy or a start. `done` changes while it advances. `is_opaque`: its present stage shows no progress.

    `failures` counts the attempts since the controller's start whose work was lost, and `error` is the last one's."""

    done: int = 0
    is_opaque: bool = False
    failures: int = 0
    error: str = ""

    def plus(self, other: Job) -> Job:
        is_opaque, error = self.is_opaque or other.is_opaque, self.error or other.error
        return Job(self.done + other.done, is_opaque, self.failures + other.failures, error)


def has_arrived(state: ClusterState, report: MemberReport) -> bool:
    """Whether nothing is left to wait for, neither from mysqld nor from the log."""
    me, has_error = report.member, report.mysql is not None and bool(report.mysql.error or report.damage)
    is_changing = state.phase is not Phase.STEADY or state.is_to_go(me) or me in state.joining
    is_left_out = me in state.data_members and me not in (*state.sync_set, *state.comparisons.differing)
    return standing(state, report) is Standing.WORKING and not (has_error or is_changing or is_left_out)


@dataclasses.dataclass
class _Open:
    began: float
    advanced: float
    stages: dict[object, float] = dataclasses.field(default_factory=dict)  # when it was last in each
    missing: tuple[float, int] = (-math.inf, 0)  # a time, and how many transactions it lacked then
    error: str = ""
    restarts: int = 0
    restarted: float = -math.inf
    restart_error: str = ""


class WaitMeter:
    """A member advances if it reaches a new stage, works on a copy, a start or one long transaction, or catches up."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._open: _Open | None = None
        self._job = Job()
        self._group_failed_at = ""

    def note(
        self,
        state: ClusterState,
        report: MemberReport,
        job: Job,
        now: float,
        *,
        missing: int,
        is_in_long_transaction: bool,
    ) -> None:
        """`missing`: how many transactions it has yet to apply, received or not."""
        mysql, before, self._job = report.mysql, self._job, job
        if mysql is None or has_arrived(state, report):
            self._open = None
            return
        wait = self._open = self._open or _Open(now, now)
        stage = self._stage(state, mysql)
        # An attempt that fails may take longer than a circle, as one to join a group does.
        is_new_stage = stage not in wait.stages or (now - wait.stages[stage] > CIRCLE_SECONDS and not wait.error)
        wait.stages[stage] = now
        is_at_work = is_in_long_transaction or job.is_opaque or job.done not in (0, before.done)
        if _has_gained(wait, mysql, missing, now) or is_new_stage or is_at_work:
            wait.advanced, wait.error = now, ""
        wait.error = mysql.error or wait.error
        if error := (job.error if job.failures > before.failures else self._new_failure_in_group(mysql)):
            wait.restarts, wait.restarted, wait.restart_error = wait.restarts + 1, now, error

    def copied(self) -> None:
        """A copy has succeeded, so the attempts before it say nothing about what is left to do."""
        if wait := self._open:
            wait.restarts, wait.restart_error = 0, ""

    def _stage(self, state: ClusterState, mysql: MySQLFacts) -> object:
        """The epoch is no part of it: a failover that begins again and again gets nowhere."""
        group = mysql.observation.group if mysql.observation else None
        place = self._me in state.sync_set, self._me in state.locked
        return state.phase, place, mysql.state, mysql.starting, group and group.state

    def _new_failure_in_group(self, mysql: MySQLFacts) -> str:
        """A member whose applier fails leaves its group, and must join again."""
        group = mysql.observation.group if mysql.observation else None
        if group is None or group.state is GroupState.ONLINE or group.failed_at in ("", self._group_failed_at):
            return ""
        self._group_failed_at = group.failed_at
        return group.error

    def wait(self, now: float) -> Wait | None:
        if (wait := self._open) is None:
            return None
        return Wait(
            seconds=round(now - wait.began, 1),
            still_seconds=round(now - wait.advanced, 1),
            failed_attempts=wait.restarts,
            failed_seconds=round(now - wait.restarted, 1) if wait.restarts else None,
            error=wait.error or wait.restart_error,
        )


def _has_gained(wait: _Open, mysql: MySQLFacts, missing: int, now: float) -> bool:
    """Applying alone is no progress: a replica of a busy primary can do that for ever, and fall further behind."""
    marked_at, before = wait.missing
    has_gained = missing < before
    if has_gained or now - marked_at >= GAIN_SECONDS:
        wait.missing = now, missing
    return has_gained and (mysql.lag_seconds is None or mysql.lag_seconds >= CAUGHT_UP_SECONDS)
