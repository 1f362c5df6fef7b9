"""`status` calls a stopped applier by its name, shows the true lag, and gives one step that can be taken."""

from __future__ import annotations

import re

import pytest

from raftctl.advice import Advice, Command
from raftctl.cli.views.nagios import Level, judge
from raftctl.cli.views.status import summary_text
from raftctl.cluster import commands as c
from raftctl.cluster.events import Severity
from raftctl.cluster.state import Engine, Phase
from raftctl.controller.api.role import is_healthy_replica
from raftctl.monitoring.prometheus import alert_of
from raftctl.planner.advised import refused_commands
from raftctl.planner.evidence.member_facts import RECENT_SECONDS, recent_failover
from raftctl.planner.view import ClusterView
from raftctl.reports.error_texts import applier_failure
from raftctl.reports.facts import Blocker, MySQLState, RecentFailover, Wait
from raftctl.reports.observation import ReceiverState
from raftctl.status.advice import problems
from raftctl.status.entry import Case, Topic
from raftctl.status.headline import Writes, headline
from raftctl.status.model import IssueCode
from raftctl.status.steps import IN_THE_CAUSE
from tests.support.builders import member_facts as f
from tests.support.builders.member_facts import commands_in
from tests.support.builders.planner_builders import a_promote, a_state, applied

GTID = f"{f.UUIDS['db1']}:101"
FLUSH_HOSTS = applier_failure(
    1064,
    f"Worker 1 failed executing transaction '{GTID}'; Error 'You have an error in your SQL syntax' on query. "
    "Default database: ''. Query: 'flush hosts'",
)


def status_of(answers):
    """The leader tells which commands it would refuse."""
    heard = {name: one for name, one in answers.items() if not isinstance(one, str)}
    view = ClusterView.of({name: one.report for name, one in heard.items()})
    view = f.replace(view, listening_seconds=float("inf"), version_seconds=float("inf"))
    leader = f.replace(heard["db2"], refused=refused_commands(heard["db2"].state, view))
    return f.status_of(members={name: f.member(name) for name in answers}, answers=answers | {"db2": leader})


def changed(answers, name, mysql=None, *, seen=None, group=None, note="", wait=None, **facts):
    mysql = mysql or answers[name].report.mysql
    observation = f.replace(mysql.observation, **(seen or {}))
    if group:
        observation = f.replace(observation, group=f.replace(observation.group, **group))
    answer = f.with_mysql(answers[name], f.replace(mysql, observation=observation, **facts), note=note)
    return answers | {name: f.as_sent(f.replace(answer, wait=wait))}


def causes(status):
    return [(issue.code, issue.member) for issue in problems(status)[0].causes]


def stopped(answers, name, **trouble):
    mysql = f.replica_mysqld(name=name, executed=90, received=100, lag=None, **trouble)
    return changed(answers, name, mysql, state=MySQLState.JOINING)


# --- replication that has stopped ---------------------------------------------------------------------


@pytest.mark.parametrize(
    ("trouble", "commands"),
    [
        ({"applier_error": "cannot find the record"}, {"member rebuild db3"}),
        ({"applier_running": False}, {"logs db3"}),
        ({"receiver": ReceiverState.CONNECTING, "receiver_error": "access denied"}, {"logs db3"}),
    ],
)
def test_replication_that_has_stopped_is_a_warning_and_not_joining(trouble, commands):
    status = status_of(stopped(f.healthy(), "db3", **trouble))
    assert causes(status) == [("replica-not-replicating", "db3")]
    assert IssueCode.JOINING not in {issue.code for issue in status.issues}
    assert commands_in(problems(status)[0].step) == commands


def test_between_two_attempts_of_a_copy_the_cause_is_the_copys_error_and_not_the_appliers():
    mysql = f.replica_mysqld(name="db3", lag=None, applier_error="its table is gone")
    wait = Wait(50, 2, failed_attempts=3, failed_seconds=2, error="connection reset")
    status = status_of(changed(SHRUNK, "db3", mysql, state=MySQLState.JOINING, incomplete=True, wait=wait))
    assert causes(status)[0] == ("no-progress", "db3")
    assert IssueCode.REPLICA_NOT_REPLICATING not in {issue.code for issue in status.issues}


