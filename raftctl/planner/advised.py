"""Which of the commands that `status` may advise the leader would refuse now, by the rules that decide on them."""

from __future__ import annotations

from raftctl.advice import Command
from raftctl.cluster.request_bodies import (
    DrainRequest,
    FailoverRequest,
    PlannedRequest,
    RebuildRequest,
    RemoveRequest,
    SwitchoverRequest,
)
from raftctl.cluster.state import ClusterState
from raftctl.planner.evidence.verdict import is_slow
from raftctl.planner.refusal import DRAIN, FAILOVER, FORCED_FAILOVER, REBUILD, REMOVE, SWITCHOVER
from raftctl.planner.requests import plan_request
from raftctl.planner.view import ClusterView


def refused_commands(state: ClusterState, view: ClusterView) -> dict[str, str]:
    """Return the reason for each, by the command's `words`, as the JSON of `status` has it."""
    found = {}
    for command, request in _advisable(state, view).items():
        if isinstance(refusals := plan_request(state, view, request), list):
            found[command.words] = ". ".join(filter(None, (refusals[0].text, refusals[0].hint)))
    return found


def _advisable(state: ClusterState, view: ClusterView) -> dict[Command, PlannedRequest]:
    requests: dict[Command, PlannedRequest] = {FAILOVER: FailoverRequest(), SWITCHOVER: SwitchoverRequest()}
    if state.primary in view.members and view.members[state.primary].report.unanswered_seconds:
        requests[FORCED_FAILOVER] = FailoverRequest(even_if_healthy=True)
    for name, member in state.members.items():
        if view.report(state, name) is None:
            requests[REMOVE.about(name)] = RemoveRequest(name=name)
        elif member.mysql and name != state.primary:
            requests[REBUILD.about(name)] = RebuildRequest(name=name)
            if is_slow(state, view, name):
                requests[DRAIN.about(name)] = DrainRequest(name=name)
    return requests
