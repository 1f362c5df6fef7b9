"""The plan for a mysqld: the DBA's values stay, mysqld reads raftctl's file last, and restarts are rare."""

from __future__ import annotations

import msgspec
import pytest

from raftctl.bootstrap.checks.finding import Severity
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.checks.startup import Startup
from raftctl.bootstrap.cluster_plan import plan_servers
from raftctl.bootstrap.install.mysqld_options import bound_address, overridden, server_id, without_include
from raftctl.bootstrap.server_plan import Server
from raftctl.inventory.load import parse_inventory
from raftctl.mysql.replication.existing_setup import FORMER_PLUGINS, RunState
from raftctl.mysql.server_config import PLUGINS, member_settings
from tests.support.builders.bootstrap_builders import configuration
from tests.support.builders.settings import some_settings

CLUSTER = parse_inventory(b"""
orders:
  vars: {raftctl: }
  hosts: {db1: {ansible_host: 192.0.2.1}, db2: {ansible_host: 192.0.2.2}, db3: {ansible_host: 192.0.2.3}}
""").cluster()
OWN = "/etc/mysql/conf.d/zz-raftctl.cnf"
SEMI_SYNC = {"rpl_semi_sync_source_enabled": "ON", "rpl_semi_sync_source_wait_for_replica_count": "1"}


def found(name="db1", options="", *, files=None, startup=None, state=None, addresses=(), **changed):
    """A server in use, with MySQL's defaults but GTIDs, that reads `options` from a Debian-like directory."""
    settings = member_settings(version=(8, 4, 3), server_id=1, report_host="", report_port=3306, admin_port=33062)
    variables = {setting.variable: setting.value for setting in settings if "semi_sync" not in setting.name}
    variables |= {
        **dict.fromkeys(("read_only", "super_read_only", "skip_replica_start"), "OFF"),
        "version": "8.4.3",
        "server_id": name[-1],
        "admin_address": "",
        "bind_address": "*",
        "datadir": "/data/",
        "gtid_executed": "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5",
        "log_bin": "ON",
        "log_bin_basename": "/logs/host-bin",
        "relay_log_basename": "/data/host-relay-bin",
        "replica_parallel_workers": "4",
    }
    debian = {
        "/etc/mysql/my.cnf": "!includedir /etc/mysql/conf.d/\n",
        "/etc/mysql/conf.d/a.cnf": f"[mysqld]\n{options}",
    }
    texts = debian if files is None else files
    shape = {
        "places": ("/etc/my.cnf", "/etc/mysql/my.cnf"),
        "files": {path: text.encode() for path, text in texts.items()},
        "directories": {"/etc/mysql/conf.d/": ()} if "/etc/mysql/my.cnf" in texts else {},
        "free_admin_port": 33062,
    }
    return HostFacts(
        name=name,
        startup=Startup(**shape | (startup or {})),
        state=RunState(variables=variables | changed, **state or {}),
        addresses=addresses,
    )


def planned(*servers, primary="db1", is_formed=False):
    facts = {server.name: server for server in servers}
    return plan_servers(CLUSTER, facts, cluster_id="abc", primary=primary, is_formed=is_formed)


def plan(server, **options):
    return planned(server, **options)[0][server.name]


def after(server, made):
    """The server's files when the plan is carried out."""
    files = server.startup.files | {file.path: file.new for file in made.files}
    return msgspec.structs.replace(server, startup=msgspec.structs.replace(server.startup, files=files))


def in_force(server):
    """The options with which it starts when the plan is carried out."""
    return {option.name: option.value for option in after(server, plan(server)).startup.options((8, 4, 3))}


def complaints(*servers, **options):
    return [(one.host, one.severity, one.check) for one in planned(*servers, **options)[1] if one.severity != "pass"]


def test_the_dbas_values_stay():
    values = {
        "binlog_expire_logs_seconds": "2592000",
        "replica_parallel_workers": "4",
        "replica_net_timeout": "30",
        "report_host": "db1.example.com",
        "server_id": "1",
        "log_bin": "/logs/host-bin",
    }
    text = "\n".join(f"{name.replace('replica', 'slave')} = {value}" for name, value in values.items())
    server = found(options=text, replica_net_timeout="30")
    assert values.items() <= in_force(server).items()
    assert not values.keys() & {setting.variable for setting in plan(server).settings}


