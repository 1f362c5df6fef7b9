"""`config set mysqld.NAME`, `restart --pending`, `config diff`, and the warnings about candidates."""

from __future__ import annotations

import contextlib
import json
from typing import Any

import pymysql
import pytest
from msgspec.structs import replace

from raftctl.cluster.request_bodies import SettingsRequest
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import connect
from raftctl.sandbox.base import Target
from raftctl.status.model import IssueCode
from raftctl.waiting import in_background
from tests.support.advised import follow
from tests.support.sandboxes import mysqld_pid, mysqld_socket, query
from tests.support.stage import WAIT_SECONDS, Stage, reopened
from tests.support.waiting import wait_until

MORE_SETTINGS = ("mysqld.tmp-table-size=20M",)
FATAL = "mysqld.lower_case_table_names"  # it must match the data directory


def run(stage: Stage, command: str) -> Any:
    done = stage.raftctl(*command.split(), "-o", "json", timeout=300)
    assert done.returncode == 0, done
    return json.loads(done.stdout)


def roles(stage: Stage) -> list[str]:
    primary = stage.healthy_primary()
    return sorted(stage.sandbox.layout.names, key=lambda name: name != primary)


def values(stage: Stage, variable: str) -> set[str]:
    return {query(stage.sandbox, name, f"SELECT @@GLOBAL.{variable}") for name in stage.sandbox.layout.names}


def pending(stage: Stage) -> set[tuple[str, ...] | None]:
    return {row.mysql.restart_pending for row in stage.status().members}


def store(stage: Stage, name: str, value: str) -> None:
    now = stage.status()
    state = stage.cluster.ask(stage.cluster.inventory.members()[now.primary], WAIT_SECONDS).state
    settings = replace(state.settings, mysqld=state.settings.mysqld | {name: value})
    stage.cluster.post(now, "/v1/settings", SettingsRequest(replaces=state.settings_number, settings=settings), 30)
    wait_until(lambda: pending(stage) == {(name,)}, what="it waits for a restart", timeout=WAIT_SECONDS)


def test_set_show_and_undo(either: Stage) -> None:
    primary, replica, _ = roles(either)
    assert (values(either, "tmp_table_size"), run(either, "config diff")["variables"]) == ({str(20 << 20)}, [])
    query(either.sandbox, replica, "SET GLOBAL wait_timeout = 777")
    run(either, "config set mysqld.wait-timeout=900 mysqld.max_allowed_packet=5000001 --yes")
    assert (values(either, "wait_timeout"), values(either, "max_allowed_packet")) == ({"900"}, {"4999168"})
    shown = run(either, "config show")
    assert shown["settings"]["mysqld.wait_timeout"] == "900"
    assert shown["variables"]["wait_timeout"][primary] == {"value": "900", "source": "SET PERSIST"}
    assert either.wait_for_entries("change-settings", "")[-1].detail["mysqld.wait_timeout"] == "unset -> 900"
    either.wait_healthy()
    run(either, "config undo --yes")
    earlier = dict.fromkeys(roles(either), "28800") | {replica: "777"}
    assert run(either, "config diff")["variables"] == [{"name": "wait_timeout", "values": earlier}]
    assert "777" in either.raftctl("config", "diff").stdout


@pytest.mark.only_engine("semi-sync")
def test_one_refusal_changes_nothing(either: Stage) -> None:
    before = run(either, "config show")
    refused = (
        "no_such_thing=1",
        "sql_mode=nonsense",
        "tmpdir=/",
        "innodb_flush_method=ODIRECT",
        "default_storage_engine=MyISAM",
    )
    for bad, code in (dict.fromkeys(refused, 1) | {"sync_binlog=0": 2}).items():
        assert either.raftctl("config", "set", "mysqld.lock_wait_timeout=9", f"mysqld.{bad}", "-y").returncode == code
    assert (run(either, "config show"), values(either, "lock_wait_timeout")) == (before, {"31536000"})


@pytest.mark.only_engine("semi-sync")
@pytest.mark.parametrize("setting", ["binlog_expire_logs_seconds=1", "relay_log_purge=0"])
def test_a_value_that_a_requirement_doubts_gets_a_warning(either: Stage, setting: str) -> None:
    done = either.raftctl("config", "set", f"mysqld.{setting}", "--dry-run")
    assert (done.returncode, setting.partition("=")[0] in done.stderr) == (0, True), done


def test_a_value_with_which_mysqld_dies_costs_one_replica(either: Stage) -> None:
    """No list knows this value: the test kills each mysqld that has it."""
    members, before, killed = roles(either), run(either, "config show")["settings"], []

    def has_ended() -> bool:
        for name in members:
            with contextlib.suppress(MySQLError), connect(either.own_endpoint(name)) as conn:
                if conn.scalar("SELECT @@GLOBAL.net_retry_count") == 13:
                    killed.append(name)
                    either.sandbox.kill(name, Target.MYSQLD)
        return command.done()

    command = in_background(lambda: either.raftctl("config", "set", "mysqld.net_retry_count=13", "--yes"))
    wait_until(has_ended, what="the command ends", timeout=WAIT_SECONDS)
    assert (command.result().returncode, set(killed)) == (1, {members[1]}), command.result()
    assert roles(either) == members
    assert (values(either, "net_retry_count"), run(either, "config show")["settings"]) == ({"10"}, before)


