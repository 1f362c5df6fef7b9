"""`GET /throttle`: whether a schema change or a batch job may go on.

Every controller gets all members' reports, so each answers by itself, and a request causes no message to the others."""

from __future__ import annotations

import enum
import math
from typing import Final, NamedTuple

from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MySQLState

# The load of a job can delay a replica's reports and answers. That must not release the throttle.
DEAD_SECONDS: Final = 5.0


class Cause(enum.StrEnum):
    NO_LEADER = "no-leader"  # this controller may be cut off, and would take every replica for dead
    NO_PRIMARY = "no-primary"
    LAG_UNKNOWN = "lag-unknown"
    LAG = "lag"


class Throttled(NamedTuple):
    cause: Cause
    member: str = ""
    lag_seconds: float | None = None

    def __str__(self) -> str:
        lag = "" if self.lag_seconds is None else f" is {self.lag_seconds:.1f} s behind"
        return f"{self.cause}: {self.member}{lag}" if self.member else self.cause


def throttled(state: ClusterState, view: ClusterView, lag_max: float, *, has_leader: bool) -> Throttled | None:
    """Return why a job must wait, None if every replica that counts is at most `lag_max` seconds behind."""
    if not has_leader:
        return Throttled(Cause.NO_LEADER)
    if state.phase not in (Phase.STEADY, Phase.PREPARING):
        return Throttled(Cause.NO_PRIMARY)
    replicas = [name for name, member in state.members.items() if member.mysql and name != state.primary]
    lag, name = max(
        ((_lag(state, view, name), name) for name in replicas if _counts(state, view, name)), default=(0, "")
    )
    if math.isinf(lag):
        return Throttled(Cause.LAG_UNKNOWN, name)
    return Throttled(Cause.LAG, name, lag) if lag > lag_max else None


def _counts(state: ClusterState, view: ClusterView, name: str) -> bool:
    """A replica that is drained, dead, being rebuilt or delayed would hold a job up for hours, and gain nothing."""
    dead_seconds = max(DEAD_SECONDS, state.settings.silence_deadline)
    if name in state.drains or view.silence_seconds(name) >= dead_seconds:
        return False
    if name not in view.members or (mysql := (report := view.members[name].report).mysql) is None:
        return True
    is_delayed = mysql.observation is not None and mysql.observation.by_hand.delay_seconds > 0
    is_dead = mysql.state is MySQLState.DOWN or report.frozen_seconds >= dead_seconds
    return not (is_delayed or is_dead or mysql.state is MySQLState.REBUILDING)


def _lag(state: ClusterState, view: ClusterView, name: str) -> float:
    """Infinite if it is unknown."""
    report = view.up(state, name)
    lag = report.mysql.lag_seconds if report and report.mysql else None
    return math.inf if lag is None else lag
