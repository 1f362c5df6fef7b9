"""Turn an operator's request into a command for the log, or refuse it."""

from __future__ import annotations

from functools import partial

import msgspec

from raftctl import __version__
from raftctl.cluster.commands import (
    AcceptLoss,
    AnyCommand,
    BeginSwitchover,
    DrainMember,
    Motive,
    RaiseVersion,
    Undrain,
)
from raftctl.cluster.request_bodies import (
    AddRequest,
    DrainRequest,
    FailoverRequest,
    PlannedRequest,
    RaiseRequest,
    RebuildRequest,
    RejoinRequest,
    RemoveRequest,
    RestartRequest,
    SetRequest,
    SwitchoverRequest,
    UndrainRequest,
)
from raftctl.cluster.rules.stops import is_being_restarted
from raftctl.cluster.state import CLUSTER_VERSION, ClusterState, MemberRole, Phase
from raftctl.planner.engines import rules_for
from raftctl.planner.evidence.high_water import accepting_loss, missing_text
from raftctl.planner.evidence.trust import lacking_rows
from raftctl.planner.members import absences
from raftctl.planner.members.membership import Membership, Requested, not_steady, unknown_member
from raftctl.planner.members.rebuilds import request_cancellation
from raftctl.planner.primary.switch_back import steps_of_leaving
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.view import ClusterView

NOTHING_TO_DO = "nothing to do: the member is healthy"


class RequestPlan(msgspec.Struct, frozen=True):
    """How the leader carries out a request.

    `command`: the log command to propose, None if there is nothing to do. `steps`: the plan in words. `target`: the
    member that changes or takes over."""

    command: AnyCommand | None
    steps: tuple[str, ...]
    target: str = ""


def plan_request(state: ClusterState, view: ClusterView, request: PlannedRequest) -> RequestPlan | list[Refusal]:
    """Return how the leader carries out `request`, or why it refuses."""
    plan, name = _plan_alone(state, view, request), taken_away_by(request)
    if isinstance(request, SwitchoverRequest) and isinstance(plan, RequestPlan):
        return _unless_target_restarts(state, plan)
    if not name:
        return plan
    if isinstance(plan, list):  # another absence may be why too few members are left
        is_short = any(one.reason is Reason.WOULD_LOSE_DURABILITY for one in plan)
        if is_short and (first := absences.refuse_absence(state, view, name)):
            return [*(msgspec.structs.replace(one, hint=first.hint) for one in plan), first]
        return plan
    refusal = absences.refuse_absence(state, view, name, for_good=isinstance(request, RemoveRequest | SetRequest))
    return [refusal] if refusal else plan


def _unless_target_restarts(state: ClusterState, plan: RequestPlan) -> RequestPlan | list[Refusal]:
    if not is_being_restarted(state, plan.target):
        return plan
    text = f"{plan.target} {absences.Kind.RESTART.value}"
    return [Refusal(Reason.ANOTHER_ABSENCE, text, plan.target, "try again when it is back")]


def taken_away_by(request: PlannedRequest) -> str:
    """Return the member that commits must do without, "" if there is none."""
    match request:
        case RestartRequest() | RemoveRequest() | RebuildRequest(cancel=False) | SetRequest(role=MemberRole.ASYNC):
            return request.name
        case _:
            return ""


def plan_turn(state: ClusterState, view: ClusterView, name: str) -> RequestPlan | list[Refusal]:
    """Plan the announcement of a stop by the service manager."""
    if refusal := absences.refuse_absence(state, view, name, is_forced=True):
        return [refusal]
    if is_being_restarted(state, name):
        return RequestPlan(None, ("`raftctl restart` has announced this stop",))
    return RequestPlan(absences.announcement(name, by=name, is_restart=False), (), name)


def _plan_restart(state: ClusterState, request: RestartRequest) -> RequestPlan | list[Refusal]:
    name = request.name
    if refusal := unknown_member(state, name) or not_steady(state):
        return [refusal]
    if state.members[name].role is MemberRole.WITNESS:
        return [Refusal(Reason.NOT_A_DATA_MEMBER, f"{name} is a witness: it has no mysqld", name)]
    if state.is_to_go(name):
        return [Refusal(Reason.CHANGE_UNDER_WAY, f"{name} is being rebuilt or removed, or changes its role", name)]
    step = f"{name} counts as absent until it works again"
    return RequestPlan(absences.announcement(name, by=request.by, is_restart=True), (step,), name)


