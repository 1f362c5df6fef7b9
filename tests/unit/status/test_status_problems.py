"""One cause is one problem with one command, and hides no other problem."""

from __future__ import annotations

import io
import re

import pytest

from raftctl.cli.views import advised, nagios, render
from raftctl.cli.views.status import draw
from raftctl.cluster.state import Phase
from raftctl.reports.facts import Fitness, Kept, MySQLState
from raftctl.reports.observation import ReceiverState
from raftctl.status.advice import problems
from raftctl.status.entry import Topic
from raftctl.status.evidence import DirectAnswer
from raftctl.status.model import Health
from raftctl.status.steps import advice
from tests.support.builders import member_facts as f


def without(answers, *names):
    for name in names:
        answers = f.cut_off(answers, name)
    return answers | dict.fromkeys(names, "no answer")


def mysqlds(answers, **changed):
    return answers | {name: f.with_mysql(answers[name], mysql) for name, mysql in changed.items()}


def in_state(answers, name, state=MySQLState.DOWN):
    return answers | {name: f.with_mysql_state(answers[name], state)}


def healthy(**state):
    return f.healthy(state=f.cluster_state(**state))


WELL, GROUP, SHRUNK = healthy(), f.healthy_group(), healthy(sync_set=("db1", "db2"))
WITNESSED = healthy(data=("db1", "db3"), witnesses=("db2", "w1", "w2"))
WAITS = f.primary_mysqld(clients=0)
ORPHANED = mysqlds(WELL, db3=f.replica_mysqld(name="db3", receiver=ReceiverState.CONNECTING, receiver_error="gone"))
BROKEN = f.replica_mysqld(name="db3", applier_error="duplicate key")
FORCE = "force-members --help"
ONE_CAUSE = {
    "replica": (without(SHRUNK, "db3"), "member remove db3"),
    "still connected": (SHRUNK | {"db3": "timed out"}, "member remove db3"),
    "witness": (without(healthy(data=("db1", "db2"), witnesses=("w1",)), "w1"), "member remove w1"),
    "primary": (without(ORPHANED, "db1"), "failover"),
    "in a failover": (without(f.with_state(ORPHANED, primary="", phase=Phase.FAILOVER), "db1"), "explain"),
    "last replica": (without(mysqlds(WITNESSED, db1=WAITS), "db3"), "config set durability_policy=available"),
    "lowered": (without(f.with_state(WITNESSED, required_acks=0, source_acks=0), "db3"), "member remove db3"),
    "primary and a mysqld": (without(in_state(WELL, "db3"), "db1"), FORCE),
    "mysqld": (in_state(WELL, "db3"), "logs db3"),
    "mysqld that stays down": (in_state(SHRUNK, "db3"), "logs db3"),
    "primary's mysqld": (in_state(ORPHANED, "db1"), "failover"),
    "two replicas": (without(f.leaderless(in_state(WELL, "db1", MySQLState.FENCED)), "db2", "db3"), FORCE),
    "primary and replica": (without(f.leaderless(ORPHANED), "db1", "db2"), FORCE),
    "two of five": (without(healthy(data=tuple(f.UUIDS), required_acks=2), "db4", "db5"), "member remove db4"),
    "removed": (healthy(data=("db1", "db2")) | {"db3": "no answer"}, "member add db3"),
    "all": (without(WELL, *WELL), "doctor"),
    "group: secondary": (without(GROUP, "db3"), "member remove db3"),
    "group: primary": (without(GROUP, "db1"), "failover"),
    "group: mysqld": (in_state(GROUP, "db3"), "logs db3"),
    "group: two": (without(f.leaderless(GROUP), "db1", "db2"), FORCE),
}


def status_of(answers):
    return f.status_of(members={name: f.member(name) for name in answers}, answers=answers)


def commands(problem):
    return re.findall("`raftctl (.*?)`", problem.advice)


@pytest.mark.parametrize(("answers", "command"), ONE_CAUSE.values(), ids=ONE_CAUSE)
def test_lost_members_are_one_problem_with_one_command(answers, command):
    status = status_of(answers)
    (problem,) = problems(status)
    assert sorted(problem.issues, key=status.issues.index) == list(status.issues)
    assert (commands(problem), problem.is_critical) == ([command], status.health is Health.CRITICAL)


@pytest.mark.parametrize(
    ("answers", "code"),
    [
        (without(mysqlds(WELL, db3=BROKEN), "db1"), "replica-not-replicating"),
        (without(mysqlds(WELL, db1=WAITS), "db3"), "acks-short"),  # db2 would be enough
        (without(f.leaderless(WELL), "db3"), "no-quorum"),  # the other two could elect a leader
        (without(SHRUNK, "db1"), "not-in-sync-set"),
        (without(in_state(WITNESSED, "db3", MySQLState.JOINING), "w1"), "joining"),
        (in_state(mysqlds(WELL, db3=f.replace(BROKEN, disk_full="/data")), "db3"), "disk-full"),
        (without(WELL, "db3") | {"db3": DirectAnswer(BROKEN, "no answer")}, "replica-not-replicating"),
        (WELL | {"db3": "no route from here"}, "member-unreachable"),
    ],
)
def test_what_a_loss_does_not_explain_keeps_its_own_advice(answers, code):
    status = status_of(answers)
    (issue,) = (one for one in status.issues if one.code == code)
    assert [one.advice for one in problems(status) if one.causes == (issue,)] == [advice(issue, status)]


