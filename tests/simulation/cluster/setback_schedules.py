"""Scripts in which a member goes backwards at the worst moment (rule R16).

The parts of the rule cover for each other, so each script leaves only one that can notice."""

from __future__ import annotations

from collections.abc import Iterator

from raftctl.cluster.commands import AbortSwitchover, BeginFailover, BeginSwitchover, Cause
from tests.simulation.cluster.mysqld import Violation
from tests.simulation.cluster.power_schedules import only_db2_receives
from tests.simulation.cluster.waiting import steady, ticks, until
from tests.simulation.cluster.world import World

STORED_TICKS = 8  # by then, each controller has reported and stored what its mysqld has
DECIDED_TICKS = 48  # by then, a failover that can succeed is over


def _all_are_equal(world: World) -> Iterator[None]:
    yield from steady(world)
    yield from until(world, lambda: len(world.mysqlds["db1"].executed) > 4)
    world.writes = False
    yield from until(world, lambda: not world.unhealed())
    yield from ticks(STORED_TICKS)


def _db2_acknowledges(world: World) -> Iterator[None]:
    """Write three transactions that db3 does not get."""
    db1 = world.mysqlds["db1"]
    world.receive_rate["db3"] = 0.0
    for content in (-101, -102, -103):
        db1.begin()
        assert db1.progress(content)
    yield from until(world, lambda: not db1.waiting)


def _restart_controllers(world: World) -> Iterator[None]:
    """No leader knows any more what the primary has reported."""
    for controller in world.controllers.values():
        controller.kill()
    yield from ticks(17)  # no report is on its way for longer
    for controller in world.controllers.values():
        controller.start()


def _await_failover(world: World) -> Iterator[None]:
    world.apply_rate["db2"] = world.receive_rate["db3"] = 1.0
    yield from ticks(DECIDED_TICKS)


def relay_log_is_reset(world: World) -> Iterator[None]:
    """Only the file of db2's controller knows what db2 has acknowledged."""
    yield from only_db2_receives(world)
    yield from ticks(STORED_TICKS)
    world.setbacks.reset_replica("db2")
    world.mysqlds["db1"].kill()
    yield from _restart_controllers(world)
    yield from _await_failover(world)


def relay_log_is_reset_between_two_looks(world: World) -> Iterator[None]:
    yield from _all_are_equal(world)
    world.controllers["db1"].kill()
    world.controllers["db2"].paused_until = float("inf")
    world.apply_rate["db2"] = 0.0
    yield from _db2_acknowledges(world)
    world.setbacks.reset_replica("db2")
    world.mysqlds["db1"].kill()
    world.controllers["db2"].paused_until = 0.0
    yield from _await_failover(world)


def relay_log_is_reset_without_a_controller(world: World) -> Iterator[None]:
    """Only the leader knows what db2 has acknowledged."""
    yield from _all_are_equal(world)
    world.controllers["db2"].kill()
    world.apply_rate["db2"] = 0.0
    yield from _db2_acknowledges(world)
    yield from ticks(4)
    world.setbacks.reset_replica("db2")
    world.cut_power("db1")
    world.controllers["db2"].start()
    for _ in _await_failover(world):
        world.leader = "db3"  # db2's controller has heard nothing
        yield


def _db3_is_behind(world: World) -> Iterator[None]:
    yield from _all_are_equal(world)
    yield from _db2_acknowledges(world)
    yield from ticks(STORED_TICKS)


def replica_is_restored(world: World) -> Iterator[None]:
    yield from _db3_is_behind(world)
    world.mysqlds["db1"].kill()
    world.setbacks.restore("db2", 3)
    yield from _restart_controllers(world)
    world.boot("db2")
    yield from _await_failover(world)


def primary_is_restored(world: World) -> Iterator[None]:
    """db3 can follow it, and db2, which has more, is down."""
    yield from _db3_is_behind(world)
    world.mysqlds["db2"].kill()
    world.setbacks.restore("db1", 3)
    yield from _restart_controllers(world)
    world.boot("db1")
    yield from _await_failover(world)


def primary_is_restored_as_a_switchover_is_cancelled(world: World) -> Iterator[None]:
    yield from _db3_is_behind(world)
    world.commit(BeginSwitchover(based_on=world.state.version, target="db3"))
    yield from until(world, lambda: world.mysqlds["db1"].read_only)
    world.commit(AbortSwitchover(based_on=world.state.version, why="taken back"))
    world.setbacks.restore("db1", 3)
    world.boot("db1")
    yield from _await_failover(world)


def primary_is_restored_in_a_failover(world: World) -> Iterator[None]:
    """db3 has all that db1 is known to have lost. db2 has more, and is down."""
    yield from _all_are_equal(world)
    world.controllers["db1"].kill()
    yield from _db2_acknowledges(world)
    world.setbacks.restore("db1", 4)
    world.commit(BeginFailover(based_on=world.state.version, cause=Cause.MYSQLD_DEAD))
    world.mysqlds["db2"].kill()
    world.boot("db1")
    yield from _await_failover(world)


def gtids_of_the_primary_are_reset(world: World) -> Iterator[None]:
    yield from _db3_is_behind(world)
    world.setbacks.reset_gtids("db1")
    yield from _await_failover(world)


def primary_dies_with_a_dump(world: World) -> Iterator[None]:
    """No replica can get the dump, and no leader has seen it arrive."""
    yield from _all_are_equal(world)
    world.acknowledged.append(world.setbacks.load_dump("db1"))
    yield from _restart_controllers(world)
    yield from ticks(STORED_TICKS)
    world.cut_power("db1")
    yield from _await_failover(world)


def every_copy_is_lost(world: World) -> Iterator[None]:
    yield from _all_are_equal(world)
    for name in world.mysqlds:
        world.setbacks.restore(name, 2)


def lone_primary_is_restored(world: World) -> Iterator[None]:
    """With `available`: the replicas are down and have left S. They still have what the primary loses."""
    yield from _all_are_equal(world)
    for name in ("db2", "db3"):
        world.mysqlds[name].stop_receiver()
        world.mysqlds[name].kill()
    yield from until(world, lambda: world.state.sync_set == ("db1",))
    world.setbacks.restore("db1", 2)


def lost_numbers_are_used_again(world: World) -> Iterator[None]:
    """A person accepts the loss, and the primary writes before the replicas return."""
    yield from lone_primary_is_restored(world)
    world.boot("db1")
    yield from ticks(STORED_TICKS)
    yield from until(world, lambda: bool(world.leader) and world.operator.accept_loss())
    world.writes = True
    yield from ticks(DECIDED_TICKS)


def reset_primary_is_asked_for_a_copy(world: World) -> Iterator[None]:
    """With `available`: the primary has used its first GTID again, and db3 returns before the others can take over."""
    yield from _all_are_equal(world)
    db1 = world.mysqlds["db1"]
    for name in ("db2", "db3"):
        world.mysqlds[name].stop_receiver()
        world.mysqlds[name].kill()
    yield from until(world, lambda: world.state.sync_set == ("db1",) and not db1.wait_for)
    world.setbacks.reset_gtids("db1")
    db1.begin()
    assert db1.progress(-101)
    before = dict(world.mysqlds["db3"].executed)
    world.boot("db3")
    yield from ticks(4 * DECIDED_TICKS)
    if not before.items() <= world.mysqlds["db3"].executed.items():
        raise Violation("divergence", "db3 has given its rows up for those of a primary whose GTIDs were reset")
