"""Check whether hosts can form the cluster. Pure: host facts in, findings out."""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Iterator, Mapping

import msgspec

from raftctl.bootstrap.checks.finding import Finding, failure, failures, passed, warning
from raftctl.bootstrap.checks.host_checks import check_hosts
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.checks.own_address import LOOPBACK, is_loopback_only
from raftctl.bootstrap.existing_group import find_group
from raftctl.bootstrap.install import system
from raftctl.cluster.issues import CERTIFICATE_WARNING_DAYS
from raftctl.cluster.state import Engine
from raftctl.errors import MySQLError, RefusedError
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.inventory.relations import even_number
from raftctl.member_files.config import Secrets
from raftctl.mysql.profile import EngineProfile, profile_for
from raftctl.mysql.server_config import PLUGINS, Setting, member_settings
from raftctl.mysql.server_facts import ServerFacts, UserTables
from raftctl.mysql.version import ServerVersion

# The settings of `member_settings` that safe replication needs: a server that differs is refused.
REQUIRED_SETTINGS = (
    "gtid_mode",
    "enforce_gtid_consistency",
    "log_bin",
    "log_replica_updates",
    "binlog_format",
    "sync_binlog",
    "innodb_flush_log_at_trx_commit",
    "sync_relay_log",
    "relay_log_recovery",
    "replica_preserve_commit_order",
    "super_read_only",
    "skip_replica_start",
)
# Settings that a controller changes at run time, each with the variables that change it: read_only = OFF also turns off
# super_read_only.
SWITCHED_SETTINGS = {
    "super_read_only": frozenset({"super_read_only", "read_only"}),
    "sync_relay_log": frozenset({"sync_relay_log"}),
}
# A member of a running MySQL group needs these settings only at its next start. No commit waits for its relay log.
NOT_IN_A_GROUP = (
    "super_read_only",
    "skip_replica_start",
    "relay_log_recovery",
    "replica_net_timeout",
    "sync_relay_log",
)
ADVISED_SETTINGS = ("replica_net_timeout",)

_SETTING_FIX = "correct the setting in the option file, then restart mysqld"
_WORDS = {"1": "ON", "0": "OFF"}
_SWITCHES = frozenset({"ON", "OFF"})


def check_cluster(
    cluster: ClusterInventory, facts: Mapping[str, HostFacts], secrets: Secrets, *, repairs: bool = False
) -> list[Finding]:
    """Run all checks on the hosts of a cluster and return the findings.

    `repairs`: bootstrap will correct the settings of the hosts that are set up, too."""
    findings: list[Finding] = []
    profile = profile_for(cluster.engine)
    for host in cluster.hosts:
        findings += _host(host, facts[host.name], secrets, profile, repairs=repairs)
    findings += check_hosts({host.name: facts[host.name] for host in cluster.hosts})
    if even := even_number(len(cluster.hosts)):
        fix = "add a host (raftctl_role: witness needs no MySQL) or remove one"
        findings.append(warning(cluster.name, "voters", even, fix))
    servers = {name: found.mysql for name, found in facts.items() if found.mysql is not None}
    findings += _unique(servers, "server_uuid", "delete auto.cnf in this host's data directory and restart mysqld")
    findings += _compatible(servers)
    if cluster.engine is Engine.GROUP:
        findings += _existing_group(cluster, facts, servers)
    configured = {
        name: mysql for name, mysql in servers.items() if not is_to_be_configured(facts[name], repairs=repairs)
    }
    findings += _unique(configured, "server_id", _SETTING_FIX)
    return findings


def _existing_group(
    cluster: ClusterInventory, facts: Mapping[str, HostFacts], servers: Mapping[str, ServerFacts]
) -> Iterator[Finding]:
    """If the servers already run Group Replication, check that raftctl can manage it."""
    if any(found.config for found in facts.values()):
        return
    try:
        group = find_group(cluster.hosts, servers)
    except RefusedError as error:
        yield failure(cluster.name, "group", str(error), error.hint)
        return
    if group is None:
        return
    yield passed(cluster.name, "group", f"raftctl takes over the group {group.name} ({', '.join(group.members)})")
    if group.xcom_addresses and len(group.members) == 2:
        what = "with communication_stack XCOM, if one of the two members fails, the other cannot continue alone"
        fix = "to get communication_stack MYSQL, restart both mysqlds at the same time after `raftctl bootstrap`"
        yield warning(cluster.name, "group", what, fix)


def is_to_be_configured(found: HostFacts, *, repairs: bool = False) -> bool:
    """Whether bootstrap's plan corrects mysqld's settings, so that a wrong one is no failure."""
    return found.startup is not None and (repairs or found.config is None)


