"""The schedule depends only on the seed, and includes every kind of fault and every habit."""

from __future__ import annotations

import itertools
from collections.abc import Collection

from raftctl.sandbox.cluster import Target
from tests.chaos.habits import STEPS
from tests.chaos.nemesis import DEEDS
from tests.chaos.schedule import ALL_THE_TIME, DESTRUCTIONS, NEED_CALM, ZONE_LOSSES, Habit, Kind, Round, Whom, schedule


def rounds(seed: int, count: int, habits: Collection[Habit] = tuple(Habit)) -> list[Round]:
    return list(itertools.islice(schedule(seed, habits=habits), count))


def test_a_seed_has_one_schedule() -> None:
    assert rounds(7, 20) == rounds(7, 20, tuple(reversed(Habit))) != rounds(8, 20)


def test_every_kind_of_fault_comes_and_is_carried_out() -> None:
    switches = ("power_cuts", "destroys", "flushers", "vip", "backups", "zones", "zone_durability", "production")
    plans = itertools.islice(schedule(1, **dict.fromkeys(switches, True)), 2000)
    assert {fault.kind for plan in plans for fault in plan.faults} == set(Kind) == set(DEEDS)


def test_power_cuts_only_add_rounds() -> None:
    plans = list(itertools.islice(schedule(1, habits=tuple(Habit), power_cuts=True), 100))
    others = [plan for plan in plans if plan.faults[0].kind not in (Kind.BLACKOUT, Kind.POWER_CYCLE)]
    assert 50 < len(others) < 90
    assert others == rounds(1, len(others))


def test_destructions_and_flushers_only_add_rounds() -> None:
    plans = list(itertools.islice(schedule(1, habits=tuple(Habit), destroys=True, flushers=True), 100))
    others = [plan for plan in plans if not plan.destroys and plan.faults[0].target is not Target.FLUSHER]
    assert others == rounds(1, len(others))
    destructions = [plan for plan in plans if plan.destroys]
    assert {plan.faults[-1].kind for plan in destructions[: len(DESTRUCTIONS)]} == set(DESTRUCTIONS)
    assert all(plan.from_health and plan.until_healthy for plan in destructions)
    of_flushers = {fault.kind for plan in plans for fault in plan.faults if fault.target is Target.FLUSHER}
    assert of_flushers == {Kind.KILL, Kind.FREEZE, Kind.STOP, Kind.KILL_ALL}


def test_production_shape_only_adds_rounds_and_cuts_no_power_unasked() -> None:
    plans = list(itertools.islice(schedule(1, habits=tuple(Habit), production=True), 100))
    others = [plan for plan in plans if not plan.from_health]
    assert others == rounds(1, len(others))
    added = {tuple(fault.kind for fault in plan.faults) for plan in plans if plan.from_health}
    assert added == {(Kind.ONE_BEHIND, Kind.KILL), (Kind.ALL_BEHIND, Kind.KILL)}


def test_zones_only_add_rounds() -> None:
    plans = list(itertools.islice(schedule(1, habits=tuple(Habit), zones=True), 300))
    others = [plan for plan in plans if not any(fault.kind in ZONE_LOSSES for fault in plan.faults)]
    assert len(others) > 40
    assert others == rounds(1, len(others))
    assert {plan.faults[-1].kind for plan in plans if plan.of_zone} == set(ZONE_LOSSES)
    assert not {fault.kind for plan in plans for fault in plan.faults} & {Kind.DURABILITY_OFF, Kind.DURABILITY_ON}


def test_backups_only_put_a_fault_before_those_of_a_round() -> None:
    plans = itertools.islice(schedule(1, habits=tuple(Habit), backups=True), 60)
    added = set()
    for plan, plain in zip(plans, rounds(1, 60), strict=True):
        assert [one.draw for one in plan.faults[-len(plain.faults) :]] == [one.draw for one in plain.faults]
        added |= {one.kind for one in plan.faults[: -len(plain.faults)]}
    assert added == {Kind.KILL_JOB, Kind.REPOSITORY_AWAY, Kind.REPOSITORY_HANGS}


def test_a_vip_only_adds_rounds_in_which_programs_stay_dead() -> None:
    plans = list(itertools.islice(schedule(1, habits=tuple(Habit), vip=True), 60))
    others = [plan for plan in plans if not plan.outlasts_leases]
    assert others == rounds(1, len(others))
    deaths = [fault for plan in plans if plan.outlasts_leases for fault in plan.faults]
    assert (deaths[0].kind, plans[0].outlasts_leases) == (Kind.KILL_ALL, True)
    assert not any(fault.restarts for fault in deaths)
    assert {(fault.kind, fault.target) for fault in deaths} == {
        (Kind.KILL_ALL, Target.CONTROLLER),
        (Kind.KILL, Target.CONTROLLER),
        (Kind.KILL, Target.WATCHDOG),
        (Kind.KILL_BOTH, Target.WATCHDOG),
    }


def test_every_habit_comes_soon_and_is_carried_out() -> None:
    assert {act.habit for plan in rounds(1, 30) for act in plan.acts} == set(Habit) - set(ALL_THE_TIME) == set(STEPS)


def test_only_chosen_habits_come_and_the_faults_stay() -> None:
    assert {act.habit for plan in rounds(1, 50, [Habit.XA, Habit.EVENT]) for act in plan.acts} == {Habit.XA}
    assert not any(plan.acts for plan in rounds(1, 50, ()))
    every, none = ([plan.faults for plan in rounds(1, 60, some) if not plan.is_trial] for some in (tuple(Habit), ()))
    assert every[:30] == none[:30]


def test_what_a_controller_must_see_first_never_begins_amid_faults() -> None:
    amid = {act.habit for plan in rounds(1, 400) for act in plan.acts if act.amid}
    assert amid == set(STEPS) - set(NEED_CALM)


def test_an_acknowledging_outsider_is_left_alone_with_the_primary() -> None:
    beside = [plan.faults[0] for plan in rounds(1, 100) for act in plan.acts if act.habit is Habit.ACKING_OUTSIDER]
    assert (Kind.ISOLATE, Whom.PRIMARY) in {(fault.kind, fault.whom) for fault in beside}
