"""Plan a new cluster on its servers. `doctor` and `bootstrap` share this, so they agree. Changes nothing."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from raftctl.bootstrap.checks.finding import Finding, failure
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.checks.reachability import check_reachability
from raftctl.bootstrap.checks.startup import startup_error
from raftctl.bootstrap.checks.vip_checks import Situation, check_vip, rebound
from raftctl.bootstrap.cluster_plan import plan_servers
from raftctl.bootstrap.errant_repair import find_harmless, harmless_among
from raftctl.bootstrap.primary import FirstPrimary, choose_primary, read_sources_last
from raftctl.bootstrap.server_plan import ServerPlan
from raftctl.client.mysql_login import admin_endpoint, admin_secret, log_in, own_endpoint
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Engine
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory
from raftctl.member_files.config import Secrets
from raftctl.mysql.connection.client import Endpoint
from raftctl.mysql.connection.variables import gtid_executed


def find_primary(cluster: ClusterInventory, facts: Mapping[str, HostFacts], secrets: Secrets) -> FirstPrimary:
    """Choose the first primary, with fresh GTIDs. Raises RefusedError, MySQLError."""
    servers = {name: found.mysql for name, found in facts.items() if found.mysql is not None}

    def login(name: str) -> Endpoint:
        host = cluster.host(name)
        admin = admin_endpoint(host, cluster.admin, admin_secret(cluster.admin))
        return own_endpoint(host, secrets) if servers[name].own_account else admin

    def executed(name: str) -> GTIDSet:
        with log_in(login(name)) as conn:
            return gtid_executed(conn)

    fresh = read_sources_last(servers, executed)
    harmless = find_harmless(fresh, lambda name, suspects: harmless_among(login(name), suspects))
    for name, gtids in harmless.items():
        fresh[name] = msgspec.structs.replace(fresh[name], gtid_executed=fresh[name].gtid_executed - gtids)
    first = choose_primary(cluster.hosts, fresh, in_group=cluster.engine is Engine.GROUP)
    # A working replica has in its relay log what the primary may have purged.
    working = {name for name, found in facts.items() if found.state is not None and found.state.replicates}
    seeds = tuple(name for name in first.seeds if name not in working)
    kept = {name: gtids for name, gtids in harmless.items() if name not in (first.name, *seeds, *first.resets)}
    return msgspec.structs.replace(first, seeds=seeds, harmless=kept)


def is_in_use(facts: Mapping[str, HostFacts], first: FirstPrimary) -> bool:
    """Whether applications may depend on the first primary."""
    mysql = facts[first.name].mysql
    return mysql is not None and not mysql.unused and first.has_data


def plan_adoption(
    cluster: ClusterInventory, facts: Mapping[str, HostFacts], secrets: Secrets, first: FirstPrimary
) -> tuple[dict[str, ServerPlan], list[Finding]]:
    """Return the plan for each mysqld, and all that would make the adoption fail. Raises HostError."""
    primary = first.name if is_in_use(facts, first) else ""
    plans, findings = plan_servers(cluster, facts, cluster_id=secrets.cluster_id, primary=primary, is_formed=False)
    for name, found in facts.items():
        if found.state is not None and found.state.applier_error and name not in (first.name, *first.seeds):
            what = f"its replication has stopped: {found.state.applier_error}"
            findings.append(failure(name, "data", what, "repair it, or empty this server so that it gets a copy"))
        if found.mysql is not None and found.mysql.tables is None:  # only raftctl's account could log in
            fix = "set the password in RAFTCTL_MYSQL_PASSWORD or mysql.admin_password_file"
            findings.append(failure(name, "mysql", "a new cluster needs the DBA's account, whose login is denied", fix))
        plan = plans.get(name)
        if plan is not None and plan.restart:
            host, variables = plan.server.host, plan.server.state.variables
            if error := startup_error(reach(host), host.mysql_socket, variables):
                what = f"mysqld would not start again with its option files: {error}"
                findings.append(failure(name, "settings", what, "correct them: see `mysqld --validate-config`"))
    findings += check_vip(cluster, cluster.settings, Situation(primary=first.name, rebound=rebound(plans)))
    return plans, findings + check_reachability(cluster, facts)
