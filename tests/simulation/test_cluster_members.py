"""Members join and leave the simulated cluster during faults and switchovers.

The checks of `test_cluster_model` hold, and every change finishes once the cluster is healthy again. The same is true
for a cluster that lost its majority for good and continues with the survivors.

RAFTCTL_MODEL_SEEDS=5000-20000 runs more seeds.
"""

from __future__ import annotations

import os

import pytest

from tests.simulation.cluster_model_forced import ForcedWorld
from tests.simulation.cluster_model_members import MemberWorld

SEEDS = os.environ.get("RAFTCTL_MODEL_SEEDS", "0-80")
BATCHES = 5


@pytest.mark.parametrize("batch", range(BATCHES))
@pytest.mark.parametrize("world", [MemberWorld, ForcedWorld])
@pytest.mark.search
def test_no_seed_breaks_a_rule(world: type[MemberWorld], batch: int) -> None:
    first, last = map(int, SEEDS.split("-"))
    for seed in range(first, last)[batch::BATCHES]:
        try:
            world(seed).run()
        except AssertionError as error:
            pytest.fail(f"seed {seed}: {error}", pytrace=False)


# Seeds that once got stuck.
STUCK = {
    174: "a promotion waits for a replica that was rebuilt",
    286: "the primary must be rebuilt",
    1469: "two members to be removed are locked out, and each waits for the other's acknowledgements",
}


@pytest.mark.parametrize("seed", STUCK, ids=STUCK.get)
def test_a_seed_that_once_got_stuck_recovers(seed: int) -> None:
    world = MemberWorld(seed)
    world.run()
    assert world.unhealed() == ""


@pytest.mark.search
def test_forced_memberships_happen_and_lose_writes() -> None:
    """Otherwise the check of the reported losses would prove nothing."""
    forced = lost = not_needed = 0
    worlds = map(ForcedWorld, range(60, 120))
    while forced <= 20 or lost <= 10 or not_needed <= 5:
        world = next(worlds, None)
        assert world, (forced, lost, not_needed)
        world.run()
        forced, lost, not_needed = forced + world.forced, lost + world.lost, not_needed + world.not_needed


def test_the_seeds_produce_all_kinds_of_decisions() -> None:
    missing = {
        "add-member",
        "complete-join",
        "begin-removal",
        "remove-member",
        "cancel-removal",
        "set-member",
        "complete-retirement",
        "begin-rebuild",
        "complete-rebuild",
        "change-settings",
        "change-acks",
        "begin-failover",
        "begin-switchover",
    }
    for seed in range(100):
        world = MemberWorld(seed)
        world.run()
        missing -= {entry.kind for entry in world.state.history}
        if not missing:
            return
    pytest.fail(f"no seed produces {missing}")
