"""`raftctl member`: the table, refusals, and changes that are requested once and followed to their end."""

from __future__ import annotations

import itertools
import json
from typing import Any
from unittest.mock import MagicMock

import pytest
import yaml
from typer.testing import CliRunner, Result

from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.set_up import PreflightError
from raftctl.cli.commands import member
from raftctl.cli.main import app
from raftctl.errors import HostError, RefusedError
from raftctl.inventory.load import load_inventory
from raftctl.mysql.observe.server_facts import ServerFacts, UserTables
from raftctl.operations import newcomer
from raftctl.operations.requests import MemberRequest
from raftctl.runner.steps import operation
from tests.support.builders.bootstrap_builders import a_mysql_facts
from tests.support.builders.fake_controllers import FakeCluster, Reply
from tests.support.builders.member_facts import (
    cluster_state,
    gtids,
    healthy,
    leaderless,
    primary_mysqld,
    replace,
    with_state,
)

PLAN = ["db3 leaves the sync set", "db3's data is replaced"]


@pytest.fixture
def ready(orders: FakeCluster) -> FakeCluster:
    """A healthy cluster that has a plan for every change."""
    voters = ("db1", "db2", "db3")
    orders.serve({name: replace(one, raft=replace(one.raft, voters=voters)) for name, one in healthy().items()})
    for change in ("remove", "rebuild", "rejoin"):
        orders.everyone(f"POST /v1/members/{change}?dry_run=1", (200, {"plan": PLAN, "target": "db3"}))
    return orders


def test_the_list(ready, raftctl):
    done = raftctl("member", "list", "-o", "json")
    listed = {row["name"]: row for row in json.loads(done.stdout)["members"]}
    assert done.returncode == 0
    assert (listed["db1"]["raft"], listed["db1"]["role"], listed["db1"]["sync_set"]) == ("voter", "data", True)
    assert listed["db3"]["mysql"] == "replica"
    assert "SYNC SET" in raftctl("member", "list").stdout


@pytest.mark.parametrize("change", ["remove", "rebuild", "rejoin"])
def test_dry_run_prints_the_plan(ready, raftctl, change):
    done = raftctl("member", change, "db3", "--dry-run")
    assert (done.returncode, done.stdout.splitlines()) == (0, [f"{n}. {text}" for n, text in enumerate(PLAN, start=1)])


