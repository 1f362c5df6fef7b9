"""Rule R16 in the cluster model: members go backwards. `test_cluster_model` has the checks and runs the mutations.

No member opens without an acknowledged write that some member still has, unless a person has accepted the loss. When
the faults end, the cluster recovers: by itself, or by the commands that the leader advises."""

from __future__ import annotations

import os

import pytest

from tests.simulation.cluster import setback_schedules as setback
from tests.simulation.cluster.faults import SETBACKS, STEADY_POWER
from tests.simulation.cluster.replay import replay
from tests.simulation.cluster.schedules import MEMORY
from tests.simulation.cluster.world import Script, World

SEEDS = range(*map(int, os.environ.get("RAFTCTL_MODEL_SEEDS", "0-120").split("-")))


@pytest.mark.parametrize(
    "script",
    [
        setback.relay_log_is_reset,
        setback.relay_log_is_reset_between_two_looks,
        setback.relay_log_is_reset_without_a_controller,
        setback.replica_is_restored,
        setback.primary_is_restored,
        setback.primary_is_restored_as_a_switchover_is_cancelled,
        setback.primary_is_restored_in_a_failover,
        setback.gtids_of_the_primary_are_reset,
        setback.primary_dies_with_a_dump,
    ],
)
def test_one_setback_loses_nothing_and_needs_no_person(script: Script) -> None:
    world = World(0, focus=MEMORY | STEADY_POWER)
    world.run(script)
    assert world.operator.commands == []
    assert all(map(world.mysqlds[world.state.primary].has, world.acknowledged))


def test_a_cluster_that_has_lost_every_copy_goes_on_when_a_person_accepts_that() -> None:
    world = World(0, focus=MEMORY | STEADY_POWER | {"has_operator": True})
    world.run(setback.every_copy_is_lost)
    assert world.operator.commands == ["failover"]


def test_a_replica_is_rebuilt_if_the_primary_has_used_its_numbers_again() -> None:
    world = World(0, focus=MEMORY | STEADY_POWER | {"available": True})
    world.run(setback.lost_numbers_are_used_again)
    assert world.operator.commands == ["failover"]
    assert not any(world.setbacks.taken & mysqld.transactions for mysqld in world.mysqlds.values())


@pytest.mark.parametrize(
    "seeds", [pytest.param(SEEDS[:10], id="first"), pytest.param(SEEDS[10:], id="more", marks=pytest.mark.search)]
)
def test_no_seed_with_setbacks_breaks_a_rule(seeds: range) -> None:
    unaided = 0
    for seed in seeds:
        world = World(seed, focus=SETBACKS)
        try:
            world.run()
        except AssertionError as error:
            pytest.fail(replay(seed, setbacks=True, error=error), pytrace=False)
        unaided += bool(world.setbacks.taken) and not world.operator.commands
    assert unaided >= len(seeds) // 4
