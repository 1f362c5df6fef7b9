"""Check whether hosts and their MySQL servers can form the cluster. Pure: host facts in, findings out."""

from __future__ import annotations

import contextlib
import dataclasses
import posixpath
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import msgspec

from raftctl.bootstrap.checks.finding import Finding, Severity, failure, passed, warning
from raftctl.bootstrap.checks.hook_programs import check_hooks
from raftctl.bootstrap.checks.host_facts import FreeSpace, HostFacts, as_found
from raftctl.bootstrap.checks.service import check_service
from raftctl.bootstrap.checks.updates import check_updates
from raftctl.bootstrap.install import system
from raftctl.bootstrap.install.mysqld_options import FILE_NAME
from raftctl.bootstrap.primary import find_group
from raftctl.cluster.state import Engine, MemberRole
from raftctl.errors import MySQLError, RefusedError
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.inventory.relations import even_number
from raftctl.member_files.config import Secrets
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.mysql.profile import profile_for
from raftctl.mysql.requirements.access import LOOPBACK, is_loopback_only
from raftctl.mysql.requirements.equal import SESSION_DEFAULTS
from raftctl.mysql.requirements.row import Consequence, Others, Server, Violation
from raftctl.mysql.requirements.table import CAN_WAIT, violations
from raftctl.planner.engines import rules_for
from raftctl.reports.clocks import CLOCK_FIX, ClockOffset
from raftctl.sizes import size_text
from raftctl.status.issues import CERTIFICATE_WARNING_DAYS

CLOCK_BEHIND_SECONDS_MAX: Final = 12 * 3600.0
FREE_BYTES_MIN: Final = 64 << 20  # for raftctl, its log, and mysqld's own files at the start
FREE_BYTES_ADVISED: Final = 1 << 30
FREE_SHARE_ADVISED: Final = 0.05
_DISK_FIX: Final = "free some space there, or use a larger disk"

# Bootstrap itself cannot work on a server that violates one of these rows. The others must not keep it from repairing
# or upgrading a cluster that already runs.
STOP_BOOTSTRAP: Final = frozenset(
    {
        *("supported-version", "group-member", "plugin-libraries", "plugins-enabled", "innodb-writable"),
        *("grant-tables", "networking", "port", "tls", "certificate", "dba-privileges"),
        *("gtids-in-use", "other-channels", "unique-uuid"),
    }
)


def check_cluster(
    cluster: ClusterInventory,
    facts: Mapping[str, HostFacts],
    secrets: Secrets,
    *,
    repairs: bool = False,
    members: Others | None = None,
) -> list[Finding]:
    """Run all checks on the hosts of a cluster and return the findings.

    `repairs`: bootstrap will correct the settings of the hosts that are set up, too.
    `members`: the servers of the running cluster that these hosts join."""
    findings: list[Finding] = []
    cluster = as_found(cluster, facts)
    for host in cluster.hosts:
        findings += _host(host, facts[host.name], secrets, repairs=repairs)
    findings += _servers(cluster, facts, repairs=repairs, members=members)
    findings += check_hosts({host.name: facts[host.name] for host in cluster.hosts})
    if rules_for(cluster.engine).needs_lease:
        findings += [one for host in cluster.hosts if host.has_mysql for one in check_failsafe(facts[host.name])]
    if members is None:  # else `cluster` has only the hosts that join
        findings += check_updates(cluster, {name: found.updates for name, found in facts.items()})
    findings += [warning(cluster.name, "inventory", text, "see `raftctl inventory`") for text in cluster.warnings]
    if members is None and (even := even_number(len(cluster.voters))):
        fix = "add a host (raftctl_role: witness needs no MySQL) or remove one"
        findings.append(warning(cluster.name, "voters", even, fix))
    servers = {name: found.mysql for name, found in facts.items() if found.mysql is not None}
    if cluster.engine is Engine.GROUP:
        findings += _existing_group(cluster, facts, servers)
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


