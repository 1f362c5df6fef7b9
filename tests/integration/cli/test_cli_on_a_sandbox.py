"""The commands on a real cluster: three mysqlds, three controllers, on loopback."""

from __future__ import annotations

import datetime as dt
import json
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from raftctl.bootstrap.run import bootstrap
from raftctl.cli.commands.demo import print_evidence
from raftctl.cli.views.status import summary_text
from raftctl.errors import UsageError
from raftctl.runner.steps import operation
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.sandbox.writer import Writer
from raftctl.status.model import ClusterStatus
from tests.support.program import run_program
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]


@pytest.fixture(scope="module")
def cluster(distribution: MySQLDistribution) -> Iterator[Stage]:
    with start_stage(namespaces=False, settings=CALM) as made:
        yield made


def raftctl(cluster: Stage, *arguments: str) -> subprocess.CompletedProcess[str]:
    return cluster.raftctl("--timeout", "60s", *arguments)


def status(cluster: Stage, *arguments: str) -> dict[str, Any]:
    return json.loads(raftctl(cluster, *arguments, "status", "-o", "json").stdout)


def test_healthy_cluster(cluster: Stage):
    cluster.wait_healthy()
    found = status(cluster)
    assert (found["health"], found["issues"], found["failures_tolerated"]) == ("ok", [], 1)
    assert found["quorum"] == {"voters": 3, "required": 2, "reachable": 3, "ok": True}
    by_state = sorted(member["mysql"]["state"] for member in found["members"])
    assert by_state == ["primary", "replica", "replica"]
    replicas = [member["mysql"] for member in found["members"] if member["mysql"]["state"] == "replica"]
    assert [replica["replicating_from"] for replica in replicas] == [found["primary"]] * 2
    assert raftctl(cluster, "check").returncode == 0


def test_commands_for_several_clusters_serve_it_beside_one_that_is_not_set_up(cluster: Stage, tmp_path: Path):
    cluster.wait_healthy()
    own = cluster.cluster.inventory
    document = yaml.safe_load(own.path.read_text())
    document["all"]["children"]["new"] = {"vars": {"raftctl": {"durabilty": "all"}}, "hosts": {"new1": {}}}
    (both := own.path.with_name("both.yaml")).write_text(yaml.safe_dump(document))

    def run(*arguments: str) -> Any:
        done = run_program(
            "-i", str(both), "-c", f"{own.name},new", "--timeout", "5m", *arguments, "-o", "json", timeout=600
        )
        assert done.returncode in (1, 2), done
        return json.loads(done.stdout)

    findings = run("doctor")["findings"]
    assert {one["cluster"] for one in findings if one["severity"] == "fail"} == {"new"}
    assert {one["cluster"] for one in findings} == {one["cluster"] for one in run("history")} | {"new"}
    updated, new = run("bootstrap", "--yes")
    assert (updated["state"], updated["changed"], new["state"]) == ("done", [], "failed")
    with pytest.raises(UsageError, match="not set up"):
        bootstrap(replace(own, named_credentials=tmp_path), dry_run=True, may_create=False)


def test_each_controller_says_the_same(cluster: Stage):
    """`status` and `check` of several clusters ask only one controller of each."""
    now = cluster.wait_healthy()
    for name, found in cluster.cluster.fetch_all("/v1/status", 60.0, ClusterStatus).items():
        assert isinstance(found, ClusterStatus), (name, found)
        assert {row.name: row.via for row in found.members} == dict.fromkeys(("db1", "db2", "db3"), "api"), name
        assert (found.health, summary_text(found)) == (now.health, summary_text(now)), name


def test_mysql_directly_says_the_same(cluster: Stage):
    cluster.wait_healthy()
    by_api, direct = status(cluster), status(cluster, "--via", "direct")
    assert {member["via"] for member in direct["members"]} == {"direct"}
    for one, other in zip(by_api["members"], direct["members"], strict=True):
        for field in ("state", "writable", "version", "replicating_from", "semi_sync"):
            assert one["mysql"][field] == other["mysql"][field], (one["name"], field)


def test_mysql_is_asked_through_ssh_where_the_controller_is_down(cluster: Stage):
    """As if the hosts were reachable only through SSH. Here each host is this machine."""
    primary = cluster.wait_healthy().primary
    lost = next(name for name in ("db1", "db2", "db3") if name != primary)
    cluster.sandbox.kill(lost, Target.CONTROLLER)
    try:
        found = status(cluster, "--via", "ssh")
    finally:
        cluster.sandbox.start(lost, Target.CONTROLLER)
    (row,) = [member for member in found["members"] if member["name"] == lost]
    assert (row["via"], row["raft"]["state"], row["mysql"]["state"]) == ("ssh", None, "replica")
    cluster.wait_healthy()