def _plan_alone(state: ClusterState, view: ClusterView, request: PlannedRequest) -> RequestPlan | list[Refusal]:
    """Plan the request without regard to other absences."""
    rules = rules_for(state.engine)
    if isinstance(request, RestartRequest):
        return _plan_restart(state, request)
    if isinstance(request, FailoverRequest):
        return _plan_failover(state, view, request)
    if isinstance(request, SwitchoverRequest):
        return _plan_switchover(state, view, request.target or "", by=request.by, motive=Motive.REQUESTED)
    if isinstance(request, RaiseRequest):
        return _plan_rise(state, view, by=request.by)
    if isinstance(request, DrainRequest):
        return _plan_drain(state, view, rules.membership_rules, request)
    if isinstance(request, UndrainRequest):
        return _plan_undrain(state, request.name, by=request.by)
    command = _member_command(rules.membership_rules, state, view, request)
    if isinstance(command, list):
        return command or RequestPlan(None, (NOTHING_TO_DO,))
    name = request.member.name if isinstance(request, AddRequest) else request.name
    return RequestPlan(command, rules.membership_rules.steps(state, command), name)


def _plan_switchover(
    state: ClusterState, view: ClusterView, target: str, *, by: str, motive: Motive
) -> RequestPlan | list[Refusal]:
    rules = rules_for(state.engine)
    change = rules.request_switchover(state, view, target=target, by=by)
    if isinstance(change, list):
        return change
    steps = (*rules.steps_of_change(state, change), *steps_of_leaving(state, change.target))
    return RequestPlan(msgspec.structs.replace(change, motive=motive), steps, change.target)


def _plan_failover(state: ClusterState, view: ClusterView, request: FailoverRequest) -> RequestPlan | list[Refusal]:
    rules, accepts, by = rules_for(state.engine), request.accept_data_loss, request.by
    trusted = accepting_loss(view) if accepts else view
    up = [report for m in state.data_members if (report := view.up(state, m))]
    known = "; ".join(filter(None, [missing_text(state, view, up), *(lacking_rows(state, report) for report in up)]))
    loss = "acknowledged writes may be lost" + (f": {known}" if known else "")
    if state.phase is Phase.FAILOVER:
        verdict = rules.decide(state, trusted)
        if accepts and verdict.command is not None:
            return RequestPlan(AcceptLoss(epoch=state.epoch, by=by, why=loss), (loss, "the failover goes on"))
        return [Refusal(Reason.CHANGE_UNDER_WAY, "a failover is in progress"), *verdict.refusals]
    change = rules.request_failover(
        state,
        trusted,
        target=request.target or "",
        by=by,
        accepts_loss=accepts,
        even_if_healthy=request.even_if_healthy,
    )
    if isinstance(change, list):
        return change
    steps = rules.steps_of_change(state, change)
    if isinstance(change, BeginSwitchover):
        return RequestPlan(msgspec.structs.replace(change, motive=Motive.REQUESTED), steps, change.target)
    if accepts:
        change, steps = msgspec.structs.replace(change, accepts_loss=True, loss=loss), (loss, *steps)
    return RequestPlan(change, steps, change.target)


def plan_stop(state: ClusterState, view: ClusterView, member: str) -> RequestPlan | list[Refusal]:
    """Plan the switchover before the primary's mysqld stops. A drained successor is better than a failover."""
    plan_for = partial(_plan_switchover, view=view, target="", by=f"planned stop of {member}", motive=Motive.AUTOMATIC)
    plan = plan_for(state)
    return plan_for(msgspec.structs.replace(state, drains={})) if isinstance(plan, list) and state.drains else plan


def _member_command(
    membership: Membership,
    state: ClusterState,
    view: ClusterView,
    request: AddRequest | RemoveRequest | RebuildRequest | RejoinRequest | SetRequest,
) -> Requested | list[Refusal]:
    match request:
        case AddRequest(by=by, member=member, vote=vote):
            member = msgspec.structs.replace(member, vote=member.vote and vote)
            return membership.request_add(state, member, by=by)
        case RemoveRequest(by=by, name=name):
            return membership.request_removal(state, view, name, by=by)
        case RebuildRequest(by=by, name=name, cancel=True):
            unknown = unknown_member(state, name)
            return [unknown] if unknown else request_cancellation(state, view, name, by=by)
        case RebuildRequest(by=by, name=name, from_primary=from_primary, accept_data_loss=accepts_loss):
            return membership.request_rebuild(
                state, view, name, by=by, from_primary=from_primary, is_accepted=True, accepts_loss=accepts_loss
            )
        case RejoinRequest(by=by, name=name):
            return membership.request_rejoin(state, view, name, by=by)
        case SetRequest(by=by, name=name, role=role, zone=zone, priority=priority, vote=vote):
            return membership.request_set(state, view, name, role=role, zone=zone, priority=priority, vote=vote, by=by)


