"""A false claim of `status` is found, and only a claim that the run has really tested is counted."""

from __future__ import annotations

import msgspec
import pytest

from tests.chaos.checker import Sighting
from tests.chaos.claims import Claim, Destroyed, Judged, Trial, check_claims, check_destroyed
from tests.chaos.journal import HEALED, Happened, Operation, Outcome, Work

replace = msgspec.structs.replace

CLAIM = Claim(at=10.0, health="ok", failures_tolerated=1, at_risk=0)
TRIAL = Trial(
    claim=CLAIM,
    fault="isolate",
    victim="db1",
    failed_at=11.0,
    counts_from=16.0,
    until=100.0,
    cut_off=True,
    timed_out=True,
)
FAILURE = Happened(at=11.0, what="isolate", unsettles=8.0)
BEFORE = Operation(client="c", work=Work.APPEND, member="db1", began=5.0, ended=6.0, outcome=Outcome.OK, number=1)
AFTER = replace(BEFORE, member="db2", began=20.0, ended=21.0, number=2)


def judge(trial: Trial, *operations: Operation, deed: Happened = FAILURE) -> tuple[int, Judged]:
    judged = Judged()
    return len(check_claims([trial], operations, [FAILURE, deed], judged)), judged


def test_true_claims_pass_and_are_counted() -> None:
    trial = replace(TRIAL, timed_out=False, sighting=Sighting(member="db2", since=10.0, numbers=[1]))
    assert judge(trial, BEFORE, AFTER) == (0, Judged(trials=1, tolerated=1, nothing_at_risk=1))


def test_after_a_blackout_a_cluster_may_wait_only_with_memory_and_if_it_says_so() -> None:
    waited = replace(TRIAL, fault="blackout", timed_out=False, waited=True)
    assert judge(replace(waited, may_wait=True), BEFORE) == (0, Judged(trials=1, waited=1))
    assert judge(waited, BEFORE) == (1, Judged(trials=1, waited=1))
    assert judge(replace(TRIAL, fault="blackout", may_wait=True), BEFORE) == (1, Judged(trials=1, tolerated=1))


def test_after_a_destroyed_disk_writes_must_resume_with_every_acknowledged_one() -> None:
    def judge_disk(numbers: list[int] | None) -> tuple[int, Judged]:
        sighting = None if numbers is None else Sighting(member="db2", since=10.0, numbers=numbers)
        disk, judged = Destroyed(fault="destroy", victim="db1", failed_at=9.0, sighting=sighting), Judged()
        return len(check_destroyed([disk], [BEFORE], judged)), judged

    assert judge_disk([BEFORE.number]) == (0, Judged(destroyed=1))
    assert judge_disk([]) == (1, Judged(destroyed=1, lost_writes=1))
    assert judge_disk(None) == (1, Judged(destroyed=1, stayed_closed=1))


def test_a_cluster_that_may_wait_and_goes_on_must_have_every_write() -> None:
    trial = replace(TRIAL, may_wait=True, timed_out=False, sighting=Sighting(member="db2", since=10.0, numbers=[]))
    assert judge(trial, BEFORE, AFTER) == (1, Judged(trials=1, tolerated=1, nothing_at_risk=1))


@pytest.mark.parametrize(
    "change",
    [
        {"began": 12.0},  # under the old lease
        {"ended": 101.0},  # the member was back
        {"member": "db1"},
        {"outcome": Outcome.UNKNOWN},
        {"work": Work.TOTAL},
    ],
)
def test_writes_must_resume_without_the_member(change: dict[str, object]) -> None:
    assert judge(TRIAL, BEFORE, replace(AFTER, **change)) == (1, Judged(trials=1, tolerated=1))


def test_a_member_that_lost_only_its_controller_may_go_on() -> None:
    assert judge(replace(TRIAL, cut_off=False), replace(AFTER, member="db1")) == (0, Judged(trials=1, tolerated=1))


