"""Add a host to a running cluster, and clean up one that has left it."""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import partial
from secrets import token_hex
from typing import Final

import msgspec

from raftctl import presence
from raftctl.bootstrap import undo
from raftctl.bootstrap.checks.finding import Finding, failures
from raftctl.bootstrap.checks.host_facts import HostFacts, as_found, gather_facts, gather_members
from raftctl.bootstrap.checks.preflight import check_cluster, server_of
from raftctl.bootstrap.checks.reachability import check_family_of_newcomer
from raftctl.bootstrap.checks.vip_checks import Situation, check_vip, rebound
from raftctl.bootstrap.cluster_plan import plan_servers
from raftctl.bootstrap.credentials import files as own_files
from raftctl.bootstrap.credentials.files import NEXT_SECRETS, Credentials
from raftctl.bootstrap.existing_cluster import check_passwords_in_use
from raftctl.bootstrap.publishing import PublishSurvey
from raftctl.bootstrap.receivers import check_receivers
from raftctl.bootstrap.repository import BackupSurvey
from raftctl.bootstrap.seed import without_row_changes
from raftctl.bootstrap.server_change import ServerChange
from raftctl.bootstrap.server_plan import ServerPlan
from raftctl.bootstrap.set_up import (
    PreflightError,
    install,
    plan_host,
    remove_flusher,
    remove_old_controller,
    start,
    stop_units,
)
from raftctl.client.known_servers import with_known_ports
from raftctl.client.mysql_login import CALL_SECONDS, admin_endpoint, admin_secret, log_in, own_endpoint
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState
from raftctl.cluster.versions import require_known
from raftctl.errors import MySQLError, RefusedError
from raftctl.hosts.reach import located, own_place, reach
from raftctl.inventory.model import ClusterInventory, InventoryHost, mysql_ports
from raftctl.member_files.config import Secrets, load_secrets
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.connection.errors import NotApplied, ServerGone
from raftctl.mysql.fencing import end_client_sessions, set_super_read_only, stay_offline
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.mysql.replication.replica import leave_flusher, stop_replica
from raftctl.mysql.requirements.equal import SESSION_DEFAULTS
from raftctl.mysql.requirements.row import Others
from raftctl.operations.certificate_rotation import refuse_during_recovery
from raftctl.operations.requests import DECISION_SECONDS, MemberRequest
from raftctl.reports.observation import MySQLObservation
from raftctl.runner.steps import Progress, Step
from raftctl.waiting import COMMAND_SECONDS, poll

_REPORT_SECONDS: Final = 3.0  # long enough for the primary to report its GTIDs several times


def addition(request: MemberRequest, progress: Progress, *, erases: bool) -> tuple[list[Step], list[Finding], bool]:
    """Check the new host. Return the steps, the findings, and whether an earlier run has begun.

    `erases`: the host may have data that the cluster lacks. Raises RaftctlError."""
    cluster, name = request.cluster.inventory, request.name
    if presence.exists(cluster.credentials / NEXT_SECRETS):  # the new member's passwords would soon be invalid
        refuse_during_recovery(cluster.credentials)
        hint = "run `raftctl rotate passwords` to finish it"
        raise RefusedError("a rotation of the passwords was interrupted", reason="rotation-unfinished", hint=hint)
    others = [facts for member, facts in request.facts().items() if member != name]
    check_passwords_in_use(cluster, others, load_secrets(cluster.credentials / "secrets.json"))

    def plan_with(**fields: object) -> list[str]:
        member = msgspec.structs.replace(request.body.member, **fields)
        request.body = msgspec.structs.replace(request.body, member=member)
        return request.plan()

    def add() -> None:
        request.send()
        request.wait(lambda state: name in state.members, lambda _: True, DECISION_SECONDS, progress)

    if not (resumes := name in request.state().joining):
        plan_with(uid=token_hex(4))  # if the cluster refuses the member, the host is not checked for nothing
    require_known(request.state())  # the host gets this program
    newcomer = Newcomer(cluster, name, request.state().settings.mysqld)
    newcomer.require_own_identity(_observations(request).items())
    if not erases:
        newcomer.require_no_foreign_data(partial(_gtids_of_primary, request))
    changes = newcomer.plan_server(_observations(request), request.state())
    if resumes:
        steps, changes = [], [*changes, f"continue to set up {name} and let it join"]
    else:
        steps = [Step(add, plan=plan_with(mysql=newcomer.host.member.mysql))]  # the check has found the port
    steps.append(Step(lambda: newcomer.set_up(request.state(), progress), plan=changes))
    return steps, list(newcomer.findings), resumes


def _observations(request: MemberRequest) -> dict[str, MySQLObservation]:
    """Return the last known mysqld state of all members except the new one."""
    reports = {name: facts.report.mysql for name, facts in request.facts().items() if name != request.name}
    return {name: mysql.observation for name, mysql in reports.items() if mysql and mysql.observation}


def _gtids_of_primary(request: MemberRequest) -> GTIDSet:
    if seen := _observations(request).get(request.state().primary or ""):
        return seen.gtid_executed
    what = "cannot compare the host's data with the cluster's: the primary does not answer"
    raise RefusedError(what, reason="no-primary", hint="see `raftctl status`")


