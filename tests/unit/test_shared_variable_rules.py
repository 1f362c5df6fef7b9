"""The rules for `mysqld.NAME`, from the inventory to the leader and `status`."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.cli.confirmation import parse_settings
from raftctl.cluster.commands import ChangeSettings
from raftctl.cluster.settings.variables import canonical, why_refused
from raftctl.errors import UsageError
from raftctl.inventory.load import changed_settings, parse_inventory
from raftctl.mysql.kept_settings import NEVER_PERSISTED
from raftctl.mysql.observe.client_usage import used_by
from raftctl.mysql.server_config import member_settings
from raftctl.planner.settings.variables import take_back
from raftctl.reports.variables import ClientUsage, Variable, VariablesReport, differences
from raftctl.status.build import build_status
from tests.support.builders.lone_leader import lone_leader
from tests.support.builders.member_facts import healthy, with_mysql
from tests.support.builders.planner_builders import a_report, a_state, a_view, applied
from tests.support.builders.settings import some_settings


def inventory(section: str) -> bytes:
    return f"orders:\n  vars:\n    raftctl: {section}\n  hosts: {{db1: , db2: , db3: }}".encode()


def test_the_inventory_takes_the_spellings_of_my_cnf() -> None:
    section = "{mysqld: {Tmp-Table-Size: 2G, slave_net_timeout: 9, general_log: OFF, sql_mode: '', a.b: none}}"
    settings = parse_inventory(inventory(section)).clusters["orders"].settings
    expected = {"tmp_table_size": "2G", "replica_net_timeout": "9", "general_log": "OFF", "sql_mode": "", "a.b": "none"}
    assert settings.mysqld == expected


@pytest.mark.parametrize(
    "line",
    [
        *("skip-slave-start: 0", "report_password: x", "max_allowed_packet: 1M", "innodb_flush_method: nosync"),
        *("a b: 1", "a: [1]", 'a: "x\\ny"', "a-b: 1, a_b: 2", "a: '{{ b | c }}'", "group_replication_consistency: x"),
    ],
)
def test_refused_variables(line: str) -> None:
    with pytest.raises(UsageError, match="-> mysqld ->"):
        parse_inventory(inventory(f"{{mysqld: {{{line}}}}}"))


def test_what_raftctl_enforces_is_refused() -> None:
    every = member_settings(version=(8, 0, 27), server_id=1, report_host="", report_port=0, admin_port=0)
    names = {*NEVER_PERSISTED, *(one.variable for one in every if not one.is_default)}
    only_options = {"performance_schema_instrument", "performance_schema_consumer_global_instrumentation"}
    assert {name for name in names if not why_refused(canonical(name), "0")} == only_options


def test_a_change_touches_only_the_named_variables() -> None:
    cluster = parse_inventory(inventory("{mysqld: {listed: 1}}")).cluster()
    running = some_settings(mysqld={"kept": "1", "a_b": "2"})
    asked = parse_settings(["mysqld.a-b=unset", "mysqld.empty=", "mysqld.quoted='+10:00'"])
    assert changed_settings(cluster, running, asked).mysqld == {"kept": "1", "empty": "", "quoted": "+10:00"}
    with pytest.raises(UsageError) as refusal:
        changed_settings(cluster, running, {"mysql.max_connections": 500})
    assert "mysqld.max_connections" in refusal.value.hint


async def test_the_leader_refuses_them_too(tmp_path: Path) -> None:
    async with lone_leader(tmp_path) as node:
        settings = replace(node.state.settings, mysqld={"sync_binlog": "0"})
        result = await node.commit(ChangeSettings(replaces=node.state.settings_number, settings=settings))
    assert (result.applied, result.reason) == (False, "invalid-settings")


def test_a_fatal_value_is_taken_back_unless_a_member_runs_with_it() -> None:
    state = a_state(settings=some_settings(mysqld={"a": "2", "b": "2", "c": "2"}), settings_number=3)
    waits = VariablesReport(3, {"a": "1", "b": None})
    failed = replace(waits, fatal=("a", "b"))

    def decide(*told: VariablesReport | None) -> ChangeSettings | None:
        reports = [a_report(f"db{n}", state=state, variables=one) for n, one in enumerate(told, 1)]
        return take_back(state, a_view(state, reports=reports))

    after = applied(state, decide(waits, failed, None))
    assert after.history[-1].detail == {"mysqld.a": "2 -> 1", "mysqld.b": "2 -> unset"}
    assert decide(waits, failed, VariablesReport(3)) is None
    assert decide(waits, replace(failed, number=2), waits) is None
    assert decide(None, failed, waits) is None


def test_differences_leave_out_what_must_differ_or_a_version_lacks() -> None:
    names = ("server_id", "datadir", "slow_query_log_file", "read_only", "local_infile", "innodb_adaptive_hash_index")
    members = {member: dict.fromkeys((*names, f"only_{member}"), Variable(member)) for member in ("db1", "db2")}
    assert list(differences(members)) == ["innodb_adaptive_hash_index", "local_infile"]


def test_a_session_counts_for_the_accounts_that_fit_its_host() -> None:
    accounts = [("app", "192.0.2.%"), ("app", "localhost"), ("bi", "192.0.2.0/24"), ("idle", "%")]
    assert used_by([("app", "192.0.2.7"), ("bi", "192.0.2.7")], accounts) == {accounts[0], accounts[2]}


@pytest.mark.parametrize(
    ("connections", "offer", "named"),
    [
        (500, ClientUsage(128), None),
        (151, ClientUsage(64), "mysqld.max_connections=1000"),
        (500, ClientUsage(16), "mysqld.max_allowed_packet=64"),
        (500, ClientUsage(64, max_user_connections=100), "mysqld.max_user_connections=0"),
        (500, ClientUsage(64, lacking=(("app", "%"),)), "'app'@'%'"),
        (500, ClientUsage(64, lacking=(("dropped", "%"),)), None),
    ],
)
def test_a_candidate_that_could_not_serve(connections: int, offer: ClientUsage, named: str | None) -> None:
    answers, use = healthy(), ClientUsage(64, most_of_one_user=390, in_use=(("app", "%"),))
    for name, now, most, told in (("db1", 400, 1000, use), ("db2", 9, connections, offer)):
        mysql = answers[name].report.mysql
        seen = replace(mysql.observation, connections=now, connections_max=most)
        answers[name] = with_mysql(answers[name], replace(mysql, observation=seen), clientele=told)
    status = build_status(members={}, answers=answers)
    found = [(one.code, one.member, str(named) in one.text) for one in status.issues]
    assert (found, status.availability_issues) == ([("cannot-serve", "db2", True)] if named else [], ())
