"""Rule R20 in both cluster models. `test_cluster_model` and `test_exhaustive_model` describe their other checks.

Checks:
- `passive`: a passive replica acknowledges a write of the primary
- `one-zone`: an acknowledged write is only in one zone, although `commits_leave_zone` holds
- `gave-up`: a decision ends that guarantee with the policy `strict`, or while a replica in another zone works
- `false-claim`: `explain` is wrong about the loss of a zone
- `cycle`: without a fault, a replica is locked out twice
- `liveness`: writes stop, or the healed cluster has other passive replicas than those in the primary's zone

A failure prints the end of its trace. RAFTCTL_MODEL_SEEDS and RAFTCTL_MODEL_DEPTH search further."""

from __future__ import annotations

import os
from typing import Any

import pytest

from tests.simulation.cluster import zone_mutations as broken
from tests.simulation.cluster import zone_schedules as scripts
from tests.simulation.cluster.replay import LINES_MAX
from tests.simulation.cluster.world import Rules, Script
from tests.simulation.cluster.zone_schedules import CALM
from tests.simulation.cluster.zones import LAYOUTS, ZoneWorld
from tests.simulation.exhaustive_search import explore
from tests.simulation.exhaustive_zones import ZONE_STARTS

SEEDS = range(*map(int, os.environ.get("RAFTCTL_MODEL_SEEDS", "0-120").split("-")))
DEPTH = int(os.environ.get("RAFTCTL_MODEL_DEPTH", "6")) - 1
STARTS = {start.name: start for start in ZONE_STARTS}
policies = pytest.mark.parametrize("available", [False, True], ids=["strict", "available"])


def long(value: object, name: str | None = None) -> object:
    return pytest.param(value, id=name, marks=pytest.mark.search)


def run(seed: int, script: Script | None = None, **focus: Any) -> ZoneWorld:
    world = ZoneWorld(seed, focus=focus)
    world.lines = []
    try:
        world.run(script)
    except AssertionError as error:
        pytest.fail("\n".join([f"seed {seed}: {world.config}", *world.lines[-LINES_MAX:], repr(error)]), pytrace=False)
    return world


@policies
@pytest.mark.parametrize("script", scripts.SCRIPTS)
def test_a_change_or_a_fault_leaves_no_gap(script: Script, available: bool) -> None:
    run(0, script, **CALM, available=available)


@policies
@pytest.mark.parametrize("how", ["power", *map(long, ("nothing", "sends", "hears"))])
@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_loss_of_any_zone_does_what_explain_says(layout: str, how: str, available: bool) -> None:
    for seed, zone in enumerate("abc"):
        run(seed, scripts.zone_is_lost(zone, how), **(CALM | LAYOUTS[layout]), available=available)


@pytest.mark.search
def test_no_seed_breaks_a_rule_by_a_false_claim() -> None:
    drawn = ("members", "zones", "durability", "acknowledge_from")
    focus = {name: value for name, value in CALM.items() if name not in drawn}
    traces = (run(seed, scripts.zone_is_lost_after_other_trouble, **focus).lines for seed in SEEDS)
    assert sum(any("FAULT zone" in line for line in lines) for lines in traces) >= len(SEEDS) // 3


@pytest.mark.parametrize("seeds", [pytest.param(SEEDS[:15], id="first"), long(SEEDS[15:], "more")])
def test_no_seed_breaks_a_rule_in_zones(seeds: range) -> None:
    assert sum(len(run(seed).acknowledged) for seed in seeds) >= 5 * len(seeds)


@pytest.mark.parametrize("depth", [pytest.param(DEPTH - 2, id="short"), long(DEPTH, "deep")])
@pytest.mark.parametrize("start", STARTS)
def test_no_interleaving_breaks_a_rule_in_zones(start: str, depth: int) -> None:
    explored = explore(STARTS[start], depth=depth, states_max=10_000_000)
    assert explored.violation is None, "\n".join((*explored.trace, str(explored.violation)))
    assert explored.states > 10


@pytest.mark.parametrize(
    ("rules", "start", "check"),
    [
        (broken.PassiveAcknowledges, "zones, strict", "passive"),
        (broken.PassiveTestifies, "zones 2+2+1, failover begun", "primary-disk"),
        (broken.PassiveAtOnce, "zones, db2 becomes passive", "ack-set"),
        (broken.PassiveUnasked, "zones, db4 follows the target", "passive"),
        (broken.PromotesWithoutPassive, "zones, switchover across", "gave-up"),
        (broken.StrictFallsBack, "zones, strict", "gave-up"),
        (broken.LowersBeforeLockout, "zones, turned on", "gave-up"),
    ],
)
def test_a_broken_rule_of_zones_is_found(rules: type[Rules], start: str, check: str) -> None:
    explored = explore(STARTS[start], depth=8, states_max=50_000, rules=rules())
    assert explored.violation is not None, rules.__doc__
    assert explored.violation.check == check
