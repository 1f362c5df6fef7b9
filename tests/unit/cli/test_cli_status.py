"""`raftctl status`: tables, JSON and YAML, exit codes, missing members."""

from __future__ import annotations

import json
import os
import pty
import signal
import subprocess
import sys
import textwrap

import msgspec
import pytest
import yaml
from typer.testing import CliRunner

from raftctl.cli.main import app
from raftctl.cluster.state import CLUSTER_VERSION
from raftctl.reports.facts import MySQLState
from raftctl.reports.observation import ReceiverState
from tests.support.builders.member_facts import (
    cluster_state,
    healthy,
    healthy_group,
    leaderless,
    primary_mysqld,
    replica_mysqld,
    with_mysql,
    with_mysql_state,
)


def dedent(text: str) -> str:
    return textwrap.dedent(text).lstrip("\n")


def stripped(text: str) -> str:
    """Remove blanks at the ends of lines, and the line with the time."""
    lines = [line.rstrip() + "\n" for line in text.splitlines()]
    (time,) = [line for line in lines if line.startswith("as of ")]
    lines.remove(time)
    return "".join(lines)


def test_table_of_a_healthy_cluster(orders, raftctl):
    orders.serve(healthy())
    done = raftctl("status")
    assert stripped(done.stdout) == dedent("""
        orders: ok; quorum 3/3, primary db1, can take 1 failure, 0 transactions at risk
        a failover would take about 1.2 s

        MEMBER  ADDRESS         ROLE  STATE    RAFT      TERM   LAG  GTID GAP  SEMI-SYNC    LEASE  VIA
        db1     192.0.2.1:3306  data  primary  follower     5     -         -  2 (needs 1)   3.8s  api
        db2     192.0.2.2:3306  data  replica  leader       5  0.0s         0  acks             -  api
        db3     192.0.2.3:3306  data  replica  follower     5  0.0s         0  acks             -  api
    """)
    assert (done.stderr, done.returncode) == ("", 0)


def test_mixed_versions_are_shown_and_are_no_problem(orders, raftctl):
    answers = {name: msgspec.structs.replace(facts, version="1.5.0") for name, facts in healthy().items()}
    answers["db2"] = msgspec.structs.replace(answers["db2"], version="1.6.0")
    orders.serve(answers)
    done = raftctl("status")
    assert ("1.5.0 on db1, db3; 1.6.0 on db2" in done.stdout, done.returncode) == (True, 0)
    shown = json.loads(raftctl("status", "-o", "json").stdout)
    assert [member["raftctl_version"] for member in shown["members"]] == ["1.5.0", "1.6.0", "1.5.0"]
    assert (shown["cluster_version"], shown["health"]) == (CLUSTER_VERSION, "ok")


def test_narrow_table_drops_columns(orders, raftctl):
    orders.serve(healthy(state=cluster_state(data=("db1", "db2"), witnesses=("w1",))))
    assert stripped(raftctl("status", columns=50).stdout) == dedent("""
        orders: ok; quorum 3/3, primary db1, can take 1
        failure, 0 transactions at risk
        a failover would take about 1.2 s

        MEMBER  STATE     LAG  GTID GAP  SEMI-SYNC
        db1     primary     -         -  1 (needs 1)
        db2     replica  0.0s         0  acks
        w1      -           -         -  -
    """)


def test_table_of_a_mysql_group(orders, raftctl):
    orders.serve(healthy_group())
    assert stripped(raftctl("status").stdout) == dedent("""
        orders: ok; quorum 3/3, primary db1, can take 1 failure, 0 transactions at risk
        a failover would take about 6.5 s

        MEMBER  ADDRESS         ROLE  STATE    RAFT      TERM   LAG  GTID GAP  GROUP       TO CERTIFY  TO APPLY  VIA
        db1     192.0.2.1:3306  data  primary  follower     5     -         -  ONLINE 3/3           0         0  api
        db2     192.0.2.2:3306  data  replica  leader       5  0.0s         0  ONLINE 3/3           0         2  api
        db3     192.0.2.3:3306  data  replica  follower     5  0.0s         0  ONLINE 3/3           0         2  api
    """)
    assert raftctl("status", "-o", "wide").stdout.splitlines()[4].split()[-2:] == ["VIEW", "CONFLICTS"]


