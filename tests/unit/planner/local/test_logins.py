"""Hanging logins, and a person who overrules "healthy" (rule R18)."""

from __future__ import annotations

import pytest

from raftctl.cluster.commands import BeginFailover
from raftctl.cluster.request_bodies import FailoverRequest
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.logins import HangingLogins, are_suspect
from raftctl.planner.local.memory import Memory
from raftctl.planner.local.stalls import has_stalled
from raftctl.planner.local.vitals import ProbeWait, Signs
from raftctl.planner.refusal import Reason
from raftctl.planner.requests import plan_request
from raftctl.reports.facts import MySQLState, PathFailure
from tests.support.builders.planner_builders import a_replica, a_report, a_state, a_view

STATE = a_state()


def replaced_after(step, *, unanswered=("db1",)):
    paths = dict.fromkeys(unanswered, PathFailure(2013, "timed out"))
    logins, heard = HangingLogins(), {name: a_report(name, state=STATE, failed_paths=paths) for name in STATE.members}
    for now in range(500):
        step(logins, now)
        if (stall := logins.stall(STATE, heard, now)) and has_stalled(stall, in_group=False):
            return now
    return None


@pytest.mark.parametrize(
    ("signs", "seconds"),
    [
        pytest.param(lambda t: Signs("b.1", 300 * t), 30, id="a heartbeat"),
        pytest.param(lambda t: Signs("b.1", 10**9 * (t > 0)), 81, id="syncs a gigabyte"),
        pytest.param(lambda t: Signs(sent_bytes=500_000 * t), None, id="sends a large commit"),
    ],
)
def test_only_a_large_commit_excuses_them(signs, seconds):
    wait = ProbeWait(0)

    def step(logins, now):
        wait.note_signs(signs(now), now)
        logins.excuse(wait.bulk_until)
        logins.hang(now)

    assert replaced_after(step) == seconds


def test_a_slow_login_is_an_answer():
    assert replaced_after(lambda logins, now: logins.hang(now) if now % 25 else logins.answered({}, now)) is None


def test_the_primary_stays_if_logins_hang_everywhere():
    assert replaced_after(HangingLogins.hang, unanswered=STATE.members) is None


def test_one_session_in_init_connect_proves_nothing():
    assert replaced_after(lambda logins, now: logins.answered({1: 10}, now)) is None
    assert replaced_after(lambda logins, now: logins.answered({1: 10, 2: 10, 3: 10}, now)) == 30


@pytest.mark.parametrize(
    ("sessions", "seconds"),
    [(lambda now: {now: 4}, 32), (lambda now: {now: 1}, None), (lambda now: {now: 4} if now < 25 else {}, None)],
    ids=["clients give up", "it is slow", "it is repaired"],
)
def test_short_lived_sessions_in_init_connect(sessions, seconds):
    assert replaced_after(lambda logins, now: logins.answered(sessions(now), now)) == seconds


def test_an_init_connect_that_hangs_on_the_next_primary_too_causes_no_further_failover():
    assert (
        replaced_after(lambda logins, now: logins.answered({now // 4: 4}, now) if now else logins.was_replica(0))
        is None
    )


def test_one_replicas_broken_path_is_no_suspicion():
    def suspects(**codes):
        paths = {name: {"db1": PathFailure(code, "")} for name, code in codes.items()}
        return are_suspect(STATE, {m: a_report(m, state=STATE, failed_paths=paths.get(m, {})) for m in STATE.members})

    assert [suspects(db2=2013), suspects(db2=2013, db3=1045), suspects(db2=2013, db3=1040)] == [False, False, True]


def test_a_server_that_nobody_would_replace_may_stay_busy():
    wait = ProbeWait(0)
    for now in range(1000):
        wait.note_signs(Signs("b.1", now), now)
    assert wait.pulse(999, is_replaceable=False).still_seconds == 0


def test_the_flag_overrules_only_healthy():
    overrule = FailoverRequest(even_if_healthy=True)
    assert [one.reason for one in plan_request(STATE, a_view(STATE), FailoverRequest())] == [Reason.PRIMARY_HEALTHY]
    assert isinstance(plan_request(STATE, a_view(STATE), overrule).command, BeginFailover)
    short = a_view(STATE, reports=[a_report("db3", state=STATE, mysql=MySQLState.DOWN)])
    assert [one.reason for one in plan_request(STATE, short, overrule)] == [Reason.TOO_FEW_REPLICAS]


def test_a_machine_that_is_no_longer_the_member_stops_acknowledging():
    known = Circumstances(confirmed=True, is_copy=True)
    assert Memory("db2", 0).observed(STATE, ProbeResult(1, a_replica()), known, 0).actions == (do.StopReceiver(),)
