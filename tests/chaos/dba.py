"""The DBA of a run: begins and ends habits as the schedule says, and counts what took effect."""

from __future__ import annotations

import dataclasses
import time
from collections import Counter
from collections.abc import Collection, Iterable
from typing import Final

from raftctl.errors import RaftctlError
from tests.chaos.habits import STEPS, Began, Desk, Steps
from tests.chaos.journal import NOTICED_SECONDS, Journal
from tests.chaos.schedule import NEED_CALM, OUTSIDERS, Act, Habit

STATUS_SECONDS: Final = 3.0


@dataclasses.dataclass
class _Open:
    """A habit that has begun. `rounds`: how many more it lasts. `waits_for`: what keeps it from ending."""

    habit: Habit
    steps: Steps
    began: Began
    rounds: int
    waits_for: str | None = None


class Dba:
    """`tried` and `effects` count by habit."""

    def __init__(self, desk: Desk, journal: Journal) -> None:
        self._desk = desk
        self._journal = journal
        self._open: list[_Open] = []
        self.tried: Counter[str] = Counter()
        self.effects: Counter[str] = Counter()

    def begin(self, acts: Iterable[Act]) -> None:
        """Returns when a fault may follow."""
        calm_until = 0.0
        for act in acts:
            if self._begin(act) and act.habit in NEED_CALM:
                calm_until = time.monotonic() + NOTICED_SECONDS
        time.sleep(max(0.0, calm_until - time.monotonic()))

    def _begin(self, act: Act) -> bool:
        self._end_now(OUTSIDERS if act.habit in OUTSIDERS else ())  # there is one server for both
        if any(one.habit is act.habit for one in self._open):
            return False
        self.tried[act.habit.value] += 1
        steps = STEPS[act.habit](self._desk, self._desk.stage.cluster.status(STATUS_SECONDS), act.draw)
        try:
            began = next(steps)
        except RaftctlError as error:
            self._note(f"{act.habit} not done", "", str(error))
            return False
        assert isinstance(began, Began)
        self._note(act.habit.value, began.whom, began.detail)
        self._open.append(_Open(act.habit, steps, began, act.rounds))
        self.effects[act.habit.value] += began.took_effect is True
        return True

    def _end_now(self, habits: Collection[Habit]) -> None:
        for one in [one for one in self._open if one.habit in habits]:
            one.rounds = 0
            self._step(one)

    def end_round(self) -> None:
        """Begin to end the habits whose time is over."""
        for one in self._open:
            one.rounds -= 1
            one.waits_for = None  # so that each attempt is in the journal: a trial may follow
        self._tidy_up()

    def end_all(self) -> str:
        """End every habit. Returns what is left to do, or "". Repeat it until it returns ""."""
        for one in self._open:
            one.rounds = 0
        self._tidy_up()
        return "; ".join(f"the DBA cannot end {one.habit} on {one.began.whom}: {one.waits_for}" for one in self._open)

    def _tidy_up(self) -> None:
        for one in [one for one in self._open if one.rounds <= 0]:
            self._step(one)

    def _step(self, one: _Open) -> None:
        waits_for = str(next(one.steps, ""))
        if not waits_for:
            self._open.remove(one)
            if callable(one.began.took_effect):
                self.effects[one.habit.value] += one.began.took_effect()
            self._note(f"{one.habit} ended", one.began.whom)
        elif waits_for != one.waits_for:
            self._note(f"{one.habit} is ending", one.began.whom, waits_for)
        one.waits_for = waits_for

    def _note(self, what: str, whom: str, detail: str = "") -> None:
        self._journal.note(what, whom, detail, by="DBA", unsettles=NOTICED_SECONDS)

    def acknowledges_for(self, member: str) -> bool:
        """Whether the outside replica was told to acknowledge the writes of `member`. Any thread may ask."""
        return any(one.habit is Habit.ACKING_OUTSIDER and one.began.whom == member for one in tuple(self._open))