def _host(
    host: InventoryHost, found: HostFacts, secrets: Secrets, profile: EngineProfile, *, repairs: bool
) -> Iterator[Finding]:
    if found.error:
        yield failure(host.name, "host", found.error, found.hint)
        return
    if found.platform is not None and (problem := system.unsuitable(host, found.platform)):
        yield failure(host.name, "platform", problem, "docs/requirements.md lists what hosts need")
    elif found.platform is not None:
        version = ".".join(map(str, found.platform.python))
        yield passed(host.name, "platform", f"systemd, Python {version}, {found.platform.machine}")
    yield from _services(host, found)
    yield from _certificate(host, found)
    yield from _ownership(host, found, secrets)
    if not host.has_mysql:
        return
    if found.mysql is None:
        yield failure(host.name, "mysql", *_explain_login(host, found))
        return
    yield passed(host.name, "mysql", f"answers at {host.mysql_socket}")
    yield from _version(host, found.mysql, profile)
    if found.startup_error:
        yield failure(
            host.name, "settings", f"cannot read mysqld's option files: {found.startup_error}", "run it as root"
        )
    if is_to_be_configured(found, repairs=repairs):
        if found.mysql.group is not None:  # a running MySQL group is adopted without restarting mysqld
            yield from _network(host, found.mysql)
        else:
            yield from _port(host, found.mysql)
            yield from _address(host, found, found.mysql)
    else:
        if not failures(findings := list(_settings(host, _as_after_a_start(found.mysql)))):
            shown = ("gtid_mode", "binlog_format", "sync_binlog")
            values = ", ".join(f"{name} {found.mysql.variables.get(name, '?')}" for name in shown)
            yield passed(host.name, "settings", f"correct ({values} ...)")
        yield from findings
        yield from _plugins(host, found.mysql, profile)
        yield from _network(host, found.mysql)
    yield from _login(host, found.mysql)
    yield from _data(host, found.mysql)
    if found.mysql.tables is not None:
        is_new = found.config is None and found.mysql.group is None
        yield from check_tables(host, found.mysql.tables, profile, is_new=is_new)
    if found.mysql.group is not None and profile.engine is not Engine.GROUP:
        fix = "set `engine: group` in the inventory, or run STOP GROUP_REPLICATION"
        yield failure(host.name, "data", "mysqld is a member of a MySQL group", fix)


def _certificate(host: InventoryHost, found: HostFacts) -> Iterator[Finding]:
    ends = (
        (found.certificate_days_left, "the controller's certificate", "`raftctl rotate certificates`"),
        (found.authority_days_left, "the cluster's certificate authority", "`raftctl rotate certificates --authority`"),
    )
    for left, what, fix in ends:
        if left is None or left >= CERTIFICATE_WARNING_DAYS:
            continue
        if left > 0:
            yield warning(host.name, "certificate", f"{what} expires in {left:.0f} days", f"run {fix}")
        else:
            yield warning(host.name, "certificate", f"{what} has expired", "run `raftctl bootstrap`")


def _services(host: InventoryHost, found: HostFacts) -> Iterator[Finding]:
    if found.services_error:
        yield failure(host.name, "services", found.services_error, found.hint)
        return
    yield passed(host.name, "services", "the controller runs" if found.controller_active else "no controller runs yet")
    if not found.ports_taken:
        state = "used by the controller" if found.controller_active else "free"
        ports = f"raftctl_raft_port {host.raft_port}, raftctl_api_port {host.api_port}"
        yield passed(host.name, "ports", f"{ports}: {state}")
    for port in found.ports_taken:
        fix = "stop that program, or choose another port in the inventory"
        yield failure(host.name, "ports", f"another program uses {port}", fix)


def _ownership(host: InventoryHost, found: HostFacts, secrets: Secrets) -> Iterator[Finding]:
    """Report a host whose controller has an invalid configuration or another cluster's id."""
    if found.config_error:
        yield failure(host.name, "controller", found.config_error, found.config_hint or "fix or delete that file")
    elif found.config is not None and found.config.cluster_id != secrets.cluster_id:
        yield failure(
            host.name,
            "controller",
            f"its controller is in the cluster {found.config.cluster}, but your credentials are for another cluster",
            "copy the .raftctl directory from the machine that bootstrapped that cluster, or remove the controller "
            "with playbooks/uninstall.yml",
        )


