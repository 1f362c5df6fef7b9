"""An unfit member neither acknowledges nor is promoted. A delay or a lag holds no change of source up."""

from __future__ import annotations

from typing import Any

import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.state import ClusterState, MemberRole, Pause
from raftctl.planner.local import actions as do
from raftctl.planner.plans import Suitability
from raftctl.planner.refusal import Reason
from raftctl.planner.semi_sync.failover import choose, infeasible
from raftctl.planner.semi_sync.local import decide_local
from raftctl.planner.semi_sync.switchover import advance_switchover
from raftctl.planner.semi_sync.sync_set import maintain
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import Fitness
from raftctl.reports.observation import OtherChannel, ReplicationOptions
from tests.support.builders.leader_views import (
    ADMITTED,
    FAILOVER,
    FOLLOWING,
    LOCKED,
    OUT,
    STEADY,
    STOPPED,
    SWITCHOVER,
    ask,
    reasons,
)
from tests.support.builders.planner_builders import (
    a_channel,
    a_context,
    a_member,
    a_replica,
    a_report,
    a_semi_sync,
    a_source,
    a_state,
    a_view,
    gtids,
)

UNFIT = Fitness(unfit="a filter")
DELAY = ReplicationOptions(delay_seconds=3600)
WITH_ASYNC = a_state(members=[a_member("db1"), a_member("db2"), a_member("db3", role=MemberRole.ASYNC)])


def with_unfit(state: ClusterState, *members: str, **report: Any) -> ClusterView:
    return a_view(state, reports=[a_report(m, state=state, fitness=UNFIT, **report) for m in members])


def actions(state: ClusterState, seen: Any, **context: Any) -> tuple[do.Action, ...]:
    return decide_local(state, "db3", seen, a_context(**context)).actions


def test_it_stops_acknowledging_before_the_leader_acts() -> None:
    assert actions(STEADY, a_replica(), suitability=Suitability.UNFIT) == (do.SetAcknowledging(on=False),)


def test_it_leaves_the_sync_set_and_goes_on_replicating_outside() -> None:
    assert isinstance(maintain(STEADY, with_unfit(STEADY, "db3")), c.Lockout)
    assert isinstance(maintain(LOCKED, with_unfit(LOCKED, "db3")), c.ShrinkSyncSet)
    assert isinstance(maintain(OUT, with_unfit(OUT, "db3", seen=STOPPED)), c.Admit)
    assert maintain(ADMITTED, with_unfit(ADMITTED, "db3", seen=FOLLOWING)) is None


def test_its_gtids_do_not_let_another_replica_leave() -> None:
    state = a_state(locked=("db2",))
    away = a_view(state, reports=[a_report("db3", state=state, fitness=UNFIT)], missing=["db2"])
    change = maintain(state, away)
    assert isinstance(change, c.Lockout)
    assert change.member == "db3"


def test_the_last_replicas_leave_with_all_writes_required() -> None:
    state = a_state(locked=("db2", "db3"))
    change = maintain(state, with_unfit(state, "db2", "db3"))
    assert isinstance(change, c.ShrinkSyncSet)
    assert (change.required_acks, change.required_gtids) == (1, gtids("A:1-100"))


def failover(fitness: Fitness, other: str = "A:1-100") -> Any:
    reports = [
        a_report("db2", state=FAILOVER, fenced=True, fitness=fitness),
        a_report("db3", state=FAILOVER, fenced=True, seen=a_replica(executed=other)),
    ]
    return choose(FAILOVER, a_view(FAILOVER, reports=reports, missing=["db1"]))


def test_a_failover_never_promotes_it_nor_drops_what_it_acknowledged() -> None:
    assert (failover(UNFIT).target, failover(UNFIT).sync_set) == ("db3", ("db3",))
    assert reasons(failover(UNFIT, "A:1-99")) == [Reason.NO_TARGET, Reason.MISSING_TRANSACTIONS]
    assert reasons(infeasible(STEADY, with_unfit(STEADY, "db2", "db3"))) == [Reason.NO_TARGET]


