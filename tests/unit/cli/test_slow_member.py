"""A command does not take a slow controller's silence for an answer."""

import itertools
import json
import time
from unittest import mock

import pytest
from typer.testing import CliRunner

from raftctl.cli.commands.config_mysqld import VariableChange
from raftctl.cli.commands.restart import _add_way_on
from raftctl.cli.main import app
from raftctl.client.cluster import MEMBER_SECONDS, SLOW_MEMBER_SECONDS, open_cluster
from raftctl.client.selection import Selection, Via
from raftctl.client.variables import wait_for_reports
from raftctl.cluster.request_bodies import FailoverRequest
from raftctl.errors import RefusedError
from raftctl.operations.requests import PrimaryChange
from raftctl.operations.restart import RollingRestart
from raftctl.reports.variables import VariablesReport
from raftctl.runner.steps import Step
from tests.support.builders.member_facts import healthy, replace

MEMBER = "GET /v1/member"
VARIABLE = "innodb_read_io_threads"
NUMBER = 7  # of the settings that have VARIABLE
WAITS = VariablesReport(NUMBER, pending={VARIABLE: None})
DONE = VariablesReport(NUMBER)
OUTDATED = VariablesReport(NUMBER - 1)


class HostsReached(Exception):
    """The members are chosen, and the checks on their hosts would begin."""


def with_report(facts, report):
    settings = replace(facts.state.settings, mysqld={VARIABLE: "3"})
    state = replace(facts.state, settings=settings, settings_number=NUMBER)
    return replace(facts, state=state, report=replace(facts.report, variables=report))


def serve(orders, report):
    """db1 is the primary, and db2 the leader. Return db1's answer."""
    orders.serve({name: with_report(facts, report) for name, facts in healthy(leader="db2").items()})
    return orders.controllers["db1"].replies[MEMBER][1]


def slow_down(controller):
    reply = controller.replies[MEMBER]

    def late(_):
        time.sleep(1.5 * MEMBER_SECONDS)
        return reply

    controller.replies[MEMBER] = late


def answer_in_turn(controller, first, then):
    replies = itertools.chain(first, itertools.repeat(then))
    controller.replies[MEMBER] = lambda _: next(replies)


def selection(orders):
    return Selection(inventory=orders.inventory, via=Via.API)


def members_to_restart(orders, monkeypatch, *typed):
    def reach_hosts(*_):
        raise HostsReached

    monkeypatch.setattr("raftctl.operations.restart_plan.require_writes_go_on", reach_hosts)
    rolling = RollingRestart(open_cluster(selection(orders)), print, timeout=None)
    with pytest.raises(HostsReached):
        rolling.prepare(typed, print, only_pending=True)
    assert rolling.pending_unknown == []
    return rolling.left


@pytest.mark.parametrize(("typed", "left"), [((), ["db2", "db3", "db1"]), (("db1",), ["db1"])])
def test_a_slow_member_is_restarted_too(orders, monkeypatch, typed, left):
    serve(orders, WAITS)
    slow_down(orders.controllers["db1"])
    assert members_to_restart(orders, monkeypatch, *typed) == left


def test_a_member_that_has_yet_to_see_the_settings_is_restarted_too(orders, monkeypatch):
    facts = serve(orders, WAITS)
    answer_in_turn(orders.controllers["db1"], [(200, with_report(facts, OUTDATED))] * 4, (200, facts))
    assert members_to_restart(orders, monkeypatch) == ["db2", "db3", "db1"]


@pytest.mark.parametrize("is_silent", [True, False])
@pytest.mark.parametrize(("typed", "unknown"), [((), ["db1"]), (("db2",), None)])
def test_a_member_that_does_not_tell_is_reported_if_it_was_asked_for(orders, raftctl, is_silent, typed, unknown):
    facts = serve(orders, DONE)
    reply = (500, {"reason": "internal", "text": "broken"}) if is_silent else (200, with_report(facts, OUTDATED))
    orders.controllers["db1"].replies[MEMBER] = reply
    done = raftctl("--timeout", "6s", "-o", "json", "restart", "--pending", "--dry-run", *typed)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout).get("pending_unknown") == unknown
    assert ("db1" in done.stderr) == bool(unknown)


