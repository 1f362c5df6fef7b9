"""Scripts with power cuts at the worst moments (rule R13)."""

from __future__ import annotations

from collections.abc import Iterator

from raftctl.cluster.commands import BeginFailover, BeginSwitchover, Cause
from raftctl.cluster.state import Phase
from raftctl.reports.observation import ReceiverState
from tests.simulation.cluster.waiting import steady, ticks, until
from tests.simulation.cluster.world import World


def only_db2_receives(world: World) -> Iterator[None]:
    """Let db2 acknowledge some writes that it does not apply, and that db3 lacks."""
    yield from steady(world)
    yield from until(world, lambda: all(world.mysqlds[m].executed for m in world.mysqlds))
    world.receive_rate["db3"] = world.apply_rate["db2"] = 0.0
    yield from until(world, lambda: len(world.mysqlds["db2"].relay) > 6)


def _blackout(world: World) -> None:
    for name in world.mysqlds:
        world.cut_power(name)
    for name in world.mysqlds:
        world.boot(name)


def acker_and_primary_lose_power(world: World) -> Iterator[None]:
    """Only db2 returns, without what it has acknowledged."""
    yield from only_db2_receives(world)
    world.cut_power("db1")
    world.cut_power("db2")
    world.boot("db2")
    yield from ticks(32)


def acker_loses_power_in_a_failover(world: World) -> Iterator[None]:
    yield from only_db2_receives(world)
    world.mysqlds["db1"].kill()
    world.controllers["db2"].paused_until = world.now + 1.0
    yield from until(world, lambda: world.state.phase is Phase.FAILOVER)
    world.cut_power("db2")
    world.boot("db2")
    yield from ticks(48)


def power_fails_after_a_change_to_disk(world: World) -> Iterator[None]:
    yield from only_db2_receives(world)
    while world.state.settings.acknowledge_from != "disk":
        world.acknowledge_from("disk")
        yield from ticks(2)
    yield from until(world, lambda: not world.controllers["db2"].mark.exists)
    world.cut_power("db2")


def acker_refills_twice(world: World) -> Iterator[None]:
    """Let db2 recover from one loss of power before the next."""
    db2 = world.mysqlds["db2"]
    yield from steady(world)
    yield from until(world, lambda: db2.from_memory and bool(db2.executed))
    world.cut_power("db2")
    world.boot("db2")
    yield from until(world, lambda: not world.controllers["db2"].mark.forgot)
    yield from acker_refills_slowly(world)


def acker_refills_slowly(world: World) -> Iterator[None]:
    """Cut db2's power. It stalls soon after it has begun to receive again."""
    yield from only_db2_receives(world)
    world.cut_power("db2")
    world.boot("db2")
    world.apply_rate["db2"] = 1.0
    yield from until(world, lambda: world.mysqlds["db2"].dump is not None)
    world.receive_rate["db2"] = 0.0
    yield from ticks(6)
    world.receive_rate["db3"] = 1.0
    yield from ticks(8)


def _acknowledged_behind_a_tear(world: World) -> Iterator[None]:
    """With `disk`: let db2 acknowledge writes before its applier has reached the tear in its relay log."""
    world.controllers["db2"].mark.is_disk_full = True
    yield from only_db2_receives(world)
    db2 = world.mysqlds["db2"]
    world.cut_power("db2", tears=True)
    world.boot("db2")
    yield from until(world, lambda: db2.tear is not None and len(db2.relay) > db2.tear + 3)


def applier_reaches_the_tear(world: World) -> Iterator[None]:
    yield from _acknowledged_behind_a_tear(world)
    world.apply_rate["db2"] = 1.0
    yield from ticks(12)


def promoted_with_a_tear(world: World) -> Iterator[None]:
    """The new primary can never apply what only it and the old primary have."""
    yield from _acknowledged_behind_a_tear(world)
    world.writes = False
    yield from until(world, lambda: not world.mysqlds["db1"].running)
    yield from until(world, lambda: world.mysqlds["db2"].has(world.mysqlds["db1"].binlog[-1], in_memory=True))
    world.mysqlds["db1"].kill()
    yield from until(world, lambda: world.state.primary == "db2")
    world.writes = True


