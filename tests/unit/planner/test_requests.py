"""A person's request becomes one command, or is refused. Both come with a text for people."""

from __future__ import annotations

import msgspec
import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.request_bodies import (
    AddRequest,
    FailoverRequest,
    PlannedRequest,
    RebuildRequest,
    RejoinRequest,
    RemoveRequest,
    SetRequest,
    SwitchoverRequest,
)
from raftctl.cluster.state import ClusterState, Member
from raftctl.planner.refusal import Reason
from raftctl.planner.requests import NOTHING_TO_DO, RequestPlan, plan_request
from raftctl.planner.view import ClusterView
from tests.support.builders.planner_builders import a_member, a_state, a_view

STEADY = a_state()
NEW: Member = msgspec.structs.replace(a_member("db4"), uid="f00d")


def view(state: ClusterState, *missing: str) -> ClusterView:
    return msgspec.structs.replace(a_view(state, missing=missing), voters=tuple(sorted(state.members)))


@pytest.mark.parametrize(
    ("request_", "missing", "command", "target"),
    [
        (SwitchoverRequest(by="dba", target="db3"), (), c.BeginSwitchover, "db3"),
        (SwitchoverRequest(by="dba"), (), c.BeginSwitchover, "db2"),
        (FailoverRequest(by="dba", target="db3"), ("db1",), c.BeginFailover, "db3"),
        (FailoverRequest(by="dba"), ("db1",), c.BeginFailover, ""),
        (AddRequest(by="dba", member=NEW), (), c.AddMember, "db4"),
        (RebuildRequest(by="dba", name="db3"), (), c.BeginRebuild, "db3"),
        (SetRequest(by="dba", name="db3", zone="b"), (), c.SetMember, "db3"),
    ],
)
def test_a_request_becomes_one_command(
    request_: PlannedRequest, missing: tuple[str, ...], command: type, target: str
) -> None:
    plan = plan_request(STEADY, view(STEADY, *missing), request_)
    assert isinstance(plan, RequestPlan)
    assert isinstance(plan.command, command)
    assert (plan.command.by, plan.target) == ("dba", target)
    assert target in " ".join(plan.steps)


def test_a_removal_becomes_one_command() -> None:
    four = a_state(data=4)
    plan = plan_request(four, view(four), RemoveRequest(by="dba", name="db4"))
    assert isinstance(plan, RequestPlan)
    assert plan.command == c.BeginRemoval(based_on=four.version, member="db4", why="requested by dba", by="dba")


@pytest.mark.parametrize("request_", [RejoinRequest(name="db2"), SetRequest(name="db2", priority=0)])
def test_there_may_be_nothing_to_do(request_: PlannedRequest) -> None:
    assert plan_request(STEADY, view(STEADY), request_) == RequestPlan(None, (NOTHING_TO_DO,))


@pytest.mark.parametrize(
    ("request_", "reason"),
    [
        (SwitchoverRequest(target="db1"), Reason.ALREADY_PRIMARY),
        (FailoverRequest(), Reason.PRIMARY_HEALTHY),
        (AddRequest(member=a_member("db3")), Reason.ALREADY_A_MEMBER),
        (RemoveRequest(name="db9"), Reason.UNKNOWN_MEMBER),
    ],
)
def test_a_refusal_has_a_reason(request_: PlannedRequest, reason: Reason) -> None:
    refusals = plan_request(STEADY, view(STEADY), request_)
    assert isinstance(refusals, list)
    assert [refusal.reason for refusal in refusals] == [reason]