@pytest.mark.only_engine("semi-sync")
def test_set_global_is_reported_and_stays(either: Stage) -> None:
    primary = either.healthy_primary()
    query(either.sandbox, primary, "SET GLOBAL tmp_table_size = 4096")
    either.wait(lambda now: [(i.code, i.member) for i in now.issues] == [("setting-differs", primary)], "a warning")
    run(either, "config set mysqld.long_query_time=2.5 --yes")
    assert "4096" in either.raftctl("config", "show").stdout
    follow(either, IssueCode.SETTING_DIFFERS, "config set *")
    assert values(either, "tmp_table_size") == {str(20 << 20)}
    assert not run(either, "config set mysqld.tmp_table_size=20M --yes")["changed"]


def test_a_pending_restart(either: Stage) -> None:
    members = roles(either)
    run(either, "config set mysqld.back_log=123 --yes")
    assert pending(either) == {("back_log",)}
    with either.writing() as writer:
        assert run(either, f"restart --pending {members[1]} --yes")["restarted"] == [members[1]]
        assert run(either, "restart --pending --yes")["restarted"] == [members[2], members[0]]
    either.verify(writer)
    assert (values(either, "back_log"), pending(either)) == ({"123"}, {()})
    assert run(either, "restart --pending --yes")["restarted"] == []


@pytest.mark.parametrize(("key", "value"), [(FATAL, "1"), ("mysqld.innodb_flush_method", "bogus")])
def test_a_fatal_value_costs_one_replica_one_restart(either: Stage, key: str, value: str) -> None:
    """The values come through the API, which does not ask mysqld's program as the command does."""
    members = roles(either)
    pids = {name: mysqld_pid(either.sandbox, name) for name in members}
    store(either, key.removeprefix("mysqld."), value)
    assert key.removeprefix("mysqld.") not in (either.data_directory(members[0]) / "mysqld-auto.cnf").read_text()
    done = either.raftctl("restart", "--pending", "--yes")
    assert (done.returncode, key in run(either, "config show")["settings"]) == (1, False), done
    assert [name for name in roles(either) if mysqld_pid(either.sandbox, name) != pids[name]] == [members[1]]
    assert pending(either) == {()}
    assert either.wait_for_entries("setting-withheld", members[1])
    assert not run(either, "config undo --yes")["changed"]


@pytest.mark.only_engine("semi-sync")
def test_a_fatal_value_needs_no_person(either: Stage) -> None:
    members = roles(either)
    run(either, f"config set {FATAL}=1 --yes")
    either.sandbox.power_off(members)
    either.sandbox.start_all()
    replica = roles(either)[1]
    wait_until(lambda: pending(either) == {("lower_case_table_names",)}, what="it waits", timeout=WAIT_SECONDS)
    either.sandbox.stop(replica, Target.MYSQLD)
    either.sandbox.start(replica, Target.MYSQLD)
    wait_until(lambda: pending(either) == {()}, what="it is taken back", timeout=WAIT_SECONDS)
    last = either.wait_for_entries("change-settings", "")[-1]
    assert (last.by, last.detail) == ("raftctl", {FATAL: "1 -> unset"})


def test_candidates_that_could_not_serve(either: Stage) -> None:
    (primary, small, other), sandbox = roles(either), either.sandbox
    named = ("mysqld.max_connections=500", "mysqld.max_allowed_packet=", "'shop'@'%'")

    def warnings(now: Any) -> dict[str, int]:
        return {one.member: sum(n in one.text for n in named) for one in now.issues if one.code == "cannot-serve"}

    query(sandbox, primary, "SET sql_log_bin = 0", "CREATE USER shop, unused")
    query(sandbox, small, "SET GLOBAL max_connections = 50, GLOBAL max_allowed_packet = 4194304")
    with contextlib.ExitStack() as held:
        held.enter_context(pymysql.connect(unix_socket=str(mysqld_socket(sandbox, primary)), user="shop"))
        for _ in range(60):
            held.enter_context(connect(either.endpoint(primary), connect_timeout=30))
        either.wait(lambda now: warnings(now) == {small: 3, other: 1}, "the warnings")
        assert either.raftctl("check").returncode == 1
        assert [one["host"] for one in run(either, "doctor")["findings"] if named[0] in one["what"]] == [small]
        assert either.raftctl("config", "set", "mysqld.max_connections=50", "--yes").returncode == 1
        query(sandbox, primary, "CREATE USER IF NOT EXISTS shop")
        follow(
            either,
            IssueCode.CANNOT_SERVE,
            "config set mysqld.max_connections=*",
            "config set mysqld.max_allowed_packet=*",
        )
        either.wait_healthy()


def test_members_that_are_down_rebuilt_or_added(either: Stage) -> None:
    _, down, rebuilt = roles(either)
    either.sandbox.stop(down, Target.HOST)
    assert run(either, "config set mysqld.net_read_timeout=44 mysqld.collation_server=utf8mb4_bin --yes")[
        "not_yet_set"
    ] == [down]
    assert down not in run(either, "config diff")["compared"]
    either.sandbox.start(down, Target.HOST)
    either.wait_healthy()
    run(either, f"member rebuild {rebuilt} --yes")
    run(either, f"member add {either.sandbox.add(witness=False)} --yes")
    reopened(either).wait_healthy()
    wait_until(lambda: values(either, "net_read_timeout") == {"44"}, what="all have it", timeout=WAIT_SECONDS)
    run(either, "config set mysqld.net_read_timeout=unset --yes")
    assert values(either, "net_read_timeout") == {"30"}
