"""The checks before bootstrap: what fails, what is only a warning, and how to fix it."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from raftctl.bootstrap.checks.finding import Finding, Severity, failures
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.checks.preflight import STOP_BOOTSTRAP, check_cluster, server_of
from raftctl.bootstrap.checks.startup import Startup
from raftctl.bootstrap.install.system import Platform
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Engine, MemberRole
from raftctl.inventory.load import parse_inventory
from raftctl.member_files.config import Secrets
from raftctl.mysql.observe.server_facts import ReplicationChannel, ServerFacts, UserTables
from raftctl.mysql.requirements.row import Others
from raftctl.mysql.requirements.table import requirements
from raftctl.mysql.server_config import PLUGINS
from raftctl.secret import Secret
from tests.support.builders.bootstrap_builders import a_mysql_facts, configuration

CLUSTER = parse_inventory(b"""
orders:
  vars: {raftctl: }
  hosts:
    db1: {ansible_host: 192.0.2.1}
    db2: {ansible_host: 192.0.2.2}
    w1: {ansible_host: 192.0.2.3, raftctl_role: witness}
""").cluster()

SOME = GTIDSet.parse("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5")
SECRETS = Secrets(cluster_id="this", mysql_key=Secret(""))


def findings(**db2: Any) -> list[Finding]:
    """Return the findings for a good cluster, except that `db2` has these facts."""
    facts = {
        "db1": HostFacts(name="db1", mysql=a_mysql_facts(1)),
        "db2": HostFacts(**{"name": "db2", "mysql": a_mysql_facts(2)} | db2),
        "w1": HostFacts(name="w1"),
    }
    return check_cluster(CLUSTER, facts, SECRETS)


def only_complaint(**db2: Any) -> Finding:
    complaints = [finding for finding in findings(**db2) if finding.severity is not Severity.PASS]
    assert len(complaints) == 1, complaints
    assert complaints[0].host == "db2"
    assert complaints[0].fix
    return complaints[0]


def test_a_mysql_group_needs_its_plugin() -> None:
    cluster = msgspec.structs.replace(CLUSTER, engine=Engine.GROUP)
    facts = {host.name: HostFacts(name=host.name, mysql=a_mysql_facts(1)) for host in CLUSTER.hosts[:1]}
    cluster = msgspec.structs.replace(cluster, hosts=cluster.hosts[:1])
    (complaint,) = [finding for finding in check_cluster(cluster, facts, SECRETS) if finding.severity is Severity.FAIL]
    assert (complaint.requirement, "group_replication" in complaint.what) == ("plugins-loaded", True)


def test_a_mysql_group_needs_a_communication_stack_that_accounts_can_lock() -> None:
    cluster = msgspec.structs.replace(CLUSTER, engine=Engine.GROUP, hosts=CLUSTER.hosts[:1])
    plugins = frozenset({*PLUGINS, "group_replication"})
    for version, fails in (("8.0.26", True), ("8.0.27", False)):
        facts = {"db1": HostFacts(name="db1", mysql=a_mysql_facts(1, version=version, plugins=plugins))}
        found = failures(check_cluster(cluster, facts, SECRETS))
        assert [finding.check for finding in found] == ["version"] * fails


def test_a_doubt_about_the_inventory_is_a_warning() -> None:
    cluster = parse_inventory(b"orders: {vars: {raftctl: , mysql: {port: 3307}}, hosts: {db1: }}").cluster()
    found = check_cluster(cluster, {"db1": HostFacts(name="db1", mysql=a_mysql_facts(1))}, SECRETS)
    assert [finding.severity for finding in found if finding.check == "inventory"] == [Severity.WARN]


def test_good_hosts_pass_every_check() -> None:
    found = findings()
    assert {finding.severity for finding in found} == {Severity.PASS}
    assert {(finding.host, finding.check) for finding in found} == {
        *(
            (host, check)
            for host in ("db1", "db2")
            for check in ("services", "ports", "mysql", "version", "settings", "privileges", "data", "identity")
        ),
        ("w1", "services"),
        ("w1", "ports"),
    }
    assert all(finding.what for finding in found)


@pytest.mark.parametrize(
    ("found", "check", "what"),
    [
        ({"error": "no way in", "hint": "open it"}, "host", "no way in"),
        ({"services_error": "no supervisor", "hint": "start it"}, "services", "no supervisor"),
        ({"ports_taken": ("raftctl_raft_port 8007",)}, "ports", "another program uses raftctl_raft_port 8007"),
        ({"config_error": "line 1: no"}, "controller", "line 1: no"),
        ({"config": configuration()}, "controller", "cluster orders, but your credentials are for another cluster"),
        ({"mysql": None, "mysql_error": "no mysqld listens there"}, "mysql", "no mysqld listens there"),
        ({"mysql": a_mysql_facts(2, version="10.11.6-MariaDB-0+deb12u1")}, "version", "is not a MySQL version"),
        ({"mysql": a_mysql_facts(2, version="8.0.25")}, "version", "MySQL 8.0.25 is too old"),
        (
            {"mysql": a_mysql_facts(2, plugins=frozenset({"clone"}))},
            "plugins",
            "rpl_semi_sync_source, rpl_semi_sync_replica",
        ),
        ({"mysql": a_mysql_facts(2, missing_privileges=("CREATE USER",))}, "privileges", "cannot grant CREATE USER"),
        ({"mysql": a_mysql_facts(2, tls=False)}, "network", "mysqld offers no TLS"),
        ({"mysql": a_mysql_facts(2, verifiable=False)}, "network", "replicas cannot verify mysqld's certificate"),
        (
            {"mysql": a_mysql_facts(2, channels=(ReplicationChannel("reports", "h", 1),))},
            "data",
            "replicates from h:1 on the channel 'reports'",
        ),
    ],
)
def test_failures(found: dict[str, Any], check: str, what: str) -> None:
    complaint = only_complaint(**found)
    assert (complaint.severity, complaint.check) == (Severity.FAIL, check)
    assert what in complaint.what


def test_an_address_that_mysqld_cannot_listen_on_is_named() -> None:
    platform = Platform(
        python=(3, 15), machine="x86_64", release="", mysqld_unit="loaded", option_directory="/etc/my.cnf.d"
    )
    stopped = {"mysql": None, "mysql_error": "no mysqld listens there", "mysql_bound": "127.0.0.1,192.0.2.99"}
    (complaint,) = failures(findings(**stopped, platform=platform))
    assert "bind_address = 127.0.0.1,192.0.2.99 in /etc/my.cnf.d/zz-raftctl.cnf" in complaint.fix


@pytest.mark.parametrize(
    ("found", "what"),
    [
        ({"certificate_days_left": 89.0}, "the controller's certificate expires in 89 days"),
        ({"certificate_days_left": -1.0}, "the controller's certificate has expired"),
        ({"authority_days_left": 89.0}, "the cluster's certificate authority expires in 89 days"),
        ({"authority_days_left": -1.0}, "the cluster's certificate authority has expired"),
    ],
)
def test_an_expiring_certificate_is_a_warning(found: dict[str, float], what: str) -> None:
    complaint = only_complaint(**found)
    assert (complaint.severity, complaint.check, complaint.what) == (Severity.WARN, "certificate", what)


@pytest.mark.parametrize(
    ("name", "value", "check", "what"),
    [
        ("gtid_mode", "OFF_PERMISSIVE", "settings", "gtid_mode is OFF_PERMISSIVE, but must be ON, so that "),
        ("enforce_gtid_consistency", "WARN", "settings", "enforce_gtid_consistency is WARN, but must be ON, so that "),
        ("log_bin", "OFF", "settings", "log_bin is OFF, but must be ON, so that "),
        ("binlog_format", "MIXED", "settings", "binlog_format is MIXED, but must be ROW, so that "),
        ("sync_binlog", "1000", "settings", "sync_binlog is 1000, but must be 1, so that "),
        (
            "innodb_flush_log_at_trx_commit",
            "2",
            "settings",
            "innodb_flush_log_at_trx_commit is 2, but must be 1, so that ",
        ),
        ("sync_relay_log", "10000", "settings", "sync_relay_log is 10000, but must be 1, so that "),
        ("relay_log_recovery", "ON", "settings", "relay_log_recovery is ON, but must be OFF, so that "),
        ("super_read_only", "OFF", "settings", "super_read_only is OFF, but must be ON, so that "),
        ("skip_replica_start", "0", "settings", "skip_replica_start is 0, but must be ON, so that "),
        ("port", "3307", "network", "listens on port 3307, the inventory says 3306"),
        ("bind_address", "127.0.0.1", "network", "listens only on 127.0.0.1"),
        ("skip_networking", "ON", "network", "does not listen on the network"),
        ("server_id", "1", "identity", "db1 also has the server_id 1"),
        ("server_uuid", "uuid-1", "identity", "db1 also has the server_uuid uuid-1"),
    ],
)
def test_wrong_settings_fail(name: str, value: str, check: str, what: str) -> None:
    server = a_mysql_facts(2)
    server = msgspec.structs.replace(server, variables=server.variables | {name: value})
    complaint = only_complaint(mysql=server)
    assert (complaint.severity, complaint.check) == (Severity.FAIL, check)
    assert what in complaint.what


@pytest.mark.parametrize("value", ["ON", "1", "on"])
def test_all_spellings_of_on_are_accepted(value: str) -> None:
    server = a_mysql_facts(2)
    server = msgspec.structs.replace(server, variables=server.variables | {"gtid_mode": value})
    assert not failures(findings(mysql=server))


@pytest.mark.parametrize("switched", ["super_read_only", "read_only"])
def test_a_setting_that_was_changed_at_run_time_does_not_fail(switched: str) -> None:
    server = a_mysql_facts(2, dynamic=frozenset({switched}))
    server = msgspec.structs.replace(server, variables=server.variables | {"super_read_only": "OFF"})
    assert not failures(findings(mysql=server))


@pytest.mark.parametrize(
    ("server", "what"),
    [
        (a_mysql_facts(2, tables=UserTables(9, ("app.old",))), "tables that do not use InnoDB: app.old"),
        (a_mysql_facts(2, version="8.0.36"), "MySQL 8.0.36 is older than db1's 8.4.3"),
    ],
)
def test_warnings(server: ServerFacts, what: str) -> None:
    complaint = only_complaint(mysql=server)
    assert complaint.severity is Severity.WARN
    assert what in complaint.what


def test_privileges_do_not_matter_once_raftctls_account_works() -> None:
    found = findings(mysql=a_mysql_facts(2, missing_privileges=("X",), own_account=True))
    assert {finding.severity for finding in found} == {Severity.PASS}


def test_the_hint_for_a_wrong_password_says_where_to_set_it() -> None:
    complaint = only_complaint(mysql=None, mysql_error="Access denied", mysql_denied=True)
    assert "RAFTCTL_MYSQL_PASSWORD" in complaint.fix


def test_the_clusters_own_controller_passes() -> None:
    own = msgspec.structs.replace(configuration(), cluster_id=SECRETS.cluster_id)
    assert not failures(findings(config=own))


PLATFORM = Platform(
    python=(3, 15), machine="x86_64", release="", mysqld_unit="loaded", option_directory="/etc/mysql/conf.d"
)


def test_an_interrupted_adoption_can_go_on_with_its_writable_server() -> None:
    """It was not restarted, so nobody has changed read_only since its start."""
    own = msgspec.structs.replace(configuration(), cluster_id=SECRETS.cluster_id)
    server = a_mysql_facts(2, gtid_executed=SOME)
    server = msgspec.structs.replace(
        server, variables=server.variables | {"read_only": "OFF", "super_read_only": "OFF"}
    )
    assert not failures(findings(mysql=server, platform=PLATFORM, config=own))


def with_variables(number: int, **variables: str) -> ServerFacts:
    server = a_mysql_facts(number)
    return msgspec.structs.replace(server, variables=server.variables | variables)


def results(found: list[Finding]) -> dict[str, Severity]:
    return {finding.requirement: finding.severity for finding in found if finding.severity is not Severity.PASS}


OWN = msgspec.structs.replace(configuration(), cluster_id=SECRETS.cluster_id)
NO_FILES = Startup(places=(), files={})


def test_the_rows_that_stop_bootstrap_exist() -> None:
    assert {row.name for engine in Engine for row in requirements(engine)} >= STOP_BOOTSTRAP


def test_a_repair_fails_only_on_a_host_that_is_set_up() -> None:
    server = with_variables(2, performance_schema="OFF", replica_skip_errors="all")
    assert results(findings(mysql=server, startup=NO_FILES)) == {}
    assert results(findings(mysql=server, startup=NO_FILES, config=OWN)) == {
        "performance_schema": Severity.FAIL,
        "replica_skip_errors": Severity.WARN,
    }


def test_an_adopted_primary_passes_before_its_restart() -> None:
    text = b"[mysqld]\nskip_replica_start = ON\nrelay_log_recovery = OFF\nadmin_address = 127.0.0.1\n"
    startup = Startup(places=("/my.cnf",), files={"/my.cnf": text})
    server = with_variables(2, skip_replica_start="OFF", relay_log_recovery="ON", admin_address="")
    assert results(findings(mysql=server, startup=startup, config=OWN)) == {}


@pytest.mark.parametrize(("role", "severity"), [(MemberRole.DATA, Severity.FAIL), (MemberRole.ASYNC, Severity.WARN)])
def test_a_member_that_cannot_be_promoted(role: MemberRole, severity: Severity) -> None:
    hosts = (CLUSTER.hosts[0], msgspec.structs.replace(CLUSTER.hosts[1], role=role), CLUSTER.hosts[2])
    delayed = (ReplicationChannel("", "h", 1, delay_seconds=60),)
    db2 = a_mysql_facts(2, channels=delayed, replication_filters=(("replicate_do_db", "app"),))
    facts = {
        name: HostFacts(name=name, mysql=mysql)
        for name, mysql in {"db1": a_mysql_facts(1), "db2": db2, "w1": None}.items()
    }
    found = check_cluster(msgspec.structs.replace(CLUSTER, hosts=hosts), facts, SECRETS)
    delay = {"delayed-replica": severity} if role is MemberRole.DATA else {}  # an async member keeps its delay
    assert results(found) == {"own-filters": severity} | delay


def test_a_difference_does_not_keep_bootstrap_from_upgrading_a_running_cluster() -> None:
    facts = {
        "db1": HostFacts(name="db1", mysql=with_variables(1, collation_server="a"), config=OWN),
        "db2": HostFacts(name="db2", mysql=with_variables(2, collation_server="b"), config=OWN),
        "w1": HostFacts(name="w1"),
    }
    assert results(check_cluster(CLUSTER, facts, SECRETS)) == {"same-character-set": Severity.FAIL}
    assert results(check_cluster(CLUSTER, facts, SECRETS, repairs=True)) == {"same-character-set": Severity.WARN}


@pytest.mark.parametrize(
    ("config", "repairs", "severity"),
    [(OWN, False, Severity.WARN), (OWN, True, Severity.FAIL), (None, False, Severity.FAIL)],
)
def test_a_missing_package_index_fails_only_where_a_runtime_is_needed(config, repairs, severity):
    alone = msgspec.structs.replace(CLUSTER, hosts=CLUSTER.hosts[1:2])
    facts = {"db2": HostFacts(name="db2", mysql=with_variables(2), config=config, runtime_error="no index")}
    found = check_cluster(alone, facts, SECRETS, repairs=repairs)
    assert [one.severity for one in found if one.check == "platform"] == [severity]


@pytest.mark.parametrize("config", [None, OWN])
def test_a_newcomer_is_compared_with_the_members(config: Any) -> None:
    primary = with_variables(1, lower_case_table_names="1", read_only="OFF")
    member = server_of(
        CLUSTER.hosts[0], msgspec.structs.replace(primary, gtid_executed=SOME), Engine.SEMI_SYNC, is_set_up=True
    )
    alone = msgspec.structs.replace(CLUSTER, hosts=CLUSTER.hosts[1:2])
    facts = {"db2": HostFacts(name="db2", mysql=with_variables(2, lower_case_table_names="0"), config=config)}
    found = check_cluster(alone, facts, SECRETS, repairs=True, members=Others([member]))
    assert results(found) == {"same-table-name-case": Severity.FAIL}


def test_the_voters_are_not_counted_among_the_hosts_that_join() -> None:
    host = msgspec.structs.replace(CLUSTER.hosts[1], role=MemberRole.ASYNC, vote=False)
    alone, facts = (
        msgspec.structs.replace(CLUSTER, hosts=(host,)),
        {"db2": HostFacts(name="db2", mysql=a_mysql_facts(2))},
    )
    checks = [
        {one.check for one in check_cluster(alone, facts, SECRETS, members=whose)} for whose in (Others([]), None)
    ]
    assert ["voters" in one for one in checks] == [False, True]


@pytest.mark.parametrize(
    ("db2", "shared", "is_member", "expected"),
    [
        ({"sql_mode": "ANSI"}, {}, False, [Severity.FAIL]),
        ({"system_time_zone": "CET"}, {}, False, [Severity.FAIL]),
        ({"system_time_zone": "CET"}, {}, True, [Severity.WARN]),
        ({"system_time_zone": "GMT"}, {}, False, []),
        ({"system_time_zone": "CET", "sql_mode": "ANSI"}, {"time_zone": "+01:00", "sql_mode": ""}, False, []),
    ],
)
def test_a_server_that_would_give_other_results_does_not_become_a_member(db2, shared, is_member, expected) -> None:
    cluster = msgspec.structs.replace(CLUSTER, settings=msgspec.structs.replace(CLUSTER.settings, mysqld=shared))
    facts = {"w1": HostFacts(name="w1")}
    for number, own in ((1, {}), (2, db2)):
        mysql, name = a_mysql_facts(number), f"db{number}"
        variables = mysql.variables | {"time_zone": "SYSTEM", "system_time_zone": "UTC"} | own
        config = configuration() if is_member else None
        facts[name] = HostFacts(name=name, mysql=msgspec.structs.replace(mysql, variables=variables), config=config)
    found = check_cluster(cluster, facts, SECRETS)
    assert [one.severity for one in found if one.requirement == "same-session-defaults"] == expected