def test_without_the_primary_nobody_is_told_to_fail_over_or_to_erase_a_broken_replica():
    answers = stopped(stopped(f.healthy(), "db2", applier_error="x"), "db3", applier_error="x")
    found = problems(status_of(f.cut_off(answers, "db1") | {"db1": "no answer"}))
    advised = {command for problem in found for command in commands_in(problem.advice)}
    assert {issue.case for problem in found[1:] for issue in problem.causes} == {Case.NO_DONOR}
    assert not any(re.match("failover|member rebuild", command) for command in advised)


def test_a_primary_that_only_this_machine_cannot_reach_is_not_lost():
    status = status_of(stopped(f.healthy(), "db3", applier_error="x") | {"db1": "no route"})
    assert [issue.case for issue in status.issues if issue.code == "replica-not-replicating"] == [None]


def test_a_dead_applier_gets_no_readers_although_its_lag_is_known():
    mysql = f.replace(f.replica_mysqld(name="db3", applier_error="x", lag=None), behind_seconds=1.0)
    report = f.replace(f.healthy()["db3"].report, mysql=mysql)
    assert (mysql.lag_seconds, is_healthy_replica(report, 60)) == (1.0, False)


def half_upgraded_group():
    answers = f.healthy_group()
    alone = answers["db1"].report.observation.group.members[:1]
    closed = {"version": "8.0.33", "read_only": True, "super_read_only": True}
    answers = changed(answers, "db1", seen=closed, group={"members": alone}, state=MySQLState.FENCED)
    for name in ("db2", "db3"):
        failed = {"members": (), "applier_errors": (1064,), "error": f"applier: {FLUSH_HOSTS}", "failure": FLUSH_HOSTS}
        answers = changed(answers, name, seen={"version": "8.4.2"}, group=failed, state=MySQLState.JOINING)
    return answers


def test_a_statement_that_the_newer_series_lacks_is_named_with_a_way_out():
    status = status_of(half_upgraded_group())
    first, *_ = problems(status)
    assert causes(status) == [("replica-not-replicating", "db2"), ("replica-not-replicating", "db3")]
    assert IssueCode.PRIMARY_NOT_WRITABLE in {issue.code for issue in first.consequences}
    assert ("FLUSH HOSTS" in first.causes[0].text, GTID in first.step, commands_in(first.advice)) == (True, True, set())


def test_an_attempt_to_copy_another_series_changes_neither_the_problem_nor_its_step():
    def told(answers):
        status = status_of(answers)
        return causes(status), problems(status)[0].step

    trying = changed(half_upgraded_group(), "db2", state=MySQLState.REBUILDING)
    assert told(trying) == told(half_upgraded_group())
    same_series = changed(trying, "db2", seen={"version": "8.0.33"})
    assert (IssueCode.REBUILDING, "db2") in {(issue.code, issue.member) for issue in status_of(same_series).issues}


# --- lag ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("answers", [f.healthy(), f.healthy_group()], ids=["semi-sync", "group"])
def test_writes_that_have_not_arrived_count_as_lag(answers):
    had = {"gtid_executed": f.gtids(40), "gtid_received": f.gtids(40)}
    answers = changed(answers, "db3", seen=had, behind_seconds=70.0)
    status = status_of(answers)
    assert [row.mysql.lag_seconds for row in status.members] == [None, 0.0, 70.0]
    assert [issue.case for issue in status.issues if issue.code == "replica-lagging"] == [Case.NOT_RECEIVED]
    assert judge(status, Topic.LAG).level is Level.CRITICAL
    assert [is_healthy_replica(answers["db3"].report, most) for most in (60, 80)] == [False, True]
    assert answers["db3"].report.observation.apply_lag_seconds == 0.0  # the planners keep their figure


@pytest.mark.parametrize("locked", [(), ("db3",)], ids=["admitted", "locked out"])
def test_a_replica_outside_the_sync_set_lags_like_any_other(locked):
    answers = f.with_state(f.healthy(), sync_set=("db1", "db2"), locked=locked)
    status = status_of(changed(answers, "db3", seen={"gtid_executed": f.gtids(40)}, behind_seconds=70.0))
    assert [row.mysql.lag_seconds for row in status.members] == [None, 0.0, 70.0]
    assert [issue.member for issue in status.issues if issue.code == "replica-lagging"] == ["db3"]
    assert judge(status, Topic.LAG).level is Level.CRITICAL


