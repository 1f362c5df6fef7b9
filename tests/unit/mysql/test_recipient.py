"""How long a replica that lags may take to reach the donor's lock."""

from __future__ import annotations

from itertools import pairwise
from unittest import mock

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.other_engines import recipient
from raftctl.mysql.other_engines.tables import IDLE_SECONDS
from raftctl.reports.table_files import Answer, File, Lock, Read, Unlock


class Pair:
    """The replica needs `lag` seconds for what the donor has, and `locked_lag` under the lock. Only waits take time."""

    def __init__(self, lag, locked_lag):
        self.lag, self.locked_lag = lag, locked_lag
        self.now = self.applied_at = 0.0
        self.asked = []

    def ask(self, question):
        self.asked.append((type(question), self.now))
        if not isinstance(question, Read):
            self.applied_at = self.now + (self.locked_lag if isinstance(question, Lock) else self.lag)
        return Answer(files=(File("t/t.MYD", 1, ""),))

    def wait(self, _sql, arguments):
        self.now = min(self.now + arguments[1], self.applied_at)
        return self.now < self.applied_at

    def carry(self):
        conn = mock.MagicMock(scalar=self.wait)
        conn.__enter__.return_value = conn
        return recipient.carry(recipient.Emptied(), mock.Mock(), lambda: conn, ask=self.ask, ask_slowly=self.ask)

    def times_under_lock(self):
        kinds = [kind for kind, _ in self.asked]
        assert kinds[-1] is Unlock
        return [at for _, at in self.asked[kinds.index(Lock) :]]


@pytest.fixture(autouse=True)
def no_other_sql(monkeypatch):
    monkeypatch.setattr(recipient, "tables", mock.MagicMock())
    monkeypatch.setattr(recipient, "_purge_logs", mock.Mock())
    monkeypatch.setattr(recipient, "variables", mock.Mock(gtid_executed=lambda _: GTIDSet(), read=lambda *_: ""))


@pytest.mark.parametrize(("lag", "locked_lag"), [(0, 2), (1.5, 3), (10, 20)])
def test_a_steady_lag_gets_its_tables_and_keeps_the_lock_alive(lag, locked_lag):
    pair = Pair(lag, locked_lag)
    assert pair.carry().tables == ()
    times = pair.times_under_lock()
    assert max(after - before for before, after in pairwise(times)) < IDLE_SECONDS / 2


def test_a_replica_that_is_far_behind_takes_no_lock():
    pair = Pair(11, 0)
    with pytest.raises(recipient.Behind) as failed:
        pair.carry()
    assert (failed.type, Lock in dict(pair.asked)) == (recipient.Behind, False)


@pytest.mark.parametrize(("lag", "seconds"), [(0, 2), (4, 8)])
def test_writers_wait_for_twice_the_measured_lag_at_most(lag, seconds):
    pair = Pair(lag, 100)
    with pytest.raises(recipient.BehindUnderLock):
        pair.carry()
    times = pair.times_under_lock()
    assert times[-1] - times[0] == seconds
