"""The budget for planned absences: whatever is granted, in whatever order, the rest can commit."""

from __future__ import annotations

import asyncio
import itertools
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.request_bodies import (
    FailoverRequest,
    RebuildRequest,
    RemoveRequest,
    RestartRequest,
    SetRequest,
    SwitchoverRequest,
)
from raftctl.cluster.state import Engine, MemberRole, Phase
from raftctl.controller.coordination.leader import Leader
from raftctl.planner.evidence.reports import ReportBook
from raftctl.planner.members.absences import announcement, can_spare, end_of_stop, refuse_absence
from raftctl.planner.refusal import Reason
from raftctl.planner.requests import plan_request, plan_stop, plan_turn
from raftctl.planner.semi_sync.failover import choose
from raftctl.planner.view import ANNOUNCED_SECONDS
from raftctl.reports.facts import MySQLState
from tests.support.builders.instant_log import InstantLog
from tests.support.builders.leader_views import reasons
from tests.support.builders.planner_builders import a_channel, a_replica, a_report, a_state, a_view
from tests.support.builders.settings import some_settings

REQUESTS = {
    "restart": lambda name: RestartRequest(name=name, by="ann"),
    "rebuild": lambda name: RebuildRequest(name=name),
    "remove": lambda name: RemoveRequest(name=name),
    "retire": lambda name: SetRequest(name=name, role=MemberRole.ASYNC),
}


def cluster(data=3, policy="strict", **changes):
    acks = data // 2
    settings = some_settings(durability_policy=policy)
    return a_state(data=data, settings=settings, required_acks=acks, source_acks=acks, **changes)


def view_of(state, **given):
    return replace(a_view(state, **given), voters=tuple(state.members))


def then(state, command):
    after, outcome = apply(state, command, len(state.history) + 1)
    assert outcome.applied, outcome
    return after


def stopping(state, name, *, is_restart=True):
    return then(state, announcement(name, by="ann", is_restart=is_restart))


@pytest.mark.parametrize("policy", ["strict", "available"])
@pytest.mark.parametrize("data", [3, 4, 5])
def test_no_order_of_requests_takes_away_more_than_the_cluster_can_spare(data, policy):
    """The reports never change: each request comes before any member has reacted to an earlier one."""
    most = 0
    for kinds in itertools.product(REQUESTS, repeat=3):
        state, away = cluster(data, policy), set()
        for kind, name in zip(kinds, state.data_members[1:], strict=False):
            if not isinstance(plan := plan_request(state, view_of(state), REQUESTS[kind](name)), list):
                state = then(state, plan.command)
                away.add(name)
            assert away, "the first absence is never held back"
            assert data - len(away) > len(state.lasting_data_members) // 2, kinds
        most = max(most, len(away))
    assert most >= (data - 1) // 2, "all that the cluster can spare is granted"


@pytest.mark.parametrize(("first", "second"), list(itertools.product(REQUESTS, repeat=2)))
def test_the_second_absence_is_refused_with_the_name_of_the_first(first, second):
    state = cluster()
    state = then(state, plan_request(state, view_of(state), REQUESTS[first]("db2")).command)
    assert "db2" in [refusal.member for refusal in plan_request(state, view_of(state), REQUESTS[second]("db3"))]


@pytest.mark.parametrize(("data", "is_refused"), [(3, True), (4, True), (5, False)])
def test_a_group_keeps_its_majority_with_any_durability(data, is_refused):
    state = stopping(cluster(data), "db2")
    state = replace(state, engine=Engine.GROUP, settings=some_settings(durability="1"))
    assert bool(refuse_absence(state, view_of(state), "db3")) is is_refused


def test_work_on_a_member_that_is_away_already_is_not_held_back():
    state = stopping(cluster(), "db2")
    broken = a_report("db3", state=state, mysql=MySQLState.JOINING)
    assert refuse_absence(state, view_of(state, reports=[broken]), "db3"), "it only changes its source"
    broken = replace(broken, mysql=replace(broken.mysql, error="a row is missing"))
    assert refuse_absence(state, view_of(state, reports=[broken]), "db3"), "it still acknowledges"
    unconnected = replace(broken.observation, channel=None)
    broken = replace(broken, mysql=replace(broken.mysql, observation=unconnected))
    assert refuse_absence(state, view_of(state, reports=[broken]), "db3") is None
    assert refuse_absence(state, view_of(state), "db2") is None