# --- drains -------------------------------------------------------------------------------------------


def _plan_drain(
    state: ClusterState, view: ClusterView, rules: Membership, request: DrainRequest
) -> RequestPlan | list[Refusal]:
    command = request_drain(state, view, rules, request)
    steps = (
        f"{request.name} gets no reads, and is promoted only if no other member can be",
        f"raftctl leaves a stopped applier on {request.name} alone, until the primary changes",
    )
    return command if isinstance(command, list) else RequestPlan(command, steps, request.name)


def _plan_undrain(state: ClusterState, name: str, *, by: str) -> RequestPlan | list[Refusal]:
    if refusal := unknown_member(state, name):
        return [refusal]
    if name not in state.drains:
        return RequestPlan(None, (f"nothing to do: {name} is not drained",))
    step = f"{name} gets reads again and may be promoted. raftctl starts its applier if that is stopped"
    return RequestPlan(Undrain(member=name, by=by), (step,), name)


def request_drain(
    state: ClusterState, view: ClusterView, rules: Membership, request: DrainRequest
) -> DrainMember | list[Refusal]:
    """Drain a replica if writes can go on without it. For a drained member, only the end changes.

    A drained member goes on acknowledging, so the cluster is as durable as before. Outside the sync set it could
    receive a write that no successor has, and would need a CLONE just when a new primary waits for it."""
    name = request.name
    refusal = not_steady(state) or unknown_member(state, name)
    if refusal or (refusal := None if name in state.drains else _needed(state, view, rules, name)):
        return [refusal]
    return DrainMember(
        based_on=state.version, member=name, seconds=request.seconds, reason=request.reason, by=request.by
    )


def _needed(state: ClusterState, view: ClusterView, rules: Membership, name: str) -> Refusal | None:
    if state.members[name].role is MemberRole.WITNESS:
        return Refusal(Reason.NOT_A_DATA_MEMBER, f"{name} is a witness: it has no MySQL to drain", name)
    if name == state.primary:
        return Refusal(Reason.ALREADY_PRIMARY, f"{name} is the primary", name, "run `raftctl switchover` first")
    # Somebody may stop a drained member at any time, so none of them counts.
    others = [m for m in state.data_members if m in state.drains and m != state.primary]
    without = msgspec.structs.replace(view, members={m: seen for m, seen in view.members.items() if m not in others})
    refusal = rules.refuse_rebuild(state, without, name)
    if refusal is None:
        return None
    if not others:
        hint = (
            "bring the missing replicas back. To keep an applier stopped without a drain, run `raftctl pause --for 2h`"
        )
        return msgspec.structs.replace(refusal, hint=hint)
    text = f"{', '.join(others)} is drained already, and writes could stop without {name} too"
    return Refusal(refusal.reason, text, name, f"run `raftctl member undrain {others[0]}` first")


# --- the cluster version (`cluster/versions.py`) ------------------------------------------------------


def _plan_rise(state: ClusterState, view: ClusterView, *, by: str) -> RequestPlan | list[Refusal]:
    """Raise the version if every member, voting or not, reports now that it knows it."""
    if state.cluster_version >= CLUSTER_VERSION:
        return RequestPlan(None, (f"nothing to do: the cluster has version {state.cluster_version}",))
    refusals = []
    for name in state.members:
        if (report := view.report(state, name)) is None:
            text = f"{name} does not answer, so it is not known to work with cluster version {CLUSTER_VERSION}"
            hint = f"start it. If it is lost for good, run `raftctl member remove {name}`"
            refusals.append(Refusal(Reason.NEEDS_UPGRADE, text, name, hint))
        elif report.knows_version < CLUSTER_VERSION:
            text = f"the raftctl on {name} is too old for cluster version {CLUSTER_VERSION}"
            refusals.append(Refusal(Reason.NEEDS_UPGRADE, text, name, "upgrade it with `raftctl bootstrap`"))
    step = f"cluster version: {state.cluster_version} -> {CLUSTER_VERSION}"
    return refusals or RequestPlan(RaiseVersion(version=CLUSTER_VERSION, program=__version__, why=step, by=by), (step,))