def _is_to_be_configured(found: HostFacts, *, repairs: bool) -> bool:
    """Whether bootstrap's plan corrects mysqld's settings, so that a wrong one is no failure."""
    return found.startup is not None and (repairs or found.config is None)


def _host(host: InventoryHost, found: HostFacts, secrets: Secrets, *, repairs: bool) -> Iterator[Finding]:
    if found.error:
        yield failure(host.name, "controller" if found.is_taken else "host", found.error, found.hint)
        return
    if found.platform is not None and (problem := system.unsuitable(host, found.platform)):
        yield failure(host.name, "platform", problem, "docs/start/install.md lists what hosts need")
    elif found.runtime_error:
        report = failure if repairs or found.config is None else warning  # a running member needs no new runtime
        yield report(host.name, "platform", found.runtime_error, found.runtime_hint or "run the same command again")
    elif found.platform is not None and found.platform.damage:
        what = f"the installed raftctl does not start: {found.platform.damage}"
        yield warning(host.name, "platform", what, "`raftctl bootstrap` installs it again")
    elif found.platform is not None:
        yield passed(host.name, "platform", found.platform.summary)
    yield from _services(host, found)
    yield from _certificate(host, found)
    yield from _ownership(host, found, secrets)
    yield from check_hooks(host.name, found.hooks, found.programs_in_use)
    if not host.has_mysql:
        return
    if found.mysql is None:
        yield failure(host.name, "mysql", *_explain_login(host, found))
        return
    yield passed(host.name, "mysql", f"answers at {host.mysql_socket}")
    if found.service is not None:
        yield from check_service(host, found.service, found.mysql.variables, is_new=found.config is None)
    if found.startup_error:
        yield failure(
            host.name, "settings", f"cannot read mysqld's option files: {found.startup_error}", "run it as root"
        )
    if _is_to_be_configured(found, repairs=repairs):
        yield from _address(host, found, found.mysql)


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
            "copy the .raftctl directory from the machine that bootstrapped that cluster. If it is lost, run "
            "`raftctl access recover`. To begin a new cluster, remove the controller with playbooks/uninstall.yml",
        )


def _explain_login(host: InventoryHost, found: HostFacts) -> tuple[str, str]:
    if found.mysql_denied:
        return found.mysql_error, "set the password in RAFTCTL_MYSQL_PASSWORD or mysql.admin_password_file"
    fix = found.mysql_hint or f"is mysqld running, and is its socket {host.mysql_socket}?"
    if found.mysql_bound and found.platform is not None:
        option = f"bind_address = {found.mysql_bound} in {found.platform.option_file}"
        fix += "" if fix.endswith("?") else "."
        fix += f" With {option}, mysqld cannot start if the host lacks that address: see docs/operate/operations.md"
    return found.mysql_error, fix


def _address(host: InventoryHost, found: HostFacts, mysql: ServerFacts) -> Iterator[Finding]:
    """If mysqld listens only on loopback, check that bootstrap can add another address."""
    bound = mysql.variables.get("bind_address", "*")
    if is_loopback_only(bound) and host.address not in LOOPBACK and not found.addresses:
        what = f"mysqld listens only on {bound}, and the host has no address that other members can reach"
        yield failure(host.name, "network", what, "set bind_address = ADDRESS in the option file of mysqld")


# --- clocks, disks and kernels ------------------------------------------------------------------------


def check_hosts(facts: Mapping[str, HostFacts]) -> Iterator[Finding]:
    """Check the clock and the disks of each host that could be measured.

    A host rejects new certificates if it is over a day behind the operator's machine."""
    clocks = {name: found.measures.clock for name, found in facts.items() if found.measures is not None}
    largest = max(((_data_bytes(found), name) for name, found in facts.items()), default=(0, ""))
    for name, found in facts.items():
        if found.measures_error:
            yield warning(name, "clock", found.measures_error, "check the load and the disks of that host")
        if found.measures is None:
            continue
        yield _clock(name, found.measures.clock, _median(clocks))
        for space in found.measures.spaces:
            yield _disk(name, space, is_new=found.config is None)
        if found.config is None:
            yield from _space_for_copy(name, found, *largest)