@pytest.mark.quick
def test_switchover_there_and_back(cluster: Stage):
    before = cluster.wait_healthy().primary
    target = next(name for name in ("db1", "db2", "db3") if name != before)
    plan = raftctl(cluster, "switchover", "--to", target, "--dry-run")
    assert plan.returncode == 0
    assert target in plan.stdout
    assert status(cluster)["primary"] == before, "a plan changes nothing"
    done = raftctl(cluster, "switchover", "--to", target, "--yes", "-o", "json")
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout)
    assert (result["primary"], result["before"]) == (target, before)
    cluster.wait_healthy()
    history = json.loads(raftctl(cluster, "history", "-o", "json", "-n", "0").stdout)
    # The other replica tells by itself that it follows the target, before or after the promotion.
    steps = [entry for entry in history if entry["epoch"] == result["epoch"] and entry["kind"] != "rejoined"]
    assert [entry["kind"] for entry in steps][:2] == ["stop-writes", "promote"]
    assert steps[0]["why"] == f"{target} is ready to take over", "the other replica follows it already"
    assert steps[1]["seconds"] >= 0
    back = raftctl(cluster, "switchover", "--to", str(before), "--yes")
    assert back.returncode == 0, back.stderr
    cluster.wait_healthy()


def test_refusals_name_their_reason(cluster: Stage):
    primary = cluster.wait_healthy().primary
    same = raftctl(cluster, "switchover", "--to", str(primary), "--yes")
    assert (same.returncode, "already-primary" in same.stderr) == (1, True)
    healthy = raftctl(cluster, "failover", "--yes")
    assert (healthy.returncode, "primary-healthy" in healthy.stderr) == (1, True)
    stranger = raftctl(cluster, "switchover", "--to", "db9", "--yes")
    assert (stranger.returncode, "db9 is not a member" in stranger.stderr) == (2, True), stranger


def test_pause_and_resume(cluster: Stage):
    cluster.wait_healthy()
    assert raftctl(cluster, "pause", "--reason", "disk swap", "--yes").returncode == 0
    wait_until(lambda: status(cluster)["paused"], what="everybody knows of the pause")
    warning = raftctl(cluster, "check")
    assert (warning.returncode, "disk swap" in warning.stdout) == (1, True)
    assert raftctl(cluster, "resume", "--yes").returncode == 0
    cluster.wait_healthy()


def test_a_change_that_any_controller_is_asked_for_reaches_the_leader(cluster: Stage):
    now = cluster.wait_healthy()
    ordered = cluster.cluster.in_order(now)
    assert next(iter(ordered)) == now.leader
    last_first = dict(reversed(ordered.items()))
    for path in ("/v1/pause", "/v1/resume"):
        assert cluster.cluster.api.post(last_first, path, {"by": "eve"}, 30.0)["applied"]


def test_explain_tells_what_a_loss_would_do(cluster: Stage):
    primary = cluster.wait_healthy().primary
    found = json.loads(raftctl(cluster, "explain", "-o", "json").stdout)
    assert (found["member"], found["role"], found["serving"]) == (primary, "primary", True), found["outcome"]
    assert found["promoted"] in {one["name"] for one in found["candidates"] if one["eligible"]}
    replica = next(name for name in ("db1", "db2", "db3") if name != primary)
    table = raftctl(cluster, "explain", replica)
    assert (table.returncode, "writes continue" in table.stdout) == (0, True), table
    assert raftctl(cluster, "explain", "db9").returncode == 2


def test_logs_of_all_hosts_in_the_order_of_time(cluster: Stage):
    cluster.wait_healthy()
    lines = json.loads(raftctl(cluster, "logs", "-n", "500", "-o", "json").stdout)
    assert {line["host"] for line in lines} == {"db1", "db2", "db3"}
    assert {"controller", "supervisor"} <= {line["unit"] for line in lines}
    times = [dt.datetime.fromisoformat(line["at"]) for line in lines]
    assert times == sorted(times)
    some = raftctl(cluster, "logs", "db1", "--since", "1h", "-n", "3").stdout.splitlines()
    assert len(some) == 3
    assert all(" db1 " in line for line in some)