@pytest.mark.parametrize(
    ("health", "is_redundant", "false"), [("ok", True, 1), ("ok", False, 0), ("degraded", True, 0)]
)
def test_health_is_a_claim_too(health: str, is_redundant: bool, false: int) -> None:
    claim = replace(CLAIM, health=health, is_redundant=is_redundant, failures_tolerated=0)
    assert judge(replace(TRIAL, claim=claim)) == (false, Judged(trials=1, tolerated=false))


@pytest.mark.parametrize(("at_risk", "false"), [(0, 1), (3, 0), (None, 0)])
def test_a_missing_write_refutes_that_nothing_was_at_risk(at_risk: int | None, false: int) -> None:
    sighting = Sighting(member="db2", since=10.0, numbers=[2])
    trial = replace(TRIAL, claim=replace(CLAIM, at_risk=at_risk), sighting=sighting)
    assert judge(trial, BEFORE, AFTER) == (false, Judged(trials=1, tolerated=1, nothing_at_risk=false))


def test_a_trial_that_the_end_of_the_run_cuts_short_is_not_judged() -> None:
    assert judge(replace(TRIAL, timed_out=False)) == (0, Judged(trials=1))


@pytest.mark.parametrize(
    ("at", "unsettles", "disturbs"),
    [
        (7.0, 2.5, False),
        (8.0, 2.5, True),
        (10.5, 2.5, True),
        (50.0, 2.5, True),
        (50.0, 0.0, False),
        (101.0, 2.5, False),
    ],
)
def test_a_claim_is_judged_only_if_nothing_else_happened(at: float, unsettles: float, disturbs: bool) -> None:
    expected = (0, Judged(trials=1, disturbed=1)) if disturbs else (1, Judged(trials=1, tolerated=1))
    assert judge(TRIAL, deed=Happened(at=at, what="filter", unsettles=unsettles)) == expected


ZONE_CLAIM = Claim(at=10.0, health="degraded", failures_tolerated=0, at_risk=None, can_be_lost=True)
ZONE_TRIAL = replace(TRIAL, claim=ZONE_CLAIM, victim="a", zone_members=("db1", "db3"), cut_off=False)


def test_a_true_claim_about_a_zone_is_counted() -> None:
    trial = replace(ZONE_TRIAL, claim=replace(ZONE_CLAIM, is_fresh=True), timed_out=False)
    assert judge(trial, BEFORE, AFTER) == (0, Judged(trials=1, zones=1, fresh_zones=1))


@pytest.mark.parametrize("change", [{"member": "db3"}, {"ended": 101.0}, {"outcome": Outcome.UNKNOWN}])
def test_writes_must_go_on_outside_a_zone_while_it_is_lost(change: dict[str, object]) -> None:
    assert judge(ZONE_TRIAL, BEFORE, replace(AFTER, **change)) == (1, Judged(trials=1, zones=1))


def test_no_acknowledged_write_may_be_lost_with_a_zone() -> None:
    trial = replace(ZONE_TRIAL, sighting=Sighting(member="db2", since=16.0, numbers=[2]))
    assert judge(trial, BEFORE, AFTER) == (1, Judged(trials=1, zones=1))


def test_what_status_says_of_one_member_is_no_claim_about_a_zone() -> None:
    trial = replace(ZONE_TRIAL, claim=replace(CLAIM, can_be_lost=False))
    assert judge(trial, BEFORE) == (0, Judged(trials=1, unclaimed_zones=1))


def test_a_recovery_does_not_excuse_a_false_claim_about_a_zone() -> None:
    healed = Happened(at=9.9, what=HEALED, unsettles=2.5)
    assert judge(ZONE_TRIAL, deed=healed) == (1, Judged(trials=1, zones=1))
    assert judge(ZONE_TRIAL, deed=replace(healed, what="kill host")) == (0, Judged(trials=1, disturbed=1))
