"""Turn an operator's request into a command for the log, or refuse it."""

from __future__ import annotations

import msgspec

from raftctl.cluster.commands import BeginFailover, BeginSwitchover, DrainMember, Undrain
from raftctl.cluster.request_bodies import (
    AddRequest,
    DrainRequest,
    FailoverRequest,
    PlannedRequest,
    RebuildRequest,
    RejoinRequest,
    RemoveRequest,
    SetRequest,
    SwitchoverRequest,
    UndrainRequest,
)
from raftctl.cluster.state import ClusterState
from raftctl.planner import drain
from raftctl.planner.engines import rules_for
from raftctl.planner.membership import Membership, Requested
from raftctl.planner.refusal import Refusal
from raftctl.planner.versions import too_old_for
from raftctl.planner.view import ClusterView

NOTHING_TO_DO = "nothing to do: the member is healthy"


class RequestPlan(msgspec.Struct, frozen=True):
    """How the leader carries out a request.

    `command`: the log command to propose, None if there is nothing to do. `steps`: the plan in words. `target`: the
    member that changes or takes over."""

    command: Requested | BeginSwitchover | BeginFailover | DrainMember | Undrain | None
    steps: tuple[str, ...]
    target: str = ""


def plan_request(state: ClusterState, view: ClusterView, request: PlannedRequest) -> RequestPlan | list[Refusal]:
    """Return how the leader carries out `request`, or why it refuses."""
    rules = rules_for(state.engine)
    if isinstance(request, SwitchoverRequest | FailoverRequest):
        plan = rules.request_switchover if isinstance(request, SwitchoverRequest) else rules.request_failover
        change = plan(state, view, target=request.target or "", by=request.by)
        if isinstance(change, list):
            return change
        return RequestPlan(change, rules.steps_of_change(state, change), change.target)
    if isinstance(request, DrainRequest | UndrainRequest):
        return _plan_drain(rules.membership_rules, state, view, request)
    command = _member_command(rules.membership_rules, state, view, request)
    if isinstance(command, list):
        return command or RequestPlan(None, (NOTHING_TO_DO,))
    name = request.member.name if isinstance(request, AddRequest) else request.name
    return RequestPlan(command, rules.membership_rules.steps(state, command), name)


def plan_stop(state: ClusterState, view: ClusterView, by: str) -> RequestPlan | list[Refusal]:
    """Plan the switchover before the primary's mysqld stops. A drained successor is better than a failover."""
    plan = plan_request(state, view, SwitchoverRequest(by=by))
    if isinstance(plan, list) and state.drains:
        return plan_request(msgspec.structs.replace(state, drains={}), view, SwitchoverRequest(by=by))
    return plan


def _plan_drain(
    membership: Membership, state: ClusterState, view: ClusterView, request: DrainRequest | UndrainRequest
) -> RequestPlan | list[Refusal]:
    command = (
        drain.request_drain(state, view, membership, request)
        if isinstance(request, DrainRequest)
        else drain.request_undrain(state, request.name, by=request.by)
    )
    if isinstance(command, list):
        return command or RequestPlan(None, (f"nothing to do: {request.name} is not drained",))
    return RequestPlan(command, drain.steps(command), request.name)


def _member_command(
    membership: Membership,
    state: ClusterState,
    view: ClusterView,
    request: AddRequest | RemoveRequest | RebuildRequest | RejoinRequest | SetRequest,
) -> Requested | list[Refusal]:
    match request:
        case AddRequest(by=by, member=member):
            return too_old_for(state, view, member) or membership.request_add(state, member, by=by)
        case RemoveRequest(by=by, name=name):
            return membership.request_removal(state, view, name, by=by)
        case RebuildRequest(by=by, name=name):
            return membership.request_rebuild(state, view, name, by=by)
        case RejoinRequest(by=by, name=name):
            return membership.request_rejoin(state, view, name, by=by)
        case SetRequest(by=by, name=name, role=role, zone=zone, priority=priority):
            return membership.request_set(state, view, name, role=role, zone=zone, priority=priority, by=by)
