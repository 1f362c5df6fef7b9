"""The judge of a run's restores accepts the right rows, and notices each kind of wrong ones."""

from __future__ import annotations

import random

import pytest
from msgspec.structs import replace

from tests.chaos.checker import Final
from tests.chaos.journal import Operation, Outcome, Work
from tests.chaos.restore_points import Oracle, Point, check_windows


def write(number: int, work: Work = Work.APPEND, outcome: Outcome = Outcome.OK, **more) -> Operation:
    """It takes a second from the time `number` on."""
    times = {"began": number, "ended": number + 1}
    return Operation(client="c", work=work, member="db1", outcome=outcome, number=number, **times, **more)


MARK = write(70, gtid="u:7")
WRITES = [
    *(write(10), write(20, outcome=Outcome.UNKNOWN), write(30, outcome=Outcome.UNKNOWN), write(40, Work.TRANSFER)),
    *(write(50, Work.CHANGE), write(60, Work.PREPARE), MARK, write(80, Work.CHANGE, saw=50)),
]
EMPTY = Final([], [], {0: 1000, 1: 1000}, {0: 0})
AT_65 = Final([10, 20], [(40, 0, 1, 5)], {0: 995, 1: 1005}, {0: 50}, [60])
ORACLE = Oracle(WRITES, replace(AT_65, appended=[10, 20, 70], registers={0: 80}))


@pytest.mark.parametrize("point", [Point(65, 65), Point(70, 71, MARK)], ids=["time", "gtid"])
@pytest.mark.parametrize(
    "wrong",
    [
        *({"appended": rows} for rows in ([20], [10], [10, 20, 30], [10, 20, 70], [10, 10, 20], [10, 20, 99])),
        *({"registers": {0: value}} for value in (0, 80)),
        {"prepared": []},
        {"balances": EMPTY.balances},
        {"ledger": [(40, 0, 1, 0)], "balances": EMPTY.balances},
    ],
    ids=str,
)
def test_only_the_kept_writes_up_to_the_point_are_right(point: Point, wrong: dict) -> None:
    assert (ORACLE.check(point, AT_65), ORACLE.undecided(point)) == ([], 0)
    assert len(ORACLE.check(point, replace(AT_65, **wrong))) == 1


def test_a_write_without_an_answer_is_undecided_until_writes_resume() -> None:
    assert ORACLE.undecided(Point(35, 35)) == 1
    assert not any(ORACLE.check(Point(35, 35), replace(EMPTY, appended=rows)) for rows in ([10], [10, 20]))


def test_points_cover_the_run_and_avoid_writes_under_way() -> None:
    numbers = list(range(2, 1000, 2))
    oracle = Oracle([write(number, gtid=f"u:{number}") for number in numbers], replace(EMPTY, appended=numbers))
    points = oracle.draw(random.Random(1), 5, since=500, until=1000)
    assert [point.first // 100 for point in points] == [5, 6, 7, 8, 9]
    assert [bool(point.before) for point in points] == [False, True, False, True, False]
    assert not any(map(oracle.undecided, points))


@pytest.mark.parametrize(
    ("windows", "gaps"),
    [([(0, 5), (5.000002, 10), (20, 30)], 0), ([(0, 10), (2, 3)], 0), ([], 1), ([(2, 4), (5, 8)], 3)],
)
def test_every_time_outside_the_windows_is_a_gap(windows: list, gaps: int) -> None:
    assert len(check_windows(windows, since=1, until=9)) == gaps