def with_dead(state, name, how):
    if how == "silent":
        return view_of(state, ages={name: 10 * state.settings.silence_deadline})
    return view_of(state, reports=[a_report(name, state=state, mysql=MySQLState(how))])


@pytest.mark.parametrize("phase", [Phase.STEADY, Phase.PREPARING])
@pytest.mark.parametrize("how", ["down", "unresponsive", "silent"])
def test_the_budget_does_not_count_on_a_dead_member_that_is_still_in_the_sync_set(how, phase):
    five = replace(stopping(cluster(5), "db2"), phase=phase)
    assert refuse_absence(five, view_of(five), "db3") is None
    assert reasons(refuse_absence(five, with_dead(five, "db4", how), "db3")) == [Reason.ANOTHER_ABSENCE]
    three = cluster(3, phase=phase)
    assert [can_spare(three, view, "db3") for view in (view_of(three), with_dead(three, "db2", how))] == [True, False]


def test_a_failover_is_not_held_back():
    state = stopping(stopping(cluster(), "db2"), "db3")
    plan = plan_request(state, view_of(state), FailoverRequest(target="db2", even_if_healthy=True))
    assert isinstance(plan.command, c.BeginFailover)


def test_a_member_counts_until_it_has_caught_up_unless_it_fails():
    state = cluster(policy="available", sync_set=("db1", "db3"))
    assert reasons(plan_request(state, view_of(state), RebuildRequest(name="db3"))) == [Reason.ANOTHER_ABSENCE]
    errant = a_report("db2", state=state, errant="B:1")
    assert refuse_absence(state, view_of(state, reports=[errant]), "db3") is None


@pytest.mark.parametrize("is_restart", [True, False])
def test_a_stop_by_the_service_manager_waits_only_for_a_member_that_will_return(is_restart):
    state = stopping(cluster(), "db2", is_restart=is_restart)
    assert isinstance(plan_turn(state, view_of(state), "db3"), list) is is_restart
    assert reasons(plan_request(state, view_of(state), RestartRequest(name="db3"))) == [Reason.ANOTHER_ABSENCE]
    assert (plan_turn(state, view_of(state), "db2").command is None) is is_restart


@pytest.mark.parametrize(("seconds", "waits"), [(5.0, True), (ANNOUNCED_SECONDS, False)])
def test_a_stop_does_not_wait_for_a_restart_that_has_failed(seconds, waits):
    state = stopping(cluster(), "db2")
    book, now = ReportBook(0.0), 600 + int(seconds)
    for second in range(2 * now + 1):
        book.add(a_report("db2", state=state, mysql=MySQLState.DOWN if second >= 1200 else None), state, second / 2)
    view = view_of(state)
    view.members["db2"] = book.view(now=now, version_since=0.0, failover_since=0.0, hung_up={}).members["db2"]
    assert isinstance(plan_turn(state, view, "db3"), list) is waits


def test_a_switchover_does_not_suspend_the_budget():
    state = replace(cluster(rebuilds={"db3": "uuid"}), phase=Phase.SWITCHOVER, primary="", previous_primary="db1")
    assert reasons(plan_turn(state, view_of(state), "db2")) == [Reason.ANOTHER_ABSENCE]


def test_a_replica_whose_applier_is_stopped_is_not_on_its_way_back():
    state, seen = cluster(), a_replica(channel=a_channel(applier_running=False))
    held = a_report("db2", state=state, seen=seen, mysql=MySQLState.JOINING)
    assert refuse_absence(state, view_of(state, reports=[held]), "db3") is None


def test_a_lost_member_that_waits_for_its_retirement_is_no_absence():
    state = cluster(policy="available", retiring=("db3",), sync_set=("db1", "db2"), locked=("db3",))
    assert refuse_absence(state, view_of(state, missing=["db3"]), "db2") is None


def test_a_removal_is_judged_by_the_cluster_that_it_leaves():
    state = stopping(cluster(4), "db4")
    assert refuse_absence(state, view_of(state), "db3", for_good=True) is None
    assert refuse_absence(state, view_of(state), "db3")