def test_table_of_a_cluster_in_trouble(orders, raftctl):
    answers = healthy()
    broken = replica_mysqld(name="db3", executed=70, receiver=ReceiverState.CONNECTING)
    answers["db3"] = with_mysql(answers["db3"], broken)
    answers["db1"] = with_mysql_state(answers["db1"], MySQLState.DOWN, error="no process")
    orders.serve(answers)
    done = raftctl("status", "--all")
    assert stripped(done.stdout) == dedent("""
        orders: critical; quorum 3/3, primary db1, can take 0 failures, transactions at risk: unknown

        MEMBER  ADDRESS         ROLE  STATE    RAFT      TERM   LAG  GTID GAP  SEMI-SYNC  LEASE  VIA
        db1     192.0.2.1:3306  data  down     follower     5     -         -  -           3.8s  api
        db2     192.0.2.2:3306  data  replica  leader       5  0.0s         -  acks           -  api
        db3     192.0.2.3:3306  data  replica  follower     5     -         -  acks           -  api

        db1: mysqld is not running: no process (mysqld-down)
          - db1: the primary is not writable: its state is down (primary-not-writable)
          - db3: replication is not connected (replica-not-replicating)
          -> on db1, start mysqld, unless it starts again by itself. If no failover follows within a minute, run
             `raftctl failover`
    """)
    assert done.returncode == 0


def test_tree_shows_who_replicates_from_whom(orders, raftctl):
    orders.serve(healthy(state=cluster_state(data=("db1", "db2"), witnesses=("w1",))))
    assert stripped(raftctl("status", "--tree").stdout).split("\n\n")[1].splitlines()[:2] == [
        "db1  192.0.2.1:3306  primary",
        "└── db2  192.0.2.2:3306  replica, 0.0 s behind",
    ]


def test_several_clusters_are_a_line_each_and_the_worst_comes_first(orders, raftctl):
    """The cluster `billing` was never bootstrapped, so there are no certificates for it."""
    orders.serve(healthy())
    document = yaml.safe_load(orders.inventory.read_text())
    hosts = {"pay1": {"ansible_host": "192.0.2.9"}}
    document["all"]["children"]["billing"] = {"vars": {"raftctl": {}}, "hosts": hosts}
    orders.inventory.write_text(yaml.safe_dump(document))
    done = raftctl("status")
    assert [line.split()[:2] for line in done.stdout.splitlines()[1:3]] == [["billing", "critical"], ["orders", "ok"]]
    assert done.returncode == 3
    assert [found["cluster"] for found in json.loads(raftctl("status", "-o", "json").stdout)] == ["billing", "orders"]
    first, second = raftctl("check").stdout.splitlines()
    assert first.startswith("RAFTCTL CRITICAL - billing: ")
    assert "|" not in first, "Nagios reads all that follows a | as performance data"
    assert second.startswith("RAFTCTL OK - orders: ")
    assert " orders_voters=3;" in second
    assert raftctl("check", "--cluster", "orders").returncode == 0
    assert raftctl("history").returncode == 2


def test_a_cluster_that_was_never_bootstrapped_answers_like_one_of_several(orders, raftctl):
    for name in ("db1", "db2", "w1"):
        orders.add_down(name)
    (orders.directory / ".raftctl" / "orders" / "ca.crt").unlink()
    done = raftctl("status", "-o", "json")
    found = json.loads(done.stdout)
    assert (found["cluster"], found["health"], done.returncode) == ("orders", "critical", 3)
    assert [(member["name"], member["via"]) for member in found["members"]] == [
        ("db1", None),
        ("db2", None),
        ("w1", None),
    ]
    (issue,) = found["issues"]
    assert "run `raftctl bootstrap`" in issue["text"]
    done = raftctl("status")
    assert (done.returncode, "run `raftctl bootstrap`" in " ".join(done.stdout.split())) == (3, True)
    assert "force-members" not in done.stdout


