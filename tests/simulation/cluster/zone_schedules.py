"""Scripts for `ZoneWorld`. Those that name members are for 2+2+witness: db1 and db2 in zone a, db3 and db4 in b."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

from raftctl.cluster import commands as c
from raftctl.cluster.state import Phase
from raftctl.planner.semi_sync.explain import explain_losses
from raftctl.planner.semi_sync.switchover import request_switchover
from tests.simulation.cluster.faults import STEADY_POWER
from tests.simulation.cluster.mysqld import Violation
from tests.simulation.cluster.schedules import MEMORY
from tests.simulation.cluster.waiting import ticks, until
from tests.simulation.cluster.world import Script
from tests.simulation.cluster.zones import LAYOUTS, ZoneWorld, move, setting

CALM = MEMORY | STEADY_POWER | LAYOUTS["2+2+witness"] | {"durability": "zone"}
OUTAGE_TICKS_MAX = 120


def writes_go_on(world: ZoneWorld, check: str = "liveness") -> Iterator[None]:
    """Wait until a write is acknowledged that no server has yet."""
    old, count = {t for mysqld in world.mysqlds.values() for t in mysqld.binlog}, len(world.acknowledged)
    for _ in range(OUTAGE_TICKS_MAX):
        if not old.issuperset(world.acknowledged[count:]):
            return
        yield
    raise Violation(check, f"writes have stopped: {world.unhealed()}")


def arranged(world: ZoneWorld) -> Iterator[None]:
    """Wait until everybody has its part. No member may be locked out twice on the way."""
    begin = len(world.log)
    yield from until(world, world.is_arranged)
    yield from writes_go_on(world)
    yield from ticks(8)
    states = map(world.state_at, range(begin, len(world.log) + 1))
    locked = [m for before, after in itertools.pairwise(states) for m in after.locked if m not in before.locked]
    if len(locked) > len(set(locked)) or not world.is_arranged():
        raise Violation("cycle", f"locked out in turn: {locked}")


def _guaranteed(world: ZoneWorld) -> Iterator[None]:
    yield from arranged(world)
    world.must_leave_zone = True


def _lose(world: ZoneWorld, zone: str, how: str) -> Iterator[None]:
    """`how`: "power", or what the zone still does until its connections time out: "sends", "hears" or "nothing"."""
    if how in ("sends", "hears"):
        world.cut_off(zone, **{how: True})
        yield from ticks(12)
    for name in world.zones[zone] if how == "power" else ():
        world.cut_power(name)
    world.cut_off(zone)


def _is_said_to_survive(world: ZoneWorld, zone: str) -> bool:
    return explain_losses(world.state, world.controllers[world.leader].view(), world.zones[zone]).serving


def zone_is_lost(zone: str, how: str) -> Script:
    """Writes go on as predicted, unless the policy is `strict` and only one zone with data is left."""

    def script(world: ZoneWorld) -> Iterator[None]:
        yield from arranged(world)
        yield from until(world, lambda: bool(world.leader))
        world.must_leave_zone = len({world.state.members[m].zone for m in world.mysqlds} - {zone}) > 1
        survives = world.must_leave_zone or world.config.available
        if _is_said_to_survive(world, zone) != survives:
            raise Violation("false-claim", f"`explain` contradicts {survives=} for zone {zone}")
        yield from _lose(world, zone, how)
        yield from writes_go_on(world) if survives else ticks(40)
        assert world.state.required_acks or len(world.mysqlds) == 2, "a replica is left, so commits wait for it"

    return script


def zone_is_lost_after_other_trouble(world: ZoneWorld) -> Iterator[None]:
    """Kill and restart mysqlds, or change the durability. At some moment, lose a zone that `explain` can do without."""
    rng = world.rng
    yield from arranged(world)
    down = rng.sample(list(world.mysqlds.values()), rng.choice((0, 1, 1, 2)))
    for mysqld in down:
        mysqld.kill()
    yield from ticks(rng.choice((6, 40)))
    for mysqld in down[: rng.randint(0, 2)]:
        mysqld.start()
    if not down or rng.random() < 0.3:
        world.commit(setting(world.state, durability="majority" if world.config.durability == "zone" else "zone"))
    yield from ticks(rng.randint(0, 24))
    if not world.leader or world.state.phase is not Phase.STEADY or world.has_proposals:
        return
    if spare := [zone for zone in world.zones if _is_said_to_survive(world, zone)]:
        yield from _lose(world, rng.choice(spare), rng.choice(("power", "nothing")))
        yield from writes_go_on(world, "false-claim")


def _switch_over(world: ZoneWorld, target: str) -> Iterator[None]:
    begin = request_switchover(world.state, world.controllers[target].view(), target=target, by="somebody")
    assert isinstance(begin, c.BeginSwitchover), begin
    world.commit(begin)
    yield from until(world, lambda: world.state.primary == target)


def switchovers(world: ZoneWorld) -> Iterator[None]:
    """Within a zone, to the other one, and back."""
    yield from _guaranteed(world)
    for target in ("db2", "db3", "db1"):
        yield from _switch_over(world, target)
        yield from arranged(world)


def turned_off_and_on(world: ZoneWorld) -> Iterator[None]:
    """A majority of 2+2 is in two zones too, so there must be no gap."""
    yield from _guaranteed(world)
    for durability in ("majority", "zone"):
        world.commit(setting(world.state, durability=durability))
        yield from arranged(world)


def turned_on_without_a_far_replica(world: ZoneWorld) -> Iterator[None]:
    """k is 2, and commits need both db2 and db3. With k = 1, db2 alone could acknowledge."""
    world.commit(setting(world.state, durability="majority"))
    yield from _guaranteed(world)
    world.cut_power("db4")
    yield from until(world, lambda: "db4" not in world.state.sync_set)
    world.commit(setting(world.state, durability="zone"))
    yield from until(world, lambda: world.state.passive == ("db2",))
    yield from writes_go_on(world)


def turned_off_as_the_zone_is_lost(world: ZoneWorld) -> Iterator[None]:
    """The last report of db2 is still fresh. If it may acknowledge before k has risen, no failover can follow."""
    yield from arranged(world)
    world.leader = "db5"
    world.commit(setting(world.state, durability="majority", durability_policy="available"))
    yield from _lose(world, "a", "power")
    yield from writes_go_on(world)


def zone_fails_host_by_host(world: ZoneWorld) -> Iterator[None]:
    """db2 takes over with writes that nobody has acknowledged, and is lost before the other zone has them."""
    yield from arranged(world)
    world.receive_rate |= {"db3": 0.0, "db4": 0.0}
    yield from ticks(12)
    world.cut_power("db1")
    yield from until(world, lambda: world.state.primary not in ("", "db1"))
    yield from ticks(8)
    world.cut_power("db2")
    yield from until(world, lambda: world.state.primary in ("db3", "db4"))


def far_replicas_stall_during_a_lockout(world: ZoneWorld) -> Iterator[None]:
    """db2 is well, and cannot leave S yet. If it were admitted again, it might never become passive."""
    yield from until(world, lambda: "db2" in world.state.locked)
    world.receive_rate |= {"db3": 0.0, "db4": 0.0}
    world.mysqlds["db1"].flush_pending_acks(0)
    yield from ticks(16)
    assert "db2" in world.state.sync_set
    assert not any(isinstance(command, c.Admit) for command in world.log)


def members_move(world: ZoneWorld) -> Iterator[None]:
    yield from arranged(world)
    for member, zone in (("db2", "c"), ("db3", "a"), ("db1", "b")):
        world.commit(move(world.state, member, zone))
        yield from arranged(world)


def far_replica_is_lost(world: ZoneWorld) -> Iterator[None]:
    yield from _guaranteed(world)
    world.cut_power("db3")
    yield from until(world, lambda: "db3" not in world.state.sync_set)
    yield from writes_go_on(world)


def _fenced_last(world: ZoneWorld, *late: str) -> Iterator[None]:
    """Fail over. All but `late` are fenced at once."""
    yield from _guaranteed(world)
    world.writes = False
    yield from until(world, lambda: not world.unhealed())
    if "db2" in late:
        world.mysqlds["db1"].kill()
    world.commit(c.BeginFailover(based_on=world.state.version, cause=c.Cause.REQUESTED))
    world.leader = "db5"
    for name in sorted(world.mysqlds.keys() - late):
        controller = world.controllers[name]
        controller.advance(len(world.log))
        for _ in range(12):
            controller.step()
    world.writes = True
    yield from writes_go_on(world)


def passive_replica_is_fenced_last(world: ZoneWorld) -> Iterator[None]:
    yield from _fenced_last(world, "db2")


def far_replicas_are_fenced_last(world: ZoneWorld) -> Iterator[None]:
    yield from _fenced_last(world, "db3", "db4")


def passive_replica_is_ahead_and_dies(world: ZoneWorld) -> Iterator[None]:
    """Its report stays valid, and names writes that nobody has acknowledged. The others must go on without these."""
    yield from arranged(world)
    world.receive_rate |= {"db3": 0.0, "db4": 0.0}
    yield from ticks(12)
    world.mysqlds["db1"].kill()
    world.mysqlds["db4"].frozen = True
    world.commit(c.BeginFailover(based_on=world.state.version, cause=c.Cause.MYSQLD_DEAD))
    yield from ticks(8)
    world.cut_power("db2")
    yield from ticks(16)
    world.mysqlds["db4"].frozen = False
    world.mysqlds["db4"].start()
    yield from until(world, lambda: world.state.primary in ("db3", "db4"))


def lowered_while_a_new_primary_waits(world: ZoneWorld) -> Iterator[None]:
    """With `durability: all`, the new primary waits for the lost one. A person settles for fewer copies."""
    yield from arranged(world)
    world.commit(setting(world.state, durability="all"))
    yield from until(world, lambda: world.state.required_acks == 3 and not world.state.passive)
    world.cut_power("db1")
    yield from until(world, lambda: world.state.primary not in ("", "db1"))
    yield from ticks(8)
    world.commit(setting(world.state, durability="majority"))
    yield from writes_go_on(world)


SCRIPTS = (
    switchovers,
    turned_off_and_on,
    turned_on_without_a_far_replica,
    turned_off_as_the_zone_is_lost,
    zone_fails_host_by_host,
    far_replicas_stall_during_a_lockout,
    members_move,
    far_replica_is_lost,
    passive_replica_is_fenced_last,
    far_replicas_are_fenced_last,
    passive_replica_is_ahead_and_dies,
    lowered_while_a_new_primary_waits,
)