def check_failsafe(found: HostFacts) -> Iterator[Finding]:
    """Check that the kernel of a semi-sync data host can give the failsafe its proof (rule R14)."""
    if found.measures is not None and not found.measures.has_tcp_diag:
        what = "its kernel does not list TCP connections, so a primary here stops writes when most controllers are down"
        yield warning(found.name, "kernel", what, "run `modprobe tcp_diag`, or use a kernel with CONFIG_INET_TCP_DIAG")


def _clock(host: str, clock: ClockOffset, median: ClockOffset) -> Finding:
    if clock.most < -CLOCK_BEHIND_SECONDS_MAX:
        what = f"its clock is {-clock.most / 3600:.0f} hours behind this machine's"
        return failure(host, "clock", f"{what}: certificates created here are not valid there yet", CLOCK_FIX)
    if (offset := clock - median).is_wrong:
        ahead, behind = offset.least, -offset.most
        what = f"at least {ahead:.1f} s ahead of" if ahead > 0 else f"at least {behind:.1f} s behind"
        why = "its logs and MySQL's NOW() will be misleading"
        return warning(host, "clock", f"its clock is {what} the other hosts' clocks, so {why}", CLOCK_FIX)
    apart = max(offset.most, -offset.least)
    return passed(host, "clock", f"at most {apart:.1f} s from the other hosts' clocks")


