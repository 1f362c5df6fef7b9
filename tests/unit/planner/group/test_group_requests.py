"""What a person may request in a MySQL group."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.request_bodies import RebuildRequest, RemoveRequest, SwitchoverRequest
from raftctl.cluster.state import ClusterState, Engine, Member, MemberRole, Pause, Phase
from raftctl.planner.engines import rules_for
from raftctl.planner.local.actions import LeaveGroup
from raftctl.planner.plans import Authority, LocalContext, Start, Verdict
from raftctl.planner.prediction.explanation import Explanation
from raftctl.planner.refusal import Reason
from raftctl.planner.requests import RequestPlan, plan_request
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.group_view import GroupMember, GroupState, GroupView
from raftctl.reports.observation import MySQLObservation
from tests.support.builders.planner_builders import (
    a_change,
    a_member,
    a_replica,
    a_report,
    a_source,
    a_state,
    a_view,
    applied,
    gtids,
)

STATE = a_state(engine=Engine.GROUP)
RULES = rules_for(Engine.GROUP)


def a_witness(name: str) -> Member:
    return a_member(name, role=MemberRole.WITNESS)


def seen_by(name: str, *, state: ClusterState = STATE, reachable: int = 3) -> MySQLObservation:
    """The group of db1 (primary) and all other data members, of which `name` reaches the first ones."""
    members = tuple(
        GroupMember(
            server_uuid=f"uuid-{other}",
            address=f"{other}:3306",
            state=GroupState.ONLINE if number < reachable or other == name else GroupState.UNREACHABLE,
            is_primary=other == "db1",
        )
        for number, other in enumerate(state.data_members)
    )
    made = a_source if name == "db1" else a_replica
    return made(server_uuid=f"uuid-{name}", channel=None, group=GroupView(f"uuid-{name}", members=members))


def reports(state: ClusterState = STATE, *, reachable: int = 3) -> list[MemberReport]:
    return [a_report(m, state=state, seen=seen_by(m, state=state, reachable=reachable)) for m in state.data_members]


HEALTHY = a_view(STATE, reports=reports())
BLOCKED = a_view(STATE, reports=reports(reachable=0))


def reasons(found: object) -> list[Reason]:
    assert isinstance(found, list), found
    return [refusal.reason for refusal in found]


@pytest.mark.parametrize(("age", "command"), [(0.0, type(None)), (3.0, c.AbortSwitchover)])
def test_a_switchover_ends_when_the_targets_controller_is_gone(age: float, command: type) -> None:
    state = a_change(Phase.SWITCHOVER, engine=Engine.GROUP, target="db2")
    view = a_view(state, reports=reports(state), ages={"db2": age}, version_seconds=3.0)
    assert isinstance(RULES.decide(state, view).command, command)


def test_a_switchover_goes_to_a_member_that_is_online() -> None:
    plan = plan_request(STATE, HEALTHY, SwitchoverRequest(by="ann"))
    assert isinstance(plan, RequestPlan)
    assert plan.target == "db2"
    assert "db2 becomes writable, db1 becomes read-only" in plan.steps
    joining = a_view(STATE, reports=[*reports(), a_report("db2", state=STATE, mysql=MySQLState.JOINING)])
    plan = plan_request(STATE, joining, SwitchoverRequest(by="ann"))
    assert isinstance(plan, RequestPlan)
    assert plan.target == "db3"


@pytest.mark.parametrize(
    ("state", "view", "target", "reason"),
    [
        (STATE, BLOCKED, "", Reason.PRIMARY_UNHEALTHY),
        (STATE, HEALTHY, "db1", Reason.ALREADY_PRIMARY),
        (STATE, a_view(STATE, reports=reports(), ages={"db2": 60.0}), "db2", Reason.NOT_REPORTING),
        (a_state(engine=Engine.GROUP, phase=Phase.PROMOTING), HEALTHY, "", Reason.CHANGE_UNDER_WAY),
    ],
    ids=["no majority", "the primary itself", "silent", "founding"],
)
def test_a_switchover_is_refused(state: ClusterState, view: ClusterView, target: str, reason: Reason) -> None:
    assert reasons(RULES.request_switchover(state, view, target=target, by="ann")) == [reason]


def test_a_switchover_goes_to_no_member_that_is_far_behind() -> None:
    """Unless the present primary cannot commit."""
    seen = seen_by("db2")
    assert seen.group
    late = msgspec.structs.replace(seen, group=msgspec.structs.replace(seen.group, apply_lag_seconds=60.0))
    found = [*reports(), a_report("db2", state=STATE, seen=late)]
    view = a_view(STATE, reports=found)
    command = RULES.request_switchover(STATE, view, by="ann")
    assert isinstance(command, c.BeginSwitchover)
    assert command.target == "db3"
    assert reasons(RULES.request_switchover(STATE, view, target="db2", by="ann")) == [Reason.LAGGING]
    assert found[0].mysql
    stalled = msgspec.structs.replace(found[0], mysql=msgspec.structs.replace(found[0].mysql, disk_waits_seconds=9.0))
    view = a_view(STATE, reports=[*found, stalled])
    assert isinstance(RULES.request_switchover(STATE, view, target="db2", by="ann"), c.BeginSwitchover)


def test_only_a_lost_group_is_founded_again() -> None:
    assert reasons(RULES.request_failover(STATE, HEALTHY, by="ann")) == [Reason.PRIMARY_HEALTHY]
    assert isinstance(RULES.request_failover(STATE, BLOCKED, by="ann"), c.BeginFailover)
    silent = a_view(STATE, reports=reports(reachable=0), ages={"db3": 60.0})
    assert reasons(RULES.request_failover(STATE, silent, by="ann")) == [Reason.NOT_REPORTING]


def test_a_member_leaves_only_if_a_majority_of_the_others_stays() -> None:
    """The group itself would go on with a single member."""
    for request in (RemoveRequest(by="ann", name="db2"), RebuildRequest(by="ann", name="db2")):
        assert isinstance(plan_request(STATE, HEALTHY, request), RequestPlan)
        alone = a_view(STATE, reports=reports(), ages={"db3": 60.0})
        assert reasons(plan_request(STATE, alone, request)) == [Reason.WOULD_LOSE_DURABILITY]
    assert isinstance(plan_request(STATE, alone, RemoveRequest(by="ann", name="db3")), RequestPlan)


def test_the_group_needs_no_async_member() -> None:
    state = a_state(engine=Engine.GROUP, members=[*STATE.members.values(), a_member("far", role=MemberRole.ASYNC)])
    view = a_view(state, reports=[*reports(state), a_report("far", state=state)], ages={"db2": 60.0, "db3": 60.0})
    assert isinstance(plan_request(state, view, RebuildRequest(by="ann", name="far")), RequestPlan)


def test_mysqld_starts_at_once() -> None:
    assert isinstance(RULES.decide_start(STATE, "db1", ClusterView({}, 0.0, 0.0), waited=0.0), Start)


def test_members_compare_themselves_only_with_the_primary_of_a_majority() -> None:
    assert RULES.holdings(seen_by("db1")) == gtids("A:1-100")
    assert RULES.holdings(seen_by("db2")) is None
    assert RULES.holdings(seen_by("db1", reachable=0)) is None
    assert RULES.holdings(a_replica()) is None


def test_a_member_that_left_the_group_is_locked_out_unless_it_is_rebuilt() -> None:
    group = seen_by("db1").group
    assert group
    alone = seen_by("db1")
    alone = msgspec.structs.replace(alone, group=msgspec.structs.replace(group, members=group.members[:2]))

    def decided(mysql: MySQLState) -> object:
        others = [a_report("db1", state=STATE, seen=alone), a_report("db2", state=STATE, seen=seen_by("db2"))]
        return RULES.decide(STATE, a_view(STATE, reports=[*others, a_report("db3", state=STATE, mysql=mysql)])).command

    assert decided(MySQLState.REBUILDING) is None, "the donor must accept its login"
    assert isinstance(decided(MySQLState.DOWN), c.Lockout)


def test_a_member_with_damaged_data_is_rebuilt_and_a_primary_switches_over_first() -> None:
    for name, command in (("db3", c.BeginRebuild), ("db1", c.BeginSwitchover)):
        report = a_report(name, state=STATE, seen=seen_by(name))
        assert report.mysql
        damaged = msgspec.structs.replace(report, mysql=msgspec.structs.replace(report.mysql, damage="MY-011971"))
        decided = RULES.decide(STATE, a_view(STATE, reports=[*reports(), damaged])).command
        assert isinstance(decided, command)
        assert "MY-011971" in decided.why


def test_a_primary_whose_disk_is_full_is_replaced() -> None:
    """Its group does not notice that. It can neither commit nor become read-only, so its controller kills it."""

    def decided(full: tuple[str, ...], state: ClusterState = STATE) -> Verdict:
        found = []
        for report in reports(state):
            assert report.mysql
            waits = 7.0 if report.member in full else 0.0
            mysql = msgspec.structs.replace(report.mysql, disk_waits_seconds=waits, disk_full="/data" if waits else "")
            found.append(msgspec.structs.replace(report, mysql=mysql))
        return RULES.decide(state, a_view(state, reports=found))

    begun = decided(("db1", "db2")).command
    assert isinstance(begun, c.BeginSwitchover)
    assert (begun.target, "has been full" in begun.why) == ("db3", True)
    changing = applied(STATE, begun)
    for full, kills in ((True, True), (False, False)):
        context = LocalContext(authority=Authority.CONFIRMED, disk_stalled=full)
        actions = RULES.decide_local(changing, "db1", seen_by("db1"), context).actions
        assert (LeaveGroup(kill=True) in actions) == kills

    assert decided(("db3",)).command is None, "a secondary does not hold the group up"
    assert decided(("db1", "db2", "db3")).command is None, "nobody is better"
    paused = msgspec.structs.replace(STATE, paused=Pause("disk swap", "ann", 0))
    assert decided(("db1",), paused).refusals[0].reason is Reason.PAUSED


def test_of_several_primaries_the_log_names_one() -> None:
    """It stays, and `switchover` only names another one."""

    def seen(name: str) -> MySQLObservation:
        group = seen_by(name).group
        assert group
        members = tuple(msgspec.structs.replace(member, is_primary=True) for member in group.members)
        return a_source(server_uuid=f"uuid-{name}", channel=None, group=msgspec.structs.replace(group, members=members))

    def decided(state: ClusterState) -> object:
        found = [a_report(m, state=state, seen=seen(m)) for m in state.data_members]
        return RULES.decide(state, a_view(state, reports=found)).command

    second = a_state(engine=Engine.GROUP, primary="db2")
    assert decided(second) is None
    assert RULES.describe(second, "db1", seen("db1")) is MySQLState.REPLICA
    switching = a_change(Phase.SWITCHOVER, engine=Engine.GROUP, target="db3", previous_primary="db2")
    command = decided(switching)
    assert isinstance(command, c.FollowGroup)
    assert command.primary == "db3"


def test_nobody_is_locked_out_while_a_member_of_the_group_is_unknown() -> None:
    """A member of an adopted group may show another address than the inventory. It could be the silent one."""
    seen = seen_by("db1")
    group = seen.group
    assert group
    db3 = msgspec.structs.replace(group.members[2], server_uuid="of db3", address="orders-3:3306")
    seen = msgspec.structs.replace(seen, group=msgspec.structs.replace(group, members=(*group.members[:2], db3)))
    others = [a_report("db1", state=STATE, seen=seen), a_report("db2", state=STATE, seen=seen_by("db2"))]
    assert RULES.decide(STATE, a_view(STATE, reports=others, missing=["db3"])).command is None


def test_the_last_of_two_goes_on_alone_unless_the_adopted_group_uses_xcom() -> None:
    """XCOM needs no account, so nothing would keep the lost member out."""
    two = a_state(data=2, engine=Engine.GROUP)
    for xcom, command in (({}, c.BeginFailover), ({"db1": "db1:33061", "db2": "db2:33061"}, type(None))):
        state = msgspec.structs.replace(two, xcom_addresses=xcom)
        view = a_view(state, reports=reports(state, reachable=1), missing=["db2"])
        assert isinstance(RULES.decide(state, view).command, command)


# --- explain ----------------------------------------------------------------------------------------


def explained(state: ClusterState, lost: str, **view: Any) -> Explanation:
    found = RULES.explain_loss(state, a_view(state, **({"reports": reports(state)} | view)), lost, leader="db2")
    assert isinstance(found, Explanation), found
    return found


def test_the_group_elects_another_primary() -> None:
    found = explained(STATE, "db1")
    assert (found.role, found.promoted, found.serving) == ("primary", "db2", True)
    assert [one.name for one in found.candidates if one.eligible] == ["db2", "db3"]
    preferred = {**STATE.members, "db3": a_member("db3", priority=10)}
    assert explained(msgspec.structs.replace(STATE, members=preferred), "db1").promoted == "db3"


def test_the_loss_of_a_secondary_changes_nothing() -> None:
    found = explained(STATE, "db3")
    assert (found.role, found.promoted, found.serving) == ("data", "", True)


def test_the_group_needs_no_controllers() -> None:
    controllers = ("db1", "db2", "db3", "w1", "w2")
    state = a_state(engine=Engine.GROUP, members=[*STATE.members.values(), *(a_witness(w) for w in ("w1", "w2"))])
    view = msgspec.structs.replace(a_view(state, reports=reports(state)), voters=controllers)
    found = RULES.explain_loss(state, view, "db1", leader="db2")
    assert isinstance(found, Explanation)
    assert found.serving
    assert "no majority" in found.outcome[0]


def test_the_last_of_two_goes_on_only_with_a_witness() -> None:
    two = a_state(engine=Engine.GROUP, data=2)
    alone = explained(two, "db1")
    assert (alone.serving, alone.promoted) == (False, "")
    with_witness = a_state(engine=Engine.GROUP, members=[*two.members.values(), a_witness("w1")])
    vote = MemberReport(member="w1", seq=1, version=10, epoch=1)
    found = explained(with_witness, "db1", reports=[*reports(with_witness), vote])
    assert (found.serving, found.promoted) == (True, "db2")
    paused = msgspec.structs.replace(with_witness, paused=Pause("disk swap", "ann", 0))
    found = explained(paused, "db1", reports=[*reports(paused), vote])
    assert (found.serving, reasons(list(found.refusals))) == (False, [Reason.PAUSED])