@pytest.mark.parametrize(
    "state", [{"persisted": {"replica_parallel_workers": "4"}}, {"dynamic": frozenset({"replica_parallel_workers"})}]
)
def test_values_from_set_persist_and_set_global_are_the_dbas_too(state):
    made = plan(found(state=state))
    assert ("replica_parallel_workers" in made.online, made.unpersist) == (False, ())
    assert plan(found()).online["replica_parallel_workers"] == "16"


def test_a_shared_variable_outlasts_an_earlier_correction():
    corrected = plan(found(max_allowed_packet="1024"))
    shared = {"max_allowed_packet": str(1 << 30)}
    made = plan(after(found(state={"persisted": shared}, **shared), corrected))
    assert (shared.keys() & made.online.keys(), made.unpersist) == (set(), ())


def test_safety_overrides_the_dba_and_says_so():
    server = found(options="sync_binlog = 0", sync_binlog="0", state={"persisted": {"binlog_format": "MIXED"}})
    made = plan(server)
    assert (in_force(server)["sync_binlog"], made.online["sync_binlog"]) == ("1", "1")
    assert ("sync_binlog", "0", "1") in [change[:3] for change in made.changes]
    assert made.unpersist == ("binlog_format",)


def test_a_harmful_value_does_not_return_at_the_next_start():
    server = found(options="slave_exec_mode = IDEMPOTENT", state={"dynamic": frozenset({"replica_exec_mode"})})
    assert in_force(server)["replica_exec_mode"] == "STRICT"
    assert "replica_exec_mode" not in in_force(found())


def test_the_names_of_log_files_are_kept():
    """With other names, the server would not find them, nor the transactions in them."""
    options = in_force(found(options="log-bin"))
    assert (options["log_bin"], options["relay_log"]) == ("/logs/host-bin", "host-relay-bin")


def test_a_path_stays_one_value():
    path = '/logs/a b#"\ninit_file=/x'
    options = in_force(found(log_bin_basename=path))
    assert (options["log_bin"], "init_file" in options) == (path, False)


def test_the_primary_keeps_a_server_id_that_others_have_too():
    plans, _ = planned(
        found("db1", server_id="7"), found("db2", server_id="7"), found("db3", server_id="0"), primary="db2"
    )
    derived = {name: str(server_id("abc", name)) for name in ("db1", "db3")}
    assert {name: made.online.get("server_id") for name, made in plans.items()} == derived | {"db2": None}


def test_server_ids_differ_between_members_and_between_clusters():
    ids = {server_id(cluster, f"db{n}") for cluster in ("abc", "abd") for n in range(1, 10)}
    assert len(ids) == 18
    assert all(0 < number < 2**32 for number in ids)


@pytest.mark.parametrize("bound", ["127.0.0.1", "localhost", "127.0.0.1,::1"])
def test_a_server_on_loopback_also_listens_on_the_hosts_addresses(bound):
    server = found(bind_address=bound, addresses=("192.0.2.1", "2001:db8::1"))
    assert (
        in_force(server)["bind_address"] == bound_address(plan(server).files[0].new) == f"{bound},192.0.2.1,2001:db8::1"
    )


@pytest.mark.parametrize(("bound", "expected"), [("127.0.0.1", ["*"]), ("192.0.2.1", [])])
def test_a_vip_widens_only_a_bind_address_that_bootstrap_changes_anyway(bound, expected):
    cluster = msgspec.structs.replace(CLUSTER, settings=some_settings(vip_address="192.0.2.50/24"))
    facts = {"db1": found(bind_address=bound, addresses=("192.0.2.1",))}
    made = plan_servers(cluster, facts, cluster_id="abc", primary="db1", is_formed=False)[0]["db1"]
    assert [change.new for change in made.changes if change.name == "bind_address"] == expected


