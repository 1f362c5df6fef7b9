"""Writes never wait for a member's work while another member could take them (rules R18, R23)."""

from __future__ import annotations

import os
from functools import partial

import pytest

from tests.simulation.cluster import long_work
from tests.simulation.cluster.replay import LINES_MAX

SEEDS = range(*map(int, os.environ.get("RAFTCTL_MODEL_SEEDS", "0-40").split("-")))


def run(layout, seed, script):
    world = long_work.a_world(layout, seed)
    world.lines = []
    try:
        world.run(script)
    except AssertionError as error:
        lines = [line for line in world.lines if " logs " not in line and " acknowledges " not in line]
        pytest.fail("\n".join([f"{layout}, seed {seed}", *lines[-LINES_MAX:], repr(error)]), pytrace=False)
    return world


@pytest.mark.parametrize("layout", ["pair", "three"])
def test_a_primary_that_is_rebooted_beside_a_long_statement_takes_over_again(layout):
    world = run(layout, 0, partial(long_work.primary_goes_during_long_work, how="reboot", after=8.0, away=20.0))
    assert (world.state.primary, world.state.epoch) == ("db1", 3)


def test_a_replica_that_cannot_be_rebuilt_goes_on_acknowledging():
    assert run("three", 0, long_work.other_replica_dies_beside_a_conflict).longest_wait < 5


@pytest.mark.search
@pytest.mark.parametrize("layout", long_work.WORLDS)
def test_no_seed_breaks_a_rule_or_waits_for_long_work(layout):
    for seed in SEEDS:
        run(layout, seed, partial(long_work.drawn_life, seed=seed))
