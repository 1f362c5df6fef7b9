"""A trial restore gets the comparison of its member, also if that member has missed a round (rule R19)."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

from raftctl.backoff import Backoff
from raftctl.cluster.comparisons import Round
from raftctl.controller.watchers.binlogs.backups import BackupWatch
from raftctl.reports.backups import Lineage, Order, Question, Summary, Verified
from tests.support.builders.differences import compared
from tests.support.builders.member_facts import gtids
from tests.support.builders.planner_builders import a_state, applied

SUMMARY = Summary(archived=gtids(0), complete_to=0.0, verified=Verified(question=Question(7, "db2", since=1.0)))
ORDER = Order(lineage=Lineage(cluster_id="one"), epoch=1, summary=SUMMARY, can_be_compared=True)
HOUR = 3600.0


class Asker(BackupWatch):
    """The watcher of db2. `asked`: when it has asked for a round."""

    def __init__(self) -> None:
        self.now, self.asked, self.comparing = 0.0, [], SimpleNamespace(round_began_ms=0)
        self.log = SimpleNamespace(state=a_state(), applied_index=1)
        self._context = SimpleNamespace(me="db2", log=self.log, clock=lambda: self.now, ask_leader=self._propose)
        self._mysqld = SimpleNamespace(watcher=lambda _: self.comparing)
        self._question, self._answered, self._asking = (0, 0, 0), 0, Backoff(HOUR, 24 * HOUR)

    async def _propose(self, _request):
        self.asked.append(self.now)
        return SimpleNamespace(applied=True, index=1)

    def look(self, at: float, **ended) -> None:
        """`ended`: the fields of a round that has just ended."""
        if ended:
            self.log.state = applied(self.log.state, compared(self.log.state, round=Round(**ended)))
        self.now = at
        for _ in range(2):
            asyncio.run(self._have_compared(ORDER))


def test_it_asks_again_after_each_missed_round_with_a_growing_pause() -> None:
    asker = Asker()
    asker.look(0)
    asker.look(10, began_ms=2000, missed=("db2",))
    asker.look(20, began_ms=3000, missed=("db2",))
    asker.look(2 * HOUR)
    assert (asker.asked, asker._answered) == ([0, 10, 2 * HOUR], 0)


def test_a_missed_round_that_was_under_way_is_no_answer() -> None:
    asker = Asker()
    asker.comparing.round_began_ms = 2000
    asker.look(0)
    asker.look(10, began_ms=2000, missed=("db2",))
    assert asker.asked == [10]


def test_a_round_with_the_member_is_the_answer_even_if_it_has_a_gap() -> None:
    asker = Asker()
    asker.look(0)
    asker.look(2 * HOUR, began_ms=2000, gap_count=1, missed=("db3",))
    assert (asker.asked, asker._answered) == ([0], 7)