def _nobody_applies(world: World) -> Iterator[None]:
    yield from steady(world)
    yield from until(world, lambda: all(world.mysqlds[m].executed for m in world.mysqlds))
    world.apply_rate |= {"db2": 0.0, "db3": 0.0}
    yield from until(world, lambda: len(world.mysqlds["db2"].relay) > 3)


def blackout_after_a_switchover(world: World) -> Iterator[None]:
    """Cut all power before the new primary has applied what it was promoted with."""
    yield from _nobody_applies(world)
    world.commit(BeginSwitchover(based_on=world.state.version, target="db2"))
    yield from until(world, lambda: bool(world.state.primary))
    _blackout(world)


def blackout_after_a_failover(world: World) -> Iterator[None]:
    """Cut all power before the new primary has applied what it was promoted with."""
    yield from _nobody_applies(world)
    world.mysqlds["db1"].kill()
    yield from until(world, lambda: world.state.primary not in ("", "db1"))
    _blackout(world)


# --- the flusher --------------------------------------------------------------------------------------


def uses_its_flusher(world: World, name: str) -> bool:
    mysqld = world.mysqlds[name]
    return (
        mysqld.dump is not None and mysqld.uses_flusher and mysqld.from_memory and world.controllers[name].mark.flushed
    )


def _through_flushers(world: World) -> Iterator[None]:
    yield from steady(world)
    yield from until(world, lambda: uses_its_flusher(world, "db2") and uses_its_flusher(world, "db3"))


def _paused_once_it_receives(world: World, name: str) -> Iterator[None]:
    """Its controller cannot make up for a step that it has left out."""
    yield from until(world, lambda: world.mysqlds[name].receiver is not ReceiverState.OFF)
    world.controllers[name].paused_until = world.now + 1.0


def flusher_cannot_start(world: World) -> Iterator[None]:
    """The only replica that acknowledges must do without its flusher for a while, and then returns to it."""
    yield from _through_flushers(world)
    yield from only_db2_receives(world)
    db2 = world.mysqlds["db2"]
    db2.flusher.kill()
    db2.flusher.can_start = False
    yield from until(world, lambda: not db2.uses_flusher)
    yield from _paused_once_it_receives(world, "db2")
    before = len(world.acknowledged)
    yield from until(world, lambda: len(world.acknowledged) > before + 6, ticks_max=80)
    db2.flusher.can_start = True
    yield from until(world, lambda: uses_its_flusher(world, "db2"))


def flusher_freezes_before_a_failover(world: World) -> Iterator[None]:
    """The old primary's mysqld lives on."""
    yield from _through_flushers(world)
    world.commit(BeginFailover(based_on=world.state.version, cause=Cause.HOST_SILENT))
    world.controllers["db1"].kill()
    world.mysqlds["db2"].flusher.frozen = True
    yield from until(world, lambda: bool(world.state.primary))


def acker_leaves_while_the_other_trails(world: World) -> Iterator[None]:
    """db3 receives the last writes only when they are committed, and applies none."""
    yield from _through_flushers(world)
    yield from only_db2_receives(world)
    db1, db2, db3 = world.mysqlds.values()
    world.writes = False
    yield from until(world, lambda: not (db1.running or db1.waiting))
    db2.kill()
    world.receive_rate["db3"], world.apply_rate["db3"] = 1.0, 0.0
    yield from until(world, lambda: bool(db3.unsynced))
    yield from until(world, lambda: "db2" not in world.state.sync_set)
    world.writes = True


def flushed_relay_log_is_torn(world: World) -> Iterator[None]:
    """db2 returns from a power cut, and acknowledges more writes before it has applied the earlier ones."""
    yield from _through_flushers(world)
    yield from only_db2_receives(world)
    world.cut_power("db2", tears=True)
    world.boot("db2")
    world.apply_rate["db2"] = 0.1
    before = len(world.acknowledged)
    yield from until(world, lambda: len(world.acknowledged) > before + 6)
