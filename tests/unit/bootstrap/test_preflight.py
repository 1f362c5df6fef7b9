"""The checks before bootstrap: what fails, what is only a warning, and how to fix it."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from raftctl.bootstrap.checks.finding import Finding, Severity, failures
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.checks.preflight import (
    ADVISED_SETTINGS,
    REQUIRED_SETTINGS,
    check_cluster,
)
from raftctl.bootstrap.install.system import Platform
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Engine
from raftctl.inventory.load import parse_inventory
from raftctl.member_files.config import Secrets
from raftctl.mysql.server_config import PLUGINS, member_settings
from raftctl.mysql.server_facts import ReplicationChannel, ServerFacts, UserTables
from raftctl.secret import Secret
from tests.support.bootstrap_builders import a_mysql_facts, configuration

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
    assert (complaint.what, "group_replication.so" in complaint.fix) == ("not loaded: group_replication", True)


def test_a_mysql_group_needs_a_communication_stack_that_accounts_can_lock() -> None:
    cluster = msgspec.structs.replace(CLUSTER, engine=Engine.GROUP, hosts=CLUSTER.hosts[:1])
    plugins = frozenset({*PLUGINS, "group_replication"})
    for version, fails in (("8.0.26", True), ("8.0.27", False)):
        facts = {"db1": HostFacts(name="db1", mysql=a_mysql_facts(1, version=version, plugins=plugins))}
        found = failures(check_cluster(cluster, facts, SECRETS))
        assert [finding.check for finding in found] == ["version"] * fails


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
        python=(3, 11), machine="x86_64", release="", mysqld_unit="loaded", option_directory="/etc/my.cnf.d"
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
        (a_mysql_facts(2, missing_privileges=("CREATE USER",)), "the DBA's account cannot grant CREATE USER"),
        (a_mysql_facts(2, version="8.0.36"), "MySQL 8.0.36 is older than db1's 8.4.3: it cannot replicate"),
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


def test_every_checked_setting_is_in_the_option_file() -> None:
    names = {
        s.name for s in member_settings(version=(9, 0, 0), server_id=1, report_host="", report_port=0, admin_port=0)
    }
    assert {*REQUIRED_SETTINGS, *ADVISED_SETTINGS} <= names


PLATFORM = Platform(
    python=(3, 13), machine="x86_64", release="", mysqld_unit="loaded", option_directory="/etc/mysql/conf.d"
)


def test_an_interrupted_adoption_can_go_on_with_its_writable_server() -> None:
    """It was not restarted, so nobody has changed read_only since its start."""
    own = msgspec.structs.replace(configuration(), cluster_id=SECRETS.cluster_id)
    server = a_mysql_facts(2, gtid_executed=SOME)
    server = msgspec.structs.replace(
        server, variables=server.variables | {"read_only": "OFF", "super_read_only": "OFF"}
    )
    assert not failures(findings(mysql=server, platform=PLATFORM, config=own))