def test_rehearse_waits_while_the_host_boots(orders, raftctl):
    """At first there is no quorum, then db3 is silent, and then it is not in the sync set yet."""
    well, looks = healthy(), itertools.count()
    orders.serve(well)
    out = with_state(well, sync_set=("db1", "db2"))
    stages = [{"db1": leaderless(well)["db1"]}, {name: out[name] for name in ("db1", "db2")}, out, well]
    stage = [0]

    def answer(name):
        if name == "db1":
            stage[0] = min(next(looks) // 3, len(stages) - 1)
        return (200, stages[stage[0]][name]) if name in stages[stage[0]] else (503, b"")

    for name, controller in orders.controllers.items():
        controller.replies["GET /v1/member"] = lambda _, name=name: answer(name)
    done = raftctl("member", "rehearse", "db3", "--timeout", "5m", "--via", "api", "-o", "json")
    assert (done.returncode, stage) == (0, [3]), done
    assert json.loads(done.stdout)["rehearsed"]


def test_the_advice_for_a_host_that_was_down_works_after_it_has_left_the_inventory(orders, monkeypatch):
    def remove():
        return CliRunner().invoke(app, ["-i", str(orders.inventory), "member", "remove", "db3", "--yes", "-o", "json"])

    orders.serve(healthy(state=cluster_state(data=("db1", "db2"))))
    address, retire = orders.add_down("db3"), MagicMock(side_effect=[HostError("no route to host"), True])
    monkeypatch.setattr("raftctl.cli.commands.member.retire", retire)
    assert member._CLEAN_UP in json.loads(remove().stdout)["notes"][0]
    orders.hide("db3")
    assert member._CLEAN_UP in remove().exception.hint
    orders.place("db3", address)
    assert (remove().exit_code, retire.call_count, orders.posts()) == (0, 2, [])


def test_a_refusal_is_one_line_and_a_hint(ready, raftctl):
    refusal = {"reason": "already-primary", "text": "db1 is the primary", "hint": "`raftctl switchover` first"}
    ready.everyone("POST /v1/members/rebuild?dry_run=1", (409, refusal))
    done = raftctl("member", "rebuild", "db1", "--yes")
    assert done.returncode == 1
    assert done.stderr.splitlines() == [
        "error: db1 is the primary (already-primary)",
        "hint: `raftctl switchover` first",
    ]


def test_nothing_to_do_has_the_form_of_a_result(ready, raftctl):
    ready.everyone("POST /v1/members/rejoin?dry_run=1", (200, {"plan": ["nothing: it is a member"]}))
    told = json.loads(raftctl("member", "rejoin", "db3", "--yes", "-o", "json").stdout)
    assert (told["member"], told["change"], told["done"]) == ("db3", "rejoin", True)


@pytest.mark.parametrize(
    "changes", [["priority=9999999"], ["priority=1_0"], ["priority="], ["zone=a", "zone=b"], ["role=boss"], ["zone"]]
)
def test_a_value_that_no_member_can_have_is_bad_usage(ready, raftctl, changes):
    done = raftctl("member", "set", "db3", *changes, "--yes")
    assert done.returncode == 2, done
    assert ready.posts() == []


def test_a_host_that_the_inventory_does_not_know_exits_2(ready, raftctl):
    assert raftctl("member", "add", "db9", "--yes").returncode == 2


def test_other_commands_work_while_a_new_member_copies_the_data(orders, monkeypatch):
    """Without a majority, the copy cannot end, and a repair must not wait for it."""
    orders.serve({name: replace(one, state=replace(one.state, joining=("db3",))) for name, one in healthy().items()})
    waited = []

    def wait(*_: Any) -> None:
        with operation(load_inventory(orders.inventory).cluster(), "restart"):
            waited.append(True)

    monkeypatch.setattr(newcomer, "Newcomer", lambda *_: MagicMock(findings=[]))
    monkeypatch.setattr(MemberRequest, "wait", wait)
    monkeypatch.setattr("raftctl.bootstrap.flushers.WAIT_SECONDS", 0.1)  # these controllers report no flusher
    arguments = ["-i", str(orders.inventory), "member", "add", "db3", "--force-rebuild", "db3"]
    done = CliRunner().invoke(app, arguments)
    assert (done.exit_code, waited) == (0, [True]), done


def test_no_member_can_be_added_during_a_rotation_of_the_passwords(ready):
    (ready.directory / ".raftctl/orders/secrets-next.json").touch()
    done = CliRunner().invoke(app, ["-i", str(ready.inventory), "member", "add", "db3", "--yes"])
    assert (done.exception.reason, ready.posts()) == ("rotation-unfinished", [])


def add_a_host(orders: FakeCluster, monkeypatch: pytest.MonkeyPatch, mysql: ServerFacts, **settings: Any) -> Result:
    """Try `member add` for a host with this server. The primary first reports 100 transactions, and later 110."""
    answers = {name: replace(one, state=replace(one.state, joining=("db3",))) for name, one in healthy().items()}
    orders.serve(answers)
    inventory = yaml.safe_load(orders.inventory.read_text())
    inventory["all"]["children"]["orders"]["vars"]["raftctl"].update(settings)
    orders.inventory.write_text(yaml.safe_dump(inventory))
    later = replace(answers["db1"], report=replace(answers["db1"].report, mysql=primary_mysqld(executed=110)))
    compare = newcomer.foreign_data

    def compare_and_go_on(*arguments: Any) -> str:
        orders.controllers["db1"].replies["GET /v1/member"] = (200, later)
        return compare(*arguments)

    monkeypatch.setattr(newcomer, "foreign_data", compare_and_go_on)
    monkeypatch.setattr(newcomer, "own_files", MagicMock())
    monkeypatch.setattr(newcomer, "gather_facts", lambda *_: HostFacts(name="db3", mysql=mysql))
    monkeypatch.setattr(newcomer, "gather_members", lambda *_: {})
    monkeypatch.setattr(newcomer, "check_cluster", lambda *_, **__: [])
    return CliRunner().invoke(app, ["-i", str(orders.inventory), "member", "add", "db3", "--dry-run"])


@pytest.mark.parametrize("data", [{"gtid_executed": gtids(111)}, {"tables": UserTables(2)}])
def test_a_host_with_data_that_the_cluster_lacks_is_not_added(orders, monkeypatch, data):
    done = add_a_host(orders, monkeypatch, a_mysql_facts(3, **data))
    assert isinstance(done.exception, RefusedError), done
    assert done.exception.reason == "foreign-data"


def test_a_replica_that_is_ahead_of_the_primarys_last_report_is_added(orders, monkeypatch):
    done = add_a_host(orders, monkeypatch, a_mysql_facts(3, gtid_executed=gtids(110)))
    assert done.exit_code == 0, done


def test_a_file_of_urls_that_cannot_be_read_stops_the_addition_before_it_begins(orders, monkeypatch):
    notify = {"urls_file": str(orders.directory / "missing")}
    done = add_a_host(orders, monkeypatch, a_mysql_facts(3, gtid_executed=gtids(110)), notify=notify)
    assert isinstance(done.exception, PreflightError), done
    assert ([finding.check for finding in done.exception.findings], orders.posts()) == (["notify"], [])


def test_a_rebuild_is_watched_to_its_end(ready, raftctl):
    def accept(_: Any) -> Reply:
        for name, answer in healthy().items():
            looks = iter(({"rebuilds": {"db3": "u"}}, {"rebuilds": {"db3": "u"}}))
            raft = replace(answer.raft, applied_index=60)

            def report(_: Any, answer=answer, looks=looks, raft=raft) -> Reply:
                state = replace(answer.state, **next(looks, {}))
                return 200, replace(answer, state=state, raft=raft)

            ready.controllers[name].replies["GET /v1/member"] = report
        return 200, {"applied": True, "index": 60}

    ready.everyone("POST /v1/members/rebuild", accept)
    ready.everyone("GET /v1/history", (200, []))
    done = raftctl("member", "rebuild", "db3", "--yes", "-o", "json")
    assert done.returncode == 0, done.stderr
    told = json.loads(done.stdout)
    assert told == {"member": "db3", "change": "rebuild", "done": True, "text": told["text"], "notes": []}


def test_a_change_of_a_member_that_is_removed_meanwhile_is_given_up(ready, raftctl):
    def accept(_: Any) -> Reply:
        for name, answer in healthy().items():
            raft = replace(answer.raft, applied_index=60)
            members = {m: member for m, member in answer.state.members.items() if m != "db3"}
            state = replace(answer.state, members=members, sync_set=("db1", "db2"))
            told = replace(answer, state=state, raft=raft)
            ready.controllers[name].replies["GET /v1/member"] = (200, told)
        return 200, {"applied": True, "index": 60}

    ready.everyone("POST /v1/members/set?dry_run=1", (200, {"plan": PLAN, "target": "db3"}))
    ready.everyone("POST /v1/members/set", accept)
    ready.everyone("GET /v1/history", (200, []))
    done = raftctl("member", "set", "db3", "role=async", "--yes")
    assert done.returncode == 1
    assert "`member set db3` was cancelled" in done.stderr


def test_a_rebuild_that_a_failover_called_off_is_not_said_to_be_done(ready, raftctl):
    def accept(_: Any) -> Reply:
        for name, answer in healthy().items():
            raft = replace(answer.raft, applied_index=60)
            state = replace(answer.state, primary="db3")
            told = replace(answer, state=state, raft=raft)
            ready.controllers[name].replies["GET /v1/member"] = (200, told)
        return 200, {"applied": True, "index": 60}

    ready.everyone("POST /v1/members/rebuild", accept)
    ready.everyone("GET /v1/history", (200, []))
    done = raftctl("member", "rebuild", "db3", "--yes")
    assert done.returncode == 1
    assert "`member rebuild db3` was cancelled (not-achieved)\ncause: db3 has become the primary" in done.stderr


def test_a_vote_is_true_or_false(ready, raftctl):
    assert raftctl("member", "set", "db3", "vote=maybe", "--yes").returncode == 2