class Newcomer:
    """A host of the inventory that joins the running cluster.

    The constructor checks the host and changes nothing. Raises PreflightError if a check fails, and UsageError if the
    operator's own files are invalid. `shared`: the MySQL variables that its controller will set."""

    def __init__(self, cluster: ClusterInventory, name: str, shared: Collection[str]) -> None:
        self.host = cluster.host(name)
        self._now = dt.datetime.now(dt.UTC)
        self._credentials: Credentials = own_files.prepare(cluster.credentials, cluster.name, now=self._now)[0]
        self._admin_password = admin_secret(cluster.admin)
        secrets = self._credentials.secrets
        self.found: HostFacts = gather_facts(cluster, self.host, secrets, self._admin_password)
        self._cluster = as_found(cluster, {name: self.found})
        self.host = self._cluster.host(name)
        alone = msgspec.structs.replace(cluster, hosts=(self.host,))
        hosts = [host for host in with_known_ports(cluster).hosts if host.has_mysql and host.name != name]
        self.others: dict[str, ServerFacts] = gather_members(hosts, secrets)
        servers = [
            server_of(host, self.others[host.name], cluster.engine, is_set_up=True)
            for host in hosts
            if host.name in self.others
        ]
        members = Others(servers, are_all=len(servers) == len(hosts))
        findings = check_cluster(
            alone, {name: self._with_shared_values(shared)}, secrets, repairs=True, members=members
        )
        findings += check_family_of_newcomer(cluster, self.found)
        findings += check_receivers(cluster)
        findings += PublishSurvey(cluster, [self.host], joins=True).newcomer_findings()
        if self.found.mysql is not None:
            backups = BackupSurvey(cluster, {**self.others, name: self.found.mysql}, is_formed=True, repairs=True)
            findings += backups.for_newcomer(name, secrets.cluster_id)
        # `require_own_identity` reports a duplicate UUID, with a reason of its own.
        self.findings: list[Finding] = [finding for finding in findings if finding.requirement != "unique-uuid"]
        if failures(self.findings):
            raise PreflightError(self.findings)
        self._server: ServerPlan | None = None

    def _with_shared_values(self, shared: Collection[str]) -> HostFacts:
        """CLONE and the applications need some to be equal. If they are shared, the server has them by then."""
        own, other = self.found.mysql, next(iter(self.others.values()), None)
        if own is None or other is None:
            return self.found
        groups = (
            {"character_set_server", "collation_server"},
            {"character_set_filesystem"},
            *({name} for name in SESSION_DEFAULTS),
        )
        coming = {name: other.variables[name] for names in groups if not names.isdisjoint(shared) for name in names}
        own = msgspec.structs.replace(own, variables=own.variables | coming)
        return msgspec.structs.replace(self.found, mysql=own)

    def plan_server(self, others: Mapping[str, MySQLObservation], state: ClusterState) -> list[str]:
        """Plan the changes to its mysqld, and return them as text. `others`: the members. Raises PreflightError."""
        name = self.host.name
        taken = [str(seen.server_id) for member, seen in others.items() if member != name]
        is_unknown = any(host.has_mysql and host.name not in (name, *others) for host in self._cluster.hosts)
        if is_unknown and self.found.state is not None:  # a silent member may have the same
            taken.append(self.found.state.variables["server_id"])
        plans, findings = plan_servers(
            msgspec.structs.replace(self._cluster, settings=state.settings),
            {name: self.found},
            cluster_id=self._credentials.secrets.cluster_id,
            primary="",
            is_formed=False,
            taken_ids=taken,
        )
        members = self._cluster.with_ports(mysql_ports(state.members))
        findings += check_vip(members, state.settings, Situation(newcomer=name, rebound=rebound(plans)))
        if failures(findings):
            raise PreflightError(findings)
        self.findings += findings
        self._server = plans.get(name)
        return [f"{name}: {line}" for line in self._server.lines] if self._server else []

    def require_own_identity(self, others: Iterable[tuple[str, MySQLObservation]]) -> None:
        """Refuse a host with the server UUID of another member.

        The two servers could not replicate from each other. Raises RefusedError."""
        mysql = self.found.mysql
        if mysql is None:
            return
        for name, seen in others:
            if seen.server_uuid == mysql.server_uuid:
                fix = "delete auto.cnf in its data directory and restart mysqld"
                raise RefusedError(f"{self.host.name} has the same server UUID as {name}", reason="identity", hint=fix)

    def require_no_foreign_data(self, read_ours: Callable[[], GTIDSet]) -> None:
        """Refuse a host that has data which the cluster lacks. Raises RefusedError.

        `read_ours` returns the primary's GTIDs from its last report. That report can be half a second old, so a host
        that already replicates can seem to be ahead. Therefore this function waits briefly for newer reports."""
        mysql = self.found.mysql
        if mysql is None:
            return
        empty_errant = GTIDSet()
        with contextlib.suppress(MySQLError):  # its controller lets the cluster repair those that changed no data
            login = admin_endpoint(self.host, self._cluster.admin, self._admin_password)
            empty_errant = without_row_changes(login, (mysql.gtid_executed - read_ours()).restrict(mysql.server_uuid))
        rest = msgspec.structs.replace(mysql, gtid_executed=mysql.gtid_executed - empty_errant)
        if what := poll(lambda: foreign_data(rest, read_ours()) or None, timeout=_REPORT_SECONDS):
            name = self.host.name
            raise RefusedError(
                f"{name} has data that the cluster lacks, and adding {name} would delete it",
                causes=[what],
                reason="foreign-data",
                hint=f"save what you need, then use --force-rebuild {name} to replace all its data",
            )

    def set_up(self, state: ClusterState, progress: Progress) -> Iterator[Step]:
        """Prepare the host and start its controller. `state` must already list the host."""
        found = self.found
        uid = state.members[self.host.name].uid
        if found.config is None or found.config.member.uid != uid:
            remove_old_controller(self.host, admin_endpoint(self.host, self._cluster.admin, self._admin_password))
            found = msgspec.structs.replace(found, config=None, controller_active=False)
        plan = plan_host(
            self._cluster,
            self.host,
            found,
            self._credentials,
            now=self._now,
            members=state.members,
            joins=True,
            settings=state.settings,
        )
        if plan.restart:
            stop_units(self.host)
            plan = msgspec.structs.replace(plan, start=True, restart=False)
        install(plan, self._cluster, self._credentials.secrets, self._admin_password, progress=progress)
        if self._server is not None and self._server.lines:
            login = admin_endpoint(self.host, self._cluster.admin, self._admin_password)
            server = ServerChange(self._server, login, progress)
            yield Step(partial(_change_server, server), undo=partial(_put_back, server))
        yield Step(partial(start, plan, progress=progress), is_final=True)


