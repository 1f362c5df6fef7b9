"""Which values a person has set, and which of the others `bootstrap` moves to a safer default."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.bootstrap.safer_defaults import Ranking, moves, why_not_now
from raftctl.cluster.commands import ChangeSettings
from raftctl.cluster.state import ChosenSettings
from raftctl.status.build import build_status
from tests.support.builders.instant_log import InstantLog
from tests.support.builders.member_facts import cluster_state, healthy

SAFER = Ranking("failover.when_slow", ("warn", "switchover"))
OLD = cluster_state(chosen=ChosenSettings(is_complete=True))
(MOVE,) = moves(OLD, {}, [SAFER])


def changed(log, chosen, **values):
    settings = replace(log.state.settings, **values)
    assert log.append(ChangeSettings(replaces=log.state.settings_number, settings=settings, chosen=chosen)).applied
    return log.state


def test_a_value_that_nobody_has_set_moves():
    assert (MOVE.field, MOVE.old, MOVE.new, MOVE.is_certain) == ("when_slow", "warn", "switchover", True)
    assert moves(OLD, {"when_slow": "switchover"}, [SAFER]) == [MOVE]


def test_a_value_that_the_inventory_names_stays():
    assert moves(OLD, {"when_slow": "warn"}, [SAFER]) == []


def test_a_value_that_a_person_has_set_stays_even_if_the_setting_had_it():
    after = changed(InstantLog(OLD), ("when_slow",))
    assert (moves(after, {}, [SAFER]), after.settings_number) == ([], OLD.settings_number)


def test_a_choice_lasts_until_the_value_changes():
    log = InstantLog(OLD)
    changed(log, ("when_slow",))
    assert changed(log, ("failover_cooldown",), failover_cooldown=5.0).chosen.names == (
        "failover_cooldown",
        "when_slow",
    )
    assert changed(log, (), when_slow="switchover").chosen.names == ("failover_cooldown",)


def test_nothing_moves_to_a_weaker_value():
    assert moves(OLD, {}, [replace(SAFER, values=SAFER.values[::-1])]) == []


def test_the_plan_knows_when_the_history_was_too_short():
    assert moves(replace(OLD, chosen=ChosenSettings()), {}, [SAFER]) == [replace(MOVE, is_certain=False)]


@pytest.mark.parametrize("obstacle", ["", "version", "chosen meanwhile", "silent member", "need of the value"])
def test_a_planned_move_is_made_only_after_the_rise_in_a_healthy_cluster(obstacle):
    state, facts, move = OLD, healthy(), MOVE
    match obstacle:
        case "version":
            state = replace(OLD, cluster_version=5)
        case "chosen meanwhile":
            state = changed(InstantLog(OLD), ("when_slow",))
        case "silent member":
            facts |= {"db3": "no answer"}
        case "need of the value":
            move = replace(MOVE, ranking=replace(SAFER, lacks=lambda _: "a faster disk"))
    assert bool(why_not_now(move, state, {}, build_status(members=OLD.members, answers=facts))) == bool(obstacle)
