"""Judge a host's mysqld by the table of requirements, and report the result as findings. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from raftctl.bootstrap.checks.finding import Finding, Severity, failure, passed, warning
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.cluster.state import ClusterState, Engine, MemberRole
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.mysql.profile import profile_for
from raftctl.mysql.requirements.replication import own_filters
from raftctl.mysql.requirements.row import Consequence, Others, Server, Violation
from raftctl.mysql.requirements.settings import CAN_WAIT, RESTART
from raftctl.mysql.requirements.table import violations

# Bootstrap itself cannot work on a server that violates one of these rows. The others must not keep it from repairing
# or upgrading a cluster that already runs.
STOP_BOOTSTRAP: Final = frozenset(
    {
        *("supported-version", "group-member", "plugin-libraries", "plugins-enabled", "innodb-writable"),
        *("grant-tables", "networking", "port", "tls", "certificate", "dba-privileges"),
        *("gtids-in-use", "other-channels", "unique-uuid"),
    }
)


def server_of(
    host: InventoryHost,
    facts: ServerFacts,
    engine: Engine,
    *,
    is_set_up: bool,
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
        if row.consequence is Consequence.REPAIR and (is_planned or violation.fix == RESTART):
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
    is_harmless = row.consequence is Consequence.NOT_PROMOTABLE and server.role is not MemberRole.DATA
    return (
        Severity.WARN if row.consequence is Consequence.WARN or row.when in CAN_WAIT or is_harmless else Severity.FAIL
    )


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


# Check what a running cluster would lose by an upgrade from a release that ignored filters.


def check_upgrade(cluster: ClusterInventory, facts: Mapping[str, HostFacts], state: ClusterState) -> list[Finding]:
    """Name the replicas that become unfit. Fail if writes would then wait."""
    if state.engine is not Engine.SEMI_SYNC:
        return []
    servers = [
        server_of(cluster.host(name), mysql, state.engine, is_set_up=True)
        for name in state.data_members
        if name in facts and (mysql := facts[name].mysql)
    ]
    replicas = [server for server in servers if server.name != state.primary]
    unfit = [f"{one.name} ({', '.join(found)})" for one in replicas if (found := _filters(one, Others(servers)))]
    if not unfit:
        return []
    stops = state.settings.durability_policy == "strict" and len(replicas) - len(unfit) < state.required_acks
    what = f"after the upgrade, these replicas neither acknowledge nor are promoted: {', '.join(unfit)}"
    fix = "remove these settings first, and rebuild each replica that lacks rows: see docs/by-hand.md"
    if stops:
        return [failure(cluster.name, "upgrade", f"{what}. So all writes would stop", fix)]
    return [warning(cluster.name, "upgrade", what, fix)]


def _filters(server: Server, others: Others) -> list[str]:
    """`replica_skip_errors` counts even if all members have it: bootstrap removes it from one after the other."""
    skipped = server.value("replica_skip_errors")
    return sorted(own_filters(server, others)) + (
        [f"replica_skip_errors = {skipped}"] if skipped not in ("", "OFF") else []
    )
