"""The checks of `test_cluster_model` hold before the cluster version rises, while it does, and afterwards.

All members then have the same state. RAFTCTL_MODEL_SEEDS=5000-20000 runs more seeds."""

from __future__ import annotations

import os
from collections.abc import Iterable

import pytest

from raftctl.migrations.log.edge import has_risen
from tests.simulation.cluster.rising import Rising, RisingForcedWorld, RisingZoneWorld

SEEDS = os.environ.get("RAFTCTL_MODEL_SEEDS", "0-10")
WORLDS = (Rising, RisingForcedWorld, RisingZoneWorld)


def _epochs(kind: type[Rising], seeds: Iterable[int], **focus: float) -> tuple[int, int]:
    """Run the seeds. Return how many epochs began before the rise, and how many after it."""
    before = after = 0
    for seed in seeds:
        world = kind(seed, focus=focus)
        try:
            world.run()
        except AssertionError as error:
            pytest.fail(f"seed {seed}: {error}", pytrace=False)
        states = map(world.state_at, range(1, len(world.log) + 1))
        last_old = max(state.epoch for state in states if not has_risen(state))
        before, after = before + last_old - 1, after + world.state.epoch - last_old
    return before, after


def test_a_cluster_changes_its_primary_on_both_sides_of_the_rise() -> None:
    assert min(_epochs(Rising, range(2), request_rate=0.2, fault_rate=0.05, ticks=120)) > 0


@pytest.mark.parametrize("kind", WORLDS)
@pytest.mark.search
def test_no_seed_breaks_a_rule(kind: type[Rising]) -> None:
    first, last = map(int, SEEDS.split("-"))
    assert min(_epochs(kind, range(first, last))) > 0
