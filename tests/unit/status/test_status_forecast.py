"""How long a failover would take, and the advice while work goes on that grows with the data."""

from __future__ import annotations

import pytest

from raftctl.cli.views.nagios import Level, Topic, judge
from raftctl.client.wording import catch_ups
from raftctl.cluster.state import Phase
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import Memory
from raftctl.planner.prediction.estimates import backlog_text
from raftctl.reports.facts import MySQLState, Wait
from raftctl.reports.observation import ReceiverState
from raftctl.status.advice import problems
from raftctl.status.model import IssueCode
from raftctl.status.steps import APPLYING, START_WAITS, STARTING, advice
from tests.support.builders import member_facts as build
from tests.support.builders.member_facts import healthy, replace, with_mysql, with_state

BOTH = ("db2", "db3")


def status(answers, **settings):
    changed = replace(answers["db2"].state.settings, **settings)
    return build.status_of(members={}, answers=with_state(answers, settings=changed))


def behind(answers, names, seconds, *, lag=120.0, state=MySQLState.REPLICA, **seen):
    for name in names:
        mysql = build.replica_mysqld(name=name, executed=40, received=100, lag=lag, **seen)
        mysql = replace(mysql, state=state, backlog_seconds=seconds)
        answers = answers | {name: with_mysql(answers[name], mysql)}
    return answers


def group_behind(name):
    answers = build.healthy_group()
    mysql, seen = answers[name].report.mysql, answers[name].report.observation
    seen = replace(seen, gtid_executed=build.gtids(40), group=replace(seen.group, apply_lag_seconds=120))
    return answers | {name: with_mysql(answers[name], replace(mysql, observation=seen, backlog_seconds=90))}


@pytest.mark.parametrize(
    ("answers", "seconds", "warns"),
    [
        pytest.param(healthy(), 1.2, False, id="idle"),
        pytest.param(build.healthy_group(), 6.5, False, id="idle group"),
        pytest.param(group_behind("db2"), 90.2, True, id="a group elects without regard to the backlog"),
        pytest.param(group_behind("db3"), 6.5, False, id="it waits for no other member"),
        pytest.param(healthy(state=build.cluster_state(required_acks=0)), 13.4, True, id="async waits for the lease"),
        pytest.param(behind(healthy(), ["db3"], 90), 1.2, False, id="one lags"),
        pytest.param(behind(healthy(), BOTH, 90), 90.2, True, id="both lag"),
        pytest.param(behind(healthy(), BOTH, 3), 3.2, False, id="lag is not work"),
        pytest.param(behind(healthy(), BOTH, None, lag=4), None, False, id="a long statement has begun"),
        pytest.param(behind(healthy(), BOTH, None, lag=11), None, True, id="it has outlasted the limit"),
        pytest.param(behind(healthy(), BOTH, None, applier_error="x"), None, False, id="no failover"),
    ],
)
def test_the_forecast_and_its_warning(answers, seconds, warns):
    found = status(answers, max_outage=10)
    assert found.failover_forecast_seconds == seconds
    assert (IssueCode.FAILOVER_TOO_SLOW in {one.code for one in found.issues}) is warns
    assert IssueCode.FAILOVER_TOO_SLOW not in {one.code for one in status(answers).issues}


def test_a_limit_that_cannot_be_met_warns_and_holds_up_no_operation():
    found = status(healthy(), max_outage=0.5)
    assert (judge(found, Topic.ALL).level, judge(found, Topic.AVAILABILITY).level) == (Level.WARNING, Level.OK)
    assert not found.availability_issues


@pytest.mark.parametrize("name", BOTH)
@pytest.mark.parametrize(("trouble", "tolerated"), [({}, 1), ({"applier_error": "x"}, 0)])
def test_one_lagging_replica_stops_writes_only_if_it_cannot_follow_at_once(name, trouble, tolerated):
    assert status(behind(healthy(), [name], 90, **trouble)).failures_tolerated == tolerated


def applying(names, **seen):
    """db2 is promoted. These members still have the error with which they lost db1."""
    answers = healthy(state=build.cluster_state(primary="db2", phase=Phase.PROMOTING))
    answers["db2"] = with_mysql(answers["db2"], build.primary_mysqld(name="db2", clients=0))
    return behind(answers, names, 90, state=MySQLState.JOINING, receiver=ReceiverState.OFF, receiver_error="x", **seen)


def told(answers):
    found = status(answers)
    return {issue.code: advice(issue, found) for issue in found.issues}


@pytest.mark.parametrize(("name", "stop"), [("db2", "primary-not-writable"), ("db3", "acks-short")])
def test_while_writes_wait_for_an_applier_the_advice_is_what_is_left(name, stop):
    left = APPLYING.format(member=name, left=backlog_text(60, 90))
    assert told(applying([name])) == dict.fromkeys((stop, "change-under-way", "joining"), left)


def test_nobody_is_told_to_wait_for_an_applier_that_has_failed_or_stands_still():
    assert "joining" not in told(applying(["db3"], applier_error="x"))
    answers = applying(["db3"])
    answers["db3"] = replace(answers["db3"], still_seconds=40, wait=Wait(40, 40))
    assert [problem.causes[0].code for problem in problems(status(answers))] == ["acks-short", "no-progress"]
    assert APPLYING.format(member="db3", left=backlog_text(60, 90)) not in told(answers).values()


def test_the_stopped_applier_of_a_member_that_is_being_copied_is_no_error():
    answers = behind(healthy(), ["db3"], None, state=MySQLState.REBUILDING, applier_error="x")
    assert told(answers)["rebuilding"] == IssueCode.REBUILDING.entry.advice


def test_a_catch_up_without_fsyncs_is_shown():
    answers = behind(healthy(), ["db3"], 90)
    found = status(answers | {"db3": with_mysql(answers["db3"], answers["db3"].report.mysql, relaxed=True)})
    assert [row.mysql.relaxed for row in found.members] == [None, None, True]
    assert catch_ups(found) == [f"db3: {backlog_text(60, 90)}; it applies without fsyncs"]


@pytest.mark.parametrize(
    ("note", "still", "expected"),
    [("recovers", 3, STARTING), ("recovers", 60, START_WAITS), ("", 3, IssueCode.MYSQLD_DOWN.entry.revive)],
)
def test_a_mysqld_in_crash_recovery_is_left_to_its_work(note, still, expected):
    answers, memory = with_state(healthy(), sync_set=("db1", "db2")), Memory("db3", 0)
    down = ProbeResult(1, state=MySQLState.DOWN)
    memory.observed(answers["db3"].state, down, Circumstances(confirmed=True, note=note), 1)
    answers["db3"] = replace(answers["db3"], report=memory.report, still_seconds=still, wait=Wait(still, still))
    assert expected in problems(status(answers))[0].advice