def test_a_gap_that_no_replication_will_fill_needs_a_rebuild():
    holed = f.gtids(100) - (f.gtids(41) - f.gtids(40))
    answers = changed(
        f.healthy_group(), "db3", seen={"gtid_executed": holed, "gtid_received": holed}, behind_seconds=70.0
    )
    problem = problems(status_of(answers))[0]
    assert (problem.causes[0].case, commands_in(problem.step)) == (Case.GAP, {"member rebuild db3"})


def test_commits_that_wait_for_a_locked_member_blame_that_member_and_its_session():
    answers = changed(f.healthy_group(), "db1", awaits_members_seconds=20)
    answers = changed(answers, "db2", behind_seconds=20.0, error="no answer")
    answers = changed(answers, "db3", behind_seconds=20.0, blockers=(Blocker(42, "dump@localhost"),))
    status = status_of(answers)
    (problem,) = problems(status)
    assert (causes(status), headline(status).writes) == ([("writes-stalled", "db1")], Writes.WAIT)
    assert (re.findall(r"db[23]", problem.causes[0].text + problem.step), "`KILL 42`" in problem.step) == (
        ["db3", "db3"],
        True,
    )


# --- waiting ------------------------------------------------------------------------------------------

STILL, MOVING, AGAIN = Wait(40, 35, error="the error"), Wait(9000, 1), Wait(40, 1, 1, 5.0, "the error")
SHRUNK = f.healthy(state=f.cluster_state(sync_set=("db1", "db2")))
PROMOTING = f.healthy(state=f.cluster_state(phase=Phase.PROMOTING))
CLOSED = {"read_only": True, "super_read_only": True}
WAITS = {
    "joining": lambda wait: changed(SHRUNK, "db3", state=MySQLState.JOINING, wait=wait),
    "rebuilding": lambda wait: changed(SHRUNK, "db3", state=MySQLState.REBUILDING, wait=wait),
    "starting": lambda wait: changed(SHRUNK, "db3", state=MySQLState.DOWN, starting=True, wait=wait),
    "not admitted": lambda wait: changed(SHRUNK, "db3", wait=wait),
    "promoting": lambda wait: changed(PROMOTING, "db1", seen=CLOSED, state=MySQLState.JOINING, wait=wait),
}


@pytest.mark.parametrize("waiting", WAITS.values(), ids=WAITS)
@pytest.mark.parametrize("wait", [STILL, AGAIN, MOVING], ids=["stands still", "starts over", "advances"])
def test_one_rule_turns_any_wait_into_a_warning_with_its_error(waiting, wait):
    status = status_of(waiting(wait))
    found = [issue for issue in status.issues if issue.code is IssueCode.NO_PROGRESS]
    assert ["the error" in issue.text for issue in found] == ([] if wait is MOVING else [True])
    assert bool(re.match("wait|on db3, let ", problems(status)[0].step)) == (wait is MOVING)


@pytest.mark.parametrize("waiting", WAITS.values(), ids=WAITS)
def test_a_lack_of_progress_changes_no_topic_and_holds_up_no_operation(waiting):
    still, moving = status_of(waiting(STILL)), status_of(waiting(MOVING))
    assert [judge(still, topic).level for topic in Topic] == [judge(moving, topic).level for topic in Topic]
    assert still.availability_issues == moving.availability_issues


@pytest.mark.parametrize(("wait", "code"), [(MOVING, "rebuilding"), (STILL, "mysqld-down")])
def test_the_restart_in_a_rebuild_is_no_warning_while_it_advances(wait, code):
    status = status_of(changed(SHRUNK, "db3", state=MySQLState.DOWN, restarts_for_rebuild=True, wait=wait))
    assert causes(status) == [(code, "db3")]


def test_a_wait_that_another_problem_explains_is_not_told_twice():
    status = status_of(changed(SHRUNK, "db3", state=MySQLState.JOINING, wait=STILL, disk_full="/var"))
    assert (causes(status), IssueCode.NO_PROGRESS in {one.code for one in status.issues}) == (
        [("disk-full", "db3")],
        False,
    )


