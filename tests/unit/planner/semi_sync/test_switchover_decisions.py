"""Switchovers, and failovers that a person requests."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.state import Pause, Phase
from raftctl.planner.evidence.reports import awaits_last_writes
from raftctl.planner.refusal import Reason
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.semi_sync.switchover import SWITCHOVER_SECONDS, request_failover, request_switchover
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MySQLState
from tests.support.builders.leader_views import (
    STEADY,
    SWITCHOVER,
    down,
    quiet,
    reasons,
)
from tests.support.builders.planner_builders import (
    a_channel,
    a_member,
    a_replica,
    a_report,
    a_source,
    a_state,
    a_view,
)


def test_a_switchover_goes_to_the_highest_priority() -> None:
    state = a_state(members=[a_member("db1"), a_member("db2"), a_member("db3", priority=1)])
    command = request_switchover(state, a_view(state), by="ann")
    assert isinstance(command, c.BeginSwitchover)
    assert (command.target, command.by) == ("db3", "ann")


def test_a_replica_that_still_follows_the_target_of_a_cancelled_switchover_is_no_target() -> None:
    follower = a_report("db3", state=STEADY, seen=a_replica(channel=a_channel(source="db2")))
    refused = request_switchover(STEADY, a_view(STEADY, reports=[follower]), target="db3", by="ann")
    assert isinstance(refused, list)
    assert [one.reason for one in refused] == [Reason.NOT_REPLICATING]


def test_a_report_from_before_a_cancellation_makes_no_target() -> None:
    prepared = replace(STEADY, phase=Phase.PREPARING, target="db2", early=("db3",))
    state, _ = apply(prepared, c.AbortSwitchover(based_on=prepared.version, why="db2 is lost"), 1)
    refused = request_switchover(state, a_view(state, reports=[a_report("db3", state=prepared)]), target="db3", by="a")
    assert [one.reason for one in refused] == [Reason.CHANGE_UNDER_WAY]
    assert request_switchover(state, a_view(state), target="db3", by="a").target == "db3"


def test_the_target_is_promoted_once_it_has_all_transactions() -> None:
    promote = decide(SWITCHOVER, quiet(SWITCHOVER)).command
    assert isinstance(promote, c.Promote)
    assert (promote.target, promote.proof, promote.reporters) == ("db2", c.Proof.PRIMARY_FENCED, ("db1", "db2"))
    assert (promote.sync_set, promote.locked) == (SWITCHOVER.sync_set, ())


@pytest.mark.parametrize("sign", [{"age": SWITCHOVER.settings.silence_deadline / 2}, {"hung_up_seconds": 0.05}])
def test_a_target_that_fell_silent_during_the_drain_is_not_promoted(sign):
    view = quiet(SWITCHOVER)
    late = replace(view.members["db2"], **sign)
    assert decide(SWITCHOVER, replace(view, members={**view.members, "db2": late})).command is None


def test_the_target_looks_for_the_last_writes_as_soon_as_they_have_ended() -> None:
    target, writing = a_report("db2", state=SWITCHOVER), a_report("db1", state=SWITCHOVER)
    known = a_report("db1", state=SWITCHOVER, fenced=True)
    ended = replace(known, holds=known.holds | known.holds.next_of(known.observation.server_uuid))
    assert awaits_last_writes(SWITCHOVER, target, ended)
    assert awaits_last_writes(SWITCHOVER, target, replace(writing, stopped_epoch=SWITCHOVER.epoch))
    assert not awaits_last_writes(SWITCHOVER, target, replace(writing, stopped_epoch=SWITCHOVER.epoch - 1))
    assert not awaits_last_writes(SWITCHOVER, target, known), "it has seen them already"
    assert not awaits_last_writes(SWITCHOVER, target, writing)
    assert not awaits_last_writes(SWITCHOVER, target, replace(ended, member="db3"))
    assert not awaits_last_writes(SWITCHOVER, a_report("db3", state=SWITCHOVER), ended)
    assert not awaits_last_writes(STEADY, target, ended)


@pytest.mark.parametrize(
    "view",
    [
        a_view(SWITCHOVER, version_seconds=1.0, missing=["db2"]),
        a_view(SWITCHOVER, version_seconds=1.0, reports=[a_report("db2", state=SWITCHOVER, mysql=MySQLState.DOWN)]),
        a_view(SWITCHOVER, version_seconds=SWITCHOVER_SECONDS + 1),
    ],
    ids=["target silent", "target down", "takes too long"],
)
def test_a_switchover_that_cannot_succeed_is_cancelled(view: ClusterView) -> None:
    assert isinstance(decide(SWITCHOVER, view).command, c.AbortSwitchover)


def test_a_paused_leader_does_not_cancel_a_switchover_too_early() -> None:
    late = {"version_seconds": SWITCHOVER_SECONDS + 1}
    assert decide(SWITCHOVER, a_view(SWITCHOVER, **late, listening=1.0)).command is None


@pytest.mark.parametrize("view", [down(SWITCHOVER), a_view(SWITCHOVER, missing=["db1"])], ids=["down", "silent"])
def test_a_primary_lost_in_a_switchover_is_failed_over(view: ClusterView) -> None:
    assert isinstance(decide(SWITCHOVER, view).command, c.BeginFailover)


@pytest.mark.parametrize("durability", ["majority", "async"])
@pytest.mark.parametrize(
    ("leases", "writable", "heard_seconds", "waits"),
    [(1.0, True, 0.1, True), (1.5, True, 0.1, False), (0.75, False, 0.1, False), (0.75, True, 9.0, False)],
    ids=["may restart", "its lease is over", "writes have stopped", "mysqld is silent too"],
)
def test_the_silent_controller_of_a_draining_primary_is_waited_for(durability, leases, writable, heard_seconds, waits):
    state = replace(SWITCHOVER, settings=replace(SWITCHOVER.settings, durability=durability, election_timeout=3.0))
    state = replace(state, required_acks=0) if state.is_async else state
    replica = a_replica(channel=a_channel(heard_seconds=heard_seconds))
    reports = [a_report(name, state=state, seen=replica) for name in ("db2", "db3")]
    reports.append(a_report("db1", state=state, seen=a_source(read_only=not writable)))
    silence = leases * state.settings.lease_ttl
    verdict = decide(state, a_view(state, reports=reports, ages={"db1": silence}, version_seconds=silence))
    if waits and state.is_async:  # else the failover loses nothing, and is faster
        assert (verdict.command, [one.reason for one in verdict.refusals]) == (None, [Reason.STILL_HEARD])
    else:
        assert isinstance(verdict.command, c.BeginFailover)


def test_a_person_may_fail_over_a_primary_that_does_not_serve() -> None:
    view = a_view(STEADY, reports=[a_report("db1", state=STEADY, seen=a_source(offline_mode=True))])
    command = request_failover(STEADY, view, target="db3", by="ann")
    assert isinstance(command, c.BeginFailover)
    assert (command.cause, command.target, command.by) == (c.Cause.REQUESTED, "db3", "ann")


def test_a_person_may_fail_over_a_primary_that_no_replica_reaches() -> None:
    """A firewall blocks its MySQL port: all mysqlds answer their controllers, but commits wait."""
    cut_off = a_replica(channel=a_channel(receiver="CONNECTING", receiver_error_code=2003))
    replicas = [a_report(m, state=STEADY, seen=cut_off) for m in ("db2", "db3")]
    primary = a_report("db1", state=STEADY, seen=a_source(clients=0))
    view = a_view(STEADY, reports=[primary, *replicas])
    assert isinstance(request_failover(STEADY, view, by="ann"), c.BeginFailover)
    one_receives = a_view(STEADY, reports=[primary, replicas[0]])
    assert reasons(request_failover(STEADY, one_receives, by="ann")) == [Reason.PRIMARY_HEALTHY]


def test_a_person_may_fail_over_while_paused() -> None:
    state = a_state(paused=Pause("upgrade", "ann", 0))
    assert isinstance(request_failover(state, down(state), by="ann"), c.BeginFailover)