def _explain_login(host: InventoryHost, found: HostFacts) -> tuple[str, str]:
    if found.mysql_denied:
        return found.mysql_error, "set the password in RAFTCTL_MYSQL_PASSWORD or mysql.admin_password_file"
    fix = found.mysql_hint or f"is mysqld running, and is its socket {host.mysql_socket}?"
    if found.mysql_bound and found.platform is not None:
        option = f"bind_address = {found.mysql_bound} in {found.platform.option_file}"
        fix += "" if fix.endswith("?") else "."
        fix += f" With {option}, mysqld cannot start if the host lacks that address: see docs/membership.md"
    return found.mysql_error, fix


def _version(host: InventoryHost, mysql: ServerFacts, profile: EngineProfile) -> Iterator[Finding]:
    try:
        version = ServerVersion.parse(mysql.version)
    except MySQLError as error:
        yield failure(host.name, "version", str(error), error.hint)
        return
    if version < profile.minimum_version:
        what = f"MySQL {mysql.version} is too old for `engine: {profile.engine}`"
        fix = f"upgrade to {profile.minimum_version} or later, which has {profile.minimum_version_has}"
        yield failure(host.name, "version", what, fix)
    else:
        yield passed(host.name, "version", f"MySQL {mysql.version}")


def in_use(mysql: ServerFacts) -> bool:
    """Whether applications seem to write to the server: it is writable and has GTIDs."""
    return mysql.variables.get("read_only", "") in ("OFF", "0") and bool(mysql.gtid_executed)


def _as_after_a_start(mysql: ServerFacts) -> ServerFacts:
    """Return the facts with super_read_only set to ON, if the server is a working primary.

    With the real value (OFF), bootstrap would restart the primary only to turn this setting on."""
    if not in_use(mysql):
        return mysql
    return msgspec.structs.replace(mysql, variables=mysql.variables | {"super_read_only": "ON"})


def _settings(host: InventoryHost, mysql: ServerFacts) -> Iterator[Finding]:
    for setting in _wrong_settings(mysql):
        report = failure if setting.name in REQUIRED_SETTINGS else warning
        actual = mysql.variables.get(setting.name) or "unknown"
        expected = "ON" if setting.name == "log_bin" else setting.value
        what = f"{setting.name} is {actual}, but must be {expected}, so that {setting.why}"
        yield report(host.name, "settings", what, _SETTING_FIX)


def _wrong_settings(mysql: ServerFacts) -> list[Setting]:
    """Return the required and advised settings that have a wrong value."""
    everything = member_settings(version=(9, 0, 0), server_id=1, report_host="", report_port=0, admin_port=0)
    ignored = NOT_IN_A_GROUP if mysql.group is not None else ()
    return [
        setting
        for setting in everything
        if setting.name in (*REQUIRED_SETTINGS, *ADVISED_SETTINGS)
        and setting.name not in ignored
        and not _same(setting.name, mysql.variables.get(setting.name, ""), setting.value)
        # After SET GLOBAL, the value at the next start is unknown.
        and not SWITCHED_SETTINGS.get(setting.name, frozenset()) & mysql.dynamic
    ]


def _same(name: str, actual: str, expected: str) -> bool:
    if name == "log_bin":
        return actual == "ON"  # the variable is ON or OFF, the option is a file name
    if expected in _SWITCHES:
        return _WORDS.get(actual, actual.upper()) == expected
    return actual.upper() == expected.upper()


def _plugins(host: InventoryHost, mysql: ServerFacts, profile: EngineProfile) -> Iterator[Finding]:
    # Members of an adopted group load the semi-sync plugins only at their next start, and work without them.
    required = {name: file for name, file in profile.plugins.items() if mysql.group is None or name not in PLUGINS}
    missing = [plugin for plugin in required if plugin not in mysql.plugins]
    if missing:
        fix = f"set plugin_load_add = '{';'.join(required.values())}' in the option file, then restart mysqld"
        yield failure(host.name, "plugins", f"not loaded: {', '.join(missing)}", fix)


def _port(host: InventoryHost, mysql: ServerFacts) -> Iterator[Finding]:
    port = mysql.variables.get("port", "")
    if port != str(host.mysql_port):
        yield failure(
            host.name,
            "network",
            f"the mysqld at {host.mysql_socket} listens on port {port}, the inventory says {host.mysql_port}",
            "set raftctl_mysql_port, or raftctl_mysql_socket if it is another mysqld",
        )


def _address(host: InventoryHost, found: HostFacts, mysql: ServerFacts) -> Iterator[Finding]:
    """If mysqld listens only on loopback, check that bootstrap can add another address."""
    bound = mysql.variables.get("bind_address", "*")
    if is_loopback_only(bound) and host.address not in LOOPBACK and not found.addresses:
        what = f"mysqld listens only on {bound}, and the host has no address that other members can reach"
        yield failure(host.name, "network", what, "set bind_address = ADDRESS in the option file of mysqld")