@pytest.mark.parametrize("bound", ["*", "0.0.0.0", "192.0.2.1", "127.0.0.1,192.0.2.1"])
def test_a_server_that_others_can_reach_keeps_its_bind_address(bound):
    assert "bind_address" not in in_force(found(bind_address=bound))


def test_another_port_is_chosen_if_the_administrative_one_is_taken():
    assert in_force(found(startup={"free_admin_port": 33063}))["admin_port"] == "33063"


LAYOUTS = {
    "an included directory": (None, {}, OWN, []),
    "an RPM": (
        {"/etc/my.cnf": "[mysqld]\nsync_binlog=0"},
        {"spare_directory": "/etc/my.cnf.d"},
        "/etc/my.cnf.d/zz-raftctl.cnf",
        ["/etc/my.cnf"],
    ),
    "--defaults-file": (
        {"/opt/a/my.cnf": "[mysqld]\nport=3306\n[client]\nuser=x"},
        {"places": ("/opt/a/my.cnf",), "spare_directory": "/etc/my.cnf.d"},
        "/opt/a/zz-raftctl.cnf",
        ["/opt/a/my.cnf"],
    ),
    "options after the directory": (
        {"/etc/mysql/my.cnf": "!includedir /etc/mysql/conf.d/\n[mysqld]\nsync_binlog=0\n"},
        {},
        "/etc/mysql/zz-raftctl.cnf",
        ["/etc/mysql/my.cnf"],
    ),
    "a later file replaces the plugins": (
        {
            "/etc/mysql/my.cnf": "!includedir /etc/mysql/conf.d/",
            "/etc/mysql/conf.d/zzz.cnf": "[mysqld]\nplugin-load=a.so",
        },
        {},
        "/etc/mysql/zz-raftctl.cnf",
        ["/etc/mysql/my.cnf"],
    ),
    "no option file": ({}, {}, "/etc/zz-raftctl.cnf", ["/etc/my.cnf"]),
}


@pytest.mark.parametrize(("files", "startup", "path", "edited"), LAYOUTS.values(), ids=LAYOUTS)
def test_mysqld_reads_raftctls_file_last(files, startup, path, edited):
    server = found(files=files, startup=startup)
    made = plan(server)
    assert [file.path for file in made.files] == [path, *edited]
    assert overridden(made.settings, after(server, made).startup.options((8, 4, 3))) == []
    assert [without_include(file.new, path) for file in made.files[1:]] == [file.old or b"" for file in made.files[1:]]
    assert plan(after(server, made)).files == ()
    assert (("db1", Severity.WARN, "option-file") in complaints(server)) == bool(edited)


@pytest.mark.parametrize("startup", [{"arguments": ("--sync-binlog=0",)}, {"places": ()}])
def test_a_command_line_that_overrides_every_file_is_refused(startup):
    assert complaints(found(startup=startup)) == [("db1", Severity.FAIL, "settings")]


def test_the_old_plugins_are_renamed_in_the_dbas_file_and_nothing_else_changes():
    old = (
        'plugin-load="rpl_semi_sync_master=semisync_master.so;rpl_semi_sync_slave=semisync_slave.so;a.so"\r\n'
        "loose-rpl-semi-sync-master-wait-no-slave=1\r\n# rpl_semi_sync_master_enabled=1\r\nslave_net_timeout=9\r\n"
    )
    new = (
        'plugin-load="rpl_semi_sync_source=semisync_source.so;rpl_semi_sync_replica=semisync_replica.so;a.so"\r\n'
        "loose-rpl-semi-sync-source-wait-no-replica=1\r\n# rpl_semi_sync_master_enabled=1\r\nslave_net_timeout=9\r\n"
    )
    state = {"plugins": frozenset(FORMER_PLUGINS), "persisted": {"rpl_semi_sync_master_trace_level": "1"}}
    made = plan(found(options=old, state=state))
    assert made.files[1].new.decode() == f"[mysqld]\n{new}"
    assert (made.plugins, made.restart, made.unpersist) == (set(PLUGINS), False, ("rpl_semi_sync_master_trace_level",))


