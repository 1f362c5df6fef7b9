"""Failovers are found in the history, and their count never falls."""

from __future__ import annotations

import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.state import Engine, HistoryEntry
from raftctl.controller.api.metrics import FailoverCounter, Failovers
from raftctl.status.history import Failover, failovers_in
from tests.support.builders.member_facts import cluster_state


def history(*lines: str) -> list[HistoryEntry]:
    """A line is `AT_MS KIND EPOCH BEFORE>AFTER [MEMBER]`."""
    entries = []
    for index, line in enumerate(lines):
        at_ms, kind, epoch, change, *member = line.split()
        before, after = change.split(">")
        entries.append(HistoryEntry(index, int(at_ms), kind, int(epoch), "", "".join(member), "", before, after))
    return entries


BEGIN, PROMOTE = "1000 begin-failover 2 db1>", "1100 promote 2 >db2 db2"
AGAIN = (BEGIN, PROMOTE, "3000 begin-failover 3 db2>", "3100 promote 3 >db3 db3", "3500 opened 3 db3>db3 db3")


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ((BEGIN, PROMOTE), [Failover(1000, "db1")]),
        (
            (BEGIN, PROMOTE, "1250 opened 2 db2>db2 db2", "1900 complete-promotion 2 db2>db2"),
            [Failover(1000, "db1", 0.25, 2)],
        ),
        ((BEGIN, PROMOTE, "1250 first-write 2 db2>db2 db1"), [Failover(1000, "db1")]),
        ((BEGIN, PROMOTE, "900 complete-promotion 2 db2>db2"), [Failover(1000, "db1", None, 2)]),
        (AGAIN, [Failover(1000, "db1", 2.5, 3)]),
        (("900 stop-writes 2 db1>", PROMOTE, "1200 complete-promotion 2 db2>db2"), []),
        (("900 stop-writes 2 db1>", "1000 begin-failover 3 >"), [Failover(1000, "db1")]),
        (("1000 group-elected 2 db1>db2",), [Failover(1000, "db1", None, 2)]),
        (("900 begin-switchover 1 db1>", "1000 group-elected 2 >db2"), []),
        ((BEGIN, "1500 group-elected 3 >db2"), [Failover(1000, "db1", 0.5, 3)]),
    ],
    ids=[
        "under way",
        "ends when writes are accepted",
        "a late entry of the old primary",
        "clocks disagree",
        "begins again",
        "switchover",
        "during a switchover",
        "election in a group",
        "switchover in a group",
        "the group is faster",
    ],
)
def test_found(lines, expected):
    assert failovers_in(history(*lines)) == expected


def test_the_count_stays_while_the_history_grows_and_is_cut():
    entries, counter = history(*AGAIN), FailoverCounter(since_ms=0)
    assert [counter.update(entries[:end]).count for end in range(6)] == [0, 1, 1, 1, 1, 1]
    expected = Failovers(1, 1, 2.5, Failover(1000, "db1", 2.5, 3))
    assert {counter.update(entries[start:]) for start in range(6)} == {expected}
    later = counter.update(history("9000 begin-failover 4 db3>", "9500 complete-promotion 4 db1>db1"))
    assert later == Failovers(2, 2, 3.0, Failover(9000, "db3", 0.5, 4))


def test_a_restarted_controller_counts_from_zero_and_knows_the_last_failover():
    assert FailoverCounter(since_ms=5000).update(history(*AGAIN)) == Failovers(last=Failover(1000, "db1", 2.5, 3))


def test_in_the_log_of_a_group_an_election_counts_and_a_switchover_does_not():
    state = cluster_state(engine=Engine.GROUP, source_acks=0)
    steps = [
        (c.BeginSwitchover, {"target": "db2"}),
        (c.FollowGroup, {"primary": "db2"}),
        (c.FollowGroup, {"primary": "db3"}),
    ]
    for index, (command, fields) in enumerate(steps):
        state, outcome = apply(state, command(based_on=state.version, at_ms=index, **fields), index)
        assert outcome.applied
    assert failovers_in(state.history) == [Failover(2, "db2", None, state.epoch)]