def test_a_switchover_refuses_it_and_a_running_channel() -> None:
    assert reasons(ask(view=with_unfit(STEADY, "db2"))) == [Reason.NO_TARGET]
    fed = a_source(by_hand=ReplicationOptions(channels=(OtherChannel("old", "old:3306", runs=True),)))
    assert reasons(ask(view=a_view(STEADY, reports=[a_report("db1", state=STEADY, seen=fed)]))) == [
        Reason.NOT_SUPPORTED
    ]


@pytest.mark.parametrize(("fitness", "command"), [(Fitness(), c.Promote), (UNFIT, c.AbortSwitchover)])
def test_a_switchover_ends_if_its_target_becomes_unfit(fitness: Fitness, command: type) -> None:
    reports = [
        a_report("db1", state=SWITCHOVER, seen=a_replica(channel=None), fenced=True),
        a_report("db2", state=SWITCHOVER, fitness=fitness),
    ]
    assert isinstance(advance_switchover(SWITCHOVER, a_view(SWITCHOVER, reports=reports)), command)


def test_it_is_rebuilt_unasked_only_while_writes_wait_for_it() -> None:
    known = {"suitability": Suitability.UNFIT, "rebuildable": True, "primary_executed": gtids("A:1-100")}
    assert [type(one) for one in actions(a_state(sync_set=("db1",)), STOPPED, **known)] == [do.Rebuild]
    assert actions(ADMITTED, FOLLOWING, **known) == ()


def test_only_a_data_member_loses_its_delay() -> None:
    assert actions(STEADY, a_replica(by_hand=DELAY)) == (do.ClearDelay(3600),)
    delayed = a_replica(by_hand=DELAY, semi_sync=a_semi_sync(replica_enabled=False))
    assert actions(WITH_ASYNC, delayed, primary_executed=gtids("A:1-100")) == ()


@pytest.mark.parametrize("source", ["db1", "db2"])
def test_a_delayed_replica_discards_what_the_primary_lacks(source: str) -> None:
    channel, silent = a_channel(source=source, receiver="OFF"), a_semi_sync(replica_enabled=False)
    seen = a_replica(executed="A:1-60", received="A:1-101", by_hand=DELAY, channel=channel, semi_sync=silent)
    assert actions(WITH_ASYNC, seen) == (do.AskPrimary("db1"),)
    assert actions(WITH_ASYNC, seen, asked_epoch=1, primary_executed=gtids("A:1-100")) == (do.DiscardRelayLog(),)
    assert actions(WITH_ASYNC, seen, asked_epoch=1, primary_executed=gtids("A:1-101"))[-1] == do.StartReceiver()


def test_a_delayed_replica_applies_again_after_a_discard_during_a_pause() -> None:
    """The discard has stopped both threads, so it looks like somebody's STOP REPLICA."""
    paused = a_state(members=list(WITH_ASYNC.members.values()), paused=Pause(reason="", by="ann", at_ms=0))
    channel = a_channel(receiver="OFF", applier_running=False, heard_seconds=0.1)
    seen = a_replica(by_hand=DELAY, channel=channel, semi_sync=a_semi_sync(replica_enabled=False))
    found = actions(paused, seen, password_in_use=False, asked_epoch=1, primary_executed=gtids("A:1-100"))
    assert found == (do.PointTo("db1"), do.StartReceiver(), do.StartApplier())


def test_a_lagging_replica_changes_its_password_without_waiting() -> None:
    lagging = a_replica(executed="A:1-60", received="A:1-100")
    wanted = (do.PointTo("db1", keeps_relay_log=True), do.StartReceiver())
    assert actions(STEADY, lagging, password_in_use=False) == wanted


def test_a_pause_holds_a_stopped_applier_but_not_a_restarted_server() -> None:
    paused = a_state(paused=Pause(reason="backup", by="ann", at_ms=0))
    assert actions(paused, a_replica(channel=a_channel(applier_running=False))) == ()
    both_stopped = a_replica(channel=a_channel(applier_running=False, receiver="OFF", heard_seconds=0.1))
    assert actions(paused, both_stopped) == (do.StartReceiver(),)
    restarted = a_replica(channel=a_channel(applier_running=False, receiver="OFF"))
    assert actions(paused, restarted) == (do.StartReceiver(), do.StartApplier())