def restarted(*servers, **options):
    return [name for name, made in planned(*servers, **options)[0].items() if made.restart]


def test_replicas_are_restarted_and_the_primary_waits():
    servers = found("db1", log_replica_updates="OFF", sync_binlog="0"), found("db2"), found("db3")
    assert restarted(*servers) == ["db2", "db3"]
    assert [change.name for change in plan(servers[0]).pending] == ["admin_address", "log_replica_updates"]
    assert complaints(*servers) == [("db1", Severity.WARN, "restart")]


def test_a_primary_that_cannot_work_otherwise_is_restarted_with_a_warning():
    server = found(performance_schema="OFF")
    assert (restarted(server), complaints(server)) == (["db1"], [("db1", Severity.WARN, "restart")])


@pytest.mark.parametrize(("clients", "names"), [(1, ["db3"]), (2, ["db2", "db3"])])
def test_a_replica_that_commits_depend_on_is_not_restarted(clients, names):
    primary = found("db1", state={"semi_sync_clients": clients}, **SEMI_SYNC)
    assert restarted(primary, found("db2", state={"acknowledges": True}), found("db3")) == names


def test_a_restart_that_would_upgrade_the_server_waits():
    assert restarted(found("db1"), found("db2", startup={"is_replaced": True})) == []


def member(server):
    return msgspec.structs.replace(server, config=configuration())


def test_the_primary_of_a_running_cluster_is_never_restarted():
    server = member(found(performance_schema="OFF"))
    assert (restarted(server, is_formed=True), complaints(server, is_formed=True)) == (
        [],
        [("db1", Severity.WARN, "settings")],
    )


def test_the_file_of_release_1_0_0_keeps_the_servers_identity_and_gives_the_retention_back():
    earlier = "[mysqld]\nserver_id = 99\nlog_bin = /logs/host-bin\nbinlog_expire_logs_seconds = 604800\n"
    earlier += "admin_address = 127.0.0.1\nrelay_log = /data/host-relay-bin\nbind_address = 127.0.0.1,192.0.2.1\n"
    files = {
        "/etc/mysql/my.cnf": "!includedir /etc/mysql/conf.d/",
        "/etc/mysql/conf.d/a.cnf": "[mysqld]\nserver_id = 1\nbind_address = 127.0.0.1\nbinlog_expire_logs_seconds = 9",
        OWN: earlier,
    }
    running = {"server_id": "99", "admin_address": "127.0.0.1", "bind_address": "127.0.0.1,192.0.2.1"}
    server = member(found(files=files, binlog_expire_logs_seconds="604800", **running))
    made = plan(server, primary="", is_formed=True)
    options = Server(CLUSTER.host("db1"), after(server, made).startup, server.state).options(own=True)
    assert (running | {"log_bin": "/logs/host-bin", "relay_log": "/data/host-relay-bin"}).items() <= options.items()
    assert ("binlog_expire_logs_seconds", "604800", "9") in [change[:3] for change in made.changes]
    assert not made.restart


@pytest.mark.parametrize(
    ("line", "is_told"),
    [
        ("relay_log = /fast/relay-bin", True),
        ("log-bin = other", True),
        ("relay-log = /data/host-relay-bin.log", False),
        ("log_bin", False),
    ],
)
def test_a_later_name_for_a_log_is_not_overridden_in_silence(line, is_told):
    files = {
        "/etc/mysql/my.cnf": "!includedir /etc/mysql/conf.d/",
        "/etc/mysql/conf.d/a.cnf": f"[mysqld]\n{line}",
        OWN: "[mysqld]\nlog_bin = /logs/host-bin\nrelay_log = host-relay-bin\n",
    }
    found_fault = complaints(member(found(files=files)), primary="", is_formed=True)
    assert (("db1", Severity.WARN, "log-names") in found_fault) == is_told


def test_a_plan_shows_no_line_of_the_dbas_files():
    made = plan(found(files={"/etc/my.cnf": "[client]\npassword=hidden\n[mysqld]\nport=3306"}))
    assert "hidden" not in f"{made!r}{made.lines}"
