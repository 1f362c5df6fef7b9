"""A drained member, and a pause or a drain that ends by itself."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.commands import Rejection
from raftctl.cluster.request_bodies import DrainRequest, FailoverRequest, SwitchoverRequest, UndrainRequest
from raftctl.cluster.rules.maintenance import expired
from raftctl.cluster.state import Drain, Engine, MemberRole, Pause, Phase
from raftctl.planner.group.settings import member_weight
from raftctl.planner.local import actions as do
from raftctl.planner.refusal import Reason
from raftctl.planner.requests import plan_request, plan_stop
from raftctl.planner.semi_sync.explain import explain_losses
from raftctl.planner.semi_sync.failover import choose, consider_failover
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.semi_sync.local import decide_local, describe
from raftctl.reports.facts import MySQLState
from tests.support.builders.leader_views import WITNESSED, fenced, reasons
from tests.support.builders.planner_builders import (
    a_change,
    a_channel,
    a_context,
    a_member,
    a_replica,
    a_report,
    a_state,
    a_view,
    applied,
    gtids,
)
from tests.support.builders.settings import some_settings

STEADY = a_state()
WITH_ASYNC = a_state(members=[*STEADY.members.values(), a_member("db4", role=MemberRole.ASYNC)])


def drained(state, *names):
    return replace(state, drains=dict.fromkeys(names, Drain("", "ann", 0)))


def ask(state, request, *missing):
    return plan_request(state, a_view(state, missing=missing), request)


@pytest.mark.parametrize(
    ("state", "name", "missing", "reason"),
    [
        (STEADY, "db1", (), Reason.ALREADY_PRIMARY),
        (STEADY, "db9", (), Reason.UNKNOWN_MEMBER),
        (WITNESSED, "w1", (), Reason.NOT_A_DATA_MEMBER),
        (WITNESSED, "db2", (), Reason.WOULD_LOSE_DURABILITY),
        (STEADY, "db2", ("db3",), Reason.WOULD_LOSE_DURABILITY),
        (drained(STEADY, "db3"), "db2", (), Reason.WOULD_LOSE_DURABILITY),
        (a_change(Phase.FAILOVER), "db2", (), Reason.CHANGE_UNDER_WAY),
    ],
)
def test_a_drain_is_refused(state, name, missing, reason) -> None:
    assert reasons(ask(state, DrainRequest(name=name), *missing)) == [reason]


@pytest.mark.parametrize(
    ("state", "name", "missing"),
    [
        (STEADY, "db3", ()),
        (STEADY, "db3", ("db3",)),
        (drained(STEADY, "db3"), "db3", ("db2",)),
        (drained(WITH_ASYNC, "db3"), "db4", ()),
        (replace(WITNESSED, settings=some_settings(durability_policy="available")), "db2", ()),
    ],
)
def test_a_drain_is_accepted(state, name, missing) -> None:
    command = ask(state, DrainRequest(name=name, seconds=60), *missing).command
    assert (type(command), command.member, command.seconds) == (c.DrainMember, name, 60)


def test_only_a_drained_member_is_undrained() -> None:
    assert ask(STEADY, UndrainRequest(name="db3")).command is None
    state = drained(a_change(Phase.FAILOVER), "db3")
    assert applied(state, ask(state, UndrainRequest(name="db3")).command).drains == {}


def test_a_switchover_avoids_a_drained_member() -> None:
    state = drained(STEADY, "db2")
    assert ask(state, SwitchoverRequest()).target == "db3"
    assert reasons(ask(state, SwitchoverRequest(target="db2"))) == [Reason.DRAINED]
    assert reasons(ask(state, FailoverRequest(target="db2"), "db1")) == [Reason.DRAINED]
    assert Reason.DRAINED in reasons(ask(state, SwitchoverRequest(), "db3"))


def test_a_failover_promotes_a_drained_member_only_for_its_writes() -> None:
    state = drained(a_change(Phase.FAILOVER), "db2")
    assert choose(state, fenced(state, db2="A:1-100", db3="A:1-100")).target == "db3"
    assert choose(state, fenced(state, db2="A:1-101", db3="A:1-100")).target == "db2"


def test_a_drained_member_replaces_a_damaged_primary() -> None:
    state = drained(STEADY, "db2", "db3")
    sound = a_report("db1", state=state)
    view = a_view(state, reports=[replace(sound, mysql=replace(sound.mysql, damage="a page"))])
    assert isinstance(decide(state, view).command, c.BeginSwitchover)


def test_a_drained_primary_hands_over_once() -> None:
    state = drained(STEADY, "db1")
    assert decide(state, a_view(state, version_seconds=1.0)).command is None
    began = decide(state, a_view(state)).command
    assert (type(began), began.target) == (c.BeginSwitchover, "db2")
    aborted = applied(state, began, c.AbortSwitchover(based_on=state.version + 1, why="a test"))
    for stays in (aborted, replace(state, paused=Pause("", "ann", 0))):
        assert not isinstance(decide(stays, a_view(stays)).command, c.BeginSwitchover)
    assert reasons(list(decide(aborted, a_view(aborted)).refusals)) == [Reason.DRAINED]


def test_a_planned_stop_may_hand_over_to_a_drained_member() -> None:
    state = drained(STEADY, "db2")
    assert plan_stop(state, a_view(state), "a stop").target == "db3"
    assert plan_stop(state, a_view(state, missing=["db3"]), "a stop").target == "db2"


def test_a_group_elects_a_drained_member_last() -> None:
    members = [a_member("db1"), a_member("db2", priority=100), a_member("db3", priority=-100)]
    state = drained(a_state(members=members, engine=Engine.GROUP), "db2")
    assert [member_weight(state, name) for name in state.members] == [50, 1, 2]


def stopped(**channel):
    channel = {"applier_running": False, "heard_seconds": 0.1} | channel
    return a_replica(executed="A:1-90", received="A:1-100", channel=a_channel(**channel))


@pytest.mark.parametrize(
    ("seen", "actions"),
    [
        (stopped(), ()),
        (stopped(receiver="OFF"), (do.StartReceiver(),)),
        (stopped(receiver="OFF", heard_seconds=None), (do.StartReceiver(), do.StartApplier())),
    ],
    ids=["SQL_THREAD", "STOP REPLICA", "mysqld has restarted"],
)
def test_a_stopped_applier_is_left_alone(seen, actions) -> None:
    assert decide_local(drained(STEADY, "db3"), "db3", seen, a_context()).actions == actions
    assert do.StartApplier() in decide_local(drained(STEADY, "db2"), "db3", seen, a_context()).actions


def test_a_stopped_applier_counts_as_a_fault_only_with_an_error() -> None:
    state = drained(STEADY, "db3")
    assert describe(state, "db3", stopped()) is MySQLState.REPLICA
    assert describe(state, "db3", stopped(applier_error_code=1032)) is MySQLState.JOINING


def test_a_new_primary_does_not_wait_for_the_backlog() -> None:
    state = drained(a_state(primary="db2", epoch=2, required_gtids=gtids("A:1-100")), "db3")
    actions = decide_local(state, "db3", stopped(receiver="OFF"), a_context()).actions
    assert actions == (do.StartApplier(), do.PointTo("db2", keeps_relay_log=True), do.StartReceiver())


@pytest.mark.parametrize(("is_drained", "primary_has"), [(True, "A:1-100"), (True, "A:1-95"), (False, "A:1-95")])
def test_a_member_that_was_shut_out_keeps_only_a_backlog_that_the_primary_has(is_drained, primary_has) -> None:
    """Not drained: the drain has ended in the middle of the comparison."""
    state = drained(a_state(sync_set=("db1", "db2")), *["db3"] * is_drained)
    seen = stopped(receiver="OFF")
    seen = replace(seen, semi_sync=replace(seen.semi_sync, replica_enabled=False), relay_log_synced=False)
    actions = decide_local(state, "db3", seen, a_context(primary_executed=gtids(primary_has))).actions
    assert (do.StartReceiver() in actions) == (primary_has == "A:1-100")
    assert (do.DiscardRelayLog() in actions) == (primary_has == "A:1-95")
    assert do.StartApplier() not in actions


def test_a_crashed_primary_gets_time_if_the_only_replica_has_a_backlog() -> None:
    state = drained(replace(WITNESSED, settings=some_settings(durability_policy="available")), "db2")
    reports = [a_report("db1", state=state, mysql=MySQLState.DOWN), a_report("db2", state=state, seen=stopped())]
    assert reasons(consider_failover(state, a_view(state, reports=reports))) == [Reason.LAGGING]


def test_a_backlog_counts_against_its_promotion_but_not_against_its_acknowledgements() -> None:
    state = drained(STEADY, "db3")
    found = explain_losses(state, a_view(state, reports=[a_report("db3", state=state, seen=stopped())]), ("db1",))
    assert (found.serving, found.promoted) == (False, "db3")


def test_an_async_member_stays_stopped_in_a_change_of_primary() -> None:
    seen = stopped(receiver="OFF")
    seen = replace(seen, semi_sync=replace(seen.semi_sync, replica_enabled=False), relay_log_synced=False)
    for changes in ({"phase": Phase.FAILOVER, "primary": ""}, {"primary": "db2"}):
        state = replace(WITH_ASYNC, epoch=2, previous_primary="db1", **changes)
        compared = a_context(primary_executed=seen.holds)
        assert do.StartApplier() in decide_local(state, "db4", seen, compared).actions
        assert do.StartApplier() not in decide_local(drained(state, "db4"), "db4", seen, compared).actions


def pause(state, seconds, at_ms):
    return c.PauseFailover(reason="", seconds=seconds, at_ms=at_ms)


def drain(state, seconds, at_ms):
    return c.DrainMember(based_on=state.version, member="db3", seconds=seconds, at_ms=at_ms)


@pytest.mark.parametrize("begin", [pause, drain])
def test_it_ends_by_itself_unless_it_is_extended(begin) -> None:
    state = applied(STEADY, begin(STEADY, 60, 1000))
    assert expired(state, 60_999) is None
    end = expired(state, 61_000)
    ended = applied(state, end)
    assert (ended.paused, ended.drains) == (None, {})
    for seconds in (60, 0):
        extended = applied(state, begin(state, seconds, 60_000))
        assert apply(extended, end, 9)[1].rejection is Rejection.STALE
        assert (expired(extended, 10**15) is None) == (seconds == 0)