def _network(host: InventoryHost, mysql: ServerFacts) -> Iterator[Finding]:
    bound = mysql.variables.get("bind_address", "*")
    if _same("", mysql.variables.get("skip_networking", "OFF"), "ON"):
        yield failure(host.name, "network", "mysqld does not listen on the network", "remove skip_networking")
    elif wrong := list(_port(host, mysql)):
        yield from wrong
    elif is_loopback_only(bound) and host.address not in LOOPBACK:
        fix = f"set bind_address = {bound},{host.address} in the option file of mysqld"
        yield failure(host.name, "network", f"mysqld listens only on {bound}: other members cannot reach it", fix)
    if not mysql.tls:
        fix = "mysqld creates certificates at its first start: see ssl_cert and auto_generate_certs"
        yield failure(host.name, "network", "mysqld offers no TLS, which replication needs", fix)
    elif not mysql.verifiable:
        what = "replicas cannot verify mysqld's certificate: it has expired, or ssl_ca lacks its issuer"
        fix = "renew it or add its issuer to the ssl_ca file, then run ALTER INSTANCE RELOAD TLS"
        yield failure(host.name, "network", what, fix)


def _login(host: InventoryHost, mysql: ServerFacts) -> Iterator[Finding]:
    if mysql.own_account:
        yield passed(host.name, "privileges", "raftctl's own account works")
    elif not mysql.missing_privileges:
        yield passed(host.name, "privileges", "the DBA's account can create raftctl's accounts")
    else:
        what = f"the DBA's account cannot grant {', '.join(mysql.missing_privileges)} (roles were not checked)"
        yield warning(host.name, "privileges", what, "set mysql.admin_user to an account such as root")


def _data(host: InventoryHost, mysql: ServerFacts) -> Iterator[Finding]:
    for channel in mysql.channels:
        if channel.name:
            what = f"replicates from {channel.source_host}:{channel.source_port} on the channel {channel.name!r}"
            fix = "a member can have only one source. If this one is not needed: RESET REPLICA ALL FOR CHANNEL ..."
            yield failure(host.name, "data", what, fix)


def check_tables(host: InventoryHost, tables: UserTables, profile: EngineProfile, *, is_new: bool) -> Iterator[Finding]:
    """Report non-InnoDB tables. Also report tables without a primary key, if the engine needs one."""
    is_strict = profile.refuses_unsafe_tables
    report = failure if is_strict and is_new else warning
    refused = "a MySQL group refuses to write to them"
    if tables.not_innodb:
        why = refused if is_strict else "a crash can damage them, and CLONE does not copy their rows"
        what = f"tables that do not use InnoDB: {', '.join(tables.not_innodb)}; {why}"
        yield report(host.name, "data", what, "ALTER TABLE ... ENGINE=InnoDB")
    if is_strict and tables.without_key:
        what = f"tables without a primary key: {', '.join(tables.without_key)}; {refused}"
        yield report(host.name, "data", what, "ALTER TABLE ... ADD PRIMARY KEY ...")
    elif not tables.not_innodb:
        total = tables.total
        yield passed(host.name, "data", f"{total} tables, all in InnoDB" if total else "no tables yet")


def _compatible(servers: Mapping[str, ServerFacts]) -> Iterator[Finding]:
    """Warn about different MySQL versions, which are normal only during an upgrade.

    A replica must not be older than its source, and CLONE needs the same series (8.4) on both sides.
    https://dev.mysql.com/doc/refman/8.4/en/replication-compatibility.html"""
    versions: dict[str, ServerVersion] = {}
    for host, mysql in servers.items():
        with contextlib.suppress(MySQLError):
            versions[host] = ServerVersion.parse(mysql.version)
    newest = max(versions, key=lambda host: versions[host], default="")
    for host, found in versions.items():
        if found.can_clone(versions[newest]):
            continue
        what = f"MySQL {servers[host].version} is older than {newest}'s {servers[newest].version}"
        why = "it cannot copy data from or to that server"
        if found[:2] < versions[newest][:2]:
            why = "it cannot replicate from that server, nor copy data from or to it"
        yield warning(host, "version", f"{what}: {why}", "upgrade it with playbooks/upgrade.yml")


def _unique(servers: Mapping[str, ServerFacts], name: str, fix: str) -> Iterator[Finding]:
    holders: dict[str, list[str]] = defaultdict(list)
    for host, mysql in servers.items():
        holders[mysql.variables.get(name, "")].append(host)
    for value, hosts in holders.items():
        if len(hosts) == 1:
            yield passed(hosts[0], "identity", f"{name} {value} is unique")
        for host in hosts[1:]:
            yield failure(host, "identity", f"{hosts[0]} also has the {name} {value}", fix)