def test_a_dry_run_with_a_plan_also_reports_the_members_that_do_not_tell(orders, monkeypatch):
    def prepare(rolling, *_, **__):
        rolling.pending_unknown = ["db1"]
        return [Step(pytest.fail, plan=["restart db2"])]

    serve(orders, WAITS)
    monkeypatch.setattr(RollingRestart, "prepare", prepare)
    monkeypatch.setattr("raftctl.cli.commands.restart.require_administrator", lambda _: None)
    options = ["-i", str(orders.inventory), "--via", "api", "-o", "json"]
    done = CliRunner().invoke(app, [*options, "restart", "--pending", "--dry-run"], catch_exceptions=False)
    assert json.loads(done.stdout) == {"plan": ["restart db2"], "pending_unknown": ["db1"]}


def test_a_member_that_answers_only_in_the_end_is_not_judged_by_an_old_report(orders):
    facts = serve(orders, DONE)
    answer_in_turn(orders.controllers["db1"], [(500, b"")], (200, with_report(facts, OUTDATED)))
    rolling = RollingRestart(open_cluster(selection(orders)), print, timeout=6)
    assert rolling.prepare((), print, only_pending=True) == []
    assert rolling.pending_unknown == ["db1"]


def test_a_member_that_tells_of_a_pending_restart_only_in_the_end_is_not_unknown(orders, monkeypatch):
    facts = serve(orders, WAITS)
    answer_in_turn(orders.controllers["db1"], [(500, b"")] * 2, (200, facts))
    assert members_to_restart(orders, monkeypatch) == ["db2", "db3", "db1"]


def about_to_restart_db3(orders, timeout):
    rolling, mysqld = RollingRestart(open_cluster(selection(orders)), print, timeout=timeout), mock.Mock()
    mysqld.new_errors.return_value = []
    rolling.left, rolling._servers = ["db3"], {"db3": mysqld}
    return rolling, mysqld


def test_one_missed_answer_before_a_restart_does_not_hide_that_a_value_was_not_applied(orders, monkeypatch):
    monkeypatch.setattr("raftctl.operations.restart._TAKE_BACK_SECONDS", 0.0)
    serve(orders, WAITS)
    db3 = orders.controllers["db3"]
    answer_in_turn(db3, [(500, b"")], db3.replies[MEMBER])
    rolling, _ = about_to_restart_db3(orders, None)
    with pytest.raises(RefusedError) as refused:
        rolling._restart("db3")
    assert refused.value.reason == "setting-not-applied"


@pytest.mark.parametrize("fatal", [(), (VARIABLE,)])
def test_another_value_is_advised_only_if_mysqld_has_failed_with_this_one(orders, monkeypatch, fatal):
    monkeypatch.setattr("raftctl.operations.restart._TAKE_BACK_SECONDS", 0.0)
    serve(orders, WAITS)
    rolling, mysqld = about_to_restart_db3(orders, None)
    replies = orders.controllers["db3"].replies
    afterwards = with_report(replies[MEMBER][1], replace(WAITS, fatal=fatal))
    mysqld.restart.side_effect = lambda **_: replies.update({MEMBER: (200, afterwards)})
    with pytest.raises(RefusedError) as refused:
        rolling._restart("db3")
    assert (refused.value.reason, "another value" in refused.value.hint) == ("setting-not-applied", bool(fatal))


@pytest.mark.parametrize("returns", [True, False])
@pytest.mark.parametrize("reason", ["setting-not-applied", "not-healthy"])
def test_a_run_that_fails_for_any_reason_tells_how_the_primary_gets_back_to_its_zone(reason, returns):
    error = RefusedError("it has failed", reason=reason)
    _add_way_on(error, mock.Mock(done=["db1"], left=["db2"]), mock.Mock(), returns=returns)
    assert ("failover.prefer_zone" in error.hint) == returns
    assert ("restart db2" in error.hint) == (reason == "not-healthy")


def test_mysqld_is_not_restarted_while_its_controller_stays_silent(orders):
    serve(orders, WAITS)
    orders.controllers["db3"].replies[MEMBER] = (500, b"")
    rolling, mysqld = about_to_restart_db3(orders, 1)
    with pytest.raises(RefusedError) as refused:
        rolling._restart("db3")
    assert (refused.value.reason, rolling.left, mysqld.restart.called) == ("not-healthy", ["db3"], False)


def test_a_slow_primary_checks_a_new_value(orders):
    state = serve(orders, DONE).state
    slow_down(orders.controllers["db1"])
    orders.everyone("POST /v1/variables", (200, {"needs_restart": [], "harms": [], "doubts": []}))
    cluster = open_cluster(selection(orders))
    after = state.settings.mysqld | {"wait_timeout": "60"}
    VariableChange(cluster, cluster.require_quorum(), state, after, ()).plan(print)
    asked = {name for name, one in orders.controllers.items() if "POST /v1/variables" in dict(one.requests)}
    assert asked == {"db1", "db2", "db3"}


