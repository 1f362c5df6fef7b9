"""Plan the changes to all mysqlds of a cluster: which are restarted, and what the DBA must know.

`doctor` and `bootstrap` share this, so they agree. Changes nothing."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

import msgspec

from raftctl.bootstrap.checks.finding import Finding, failure, passed, warning
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.checks.reachability import check_reachability
from raftctl.bootstrap.checks.service import check_apparmor
from raftctl.bootstrap.checks.startup import Startup, startup_error
from raftctl.bootstrap.checks.vip_checks import Situation, check_vip, rebound
from raftctl.bootstrap.install.mysqld_options import ignored_log_names, is_own
from raftctl.bootstrap.primary import FirstPrimary, choose_primary, read_sources_last
from raftctl.bootstrap.seed import find_empty_errant, without_row_changes
from raftctl.bootstrap.server_plan import RESTARTS, Server, ServerPlan, plan_server, server_ids
from raftctl.client.mysql_login import admin_endpoint, admin_secret, log_in, own_endpoint
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.settings.zones import is_too_near
from raftctl.cluster.state import ClusterState, Engine
from raftctl.errors import RefusedError
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory
from raftctl.member_files.config import Secrets
from raftctl.mysql.connection.client import Endpoint
from raftctl.mysql.connection.variables import gtid_executed
from raftctl.mysql.replication.existing_setup import RunState
from raftctl.mysql.server_config import When


def writable_server(facts: Mapping[str, HostFacts]) -> str:
    """Return the member of a running cluster that accepts writes, "" if there is none."""
    members = [found for found in facts.values() if not found.is_new]
    return next((found.name for found in members if found.state and not found.state.is_on("read_only")), "")


def plan_servers(
    cluster: ClusterInventory,
    facts: Mapping[str, HostFacts],
    *,
    cluster_id: str,
    primary: str,
    is_formed: bool,
    taken_ids: Collection[str] = (),
    state: ClusterState | None = None,
) -> tuple[dict[str, ServerPlan], list[Finding]]:
    """Return the plan for each mysqld, and findings about them. A server with a failure may have no plan.

    `primary`: the server that applications use, "" if there is none. `is_formed`: the cluster exists already.
    `taken_ids`: the server_ids of members that are not in `facts`. `state`: of the running cluster, if known."""
    servers = [
        Server(cluster.host(name), found.startup, found.state, found.addresses, bool(cluster.settings.vip_address))
        for name, found in facts.items()
        if found.startup is not None and found.state is not None
    ]
    by_claim = sorted(servers, key=lambda one: (one.host.name != primary, facts[one.host.name].is_new))
    ids = server_ids(by_claim, cluster_id, taken=taken_ids)
    source = facts[primary].state if primary else None
    plans: dict[str, ServerPlan] = {}
    findings: list[Finding] = []
    for server in servers:
        name, found = server.host.name, facts[server.host.name]
        is_member = is_formed and not found.is_new
        is_needed = _is_needed(cluster, state, server, primary, source, is_member=is_member)
        if (found.mysql and found.mysql.group) or (is_member and (name == primary or cluster.engine is Engine.GROUP)):
            kinds: Collection[When] = ()
        elif name == primary:
            kinds = (When.RESTART,)
        elif server.startup.is_replaced or (is_member and not primary) or is_needed:
            kinds = (When.RESTART_REPLICA, When.RESTART)
        else:
            kinds = RESTARTS
        try:
            plans[name] = plan_server(server, engine=cluster.engine, server_id=ids[name], restart_for=kinds)
            if is_member and found.mysql and found.mysql.group:  # it works without semi-sync until its next start
                plans[name] = msgspec.structs.replace(plans[name], plugins=server.state.plugins)
        except RefusedError as error:
            findings.append(failure(name, "settings", str(error), error.hint))
        else:
            findings += _findings(plans[name], is_primary=name == primary, is_needed=is_needed, is_member=is_member)
            findings += _check_log_names(server)
            findings += check_apparmor(name, found.service, plans[name].option_file)
            findings += _check_neighbours(plans[name], found.neighbours, is_member=is_member)
    return plans, findings


def _is_needed(
    cluster: ClusterInventory,
    state: ClusterState | None,
    server: Server,
    primary: str,
    source: RunState | None,
    *,
    is_member: bool,
) -> bool:
    """Whether commits on `primary`, whose state is `source`, would wait while this server restarts."""
    if is_member:  # just after a change of primary, not all replicas acknowledge yet
        replicas = _acknowledgers(cluster, state, primary)
        is_needed = server.host.name in replicas and len(replicas) <= _acks(source)
    else:
        is_needed = server.state.acknowledges and source is not None and source.semi_sync_clients <= _acks(source)
    return is_needed and _acks(source) > 0


def _check_log_names(server: Server) -> list[Finding]:
    ignored = ignored_log_names(server.startup.options(server.version), server.state.variables["datadir"])
    return [warning(server.host.name, "log-names", what, fix) for what, fix in ignored]


def _check_neighbours(plan: ServerPlan, neighbours: Mapping[str, Startup], *, is_member: bool) -> Iterator[Finding]:
    """Another instance that reads raftctl's options would start read-only, and with the member's server_id."""
    files = {file.path: file.new for file in plan.files}
    for unit, startup in sorted(neighbours.items()):
        if any(map(is_own, startup.options(plan.server.version, files))):
            what = f"the mysqld of {unit} would also read {plan.option_file}, and start read-only as this member"
            fix = "start it with a --defaults-file that does not include that directory, or move it to another host"
            yield (warning if is_member else failure)(plan.server.host.name, "second-instance", what, fix)


def _acknowledgers(cluster: ClusterInventory, state: ClusterState | None, primary: str) -> list[str]:
    """Return the replicas that acknowledge when all is well. Without a `state`, go by the inventory."""
    state = state or ClusterState(members=cluster.members(), settings=cluster.settings)
    return [name for name in state.data_members if primary not in ("", name) and not is_too_near(state, name, primary)]


def _acks(primary: RunState | None) -> int:
    """Return how many acknowledgements the primary's commits wait for."""
    if primary is None or not primary.is_on("rpl_semi_sync_source_enabled"):
        return 0
    return int(primary.variables["rpl_semi_sync_source_wait_for_replica_count"])


