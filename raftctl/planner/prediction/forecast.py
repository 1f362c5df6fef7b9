"""How long writes would stop if the primary's host fell silent now."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from raftctl.cluster.state import ClusterState
from raftctl.durations import about
from raftctl.planner.engines import rules_for
from raftctl.planner.prediction.explanation import Explanation, with_observations, work_seconds, work_text
from raftctl.planner.view import LAG_SECONDS_MAX, ClusterView
from raftctl.reports.facts import Forecast
from raftctl.reports.observation import MySQLObservation

OPEN_SECONDS: Final = 0.2  # to fence, to promote, and to attach the replicas


def forecast(state: ClusterState, view: ClusterView, lost: tuple[str, ...]) -> Forecast:
    """Ask the planner who would take over if these members were lost, among them the primary, and time that.

    The appliers work on while the loss is detected, so the longer of the two counts, and not their sum."""
    rules = rules_for(state.engine)
    loss = rules.explain_losses(state, with_observations(view, view.members, _with_tolerable_lag), lost)
    if not (loss.serving and loss.promoted):
        return Forecast()
    detection = rules.detection_seconds(state, view)
    waits = [Forecast(round(detection + OPEN_SECONDS, 1), "it takes that long to be sure that a silent host is lost")]
    for name in rules.awaited_appliers(state, view, loss):
        report = view.members[name].report
        if (seen := report.observation) is None:
            continue
        seconds = work_seconds(report)
        cause = f"{name} has {work_text(report)}"
        if seconds is None:
            waits.append(Forecast(None, cause, stood_seconds=max(seen.apply_lag_seconds or 0.0, detection)))
        else:
            waits.append(Forecast(round(seconds + OPEN_SECONDS, 1), cause))
    longest = max(waits, key=lambda wait: (wait.seconds is None, wait.judged_seconds))
    return longest if longest.seconds else replace(longest, stood_seconds=max(wait.judged_seconds for wait in waits))


def _with_tolerable_lag(seen: MySQLObservation) -> MySQLObservation:
    """`explain` counts a long lag as a stop of writes. Here the question is how long that stop lasts."""
    if (seen.apply_lag_seconds or 0.0) <= LAG_SECONDS_MAX:
        return seen
    return replace(
        seen,
        channel=seen.channel and replace(seen.channel, apply_lag_seconds=LAG_SECONDS_MAX),
        group=seen.group and replace(seen.group, apply_lag_seconds=LAG_SECONDS_MAX),
    )


def with_forecast[Answer: Explanation](
    state: ClusterState, view: ClusterView, found: Answer, lost: tuple[str, ...]
) -> Answer:
    """Add the length of the outage to an answer of `explain` in which another member takes over."""
    if not found.promoted or not (expected := forecast(state, view, lost)).cause:
        return found
    line = f"no writes for {about(expected.seconds)}: {expected.cause}"
    return replace(found, outcome=(*found.outcome, line), failover_forecast_seconds=expected.seconds)
