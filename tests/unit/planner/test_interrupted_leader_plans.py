"""After an interruption, every new leader finds the next step."""

from __future__ import annotations

import msgspec

from raftctl.cluster import commands as c
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.semi_sync.switchover import PREPARE_FAILING_SECONDS, PREPARE_SECONDS, request_switchover
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MySQLState
from tests.support.builders.leader_views import (
    FOLLOWING,
    HEALTHY,
    LONG,
    STEADY,
    STOPPED,
    ask,
    down,
    fenced,
    quiet,
    reasons,
    returning,
)
from tests.support.builders.planner_builders import (
    a_channel,
    a_replica,
    a_report,
    a_semi_sync,
    a_state,
    a_view,
    applied,
)


def test_a_failover_continues_after_every_step() -> None:
    """A new leader decides each step.

    It knows only the committed state and fresh reports."""
    state = STEADY
    state = applied(state, _decided(state, down(state), c.BeginFailover))
    assert reasons(list(decide(state, a_view(state)).refusals))
    state = applied(state, _decided(state, fenced(state, db2="A:1-100", db3="A:1-99"), c.Promote))
    assert (
        decide(state, a_view(state, reports=[a_report("db2", state=state, mysql=MySQLState.JOINING)])).command is None
    )
    state = applied(state, _decided(state, _reign_of_db2(state), c.CompletePromotion))
    back = a_report("db1", state=state, seen=STOPPED)
    state = applied(state, _decided(state, _reign_of_db2(state, back), c.Admit))
    back = a_report("db1", state=state, seen=msgspec.structs.replace(FOLLOWING, channel=a_channel(source="db2")))
    state = applied(state, _decided(state, _reign_of_db2(state, back), c.GrowSyncSet))
    assert (state.primary, state.sync_set, state.locked) == ("db2", ("db1", "db2", "db3"), ())
    assert decide(state, _reign_of_db2(state)).command is None


def _reign_of_db2(state: ClusterState, *reports: object) -> ClusterView:
    replica = a_replica(channel=a_channel(source="db2"))
    others = [a_report(m, state=state, seen=replica) for m in ("db1", "db3")]
    return a_view(state, reports=[*others, *reports])


def _decided(state: ClusterState, view: ClusterView, kind: type[c.Decision]) -> c.Decision:
    command = decide(state, view).command
    assert isinstance(command, kind), command
    return command


def test_a_switchover_continues_after_every_step() -> None:
    begin = ask()
    assert isinstance(begin, c.BeginSwitchover)
    state = applied(STEADY, begin)
    assert (state.phase, state.primary, state.early) == (Phase.PREPARING, "db1", ("db3",))
    assert decide(state, a_view(state, version_seconds=0.1)).command is None
    early = a_report("db3", state=state, seen=a_replica(channel=a_channel(source="db2")))
    state = applied(state, _decided(state, a_view(state, reports=[early], version_seconds=0.1), c.StopWrites))
    assert decide(state, a_view(state, version_seconds=0.1)).command is None
    state = applied(state, _decided(state, quiet(state), c.Promote))
    state = applied(state, _decided(state, _reign_of_db2(state), c.CompletePromotion))
    assert (state.primary, state.phase) == ("db2", Phase.STEADY)


def test_writes_go_on_until_the_early_replicas_can_acknowledge_the_targets() -> None:
    begin = ask()
    assert isinstance(begin, c.BeginSwitchover)
    state = applied(STEADY, begin)
    connected = a_replica(channel=a_channel(source="db2"), semi_sync=a_semi_sync(replica_status=False))
    view = a_view(state, reports=[a_report("db3", state=state, seen=connected)], version_seconds=0.1)
    assert decide(state, view).command is None


def test_a_switchover_does_not_wait_long_for_replicas_to_follow_the_target() -> None:
    begin = ask()
    assert isinstance(begin, c.BeginSwitchover)
    state = applied(STEADY, begin)
    _decided(state, a_view(state, version_seconds=PREPARE_SECONDS), c.StopWrites)


def test_a_switchover_waits_longer_for_a_slow_replica_than_for_one_that_fails() -> None:
    begin = ask()
    assert isinstance(begin, c.BeginSwitchover)
    state, waited = applied(STEADY, begin), PREPARE_FAILING_SECONDS
    assert decide(state, a_view(state, version_seconds=waited)).command is None
    refused = a_replica(channel=a_channel(source="db2", receiver="CONNECTING", receiver_error_code=2003))
    reports = [a_report("db3", state=state, seen=refused)]
    _decided(state, a_view(state, reports=reports, version_seconds=waited), c.StopWrites)
    _decided(state, a_view(state, missing=["db3"], version_seconds=waited), c.StopWrites)


def test_a_switchover_whose_target_is_lost_early_costs_no_epoch() -> None:
    begin = ask()
    assert isinstance(begin, c.BeginSwitchover)
    state = applied(STEADY, begin)
    after = applied(state, _decided(state, down(state, "db2"), c.AbortSwitchover))
    assert (after.phase, after.epoch, after.primary, after.target, after.early) == (Phase.STEADY, 1, "db1", "", ())


def test_replicas_that_the_primary_needs_do_not_follow_the_target_early() -> None:
    """With k = 2, the target and one more acknowledge. One that is unfit to follow stays, but lag is no reason."""
    state = a_state(data=5, required_acks=2)
    begin = request_switchover(state, a_view(state), target="db2", by="ann")
    assert isinstance(begin, c.BeginSwitchover)
    assert begin.early == ("db4", "db5")
    late = a_report("db5", state=state, seen=a_replica(channel=a_channel(apply_lag_seconds=60.0)))
    begin = request_switchover(state, a_view(state, reports=[late]), target="db2", by="ann")
    assert isinstance(begin, c.BeginSwitchover)
    assert begin.early == ("db4", "db5")
    errant = a_report("db5", state=state, errant="C:1")
    begin = request_switchover(state, a_view(state, reports=[errant]), target="db2", by="ann")
    assert isinstance(begin, c.BeginSwitchover)
    assert begin.early == ("db3", "db4")


def test_a_switchover_whose_primary_dies_ends_as_a_failover() -> None:
    begin = ask()
    assert isinstance(begin, c.BeginSwitchover)
    state = applied(STEADY, begin)
    state = applied(state, _decided(state, down(state), c.BeginFailover))
    assert isinstance(decide(state, fenced(state, db2="A:1-100", db3="A:1-100")).command, c.Promote)


def test_shrinking_the_sync_set_continues_after_every_step() -> None:
    state = applied(STEADY, _decided(STEADY, a_view(STEADY, receiving_ages={"db3": LONG}), c.Lockout))
    state = applied(state, _decided(state, a_view(state, missing=["db3"]), c.ShrinkSyncSet))
    state = applied(state, _decided(state, returning(state), c.Admit))
    state = applied(state, _decided(state, returning(state, FOLLOWING), c.GrowSyncSet))
    assert (state.sync_set, state.locked) == (STEADY.sync_set, ())


def test_before_the_cluster_is_bootstrapped_nothing_is_decided() -> None:
    assert decide(ClusterState(), HEALTHY).command is None
