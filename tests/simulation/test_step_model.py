"""The controller's own step in a simulated cluster: its gate, the drain, the lease and the failsafe.

Every random life checks the gate too. These scripts stop a controller at the moments that chance seldom hits, and
tests/mutants breaks the step to show that they notice."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.state import Phase
from raftctl.planner.local import actions as do
from raftctl.reports.clients import HOLD_SECONDS_MAX
from tests.simulation.cluster.faults import STEADY_POWER
from tests.simulation.cluster.world import TICK, World

CALM = STEADY_POWER | {
    "members": 3,
    "acks": 1,
    "available": False,
    "statement_rate": 1.0,
    "receive_rate": 1.0,
    "controller_steps": 3,
    **dict.fromkeys(("request_rate", "stray_probability", "proposal_delay_max", "ack_delay_rate"), 0.0),
}


@pytest.fixture(params=range(3))
def world(request):
    """db1 is the primary. Whatever a test does, the cluster must recover from it, and lose nothing."""
    made = World(request.param, focus=CALM)
    made.drain_seconds, made.fencing_rate = 3.0, 1.0
    assert within(made, 60, lambda: made.state.phase is Phase.STEADY and len(made.acknowledged) > 10)
    yield made
    made.run(lambda _: iter(()))


def within(world, seconds, condition):
    for _ in range(int(seconds / TICK)):
        if condition():
            return True
        world.tick()
    return condition()


def closes(world, seconds):
    return within(world, seconds, lambda: not world.mysqlds["db1"].writable)


def decide(world, kind, **fields):
    """Commit a command, and let all controllers apply it."""
    world.commit(kind(based_on=world.state.version, **fields))
    for one in world.controllers.values():
        one.advance(len(world.log))


def bring_before(controller, kind):
    """Let only this controller work, until its next action is of this kind."""
    for _ in range(50):
        if controller.task and controller.task.actions and isinstance(controller.task.actions[0], kind):
            return controller
        controller.step()
    raise AssertionError(f"it never plans {kind}")


def about_to_open(world):
    world.writes = False
    assert within(world, 10, lambda: not world.unhealed())
    world.mysqlds["db1"].stop_writing()
    return bring_before(world.controllers["db1"], do.EnableWrites)


def lose_quorum(world):
    for name in ("db2", "db3"):
        world.controllers[name].kill()


def isolate(world):
    world.cut |= {frozenset(("db1", name)) for name in ("db2", "db3")}


def test_replica_does_not_connect_once_it_knows_of_a_failover(world):
    world.mysqlds["db2"].stop_receiver()
    replica = bring_before(world.controllers["db2"], do.StartReceiver)
    decide(world, c.BeginFailover, cause=c.Cause.HOST_SILENT)
    replica.step()
    assert not world.observe(replica.mysqld).receiver_runs


def test_primary_does_not_open_if_its_lease_has_ended_since_the_plan(world):
    primary = about_to_open(world)
    world.now += world.state.settings.lease_ttl
    primary.step()
    assert not primary.mysqld.writable


def test_failover_fences_a_primary_that_no_probe_has_seen_open(world):
    primary = about_to_open(world)
    primary.step()
    assert primary.mysqld.writable
    decide(world, c.BeginFailover, cause=c.Cause.HOST_SILENT)
    primary.step()
    assert not primary.mysqld.writable


def test_writes_stop_after_the_drain_and_new_clients_at_its_start(world):
    primary = world.controllers["db1"]
    decide(world, c.BeginSwitchover, target="db2")
    primary.local.permit.until = world.now + 1
    assert not primary.local.takes_clients(world.state, world.now)
    assert not closes(world, world.drain_seconds - TICK)
    assert within(world, 20, lambda: world.mysqlds["db2"].writable)


def test_drain_that_hangs_is_not_awaited_for_ever(world):
    world.drain_seconds = 1000.0
    decide(world, c.BeginSwitchover, target="db2")
    drain = world.controllers["db1"].local.drain
    assert [drain.is_awaited(world.state, {}, world.now + wait) for wait in (1, HOLD_SECONDS_MAX)] == [True, False]


def test_aborted_switchover_stops_no_writes(world):
    decide(world, c.BeginSwitchover, target="db2")
    primary = bring_before(world.controllers["db1"], do.StopWriting)
    decide(world, c.AbortSwitchover, why="by request")
    primary.step()
    assert primary.mysqld.writable


@pytest.mark.parametrize("switches", [False, True])
@pytest.mark.parametrize("own", ["runs", "is overloaded", "restarts", "is dead"])
def test_without_a_quorum_writes_go_on_until_the_replicas_are_gone(world, own, switches):
    primary, before = world.controllers["db1"], len(world.acknowledged)
    if switches:
        decide(world, c.BeginSwitchover, target="db2")
        primary.step()
    lose_quorum(world)
    primary.looks_time_out = own == "is overloaded"
    if own in ("restarts", "is dead"):
        primary.kill()
    if own == "restarts":
        primary.start()
        primary.step()
    assert not closes(world, 30)
    assert len(world.acknowledged) > before + 10
    assert own == "is dead" or primary.local.takes_clients(primary.state, world.now)
    isolate(world)
    assert closes(world, 60 if own == "is dead" else world.state.settings.lease_ttl + 2 * TICK)


def test_old_primary_that_the_failsafe_cannot_cover_stops_in_order(world):
    world.writes = False
    assert within(world, 10, lambda: not world.unhealed())
    decide(world, c.BeginSwitchover, target="db2")
    lose_quorum(world)
    isolate(world)
    assert (closes(world, 10), world.mysqlds["db1"].offline) == (True, False)


def test_replica_stays_in_the_terms_while_unobserved_and_changes_them_when_rebuilt(world):
    primary = world.controllers["db1"]
    report = primary.book.all_latest()["db3"]
    for seen, changes in ((None, False), (replace(report.observation, server_uuid="rebuilt"), True)):
        reports = {"db3": replace(report, mysql=replace(report.mysql, observation=seen))}
        assert bool(primary.local.terms_to_store(world.state, reports)) is changes