def test_mysql_alone_is_an_answer(orders, monkeypatch):
    """`--via direct` cannot tell whether there is a quorum. It fails only if no mysqld answers."""
    for name in ("db1", "db2", "w1"):
        orders.add_down(name)
    mysqlds = {"db1": primary_mysqld(), "db2": "connection refused"}
    monkeypatch.setattr("raftctl.client.direct.ask_mysql", lambda *_, **__: lambda member: mysqlds[member.name])
    arguments = ["-i", str(orders.inventory), "status", "--via", "direct"]
    done = CliRunner().invoke(app, arguments, env={"COLUMNS": "120"})
    assert (done.exit_code, done.stdout.split("; ")[1].splitlines()[0]) == (0, "quorum and primary unknown")
    assert "omit `--via direct`" in done.stdout
    assert "force-members" not in done.stdout
    states = [line.split()[3:5] for line in done.stdout.splitlines() if line.startswith(("db1 ", "db2 ", "w1 "))]
    assert states == [["primary", "-"], ["unreachable", "-"], ["not", "asked"]]
    mysqlds["db1"] = "connection refused"
    assert CliRunner().invoke(app, arguments).exit_code == 3


def test_json_and_yaml_say_the_same(orders, raftctl):
    orders.serve(healthy())
    first = raftctl("status", "-o", "json")
    second = raftctl("-o", "yaml", "status")
    document = json.loads(first.stdout)
    assert document["health"] == "ok"
    assert [member["name"] for member in document["members"]] == ["db1", "db2", "db3"]
    assert document == yaml.safe_load(second.stdout)
    assert "\x1b" not in first.stdout + second.stdout


def test_option_after_the_command_wins(orders, raftctl):
    orders.serve(healthy())
    assert json.loads(raftctl("-o", "yaml", "status", "-o", "json").stdout)["cluster"] == "orders"
    assert len(json.loads(raftctl("-o", "yaml", "member", "-o", "json", "list").stdout)) == 3


def test_hanging_and_refusing_members_are_listed(orders, raftctl):
    orders.serve({name: answer for name, answer in healthy().items() if name == "db2"})
    orders.add_silent("db1")
    orders.add_down("db3")
    done = raftctl("status", "-o", "json", "--via", "api", "--timeout", "9s")
    document = json.loads(done.stdout)
    text = {issue["member"]: issue["text"] for issue in document["issues"] if issue["code"] == "member-unreachable"}
    assert "no answer within 3 s" in text["db1"]
    assert "connection refused" in text["db3"]
    assert [member["via"] for member in document["members"]] == [None, "api", None]
    assert done.returncode == 0, "the leader says that it has a quorum"


def test_nothing_reachable(orders, raftctl):
    for name in ("db1", "db2"):
        orders.add_silent(name)
    orders.add_down("w1")
    done = raftctl("status", "-o", "json", "--timeout", "300ms")
    document = json.loads(done.stdout)
    assert done.returncode == 3
    assert (document["cluster"], document["health"], document["primary"]) == ("orders", "critical", None)
    assert document["quorum"] == {"voters": 3, "required": 2, "reachable": 0, "ok": False}


def test_mysql_is_asked_where_no_controller_answers(orders, raftctl):
    orders.add_down("db1")
    orders.add_down("db2")
    orders.add_down("w1")
    issues = json.loads(raftctl("status", "-o", "json").stdout)["issues"]
    text = {issue["member"]: issue["text"] for issue in issues}
    assert "MySQL gives no status: " in text["db1"]
    assert "MySQL gives no status: " not in text["w1"]
    assert "pw" not in text["db1"]


def test_no_quorum_exits_3(orders, raftctl):
    orders.serve(leaderless(healthy()))
    done = raftctl("status")
    assert done.returncode == 3
    assert "quorum 3/3 (lost)" in done.stdout