@pytest.mark.parametrize("code", [code for code in IssueCode if code is not IssueCode.QUORUM_UNKNOWN])
def test_each_problem_reaches_messages_and_alerts_with_its_severity(code):
    entry = code.entry
    assert entry.message_after_seconds is not None or entry.told_by is not None
    assert alert_of(code)["labels"]["severity"] == entry.severity
    assert entry.belongs_to(Topic.ALL)
    assert entry.severity is not Severity.INFO or entry.waits_for  # so `no-progress` covers it


# --- one step -----------------------------------------------------------------------------------------


def test_a_new_data_directory_has_one_step():
    error = Advice("access denied; ", Command("bootstrap"), " repairs raftctl's account")
    (problem,) = problems(status_of(changed(SHRUNK, "db3", state=MySQLState.UNKNOWN, error=error, wait=STILL)))
    assert commands_in(problem.advice) == commands_in(problem.causes[0].text) == {"bootstrap"}


def test_general_advice_gives_way_to_a_command_that_the_cause_names():
    answers = stopped(f.healthy(), "db3", applier_running=False)
    answers = changed(answers, "db3", note=Advice("its applier was stopped, and stays so until ", Command("resume")))
    problem = problems(status_of(answers))[0]
    assert (problem.step, commands_in(problem.causes[0].text)) == (IN_THE_CAUSE, {"resume"})


@pytest.mark.parametrize(("incarnation", "case"), [(1, None), (2, Case.EXCLUDED)])
def test_a_host_that_force_members_has_excluded_is_not_simply_to_be_started(incarnation, case):
    answers = f.with_state(f.cut_off(SHRUNK, "db3"), incarnation=incarnation)
    answers = {name: f.replace(one, raft=f.replace(one.raft, voters=("db1", "db2"))) for name, one in answers.items()}
    problem = problems(status_of(answers | {"db3": "refused"}))[0]
    assert (problem.causes[0].case, "db1" in problem.step) == (case, case is not None)


def test_a_command_that_the_leader_would_refuse_is_not_advised():
    answers = stopped(f.healthy(), "db3", applier_error="x")
    answers["db2"] = f.replace(answers["db2"], refused={"member rebuild db3": "commits need db3", "failover": "no"})
    status = f.status_of(members={}, answers=answers)
    assert status.refused == {"member rebuild db3": "commits need db3"}
    assert (commands_in(problems(status)[0].advice), "commits need db3" in problems(status)[0].step) == (set(), True)


# --- a recent failover --------------------------------------------------------------------------------


BEGINS = c.BeginFailover(based_on=10, at_ms=1000, cause=c.Cause.MYSQLD_DEAD, why="dead")
SWITCHES = c.BeginSwitchover(based_on=10, at_ms=1000, target="db2", why="dead")
ELECTS = c.FollowGroup(based_on=10, at_ms=1000, primary="db2", why="dead")


@pytest.mark.parametrize(
    ("engine", "commands", "seconds", "is_told"),
    [
        (Engine.SEMI_SYNC, [BEGINS], 10, True),
        (Engine.GROUP, [ELECTS], 10, True),
        (Engine.GROUP, [SWITCHES, f.replace(ELECTS, based_on=11)], 10, False),
        (Engine.SEMI_SYNC, [SWITCHES], 10, False),
        (Engine.SEMI_SYNC, [BEGINS], RECENT_SECONDS + 1, False),
    ],
)
def test_a_failover_is_mentioned_for_a_while(engine, commands, seconds, is_told):
    found = recent_failover(applied(a_state(engine=engine), *commands), 1000 + round(1000 * seconds))
    assert found == (RecentFailover("db1", 10, "dead") if is_told else None)
    status = status_of({name: f.replace(one, recent_failover=found) for name, one in f.healthy().items()})
    assert (status.health, status.recent_failover, "failover" in summary_text(status)) == ("ok", found, is_told)


@pytest.mark.parametrize(("is_complete", "named"), [(False, "db1"), (True, "db2")])
def test_a_failover_that_turns_to_another_target_is_still_from_the_first_primary(is_complete, named):
    state = applied(a_state(), BEGINS)
    state = applied(state, a_promote(state))
    if is_complete:
        state = applied(state, c.CompletePromotion(based_on=state.version))
    state = applied(state, f.replace(BEGINS, based_on=state.version))
    assert recent_failover(state, 2000) == RecentFailover(named, 1, "dead")
