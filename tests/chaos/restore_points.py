"""Which rows a restore to some point of a run must have. Pure functions, which know nothing of the archive.

The final rows say which writes the cluster has kept, and the clients' journals say when each was committed."""

from __future__ import annotations

import bisect
import math
import random
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from tests.chaos import checker
from tests.chaos.clients import BALANCE
from tests.chaos.journal import Operation, Outcome, Work

LATE_SECONDS: Final = 5.0  # after writes have resumed, until one that got no answer is committed or never will be
NEAR_SECONDS: Final = 5.0  # how far a point may move to a moment with fewer writes under way


class Point(NamedTuple):
    """A time, or the moment before the commit of the write `before`, which lies between `first` and `last`."""

    first: float
    last: float
    before: Operation | None = None

    def __str__(self) -> str:
        return f"the restore to {f'before {self.before.gtid} ' if self.before else ''}@{self.first:.3f}"


class Oracle:
    def __init__(self, operations: Sequence[Operation], final: checker.Final) -> None:
        self._final = final
        self._writes = {op.number: op for op in operations if op.work is not Work.TOTAL}
        self._kept = [self._writes[number] for number in self._numbers(final) if number in self._writes]
        answered = sorted((op.began, op.ended) for op in self._kept if op.outcome is not Outcome.UNKNOWN)
        answered.append((math.inf, math.inf))

        def committed_by(op: Operation) -> float:
            if op.outcome is not Outcome.UNKNOWN:
                return op.ended
            return answered[bisect.bisect(answered, (op.ended,))][1] + LATE_SECONDS

        self._committed_by = {op.number: committed_by(op) for op in self._kept}
        self._starts, self._ends = sorted(op.began for op in self._kept), sorted(self._committed_by.values())

    def _numbers(self, data: checker.Final) -> Counter[int]:
        """Return the writes that have made these data. A register's value stands for all that led to it."""
        found = Counter([*data.appended, *data.prepared, *(row[0] for row in data.ledger)])
        for value in data.registers.values():
            while value and value not in found:
                found[value] += 1
                value = self._writes[value].saw if value in self._writes else 0
        return found

    def undecided(self, point: Point) -> int:
        """Return how many kept writes were under way. Only these may be present or absent."""
        begun, ended = bisect.bisect_right(self._starts, point.last), bisect.bisect_left(self._ends, point.first)
        return begun - ended - bool(point.before)

    def draw(self, choose: random.Random, count: int, *, since: float, until: float) -> list[Point]:
        """Return a point in each of `count` equal parts of that time. Every second is a GTID, if one is known."""
        times = [Point(at + 1e-4, at + 1e-4) for at in self._ends]
        marks = [Point(op.began, op.ended, op) for op in self._kept if op.gtid and op.began >= since]
        points = []
        for number in range(count):
            at = since + (until - since) * (number + choose.random()) / count
            others = marks if number % 2 and marks else times
            drawn = min(marks, key=lambda one: abs(one.first - at)) if others is marks else Point(at, at)
            near = (one for one in others if drawn.first < one.first <= min(drawn.first + NEAR_SECONDS, until))
            points.append(min([drawn, *near], key=self.undecided))
            marks = [one for one in marks if one not in points]
        return points

    def check(self, point: Point, restored: checker.Final) -> list[str]:
        present = self._numbers(restored)
        later = (op.number for op in self._kept if op.began > point.last or op == point.before)
        wrong = {
            "lacks": [n for n, time in self._committed_by.items() if time < point.first and n not in present],
            "has from later": [number for number in later if number in present],
            "has, though the cluster has not kept them,": [n for n in present if n not in self._committed_by],
            "has twice": [number for number, times in present.items() if times > 1],
            "has other values for": [
                row[0] for row in set(restored.ledger) - set(self._final.ledger) if row[0] in self._committed_by
            ],
        }
        found = [
            f"{what} {len(numbers)} writes, such as {self._writes.get(numbers[0], numbers[0])}"
            for what, numbers in wrong.items()
            if numbers
        ]
        return [f"{point}: {text}" for text in found + checker.check_bank((), restored, balance=BALANCE)]


def check_windows(windows: Iterable[tuple[float, float]], *, since: float, until: float) -> list[str]:
    """Every time can be restored. A run neither forces a membership nor purges binary logs, so no gap is excused."""
    found, reached = [], since
    for first, last in sorted([*windows, (until, math.inf)]):
        if first - reached > 0.001:  # two histories are listed a microsecond apart
            found.append(f"a gap: nothing from @{reached:.3f} to @{first:.3f} can be restored")
        reached = max(reached, last)
    return found
