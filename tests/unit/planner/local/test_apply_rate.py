"""The time that a backlog takes, from one probe every half second."""

from __future__ import annotations

import pytest

from raftctl.planner.local.apply_rate import ApplyRate
from tests.support.builders.member_facts import replica_mysqld


def measured(steps, *, left=1000, **seen):
    """`steps`: how many transactions were applied before each probe. `left` remain at each."""
    rate, executed, found = ApplyRate(), 1, []
    for number, step in enumerate(steps):
        executed += step
        mysql = replica_mysqld(name="db2", executed=executed, received=executed + left, **seen)
        rate.note(mysql.observation, number / 2)
        found.append(rate.backlog_seconds)
    return found


@pytest.mark.parametrize(
    ("steps", "seconds"),
    [
        pytest.param([50] * 2, None, id="too early"),
        pytest.param([50] * 3, 10, id="steady"),
        pytest.param([50] * 99 + [500] * 3, 1, id="ten times faster"),
        pytest.param([500] * 99 + [50] * 3, 10, id="ten times slower"),
        pytest.param([50] * 9 + [0] * 3, 10, id="a hiccup"),
        pytest.param([50] * 9 + [0] * 5, None, id="one long statement"),
        pytest.param([50] * 9 + [0] * 99 + [50] * 3, 10, id="after it"),
        pytest.param([1, 0, 0, 0, 0, 0] * 3, 3000, id="all transactions are long"),
        pytest.param([50] * 9 + [-100], None, id="it has gone backwards"),
    ],
)
def test_a_backlog_takes_as_long_as_the_latest_rate_says(steps, seconds):
    assert measured(steps)[-1] == seconds


def test_a_replica_that_keeps_up_has_no_work_although_each_probe_finds_a_backlog():
    assert set(measured([5] * 9, left=5)[1:]) == {0}


def test_a_stopped_applier_has_no_rate():
    assert set(measured([0] * 9, applier_running=False)) == {None}