def _findings(plan: ServerPlan, *, is_primary: bool, is_needed: bool, is_member: bool) -> Iterator[Finding]:
    name = plan.server.host.name
    reasons = "; ".join(f"{change}, so that {change.why}" for change in plan.needs_restart)
    # A member of a running group is known to it under its present name.
    if blocking := [change for change in plan.pending if change.when is When.RESTART and change.name != "report_host"]:
        what = "; ".join(f"{change} needs a restart, so that {change.why}" for change in blocking)
        report = warning if is_member else failure  # it must not keep an upgrade or a repair away
        yield report(name, "settings", what, "set this in an option file, and restart mysqld")
    elif plan.pending:
        fix = "restart it after your next switchover" if is_primary else "restart it when it suits you"
        yield warning(name, "restart", f"mysqld gets this only at its next start: {reasons}", fix)
    elif plan.restart and (is_primary or is_needed):
        harm = "applications lose their connections" if is_primary else "the primary's commits lack its acknowledgement"
        fix = f"meanwhile, {harm}. To choose the time yourself, make this change first"
        yield warning(name, "restart", f"bootstrap must restart mysqld: {reasons}", fix)
    if plan.restart and plan.server.startup.is_replaced:
        what = "mysqld's program has changed since its start, so the restart may upgrade the server"
        yield warning(name, "restart", what, "restart it yourself first")
    if edited := [file.path for file in plan.files if file.path != plan.option_file]:
        fix = "if a configuration management writes it, make the same change there: see `raftctl bootstrap --dry-run`"
        yield warning(name, "option-file", f"bootstrap changes {', '.join(edited)}", fix)
    if changes := [str(change) for change in plan.changes if change not in plan.pending]:
        restart = "restarts mysqld" if plan.restart else "does not restart mysqld"
        yield passed(name, "settings", f"bootstrap {restart}, and sets {', '.join(changes)}")
    elif not blocking:
        yield passed(name, "settings", "correct")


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
    empty_errant = find_empty_errant(fresh, lambda name, suspects: without_row_changes(login(name), suspects))
    for name, gtids in empty_errant.items():
        fresh[name] = msgspec.structs.replace(fresh[name], gtid_executed=fresh[name].gtid_executed - gtids)
    first = choose_primary(cluster.hosts, fresh, in_group=cluster.engine is Engine.GROUP)
    # A working replica has in its relay log what the primary may have purged.
    working = {name for name, found in facts.items() if found.state is not None and found.state.replicates}
    seeds = tuple(name for name in first.seeds if name not in working)
    kept = {name: gtids for name, gtids in empty_errant.items() if name not in (first.name, *seeds, *first.resets)}
    given_up = {name: fresh[name].gtid_executed | empty_errant.get(name, GTIDSet()) for name in (*seeds, *first.resets)}
    return msgspec.structs.replace(first, seeds=seeds, empty_errant=kept, given_up=given_up)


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
