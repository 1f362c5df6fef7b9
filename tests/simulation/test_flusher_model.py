"""The promise of `acknowledge_from: disk` in the simulated cluster (rule R13).

All hosts may lose power and any one disk may be destroyed: no acknowledged write is lost, and writes go on without a
person. `test_cluster_model` explains the checks, and has the broken rules that need no blackout.

RAFTCTL_MODEL_SEEDS=0-1000 runs more seeds.
"""

from __future__ import annotations

import os

import pytest

from tests.simulation.cluster import blackouts
from tests.simulation.cluster import power_mutations as r13
from tests.simulation.cluster.mysqld import Violation
from tests.simulation.cluster.world import World

SEEDS = range(*map(int, os.environ.get("RAFTCTL_MODEL_SEEDS", "0-60").split("-")))
FLUSHERS = {"acknowledge_from": "disk", "flushers": True, "statement_rate": 0.5}


@pytest.mark.parametrize(
    "seeds", [pytest.param(SEEDS[:2], id="first"), pytest.param(SEEDS[2:], id="more", marks=pytest.mark.search)]
)
def test_no_seed_breaks_a_rule_in_a_blackout_that_destroys_a_disk(seeds: range) -> None:
    for seed in seeds:
        world = blackouts.a_world(seed)
        try:
            blackouts.survive(world)
        except Violation as violation:
            pytest.fail(f"seed {seed}: {violation}")
        assert world.two_disks.promised


@pytest.mark.search
def test_no_seed_breaks_a_rule_with_flushers() -> None:
    promised = 0
    for seed in SEEDS:
        world = World(seed, focus=FLUSHERS)
        try:
            world.run()
        except Violation as violation:
            pytest.fail(f"seed {seed}: {violation}")
        promised += world.two_disks.promised
    assert promised > len(SEEDS)


@pytest.mark.search
def test_a_broken_rule_keeps_the_cluster_down_after_a_blackout() -> None:
    trailing = {"members": 3, "acks": 1, "apply_rate": 0.1, "receive_rate": 0.3, "sync_seconds": 20.0}
    for seed in range(200):
        try:
            blackouts.survive(blackouts.a_world(seed, r13.StoresWhatIsReceived(), **trailing))
        except Violation as violation:
            if violation.check == "liveness":
                blackouts.survive(blackouts.a_world(seed, **trailing))
                return
    pytest.fail("no blackout noticed it")