def test_logs_go_on_with_what_comes(cluster: Stage):
    primary = cluster.wait_healthy().primary
    replica = next(name for name in ("db1", "db2", "db3") if name != primary)
    command = [sys.executable, "-m", "raftctl", "-i", str(cluster.sandbox.inventory), "logs", replica, "-f", "-n", "1"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        deadline = threading.Timer(60, process.kill)
        deadline.start()
        assert process.stdout is not None
        assert process.stdout.readline()
        cluster.sandbox.kill(replica, Target.CONTROLLER)
        cluster.sandbox.start(replica, Target.CONTROLLER)
        assert any("caught up with the leader" in line for line in process.stdout)
        deadline.cancel()
        process.kill()
    cluster.wait_healthy()


def test_a_demo_that_fails_tells_what_the_cluster_did(cluster: Stage, capsys: pytest.CaptureFixture[str]):
    cluster.wait_healthy()
    writer = Writer(cluster.primary_endpoint, database=cluster.database)
    writer.errors.append("no answer before the deadline")
    print_evidence(cluster.cluster, writer)
    told = capsys.readouterr().err
    for evidence in ("init-cluster", writer.errors[0], " controller "):
        assert evidence in told


def test_settings_are_changed_while_the_cluster_runs(cluster: Stage):
    cluster.wait_healthy()
    before = json.loads(raftctl(cluster, "config", "show", "-o", "json").stdout)
    assert (before["settings"]["durability"], before["differs"]) == ("majority", [])
    plan = raftctl(cluster, "config", "set", "durability=all", "--dry-run")
    assert (plan.returncode, "majority -> all" in plan.stdout) == (0, True), plan
    assert raftctl(cluster, "config", "set", "durability=all", "failover.cooldown=5s", "--yes").returncode == 0
    cluster.wait(lambda s: s.durability.required_acks == 2 and s.health == "ok", "two replicas acknowledge")
    after = json.loads(raftctl(cluster, "config", "show", "-o", "json").stdout)
    assert (after["differs"], after["number"]) == (["durability", "failover.cooldown"], before["number"] + 1)
    assert raftctl(cluster, "config", "undo", "--yes").returncode == 0
    cluster.wait(lambda s: s.durability.required_acks == 1 and s.health == "ok", "one replica acknowledges")
    assert json.loads(raftctl(cluster, "config", "show", "-o", "json").stdout)["settings"] == before["settings"]
    refused = raftctl(cluster, "config", "set", "durability=7", "--yes")
    assert (refused.returncode, "must be at most 2," in refused.stderr) == (2, True), refused


def test_member_whose_controller_is_dead_is_asked_directly(cluster: Stage):
    primary = cluster.wait_healthy().primary
    replica = next(name for name in ("db1", "db2", "db3") if name != primary)
    cluster.sandbox.kill(replica, Target.CONTROLLER)
    try:
        found = status(cluster)
        row = next(member for member in found["members"] if member["name"] == replica)
        assert (row["via"], row["mysql"]["writable"]) == ("direct", False)
        assert row["mysql"]["gtid_executed"]
        assert ("member-unreachable", replica) in [(issue["code"], issue["member"]) for issue in found["issues"]]
        # If that controller was the leader, the result is critical until the election has ended.
        wait_until(lambda: raftctl(cluster, "check", "controllers").returncode == 1, what="a warning")
    finally:
        cluster.sandbox.start(replica, Target.CONTROLLER)
    cluster.wait_healthy()


def test_without_any_controller(cluster: Stage):
    cluster.wait_healthy()
    names = cluster.sandbox.layout.names
    for name in names:
        cluster.sandbox.kill(
            name, Target.WATCHDOG, restart=False
        )  # or it fences, and what it had to kill waits to start
        cluster.sandbox.kill(name, Target.CONTROLLER)
    try:
        assert raftctl(cluster, "status").returncode == 3
        assert raftctl(cluster, "check").returncode == 2
        assert raftctl(cluster, "switchover", "--yes").returncode == 3
        assert raftctl(cluster, "history").returncode == 3
        members = status(cluster)["members"]
        assert {member["via"] for member in members} == {"direct"}, members
    finally:
        for name in names:
            cluster.sandbox.start(name, Target.CONTROLLER)
            cluster.sandbox.start(name, Target.WATCHDOG)
    cluster.wait_healthy()


def test_a_second_operator_is_refused(cluster: Stage, tmp_path: Path):
    """While one operator runs a long operation, another one can only look, and change the primary."""
    cluster.wait_healthy()
    inventory = cluster.cluster.inventory
    shutil.copytree(inventory.credentials.parent, tmp_path / ".raftctl")
    copy = shutil.copy(inventory.path, tmp_path)

    def expect(status: int, command: str) -> None:
        done = run_program("-i", str(copy), *command.split(), "--yes", timeout=120)
        assert (done.returncode, "(locked)" in done.stderr) == (status, status == 1), done.stderr

    with operation(inventory, "restart"):
        for command in ("bootstrap", "restart", "member add db3", "rotate passwords", "rotate certificates"):
            expect(1, command)
        for command in ("bootstrap --dry-run", "restart --dry-run", "switchover"):
            expect(0, command)
    expect(0, "rotate certificates")
    cluster.wait_healthy()