def test_a_lost_host_does_not_hide_what_to_do_about_another_hosts_mysqld():
    (problem,) = problems(status_of(without(in_state(WITNESSED, "db3"), "w1")))
    assert commands(problem) == ["logs db3 w1", "member remove w1"]


def test_no_failover_is_advised_for_a_primary_that_wrote_alone():
    status = status_of(without(f.with_state(WITNESSED, required_acks=0, source_acks=0), "db1"))
    assert commands(problems(status)[0]) == [FORCE]


def test_a_drained_member_is_no_part_of_another_loss():
    status = status_of(without(in_state(WITNESSED, "db3"), "w1"))
    rows = tuple(f.replace(row, drained_until="9999" if row.name == "db3" else None) for row in status.members)
    assert [problem.members for problem in problems(f.replace(status, members=rows))][:2] == ["w1", "db3"]


@pytest.mark.parametrize(("still_seconds", "is_offered"), [(0.5, False), (20.0, True)])
def test_less_durability_is_not_offered_in_the_first_seconds_after_a_promotion(still_seconds, is_offered):
    answers = mysqlds(WELL, db1=WAITS)
    first, *_ = problems(status_of(answers | {"db1": f.replace(answers["db1"], still_seconds=still_seconds)}))
    assert (first.causes[0].code, bool(commands(first))) == ("acks-short", is_offered)


def test_of_two_writable_members_the_one_to_fence_is_named():
    first, *_ = problems(status_of(mysqlds(WELL, db3=f.primary_mysqld())))
    assert re.findall(r"super_read_only = ON on (\w+)", first.step) == ["db3"]


def test_a_new_primary_that_waits_for_its_only_fit_replica_is_not_the_cause():
    answers = in_state(in_state(WELL, "db1", MySQLState.JOINING), "db2")
    answers["db3"] = f.with_mysql(answers["db3"], answers["db3"].report.mysql, fitness=Fitness(unfit="has a filter"))
    assert [(issue.code, issue.member) for issue in problems(status_of(answers))[0].causes] == [("mysqld-down", "db2")]


LONG = "to skip the wait, create skip-pre-start; " * 30
KEPT = (Kept("/var/lib/mysql-kept", 1, "the data from before a rebuild", "rm -r /var/lib/mysql-kept", is_missed=True),)
FULL = in_state(mysqlds(SHRUNK, db3=f.replace(BROKEN, disk_full="/var")), "db3")
WAITING = f.with_mysql(SHRUNK["db3"], f.replace(BROKEN, state=MySQLState.DOWN, starting=True), note=LONG)
DEEPER_CAUSE = {
    "full disk": (FULL, "disk-full"),
    "full disk of the primary": (in_state(mysqlds(ORPHANED, db1=f.replace(WAITS, disk_full="/")), "db1"), "disk-full"),
    "full disk of a controller": (SHRUNK | {"db3": f.replace(WAITING, own_disk="/var: full")}, "disk-full"),
    "reboot in a partition": (f.cut_off(SHRUNK | {"db3": f.replace(WAITING, kept=KEPT)}, "db3"), "no-leader-contact"),
    "rebuild": (in_state(SHRUNK, "db3", MySQLState.REBUILDING), "rebuilding"),
    "applier": (mysqlds(SHRUNK, db3=f.replica_mysqld(name="db3", applier_error=LONG)), "replica-not-replicating"),
}


@pytest.mark.parametrize(("answers", "code"), DEEPER_CAUSE.values(), ids=DEEPER_CAUSE)
def test_the_cause_comes_first_with_its_symptoms_and_without_risky_advice(answers, code):
    status = status_of(answers)
    first, *others = problems(status)
    assert ([issue.code for issue in first.causes], [one for one in others if not one.is_housekeeping]) == ([code], [])
    risky = [command for command in commands(first) if re.search("rebuild|remove |bootstrap|force", command)]
    assert risky == (["member rebuild db3"] if code == "replica-not-replicating" else [])  # only that ends a conflict
    assert first.causes[0].text in nagios.judge(status, Topic.ALL).text


@pytest.mark.parametrize("incident", ONE_CAUSE | DEEPER_CAUSE)
def test_an_incident_fits_one_screen_with_its_whole_next_step(incident, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(advised, "_selection", ["-i", "/etc/ansible/orders.yaml"])
    status, screen = status_of((ONE_CAUSE | DEEPER_CAUSE)[incident][0]), io.StringIO()
    render.console(screen).print(draw([status], 80, brief=True), crop=False)
    lines = screen.getvalue().splitlines()
    assert sum(1 + (len(line.rstrip()) > 80) for line in lines) < 24
    assert advised.with_selection(problems(status)[0].step) in " ".join(screen.getvalue().split())
