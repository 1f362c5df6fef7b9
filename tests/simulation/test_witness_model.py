"""Rule R26 in both cluster models. `test_cluster_model` and `test_zone_model` describe their other checks.

Checks:
- `ack-set`, `two-disks`, `one-zone`: as elsewhere, with the witness's synced log in place of one replica
- `promise`: a witness adds to its log after it has reported that log as final
- `survival`: one host is destroyed and all others return, but no write is acknowledged without a person
- `liveness`: the healed cluster still has a log on the witness, or a shipper

A failure prints the end of its trace. RAFTCTL_MODEL_SEEDS and RAFTCTL_MODEL_DEPTH search further."""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from tests.simulation.cluster import witness_mutations as broken
from tests.simulation.cluster import witness_schedules as scripts
from tests.simulation.cluster.mysqld import Violation
from tests.simulation.cluster.replay import LINES_MAX
from tests.simulation.cluster.witness_schedules import CALM, Script, play
from tests.simulation.cluster.witnessed import LAYOUTS, PROMISED, WitnessWorld
from tests.simulation.cluster.world import Rules
from tests.simulation.exhaustive_search import explore
from tests.simulation.exhaustive_witness import WITNESS_STARTS

SEEDS = range(*map(int, os.environ.get("RAFTCTL_MODEL_SEEDS", "0-100").split("-")))
DEPTH = int(os.environ.get("RAFTCTL_MODEL_DEPTH", "6"))
STARTS = {start.name: start for start in WITNESS_STARTS}
SURVIVED = {"writes go on without a data host", "writes go on without the witness"}
RECOVERIES = {"a member fetches the log", "a member takes over with the log", "a tail is cut against the log"}
CHANGES = {"a promotion keeps the log", "a rebuild with a log", "a replica leaves on the witness's word"}


def long(*values: object, name: str | None = None) -> object:
    return pytest.param(*values, id=name, marks=pytest.mark.search)


def run(seed: int, life: Callable[[WitnessWorld], None], **focus: Any) -> set[str]:
    """Return the cases that the run has reached."""
    world = WitnessWorld(seed, focus=focus)
    world.lines = []
    try:
        life(world)
    except AssertionError as error:
        pytest.fail("\n".join([f"seed {seed}: {world.config}", *world.lines[-LINES_MAX:], repr(error)]), pytrace=False)
    return world.reached


@pytest.mark.parametrize("layout", ["pair", long("4+witness"), long("2+2+witness")])
@pytest.mark.parametrize("script", scripts.FOR_ANY_LAYOUT)
def test_writes_go_on_without_any_one_host(script: Script, layout: str) -> None:
    assert run(0, partial(play, script=script), **(CALM | LAYOUTS[layout])) & SURVIVED


@pytest.mark.parametrize("script", scripts.FOR_A_PAIR)
def test_a_pair_needs_no_person_after_this(script: Script) -> None:
    reached = run(0, partial(play, script=script), **CALM)
    assert reached & SURVIVED
    assert reached >= RECOVERIES or script is not scripts.former_primary_returns


def test_the_first_seeds_break_no_rule_and_leave_no_log() -> None:
    assert "a log ends" in set().union(*(run(seed, WitnessWorld.run) for seed in range(5)))


@pytest.mark.search
def test_no_seed_breaks_a_rule_or_leaves_a_log() -> None:
    reached = set().union(*(run(seed, WitnessWorld.run) for seed in SEEDS))
    faults = {"a log is full", "a damaged log is filled again", "the policy changes under a log"}
    assert reached >= RECOVERIES | CHANGES | faults | {"a log ends"}


@pytest.mark.search
def test_no_seed_needs_a_person_after_the_loss_of_one_host() -> None:
    lives = [run(seed, WitnessWorld.survive, **PROMISED) for seed in SEEDS]
    assert set().union(*lives) >= RECOVERIES | CHANGES | SURVIVED
    assert sum(bool(reached & SURVIVED) for reached in lives) >= 0.95 * len(lives)


@pytest.mark.parametrize(
    ("rules", "script", "check"),
    [
        (broken.AcknowledgesUnsynced, scripts.all_lose_power, "two-disks"),
        (broken.AcceptsUnconfirmed, scripts.witness_restarts_in_a_failover, "promise"),
        (broken.BeginsAtExecuted, scripts.crash_recovery_commits_a_tail, "survival"),
        (broken.DropsLogOfSamePrimary, scripts.same_primary_is_promoted_again, "two-disks"),
        (broken.KeepsLogAfterLoss, scripts.loss_is_accepted, "two-disks"),
        (broken.LostMarkTestifies, scripts.log_is_deleted_for_good, "ack-set"),
    ],
)
def test_a_script_notices_a_broken_rule(rules: type[Rules], script: Script, check: str) -> None:
    with pytest.raises(Violation) as caught:
        play(WitnessWorld(0, rules=rules(), focus=CALM), script)
    assert caught.value.check == check


@pytest.mark.parametrize("depth", [pytest.param(DEPTH - 3, id="short"), long(DEPTH, name="deep")])
@pytest.mark.parametrize("start", STARTS)
def test_no_interleaving_breaks_a_rule_with_a_witness(start: str, depth: int) -> None:
    explored = explore(STARTS[start], depth=depth, states_max=10_000_000)
    assert explored.violation is None, "\n".join((*explored.trace, str(explored.violation)))
    assert explored.states > 10


@pytest.mark.parametrize(
    ("rules", "start"),
    [
        (broken.AcceptsWhenFenced, "witness, failover begun"),
        (broken.QuorumWithoutWitness, "witness, failover begun"),
        (broken.PromotesWithoutLog, "witness, failover begun, db2 is outside"),
        (broken.EndsWithoutHolders, "witness ends"),
        (broken.EndsWhileShipping, "witness ends, and has not heard it"),
        (broken.ShrinksWithoutLog, "witness, db2 leaves"),
        (broken.DeletedLogTestifies, "witness loses its log in a failover"),
    ],
)
def test_the_search_finds_a_broken_rule(rules: type[Rules], start: str) -> None:
    explored = explore(STARTS[start], depth=10, states_max=30_000, rules=rules())
    assert explored.violation is not None, rules.__doc__
    assert explored.violation.check in ("ack-set", "primary-disk", "two-disks", "lost-write", "old-primary")