def _median(clocks: Mapping[str, ClockOffset]) -> ClockOffset:
    """Return the median clock, with which all other clocks are compared.

    With the median, one wrong clock among three does not make the other two look wrong."""
    ordered = sorted(clocks.values(), key=lambda clock: clock.least + clock.most)
    return ordered[(len(ordered) - 1) // 2]


def _disk(host: str, space: FreeSpace, *, is_new: bool) -> Finding:
    what = f"{size_text(space.free_bytes)} of {size_text(space.total_bytes)} are free for {space.path}"
    if space.free_bytes < FREE_BYTES_MIN and is_new:
        return failure(host, "disk", what, _DISK_FIX)
    if space.free_bytes < max(FREE_BYTES_ADVISED, FREE_SHARE_ADVISED * space.total_bytes):
        return warning(host, "disk", what, _DISK_FIX)
    return passed(host, "disk", what)


def _space_for_copy(host: str, found: HostFacts, needed: int, donor: str) -> Iterator[Finding]:
    """Check that a server without data has disk space for a copy of `donor`'s data."""
    if found.measures is None or found.mysql is None or not found.mysql.unused or donor == host:
        return
    datadir = found.mysql.variables.get("datadir")
    free = next((space.free_bytes for space in found.measures.spaces if space.path == datadir), needed)
    if free < needed:
        what = f"{size_text(free)} are free, but a copy of {donor}'s data needs {size_text(needed)}"
        yield failure(host, "disk", what, _DISK_FIX)


def _data_bytes(found: HostFacts) -> int:
    return found.mysql.data_bytes if found.mysql is not None and not found.mysql.unused else 0


# --- mysqld, by the table of requirements -------------------------------------------------------------


def _servers(
    cluster: ClusterInventory, facts: Mapping[str, HostFacts], *, repairs: bool, members: Others | None
) -> Iterator[Finding]:
    """Judge each mysqld by the table of requirements."""
    servers = [
        server_of(
            host,
            found.mysql,
            cluster.engine,
            is_set_up=found.config is not None,
            options=_options(found),
            was_removed=_was_removed(found),
        )
        for host in cluster.hosts
        if (found := facts[host.name]).mysql is not None
    ]
    if members is None and not any(server.is_set_up for server in servers):
        servers = [_with_shared_defaults(server, cluster.settings.mysqld) for server in servers]
    outside = members or Others()
    are_all = outside.are_all and len(servers) == sum(host.has_mysql for host in cluster.hosts)
    for server in servers:
        others = Others([*outside.servers, *(other for other in servers if other is not server)], are_all)
        is_planned = _is_to_be_configured(facts[server.name], repairs=repairs)
        is_lenient = repairs and server.is_set_up and members is None
        yield from check_server(server, others, is_planned=is_planned, is_lenient=is_lenient)


def _with_shared_defaults(server: Server, shared: Mapping[str, str]) -> Server:
    """The members of a new cluster get the inventory's values, whatever they have now."""
    coming = {name: shared[name] for name in SESSION_DEFAULTS if name in shared}
    facts = msgspec.structs.replace(server.facts, variables=server.facts.variables | coming)
    return dataclasses.replace(server, facts=facts)


def _was_removed(found: HostFacts) -> bool:
    has_own_file = found.startup is not None and FILE_NAME in map(posixpath.basename, found.startup.files)
    return has_own_file and found.state is not None and "offline_mode" in found.state.persisted


def _options(found: HostFacts) -> dict[str, str]:
    """Return what mysqld's option files say now."""
    if found.startup is None or found.mysql is None:
        return {}
    with contextlib.suppress(MySQLError):  # a version that raftctl does not support
        return {one.name: one.value for one in found.startup.options(ServerVersion.parse(found.mysql.version))}
    return {}


def server_of(
    host: InventoryHost,
    facts: ServerFacts,
    engine: Engine,
    *,
    is_set_up: bool,
    was_removed: bool = False,
    options: Mapping[str, str] | None = None,
) -> Server:
    return Server(
        name=host.name,
        facts=facts,
        profile=profile_for(engine),
        address=host.address,
        port=host.mysql_port,
        role=host.role,
        is_set_up=is_set_up,
        was_removed=was_removed,
        options=options or {},
    )


def check_server(server: Server, others: Others, *, is_planned: bool, is_lenient: bool = False) -> list[Finding]:
    """Return a finding for each violated row, and one for each group of rows that passed.

    `is_planned`: bootstrap's plan repairs this server, and reports the repairs itself.
    `is_lenient`: only the rows in STOP_BOOTSTRAP fail."""
    violated = violations(server, others)
    findings = []
    for violation in violated:
        row = violation.requirement
        if row.consequence is Consequence.REPAIR and (is_planned or violation.needs_only_restart):
            continue  # the plan of bootstrap reports these, also in `doctor`
        may_fail = row.name in STOP_BOOTSTRAP or row.consequence is Consequence.REPAIR or not is_lenient
        severity = _severity(violation, server) if may_fail else Severity.WARN
        findings.append(Finding(server.name, row.check, severity, violation.text, violation.fix, row.name))
    if server.version is None:
        return findings
    troubled = {violation.requirement.check for violation in violated} | ({"settings"} if is_planned else set())
    return [*(one for one in _passes(server) if one.check not in troubled), *findings]


def _severity(violation: Violation, server: Server) -> Severity:
    row = violation.requirement
    if row.refuses_new and not server.is_set_up:
        return Severity.FAIL
    if row.consequence is Consequence.NOT_PROMOTABLE and server.role is not MemberRole.DATA:
        return Severity.WARN  # it is never promoted anyway
    return Severity.WARN if row.consequence is Consequence.WARN or row.when in CAN_WAIT else Severity.FAIL


def _passes(server: Server) -> Iterator[Finding]:
    name, facts = server.name, server.facts
    yield passed(name, "version", f"MySQL {facts.version}")
    yield passed(name, "settings", f"correct ({_values(server, ('gtid_mode', 'binlog_format', 'sync_binlog'))} ...)")
    login = "raftctl's own account works" if facts.own_account else "the DBA's account can create raftctl's accounts"
    yield passed(name, "privileges", login)
    if facts.tables is not None:
        total = facts.tables.total
        yield passed(name, "data", f"{total} tables, all in InnoDB" if total else "no tables yet")
    yield passed(name, "identity", f"unique: {_values(server, ('server_uuid', 'server_id'))}")


def _values(server: Server, names: Iterable[str]) -> str:
    return ", ".join(f"{name} {server.value(name, '?')}" for name in names)