def test_a_member_that_is_about_to_stop_is_the_last_choice_as_the_primary():
    state = stopping(cluster(), "db2")
    assert plan_request(state, view_of(state), SwitchoverRequest()).target == "db3"
    assert reasons(plan_request(state, view_of(state), SwitchoverRequest(target="db2"))) == [Reason.ANOTHER_ABSENCE]
    assert plan_stop(state, view_of(state, missing=["db3"]), "db1").target == "db2"


@pytest.mark.parametrize(
    ("seconds", "uptime", "mysql", "ends"),
    [
        pytest.param(20, 3000, MySQLState.REPLICA, False, id="it has not stopped yet"),
        pytest.param(20, 5, MySQLState.JOINING, False, id="it is not back yet"),
        pytest.param(9000, 5, MySQLState.DOWN, False, id="it stays down"),
        pytest.param(20, 5, MySQLState.REPLICA, True, id="it is back"),
        pytest.param(ANNOUNCED_SECONDS + 1, 3000, MySQLState.REPLICA, True, id="the stop has not come"),
    ],
)
def test_the_end_of_a_stop(seconds, uptime, mysql, ends):
    state = stopping(cluster(), "db2")
    report = a_report("db2", state=state, seen=a_replica(uptime_seconds=uptime), mysql=mysql)
    end = end_of_stop(state, view_of(state, reports=[report]), round(1000 * seconds))
    assert (end is not None) is ends
    assert bool((then(state, end) if end else state).stops) is not ends


def test_the_stop_of_an_errant_replica_ends_although_it_stays_outside_the_sync_set():
    state = stopping(cluster(sync_set=("db1", "db3")), "db2")

    def ends(errant):
        report = a_report("db2", state=state, seen=a_replica(uptime_seconds=5), errant=errant)
        return end_of_stop(state, view_of(state, reports=[report]), 20_000) is not None

    assert (ends(""), ends("B:1")) == (False, True)


def test_a_failover_avoids_the_member_that_is_being_stopped():
    def promoted(state):
        state = then(state, c.BeginFailover(based_on=state.version, cause=c.Cause.MYSQLD_DEAD))
        fenced = [a_report(m, state=state, fenced=True, mysql=MySQLState.FENCED) for m in ("db2", "db3")]
        return choose(state, view_of(state, reports=fenced, missing=["db1"])).target

    assert (promoted(cluster()), promoted(stopping(cluster(), "db2", is_restart=False))) == ("db2", "db3")


def test_a_late_end_does_not_end_the_next_stop():
    state = stopping(cluster(), "db2")
    end = end_of_stop(state, view_of(state), 10**9)
    after, outcome = apply(stopping(then(state, end), "db2"), end, 9)
    assert (list(after.stops), outcome.rejection) == (["db2"], c.Rejection.NOTHING_TO_DO)


class SlowLog(InstantLog):
    """Other tasks run before a proposal is committed. `late`: an entry that is committed just before the next one."""

    late = None

    async def propose(self, command):
        await asyncio.sleep(0)
        if late := self.late:
            self.late = None
            await super().propose(late)
        return await super().propose(command)


def a_leader(log):
    leader = Leader(log=log, raft=SimpleNamespace(read_index=lambda _: asyncio.sleep(0)))
    seen = a_replica(uptime_seconds=3000)
    leader.view = lambda: view_of(log.state, reports=[a_report(m, state=log.state, seen=seen) for m in ("db2", "db3")])
    return leader


def test_of_two_requests_at_the_same_moment_only_one_passes():
    async def both():
        leader = a_leader(SlowLog(cluster()))
        requests = RestartRequest(name="db2"), RebuildRequest(name="db3")
        return [result.applied for result in await asyncio.gather(*map(leader.carry_out, requests))]

    assert asyncio.run(both()) == [True, False]


def test_an_entry_that_is_committed_late_comes_first():
    log = SlowLog(cluster())
    log.late = plan_request(log.state, view_of(log.state), RebuildRequest(name="db3")).command
    assert asyncio.run(a_leader(log).carry_out(RestartRequest(name="db2"))).reason == Reason.ANOTHER_ABSENCE