def _change_server(server: ServerChange) -> None:
    server.begin()
    undo.record_settings(server.plan, None)
    server.configure(is_idle=True)
    if server.plan.restart:
        server.restart()


def _put_back(server: ServerChange, error: BaseException) -> None:
    for line in undo.put_back((), server, (), may_be_formed=False):
        error.add_note(line)


def foreign_data(mysql: ServerFacts, ours: GTIDSet) -> str:
    """Describe the data that only this server has, or return "". `ours`: the cluster's GTIDs."""
    if mysql.unused:
        return ""
    if extra := mysql.gtid_executed - ours:
        return f"{extra.count()} transactions ({extra})"
    if mysql.tables is not None and mysql.tables.total and not mysql.gtid_executed:
        return f"{mysql.tables.total} tables"
    return ""


def retire(cluster: ClusterInventory, name: str, warn: Callable[[str], None] = lambda _: None) -> bool:
    """Permanently stop raftctl on the host of a removed member. Return whether it has closed a mysqld.

    That keeps running, read-only and with replication stopped. Its rows grow old, so it serves no application.
    `warn` is told if its channel cannot name the source itself again.
    Raises RaftctlError, for example if mysqld does not answer. raftctl is stopped even then."""
    host = located(cluster.host(name))  # before its configuration is deleted
    secrets = own_files.prepare(cluster.credentials, cluster.name, now=dt.datetime.now(dt.UTC))[0].secrets
    own_place(host, secrets.cluster_id)  # a lost host's address may have gone to another cluster
    layout = HostLayout(host.directory)
    files = [
        layout.config,
        layout.secrets,
        layout.notify,
        layout.publish,
        layout.backup,
        layout.key,
        layout.certificate,
    ]
    reach(host).run(["rm", "-f", *files], timeout=COMMAND_SECONDS)
    try:
        try:
            if host.has_mysql:
                _close_mysqld(host, secrets)
        finally:
            stop_units(host)
        # Only now: a controller that has not heard of the removal would open it, and start its applier again.
        return host.has_mysql and _leave_mysqld(host, secrets, warn)
    finally:
        remove_flusher(host)


def _leave_mysqld(host: InventoryHost, secrets: Secrets, warn: Callable[[str], None]) -> bool:
    """Return False if mysqld is down."""
    with contextlib.suppress(ServerGone), log_in(own_endpoint(host, secrets)) as conn:
        try:
            stay_offline(conn, timeout=CALL_SECONDS)
            end_client_sessions(conn, timeout=CALL_SECONDS)  # offline_mode spares those with CONNECTION_ADMIN
        finally:
            stop_replica(conn, timeout=CALL_SECONDS)
        try:
            leave_flusher(conn, timeout=CALL_SECONDS)
        except NotApplied as error:
            warn(f"the channel of {host.name} still names its flusher, and cannot connect: {error}")
        return True
    return False


def _close_mysqld(host: InventoryHost, secrets: Secrets) -> None:
    try:
        conn = log_in(own_endpoint(host, secrets))
    except ServerGone:
        return  # mysqld is down: after its next start it is read-only and does not replicate
    with conn:
        set_super_read_only(conn, timeout=CALL_SECONDS)
