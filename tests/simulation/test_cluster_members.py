"""Members join and leave the simulated cluster during faults and switchovers.

The checks of `test_cluster_model` hold, and every change finishes once the cluster is healthy again. The same is true
for a cluster that lost its majority for good and continues with the survivors.

RAFTCTL_MODEL_SEEDS=5000-20000 runs more seeds.
"""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from tests.simulation.cluster.drains import DrainWorld
from tests.simulation.cluster.faults import STEADY_POWER
from tests.simulation.cluster.forced import ForcedWorld
from tests.simulation.cluster.members import MemberWorld
from tests.simulation.cluster.mysqld import Violation
from tests.simulation.cluster.power_schedules import only_db2_receives
from tests.simulation.cluster.schedules import MEMORY

SEEDS = os.environ.get("RAFTCTL_MODEL_SEEDS", "0-80")
BATCHES = 5


@pytest.mark.parametrize("batch", range(BATCHES))
@pytest.mark.parametrize("world", [MemberWorld, ForcedWorld, DrainWorld])
@pytest.mark.search
def test_no_seed_breaks_a_rule(world: type[MemberWorld], batch: int) -> None:
    first, last = map(int, SEEDS.split("-"))
    for seed in range(first, last)[batch::BATCHES]:
        try:
            world(seed).run()
        except AssertionError as error:
            pytest.fail(f"seed {seed}: {error}", pytrace=False)


@pytest.mark.search
def test_drained_members_change_their_source_with_a_backlog() -> None:
    """Otherwise the seeds above would not test that."""
    kept = 0
    for world in map(DrainWorld, range(80)):
        world.run()
        if (kept := kept + world.backlogs_kept) >= 3:
            break
    assert kept >= 3


# Seeds that once got stuck.
STUCK = {
    174: "a promotion waits for a replica that was rebuilt",
    286: "the primary must be rebuilt",
    1469: "two members to be removed are locked out, and each waits for the other's acknowledgements",
}


@pytest.mark.parametrize("seed", STUCK, ids=STUCK.get)
def test_a_seed_that_once_got_stuck_recovers(seed: int) -> None:
    world = MemberWorld(seed, focus=STEADY_POWER | {"acknowledge_from": "disk"})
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


class ForceTrustsWhoForgot(ForcedWorld):
    """R13: let `force-members` promise what only a member that has forgotten acknowledged."""

    def has_forgotten(self, member: str) -> bool:
        return False


def _blackout_destroys_the_primary(kind: type[ForcedWorld]) -> ForcedWorld:
    def script(world: ForcedWorld) -> Iterator[None]:
        yield from only_db2_receives(world)
        world.blackout(["db2"])
        world.continue_with(["db2"])

    world = kind(0, change_rate=0.0, focus=MEMORY | STEADY_POWER | {"members": 2, "available": False})
    world.loss_rate = 0.0
    world.run(script)
    return world


def test_force_members_warns_of_what_a_blackout_took() -> None:
    world = _blackout_destroys_the_primary(ForcedWorld)
    assert world.forced == 1
    assert world.lost > 0


def test_a_broken_rule_of_force_members_is_noticed() -> None:
    with pytest.raises(Violation) as raised:
        _blackout_destroys_the_primary(ForceTrustsWhoForgot)
    assert raised.value.check == "lost-write"


@pytest.mark.search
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