def test_one_missed_answer_does_not_end_the_wait_for_a_report(orders):
    facts = serve(orders, WAITS)
    answer_in_turn(orders.controllers["db1"], [(500, b"")], (200, facts))
    reports = wait_for_reports(open_cluster(selection(orders)).api, facts.state.members, NUMBER)
    assert reports == dict.fromkeys(("db1", "db2", "db3"), WAITS)


def test_a_failover_does_not_wait_for_the_slow_primary(orders):
    serve(orders, DONE)
    slow_down(orders.controllers["db1"])
    before = PrimaryChange.open(selection(orders), "failover", FailoverRequest()).before
    assert [row.name for row in before.members if row.raft.state] == ["db2", "db3"]


def test_a_member_that_the_leader_has_lost_is_not_waited_for(orders):
    serve(orders, DONE)
    leader = orders.controllers["db2"]
    leader.replies[MEMBER] = (200, replace(leader.replies[MEMBER][1], connected=("db3",)))
    slow_down(orders.controllers["db1"])
    now = open_cluster(selection(orders)).require_quorum()
    assert [row.name for row in now.members if row.raft.state] == ["db2", "db3"]


@pytest.mark.parametrize("slow", [("db1",), ("db1", "db2", "db3")], ids=["one", "all"])
def test_a_timeout_leaves_slow_controllers_a_longer_second_attempt(orders, slow):
    serve(orders, DONE)
    for name in slow:
        answer_in_turn(orders.controllers[name], [(500, b"")], orders.controllers[name].replies[MEMBER])
    cluster = open_cluster(selection(orders))
    with mock.patch.object(cluster.api, "get", wraps=cluster.api.get) as get:
        now = cluster.require_quorum(12.0)
    assert [row.name for row in now.members if row.raft.state] == ["db1", "db2", "db3"]
    assert [call.args[2] for call in get.call_args_list if call.args[0].name == "db1"] == [4.0, SLOW_MEMBER_SECONDS]


@pytest.mark.parametrize(("timeout", "is_urgent", "attempts"), [(12.0, False, 2), (12.0, True, 1), (30.0, False, 1)])
def test_no_second_attempt_is_made_for_a_failover_or_after_a_long_first_one(orders, timeout, is_urgent, attempts):
    serve(orders, DONE)
    orders.controllers["db1"].replies[MEMBER] = (500, b"")
    open_cluster(selection(orders)).require_quorum(timeout, is_urgent=is_urgent)
    assert [key for key, _ in orders.controllers["db1"].requests].count(MEMBER) == attempts


@pytest.mark.parametrize(
    ("command", "key", "value"),
    [(("status",), "primary", "db1"), (("check", "quorum"), "state", "OK"), (("member", "list"), "primary", "db1")],
)
def test_a_slow_majority_is_no_outage(orders, command, key, value):
    """The fixture `raftctl` would add a long --timeout."""
    serve(orders, DONE)
    for controller in orders.controllers.values():
        slow_down(controller)
    options = ["-i", str(orders.inventory), "--via", "api", "-o", "json"]
    done = CliRunner().invoke(app, [*options, *command], catch_exceptions=False)
    assert done.exit_code == 0, done.output
    assert json.loads(done.stdout)[key] == value


def test_a_slow_majority_beside_a_dead_member_is_no_outage_in_an_overview(orders):
    serve(orders, DONE)
    orders.controllers["db1"].replies.update(dict.fromkeys((MEMBER, "GET /v1/status"), (500, b"")))
    for name in ("db2", "db3"):
        slow_down(orders.controllers[name])
    now = open_cluster(selection(orders)).overview()
    assert (now.quorum.ok, [row.name for row in now.members if row.raft.state]) == (True, ["db2", "db3"])


@pytest.mark.parametrize(("timeout", "attempts"), [(None, [2, 1, 1, 2]), (30.0, [1, 1, 1, 1])])
def test_each_loss_of_the_majority_is_confirmed_once(orders, timeout, attempts):
    serve(orders, DONE)
    usual = {name: controller.replies[MEMBER] for name, controller in orders.controllers.items()}
    cluster, found = open_cluster(selection(orders)), []
    for is_lost in (True, True, False, True):
        for name, controller in orders.controllers.items():
            controller.replies[MEMBER] = (500, b"") if is_lost else usual[name]
        with mock.patch.object(cluster.api, "get", wraps=cluster.api.get) as get:
            assert cluster.confirmed_status(timeout).quorum.lacks_voters == is_lost
        found.append([call.args[0].name for call in get.call_args_list].count("db1"))
    assert found == attempts
