"""No decision depends on the history: with it cut to one entry, or flooded, a seed has the same life.

That proves little unless the lives depend on the facts that the history also tells. So each fact is read from there
once, on purpose, and the comparison must notice that in the same seeds."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable

import pytest
from msgspec.structs import replace

from raftctl.cluster.apply import apply
from raftctl.cluster.commands import Record
from raftctl.cluster.events import Event
from raftctl.cluster.history import HISTORY_LIMIT
from raftctl.cluster.state import ClusterState
from raftctl.planner import requests
from tests.simulation.cluster.operated import (
    WISHES,
    Answers,
    Change,
    group_life,
    lone_primary_life,
    semi_sync_life,
    stand_in_life,
    unchanged,
)
from tests.simulation.state_keys import without
from tests.support.builders.planner_builders import a_state

Life = Callable[..., list[object]]
SEEDS = {
    semi_sync_life: range(len(WISHES)),
    lone_primary_life: range(1),
    stand_in_life: range(1),
    group_life: range(2 * len(WISHES)),
}


def cut(state: ClusterState) -> ClusterState:
    return replace(state, history=state.history[-1:])


def _warned(state: ClusterState) -> ClusterState:
    warning = Record(kind=Event.UNFIT, member=state.last_primary, epoch=state.epoch, why="again")
    after, outcome = apply(state, warning, 0)
    assert outcome.applied
    return after


def flooded(state: ClusterState) -> ClusterState:
    """Return the state after more than HISTORY_LIMIT equal warnings, without the time that these take."""
    state = _warned(state)
    return replace(state, history=state.history[-1:] * HISTORY_LIMIT)


def test_the_flood_is_that_of_real_commands() -> None:
    state = first = a_state()
    for _ in range(HISTORY_LIMIT + 1):
        state = _warned(state)
    assert state == flooded(first)


def first_difference(one: Iterable[object], other: Iterable[object]) -> tuple[object, object] | None:
    return next((pair for pair in itertools.zip_longest(one, other) if pair[0] != pair[1]), None)


@pytest.mark.parametrize("life", SEEDS)
def test_the_same_decisions_are_taken_whatever_becomes_of_the_history(life: Life) -> None:
    for seed in SEEDS[life]:
        usual = life(seed)
        for history in (cut, flooded):
            assert first_difference(usual, life(seed, history)) is None, (seed, history)


# --- the facts, read from the history on purpose ------------------------------------------------------

TOLD_BY = {
    "losses": (Event.LOSS_ACCEPTED,),
    "promoted_epoch": (Event.PROMOTE,),
    "cancelled_rebuilds": (Event.REBUILD_CANCELLED,),
    "accepted_rebuilds": (Event.BEGIN_REBUILD,),
    "stops": (Event.PLANNED_STOP,),
    "handover_attempts": (Event.BEGIN_SWITCHOVER,),
    "switch_back": (Event.BEGIN_SWITCHOVER,),
    "aborted_version": (Event.ABORT_SWITCHOVER,),
    "proven_replicas": (Event.INIT_CLUSTER,),
    "founding_attempts": (Event.PROMOTE,),
    "rebuilds_from_primary": (Event.BEGIN_REBUILD,),
    "last_rebuild": (Event.COMPLETE_REBUILD,),
    "last_failover": (Event.BEGIN_FAILOVER, Event.GROUP_ELECTED),
    "founded_ms": (Event.INIT_CLUSTER,),
    "stand_in": (Event.BEGIN_STAND_IN, Event.PROMOTE),
}
ONLY_FOR_SHELLS = ("rebuilds_from_primary", "last_rebuild", "last_failover", "founded_ms")
_OF_BOTH = ("losses", "cancelled_rebuilds", "accepted_rebuilds", "stops", "handover_attempts", "switch_back")
FACTS = {
    group_life: (*_OF_BOTH, "founding_attempts", "rebuilds_from_primary", "last_rebuild", "last_failover"),
    semi_sync_life: (*_OF_BOTH, "aborted_version", "proven_replicas", "founded_ms"),
    lone_primary_life: ("promoted_epoch",),
    stand_in_life: ("stand_in",),
}


@pytest.mark.parametrize(
    ("life", "field"),
    [
        pytest.param(life, field, marks=[pytest.mark.search] * (life is not group_life))
        for life, fields in FACTS.items()
        for field in fields
    ],
)
def test_a_planner_that_reads_a_fact_from_the_history_is_noticed(life: Life, field: str) -> None:
    """It knows the field only while an entry tells of it. Commands or local actions differ, if any depend on it."""

    def known(state: ClusterState) -> ClusterState:
        is_told = any(entry.kind in TOLD_BY[field] for entry in state.history)
        return state if is_told else without(state, field)

    def decided(seed: int, history: Change) -> list[object]:
        return [one for one in life(seed, history, known) if field in ONLY_FOR_SHELLS or not isinstance(one, Answers)]

    assert any(decided(seed, unchanged) != decided(seed, flooded) for seed in SEEDS[life])


@pytest.mark.parametrize("history", [cut, flooded])
def test_so_is_one_function_that_does(history: Change, monkeypatch: pytest.MonkeyPatch) -> None:
    def is_being_restarted(state: ClusterState, member: str) -> bool:
        kinds = (Event.PLANNED_STOP, Event.PLANNED_STOP_ENDED)
        told = [entry for entry in state.history if entry.kind in kinds and entry.member == member]
        return bool(told and told[-1].detail.get("restart"))

    monkeypatch.setattr(requests, "is_being_restarted", is_being_restarted)
    assert any(group_life(seed) != group_life(seed, history) for seed in SEEDS[group_life])