def test_nonsense_is_an_error_of_that_member(orders, raftctl):
    orders.serve(healthy())
    orders.controllers["db3"].replies["GET /v1/member"] = (200, b"<html>")
    orders.controllers["db1"].replies["GET /v1/member"] = (500, b"oops")
    issues = json.loads(raftctl("status", "-o", "json", "--via", "api").stdout)["issues"]
    text = {issue["member"]: issue["text"] for issue in issues}
    assert "cannot read the answer" in text["db3"]
    assert "500" in text["db1"]


def test_member_that_only_the_log_knows_is_asked_too(orders, raftctl):
    orders.serve(healthy())
    orders.add_down("w1")  # an inventory with an even number of voters would be refused
    orders.hide("db3")
    found = json.loads(raftctl("status", "-o", "json").stdout)
    assert {member["name"]: member["via"] for member in found["members"]}["db3"] == "api"


def test_impostor_is_not_believed(orders, raftctl):
    """A server with another member's certificate listens at db3's address. The CLI must ignore its answer."""
    orders.serve(healthy())
    document = yaml.safe_load(orders.inventory.read_text())
    hosts = document["all"]["children"]["orders"]["hosts"]
    hosts["db1"]["raftctl_api_port"], hosts["db3"]["raftctl_api_port"] = (
        hosts["db3"]["raftctl_api_port"],
        hosts["db1"]["raftctl_api_port"],
    )
    orders.inventory.write_text(yaml.safe_dump(document))
    issues = json.loads(raftctl("status", "-o", "json", "--via", "api").stdout)["issues"]
    texts = [issue["text"] for issue in issues if issue["code"] == "member-unreachable"]
    assert len(texts) == 2
    assert all("certificate" in text for text in texts)


def test_via_ssh_says_why_a_host_cannot_be_reached(orders, raftctl):
    """No SSH server listens there. The direct connection would work, but is not used."""
    orders.serve(healthy())
    document = yaml.safe_load(orders.inventory.read_text())
    for variables in document["all"]["children"]["orders"]["hosts"].values():
        variables |= {"ansible_connection": "ssh", "ansible_port": 1}
    orders.inventory.write_text(yaml.safe_dump(document))
    done = raftctl("status", "--via", "ssh", "-o", "json")
    assert done.returncode == 3, done.stderr
    texts = {i["text"] for i in json.loads(done.stdout)["issues"] if i["code"] == "member-unreachable"}
    assert texts
    assert all("no SSH connection to 127.0.0.1:1: Connection refused" in text for text in texts)


@pytest.fixture
def interruptible():
    """Restore the default SIGINT. A shell ignores it for background jobs, and all their children inherit that."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.usefixtures("interruptible")
def test_watch_goes_on_until_interrupted(orders):
    orders.serve(healthy())
    command = [sys.executable, "-m", "raftctl", "-i", str(orders.inventory), "--timeout", "30s", "status"]
    with subprocess.Popen(
        [*command, "--watch", "--interval", "10ms", "-o", "json"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        documents = [json.loads(process.stdout.readline()) for _ in range(3)]
        process.send_signal(signal.SIGINT)
        _, errors = process.communicate(timeout=60)
    assert [document["health"] for document in documents] == ["ok"] * 3
    assert "Traceback" not in errors
    assert process.returncode == 130


def test_colours_on_a_terminal_only(orders, raftctl):
    orders.serve(healthy())
    assert "\x1b[" not in raftctl("status").stdout
    ours, theirs = pty.openpty()
    try:
        environment = {key: value for key, value in os.environ.items() if key != "NO_COLOR"} | {
            "TERM": "xterm-256color"
        }
        command = [sys.executable, "-m", "raftctl", "-i", str(orders.inventory), "--timeout", "30s", "status"]
        done = subprocess.run(command, stdout=theirs, stderr=subprocess.PIPE, env=environment, timeout=60)
        shown = os.read(ours, 1 << 16).decode()
    finally:
        os.close(ours)
        os.close(theirs)
    assert done.returncode == 0, done.stderr
    assert "\x1b[1;32mok\x1b[0m" in shown
