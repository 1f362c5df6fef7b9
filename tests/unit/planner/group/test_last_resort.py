"""Rule R23: a group's mysqld that hangs is killed only after its sessions were ended, and that has not helped."""

from __future__ import annotations

import pytest

from raftctl.planner.group.memory import RELAPSE_SECONDS, RELIEF_SECONDS
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.stalls import HANGING_SECONDS, STALLED_GROUP_SECONDS
from raftctl.reports.facts import STALLED_SECONDS, MySQLState, Stall
from tests.unit.planner.group.test_group_habits import END_SESSIONS, KILL, STATE, Controller, a_group, seen_in

OPEN = seen_in(a_group("db1"))


def plan(db1, now, where="", seconds=STALLED_GROUP_SECONDS):
    known = Circumstances(confirmed=True, stall=Stall(where, seconds, "") if where else None)
    return db1.memory.observed(STATE, ProbeResult(1, OPEN), known, now).actions


def after_ending_the_sessions(where):
    db1 = Controller("db1")
    db1.sees(OPEN, 0.0)
    assert plan(db1, 0.0, where) == END_SESSIONS
    db1.memory.done(*END_SESSIONS, STATE.epoch, 0.0)
    assert plan(db1, 0.0) == ()
    return db1


@pytest.mark.parametrize("where", ["innodb", "commit", "election", "login"])
def test_mysql_gets_some_seconds_to_recover(where):
    db1 = after_ending_the_sessions(where)
    assert not {*KILL, *END_SESSIONS} & set(plan(db1, RELIEF_SECONDS - 1, where))
    assert plan(db1, RELIEF_SECONDS, where) == KILL


def test_a_stall_that_returns_with_the_next_clients_does_not_begin_anew():
    db1 = after_ending_the_sessions("commit")
    assert plan(db1, 10.0, "commit", 1.0) == plan(db1, 11.0, "innodb", STALLED_SECONDS) == ()
    assert plan(db1, 15.0, "commit", STALLED_SECONDS) == KILL


def test_a_later_stall_gets_its_own_attempt():
    db1 = after_ending_the_sessions("commit")
    assert plan(db1, RELIEF_SECONDS) == plan(db1, RELAPSE_SECONDS, "commit", STALLED_SECONDS) == ()
    assert plan(db1, 2 * RELAPSE_SECONDS, "commit") == END_SESSIONS


def test_a_silent_primary_is_killed_at_once_if_its_sessions_cannot_be_ended():
    db1 = Controller("db1")
    assert db1.misses(MySQLState.UNRESPONSIVE, HANGING_SECONDS) == END_SESSIONS
    db1.memory.failed(*END_SESSIONS, "no answer")
    assert db1.misses(MySQLState.UNRESPONSIVE, HANGING_SECONDS) == KILL


def test_a_change_of_primary_that_a_person_began_is_freed_long_before_a_kill():
    db1 = Controller("db1")
    db1.sees(OPEN, 0.0)
    assert plan(db1, 1.0, "election", STALLED_SECONDS - 1) == ()
    assert plan(db1, 2.0, "election", STALLED_SECONDS) == (do.EndTransactions(spares_known=True),)
