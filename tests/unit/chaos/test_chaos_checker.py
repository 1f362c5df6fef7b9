"""The checker finds each broken rule, and accepts valid histories."""

from __future__ import annotations

import itertools

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.chaos.checker import (
    ENABLED_EVENT,
    TRIES_ENOUGH,
    Counts,
    Final,
    Lapse,
    PrimaryPeriod,
    Sighting,
    Ticks,
    check_bank,
    check_effort,
    check_events,
    check_primary_periods,
    check_register,
    check_rows,
    check_sighting,
    check_tables,
    count,
    excuse,
)
from tests.chaos.journal import Operation, Outcome, Work

replace = msgspec.structs.replace


def op(
    *,
    number: int,
    began: float = 0.0,
    ended: float = 1.0,
    work: Work = Work.APPEND,
    outcome: Outcome = Outcome.OK,
    member: str = "db1",
    saw: int = 0,
) -> Operation:
    return Operation(
        client="c", work=work, member=member, began=began, ended=ended, outcome=outcome, number=number, saw=saw
    )


def change(number: int, saw: int, began: float, ended: float, outcome: Outcome = Outcome.OK) -> Operation:
    return op(number=number, saw=saw, began=began, ended=ended, outcome=outcome, work=Work.CHANGE)


# --- rows -----------------------------------------------------------------------------------------------


def rows(operations: list[Operation], present: list[int]) -> tuple[list[str], Counts]:
    counts = count(operations)
    return check_rows(operations, Work.APPEND, present, counts), counts


def test_acknowledged_rows_that_are_there_once_are_fine() -> None:
    found, counts = rows([op(number=1), op(number=2, outcome=Outcome.FAILED)], [1])
    assert (found, counts.acknowledged, counts.failed) == ([], 1, 1)


def test_a_missing_acknowledged_row_is_lost() -> None:
    found, counts = rows([op(number=1)], [])
    assert (len(found), counts.lost) == (1, 1)


def test_a_row_that_is_there_twice_is_a_duplicate() -> None:
    found, counts = rows([op(number=1)], [1, 1])
    assert (len(found), counts.duplicates) == (1, 1)


def test_a_refused_row_must_not_be_there_and_an_unsure_one_may() -> None:
    assert len(rows([op(number=1, outcome=Outcome.FAILED)], [1])[0]) == 1
    for present in ([], [1]):
        found, counts = rows([op(number=1, outcome=Outcome.UNKNOWN)], present)
        assert (found, counts.surprising) == ([], len(present))


def test_a_row_that_nobody_wrote_is_found() -> None:
    assert len(rows([], [7])[0]) == 1


LAPSE = Lapse(member="db1", since=10, until=11)


@pytest.mark.parametrize(
    ("sent", "lost"),
    [
        (op(number=1, began=10.2, ended=10.3), False),
        (op(number=1, began=9, ended=10.1), False),
        (op(number=1, began=10.9, ended=13), False),
        (op(number=1, began=9, ended=9.9), True),
        (op(number=1, began=11.1, ended=12), True),
        (op(number=1, began=10.2, ended=10.3, member="db2"), True),
    ],
    ids=["in it", "answered in it", "sent in it", "before", "after", "at another member"],
)
def test_only_acknowledgements_of_a_lapse_promise_nothing(sent: Operation, lost: bool) -> None:
    found, counts = rows(excuse([sent], [LAPSE]), [])
    assert (len(found), counts.lost, counts.forgiven) == (lost, lost, not lost)
    assert (counts.acknowledged, counts.unpromised) == (lost, not lost)
    counts = Counts()
    assert len(check_register(excuse([replace(sent, work=Work.CHANGE)], [LAPSE]), 0, counts)) == lost
    assert counts.forgiven == (not lost)


def test_an_unpromised_row_that_is_there_is_there_once() -> None:
    unpromised = excuse([op(number=1, began=10.2, ended=10.3)], [LAPSE])
    assert rows(unpromised, [1])[0] == []
    assert len(rows(unpromised, [1, 1])[0]) == 1


# --- bank -----------------------------------------------------------------------------------------------


def bank(*, balances: dict[int, int], seen: int = 20) -> list[str]:
    final = Final(appended=[], ledger=[(1, 0, 1, 3)], balances=balances, registers={})
    return check_bank([op(number=1, work=Work.TOTAL, saw=seen)], final, balance=10)


def test_the_bank_balances() -> None:
    assert bank(balances={0: 7, 1: 13}) == []


def test_a_torn_transfer_is_found() -> None:
    assert len(bank(balances={0: 7, 1: 10})) == 1
    assert len(bank(balances={0: 7, 1: 13}, seen=17)) == 1


# --- registers ------------------------------------------------------------------------------------------


def test_changes_one_after_the_other_are_a_chain() -> None:
    assert check_register([change(1, 0, 0, 1), change(2, 1, 2, 3)], 2, Counts()) == []


def test_a_change_that_read_an_older_value_lost_the_one_between() -> None:
    counts = Counts()
    found = check_register([change(1, 0, 0, 1), change(2, 0, 2, 3)], 2, counts)
    assert (len(found), counts.lost) == (1, 1)


def test_an_order_against_real_time_is_found() -> None:
    assert len(check_register([change(1, 2, 0, 1), change(2, 0, 2, 3)], 1, Counts())) == 1


def test_an_unsure_change_may_take_effect_at_any_later_time() -> None:
    unsure = change(1, 2, 0, 1, Outcome.UNKNOWN)
    assert check_register([unsure, change(2, 0, 2, 3)], 1, Counts()) == []


