"""Turn an operator's request into a command for the log, or refuse it."""

from __future__ import annotations

import msgspec

from raftctl.cluster.accepted_loss import failover_acceptance
from raftctl.cluster.commands import BeginFailover, BeginSwitchover, DrainMember, Record, Undrain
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
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner import drain
from raftctl.planner.engines import rules_for
from raftctl.planner.high_water import accepting_loss, missing_text
from raftctl.planner.membership import Membership, Requested
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.versions import too_old_for
from raftctl.planner.view import ClusterView

NOTHING_TO_DO = "nothing to do: the member is healthy"


class RequestPlan(msgspec.Struct, frozen=True):
    """How the leader carries out a request.

    `command`: the log command to propose, None if there is nothing to do. `steps`: the plan in words. `target`: the
    member that changes or takes over. `acceptance`: the entry to propose after the command."""

    command: Requested | BeginSwitchover | BeginFailover | DrainMember | Undrain | None
    steps: tuple[str, ...]
    target: str = ""
    acceptance: Record | None = None


def plan_request(state: ClusterState, view: ClusterView, request: PlannedRequest) -> RequestPlan | list[Refusal]:
    """Return how the leader carries out `request`, or why it refuses."""
    rules = rules_for(state.engine)
    if isinstance(request, FailoverRequest):
        return _plan_failover(state, view, request)
    if isinstance(request, SwitchoverRequest):
        change = rules.request_switchover(state, view, target=request.target or "", by=request.by)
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


def _plan_failover(state: ClusterState, view: ClusterView, request: FailoverRequest) -> RequestPlan | list[Refusal]:
    rules, accepts, by = rules_for(state.engine), request.accept_data_loss, request.by
    trusted = accepting_loss(view) if accepts else view
    known = missing_text(state, view, [r for m in state.data_members if (r := view.up(state, m))])
    loss = "acknowledged writes may be lost" + (f": {known}" if known else "")
    if state.phase is Phase.FAILOVER:
        verdict = rules.decide(state, trusted)
        if accepts and verdict.command is not None:
            return RequestPlan(
                failover_acceptance(state.previous_primary, state.epoch, by=by, why=loss),
                (loss, "the failover goes on"),
            )
        return [Refusal(Reason.CHANGE_UNDER_WAY, "a failover is in progress"), *verdict.refusals]
    change = rules.request_failover(state, trusted, target=request.target or "", by=by, accepts_loss=accepts)
    if isinstance(change, list):
        return change
    steps = rules.steps_of_change(state, change)
    if not accepts or isinstance(change, BeginSwitchover):
        return RequestPlan(change, steps, change.target)
    return RequestPlan(
        change, (loss, *steps), change.target, failover_acceptance(state.primary, state.epoch + 1, by=by, why=loss)
    )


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
