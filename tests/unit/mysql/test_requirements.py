"""The table of requirements: every row has a case that violates it, and ordinary servers violate none."""

from __future__ import annotations

from typing import Any

import pytest

from raftctl.cluster.state import Engine, MemberRole
from raftctl.mysql.observe.server_facts import Plugin, UserTables
from raftctl.mysql.requirements.row import Others, Server
from raftctl.mysql.requirements.table import requirements, violations
from raftctl.reports.observation import Reader
from tests.support.builders.requirement_cases import CASES, GTIDS, Case, a_server, violated


def names(server: Server, *others: Server, are_all: bool = True) -> list[str]:
    return [found.requirement.name for found in violations(server, Others(others, are_all))]


def test_every_row_has_a_case() -> None:
    assert {case.row for case in CASES} == {row.name for engine in Engine for row in requirements(engine)}


@pytest.mark.parametrize("engine", Engine)
def test_names_are_unique_and_texts_fit_a_table(engine: Engine) -> None:
    rows = requirements(engine)
    assert len({row.name for row in rows}) == len(rows)
    texts = [text for row in rows for text in (row.violated_if, row.why.removeprefix("so that "), row.fix)]
    assert [text for text in texts if not text or "|" in text or "\n" in text] == []


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.row)
def test_a_case_violates_its_row_and_no_other(case: Case) -> None:
    assert sorted(violated(case)) == sorted([case.row, *case.also])


@pytest.mark.parametrize("engine", Engine)
def test_a_row_that_looks_at_other_members_says_so(engine: Engine) -> None:
    alone = {row.name for row in requirements(engine) if not row.compares}
    for case in CASES:
        if case.engine is engine and case.row in alone:
            assert case.row in names(a_server(2, engine, **case.own))


@pytest.mark.parametrize("engine", Engine)
@pytest.mark.parametrize(
    "ordinary",
    [
        {},
        {"binlog_row_image": "MINIMAL", "binlog_checksum": "NONE", "binlog_transaction_compression": "ON"},
        {"innodb_flush_method": "O_DIRECT_NO_FSYNC", "innodb_fast_shutdown": "0", "innodb_doublewrite": "OFF"},
        {"max_allowed_packet": "16777216", "replica_parallel_workers": "0", "replica_net_timeout": "30"},
        {"event_scheduler": "ON", "sql_replica_skip_counter": "1", "init_connect": "SET NAMES utf8mb4"},
        {"init_replica": "SET NAMES utf8mb4; set sql_mode = ''", "thread_handling": "pool-of-threads"},
        {"binlog_expire_logs_seconds": "0", "tls_version": "TLSv1.2", "bind_address": "0.0.0.0"},
        {"max_connect_errors": "10", "host_cache_size": "279", "skip_name_resolve": "ON", "wsrep_provider": "none"},
        {"replication_filters": (("replicate_wild_ignore_table", "performance\\_schema.%"),)},
        {"binlog_filters": (("binlog_ignore_db", "information_schema"), ("binlog_ignore_db", "sys"))},
        {"anonymous_hosts": ("%", "localhost"), "proxy_protocol_networks": "198.51.100.0/24"},
        {"offline_mode": "ON", "is_set_up": True},
        {"offline_mode": "ON", "was_removed": True},
        {"has_encrypted_tablespaces": True, "has_keyring": True},
        {"outside_directories": ("/srv/cold/app",), "innodb_directories": "/srv/hot;/srv/cold/"},
    ],
)
def test_ordinary_settings_violate_nothing(ordinary: dict[str, Any], engine: Engine) -> None:
    assert names(*(a_server(number, engine, **ordinary) for number in (1, 2, 3))) == []


@pytest.mark.parametrize(
    ("name", "one", "other"),
    [
        ("innodb_data_file_path", "ibdata1:1G:autoextend", "system:1024m:autoextend:max:9G"),
        ("collation_server", "utf8_general_ci", "utf8mb3_general_ci"),
        ("disabled_storage_engines", "MyISAM, MEMORY", "memory,myisam"),
        ("max_allowed_packet", "16777216", "67108864"),
        ("tls_version", "TLSv1.2", "TLSv1.2,TLSv1.3"),
    ],
)
def test_harmless_differences(name: str, one: str, other: str) -> None:
    first, second = a_server(1, **{name: one}), a_server(2, **{name: other})
    assert (names(first, second), names(second, first)) == ([], [])


@pytest.mark.parametrize(
    ("third", "blamed"),
    [
        ({}, ["db3"]),
        ({"read_only": "OFF", "gtid_executed": GTIDS}, ["db1", "db2"]),
        ({"is_set_up": True}, ["db1", "db2"]),
    ],
)
def test_the_minority_must_change_unless_it_is_in_use(third: dict[str, Any], blamed: list[str]) -> None:
    servers = [a_server(1), a_server(2), a_server(3, lower_case_table_names="1", **third)]
    assert [one.name for one in servers if names(one, *(other for other in servers if other is not one))] == blamed


def test_a_filter_that_only_an_async_member_lacks_is_common() -> None:
    same: dict[str, Any] = {"replication_filters": (("replicate_ignore_db", "tmp"),)}
    assert names(a_server(1, **same), a_server(2, **same), a_server(3, role=MemberRole.ASYNC)) == ["common-filters"]


def test_a_primary_that_does_not_show_its_filters_makes_no_replica_unfit() -> None:
    replica = a_server(2, binlog_filters=(("binlog_ignore_db", "tmp"),))
    assert names(replica, a_server(1, binlog_filters=None)) == ["common-filters"]


def test_a_member_is_no_outsider_even_if_it_was_not_observed() -> None:
    readers = tuple(Reader(n, "repl", f"192.0.2.{n}", f"uuid-{n}", n, acknowledges=True) for n in (2, 3))
    primary = a_server(1, readers=readers, semi_sync_clients=2)
    second, third = a_server(2, acknowledges=True), a_server(3, acknowledges=True)
    assert names(primary, second, third) == []
    assert names(primary, second, are_all=False) == []
    assert names(primary, second) == ["outside-semi-sync-replicas"]


def test_gtids_are_turned_on_for_an_empty_server() -> None:
    assert names(a_server(1, gtid_mode="OFF", tables=UserTables(0))) == ["gtid_mode"]


def test_the_option_files_say_what_the_next_start_brings() -> None:
    """An adopted primary is not restarted, so it still runs with the DBA's values."""
    assert names(a_server(1, relay_log_recovery="ON", options={"relay_log_recovery": "0"})) == []
    assert names(a_server(1, options={"relay_log_recovery": "1"})) == ["relay_log_recovery"]


def test_an_empty_server_gets_installed_plugins_with_its_copy() -> None:
    donor = a_server(1, plugin_details={"auth_socket": Plugin("AUTHENTICATION", "auth_socket.so")})
    assert names(a_server(2, unused=True, plugin_files=frozenset({"auth_socket.so"})), donor) == []


def test_an_unsupported_server_is_not_compared() -> None:
    mariadb = a_server(1, version="10.11.6-MariaDB", gtid_mode="", collation_server="latin1_swedish_ci")
    assert (names(mariadb, a_server(2)), names(a_server(2), mariadb)) == (["supported-version"], [])
