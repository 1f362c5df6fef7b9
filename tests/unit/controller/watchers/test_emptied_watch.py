"""A member that cannot fetch its tables outside InnoDB says so, and harms nobody meanwhile."""

from __future__ import annotations

import contextlib
from types import SimpleNamespace
from unittest import mock

import pytest

from raftctl.cluster.state import CLUSTER_VERSION
from raftctl.controller.watchers.data.emptied import FILE, PATIENCE_SECONDS, RETRY_SECONDS, EmptiedWatch, Record
from raftctl.errors import MySQLError
from raftctl.mysql.other_engines import recipient
from raftctl.mysql.other_engines.recipient import Behind, Emptied
from raftctl.reports.facts import Fitness, Shared
from raftctl.reports.table_files import Table
from tests.support.builders.planner_builders import a_state
from tests.support.builders.watched_mysqld import a_mysqld

LONG = PATIENCE_SECONDS + 1
DELAY = 3600


class Fetcher:
    def __init__(self, directory):
        FILE.save(directory, Record(Emptied("monday", (Table("t", "t", "MYISAM", 1),))))
        self.now = 0.0
        self.primary = SimpleNamespace(knows_version=CLUSTER_VERSION, fitness=Fitness(shared=Shared("8.4.2", ())))
        self.mysql = SimpleNamespace(incomplete=False, lag_seconds=None)
        self.by_hand = SimpleNamespace(delay_seconds=0)
        context = mock.Mock(me="db2", directory=directory, clock=lambda: self.now)
        context.log.state, context.reports = a_state(), lambda: {"db1": self.primary}
        mysqld = a_mysqld(context, SimpleNamespace(mysql=self.mysql))
        mysqld.files, mysqld.last_probe = None, SimpleNamespace(observation=SimpleNamespace(by_hand=self.by_hand))
        self.watch = EmptiedWatch(context, mysqld)
        self.watch.pause_seconds = RETRY_SECONDS
        self.watch._set_delay = lambda seconds: setattr(self.by_hand, "delay_seconds", seconds)

    async def attempt(self, error=None, *, after=0.0, lag=None):
        self.now += after
        self.mysql.lag_seconds = lag
        self.watch._carry = mock.Mock(side_effect=error or (lambda emptied, _: recipient.what_is_left(emptied, (), 0)))
        with contextlib.suppress(MySQLError):
            await self.watch.check()


@pytest.fixture
def fetcher(tmp_path):
    return Fetcher(tmp_path)


@pytest.mark.parametrize(
    ("lags", "is_obstacle"),
    [((30, 30, 30), True), ((30, 40, 31), True), ((None, None, None), True), ((900, 600, 300), False)],
)
async def test_a_lag_is_an_obstacle_unless_it_falls(fetcher, lags, is_obstacle):
    for lag in lags:
        await fetcher.attempt(Behind("lags"), after=LONG / 2, lag=lag)
    assert bool(fetcher.watch.obstacle) == is_obstacle
    await fetcher.attempt()
    assert (fetcher.watch.lacking, fetcher.watch.obstacle) == ((), "")


async def test_each_lock_in_vain_doubles_the_pause(fetcher):
    pauses = []
    for error in (Behind, recipient.BehindUnderLock, Behind, recipient.BehindUnderLock):
        await fetcher.attempt(error("lags"))
        pauses.append(fetcher.watch.pause_seconds / RETRY_SECONDS)
    assert pauses == [1, 2, 2, 4]


async def lift_delay(fetcher):
    fetcher.by_hand.delay_seconds = DELAY
    await fetcher.attempt()
    assert (fetcher.by_hand.delay_seconds, fetcher.watch.lifted_delay) == (0, DELAY)


@pytest.mark.parametrize("error", [MySQLError("broken"), recipient.BehindUnderLock("lags")])
async def test_the_delay_returns_while_fetching_fails(fetcher, error):
    await lift_delay(fetcher)
    for after in (0, LONG, 0, 0, DELAY - 1):
        await fetcher.attempt(error, after=after)
    assert (fetcher.by_hand.delay_seconds, fetcher.watch.lifted_delay, bool(fetcher.watch.obstacle)) == (DELAY, 0, True)
    await fetcher.attempt(after=1)
    assert fetcher.by_hand.delay_seconds == 0
    await fetcher.attempt()
    assert (fetcher.by_hand.delay_seconds, fetcher.watch.lacking) == (DELAY, ())


async def test_the_delay_stays_lifted_for_a_long_catch_up(fetcher):
    await lift_delay(fetcher)
    for error in (Behind("lags"), Behind("lags"), Behind("lags"), MySQLError("busy")):
        await fetcher.attempt(error, after=LONG)
    await fetcher.attempt()
    assert (fetcher.by_hand.delay_seconds, fetcher.watch.lacking) == (DELAY, ())


async def test_the_delay_returns_under_a_primary_that_cannot_send_the_tables(fetcher):
    await lift_delay(fetcher)
    fetcher.primary.knows_version -= 1
    for _ in range(2):
        await fetcher.attempt()
        assert fetcher.by_hand.delay_seconds == DELAY
