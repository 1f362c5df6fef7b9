"""A group that 1.5.0 has adopted leaves MySQL's defaults, unless somebody has chosen them."""

from __future__ import annotations

from msgspec.structs import replace

from raftctl.bootstrap.safer_defaults import RANKINGS, moves
from raftctl.cluster.events import Event
from raftctl.cluster.state import Engine, HistoryEntry
from raftctl.migrations.log.edge import chosen_before_rise
from tests.support.builders.planner_builders import a_state

STALE = {"group_consistency": "EVENTUAL", "group_exit_state_action": "READ_ONLY"}
FIRST = HistoryEntry(index=1, at_ms=1, kind=Event.INIT_CLUSTER, epoch=1, by="dba", why="")


def moved(named, *later):
    state = a_state(engine=Engine.GROUP, cluster_version=5)
    state = replace(state, settings=replace(state.settings, **STALE))
    state = replace(state, chosen=chosen_before_rise(state, [FIRST, *later]))
    return {move.field: move.new for move in moves(state, named, RANKINGS)}


def test_both_values_move():
    assert moved({}) == {"group_consistency": "BEFORE_ON_PRIMARY_FAILOVER", "group_exit_state_action": "OFFLINE_MODE"}


def test_a_value_of_the_inventory_or_of_config_set_stays():
    change = replace(FIRST, index=2, kind=Event.CHANGE_SETTINGS, detail={"group_consistency": "AFTER -> EVENTUAL"})
    assert (moved(STALE), list(moved({}, change))) == ({}, ["group_exit_state_action"])
