"""Rule R25 in the cluster model: db2 lacks the rows of a table. `World` checks each promotion."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from tests.simulation.cluster.faults import STEADY_POWER
from tests.simulation.cluster.power_schedules import only_db2_receives
from tests.simulation.cluster.schedules import MEMORY
from tests.simulation.cluster.waiting import until
from tests.simulation.cluster.world import World

SEEDS = range(*map(int, os.environ.get("RAFTCTL_MODEL_SEEDS", "0-120").split("-")))


def with_emptied_db2(world: World) -> World:
    world.emptied.add(world.mysqlds["db2"].uuid)
    return world


def test_a_whole_member_gets_the_last_writes_and_is_promoted() -> None:
    def script(world: World) -> Iterator[None]:
        yield from only_db2_receives(world)
        assert not all(map(world.mysqlds["db3"].has, world.acknowledged))
        world.cut_power("db1")
        world.apply_rate["db2"] = world.receive_rate["db3"] = 1.0
        yield from until(world, lambda: world.state.primary == "db3")

    world = with_emptied_db2(World(0, focus=MEMORY | STEADY_POWER))
    world.run(script)
    assert (world.state.primary, world.operator.commands) == ("db3", [])
    assert all(map(world.mysqlds["db3"].has, world.acknowledged))


@pytest.mark.parametrize(
    "seeds", [pytest.param(SEEDS[:10], id="first"), pytest.param(SEEDS[10:], id="more", marks=pytest.mark.search)]
)
def test_no_seed_promotes_it_loses_a_write_or_stays_stuck(seeds: range) -> None:
    for seed in seeds:
        world = with_emptied_db2(World(seed))
        world.run()
        assert world.state.primary, seed