@given(
    st.lists(
        st.tuples(st.integers(0, 4), st.integers(0, 6), st.integers(0, 3), st.sampled_from(list(Outcome))), max_size=4
    ),
    st.integers(0, 4),
)
def test_agrees_with_trying_every_order(drawn: list[tuple[int, int, int, Outcome]], final: int) -> None:
    changes = [
        change(number, saw, began, began + took, outcome)
        for number, (saw, began, took, outcome) in enumerate(drawn, start=1)
        if saw != number
    ]
    assert (check_register(changes, final, Counts()) == []) == linearizable(changes, final)


def linearizable(changes: list[Operation], final: int) -> bool:
    """Check linearizability by its definition.

    Some order of all acknowledged and some unclear changes explains every read value and the final one. In it, no
    change comes after one that started after its end."""
    acknowledged = [c for c in changes if c.outcome is Outcome.OK]
    unsure = [c for c in changes if c.outcome in (Outcome.UNKNOWN, Outcome.UNPROMISED)]
    for size in range(len(unsure) + 1):
        for some in itertools.combinations(unsure, size):
            if any(_explains(order, final) for order in itertools.permutations([*acknowledged, *some])):
                return True
    return False


def _explains(order: tuple[Operation, ...], final: int) -> bool:
    value = 0
    for place, step in enumerate(order):
        if step.saw != value:
            return False
        value = step.number
        if step.outcome is Outcome.OK and any(step.ended < earlier.began for earlier in order[:place]):
            return False
    return value == final


# --- periods ---------------------------------------------------------------------------------------------

REIGNS = [
    PrimaryPeriod(epoch=1, member="db1", since=0),
    PrimaryPeriod(epoch=2, member="db2", since=10),
    PrimaryPeriod(epoch=3, member="db1", since=20),
]


def test_acknowledgements_in_the_order_of_the_reigns_are_fine() -> None:
    history = [
        op(number=1, began=1, ended=2),
        op(number=2, began=9, ended=12, member="db2"),
        op(number=3, began=8, ended=13),  # sent before the change of primary; the answer came late
        op(number=4, began=21, ended=22),
    ]
    assert check_primary_periods(history, REIGNS) == []


def test_the_old_primary_acknowledges_beside_the_new_one() -> None:
    history = [
        op(number=1, began=11, ended=12, member="db2"),
        op(number=2, began=13, ended=14, member="db1"),
    ]
    assert len(check_primary_periods(history, REIGNS)) == 1


def test_two_members_take_turns_in_one_reign() -> None:
    history = [
        op(number=1, began=21, ended=22, member="db1"),
        op(number=2, began=23, ended=24, member="db2"),
    ]
    assert len(check_primary_periods(history, REIGNS)) == 1


def test_a_member_that_never_was_primary_acknowledges() -> None:
    assert len(check_primary_periods([op(number=1, member="db3")], REIGNS)) == 1


# --- members, events and the run's own effort -----------------------------------------------------------


@pytest.mark.parametrize(
    ("absent", "found"),
    [
        (op(number=2), 1),
        (op(number=2, work=Work.TRANSFER), 1),
        (op(number=2, ended=6.0), 0),
        (op(number=2, outcome=Outcome.UNKNOWN), 0),
        (op(number=2, outcome=Outcome.UNPROMISED), 0),
    ],
)
def test_a_member_must_have_what_was_acknowledged_before(absent: Operation, found: int) -> None:
    assert len(check_sighting(Sighting(member="db2", since=5.0, numbers=[1]), [op(number=1), absent])) == found


def test_an_acknowledged_xa_prepare_must_end_as_a_row() -> None:
    counts = Counts()
    assert len(check_rows([op(number=1, work=Work.PREPARE)], Work.PREPARE, [], counts)) == counts.lost == 1


@pytest.mark.parametrize(
    ("tables", "found"),
    [
        ({"t": [(2, "b"), (1, "a")]}, 0),
        ({"t": [(1, "a")]}, 1),
        ({"t": [(1, "a"), (2, "c")]}, 1),
        ({"t": [(1, "a"), (2, "b"), (2, "b")]}, 1),
        ({}, 1),
        ({"t": [(1, "a"), (2, "b")], "u": []}, 1),
    ],
)
def test_every_member_has_the_rows_of_the_primary(tables: dict[str, list[tuple[int, str]]], found: int) -> None:
    same = {"t": [(1, "a"), (2, "b")]}
    assert len(check_tables({"db1": same, "db2": same, "db3": tables}, "db1")) == found


@pytest.mark.parametrize(
    ("primary", "replica", "found"),
    [([ENABLED_EVENT], [], 0), ([], [], 1), ([ENABLED_EVENT], [ENABLED_EVENT], 1), ([ENABLED_EVENT, "retired"], [], 1)],
)
def test_only_the_enabled_event_runs_and_only_on_the_primary(
    primary: list[str], replica: list[str], found: int
) -> None:
    assert len(check_events(Ticks(at=0.0, primary="db1", ran={"db1": primary, "db2": replica}))) == found


def test_a_run_cannot_pass_by_doing_nothing() -> None:
    assert check_effort({"xa": TRIES_ENOUGH, "delay": 1}, {"xa": 1}, required=["xa"]) == []
    assert len(check_effort({"xa": TRIES_ENOUGH}, {"xa": 0}, required=[])) == 1
    assert len(check_effort({}, {}, required=["claims"])) == 1
