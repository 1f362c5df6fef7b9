"""`raftctl bootstrap`: check all hosts and do what is missing.

Bootstrap can be interrupted at any point and run again: each step first checks whether it is already done.
In a new cluster, bootstrap replaces a member's data only if that member needs a CLONE of the primary."""

from __future__ import annotations

import contextlib
import datetime as dt
import time
from collections.abc import Callable, Collection, Iterable, Mapping

import msgspec

from raftctl import __version__
from raftctl.bootstrap import formation, renewal
from raftctl.bootstrap.checks.finding import Finding, Severity, failures, warning
from raftctl.bootstrap.checks.host_facts import GATHER_SECONDS, HostFacts, gather_all
from raftctl.bootstrap.checks.preflight import check_cluster
from raftctl.bootstrap.credentials import files as own_files
from raftctl.bootstrap.existing_cluster import (
    check_configured,
    check_members,
    check_passwords,
    configured_members,
    ineffective_settings,
    newest_state,
    refuse_later_cluster,
    with_uids,
)
from raftctl.bootstrap.existing_group import ExistingGroup
from raftctl.bootstrap.host_plan import HostPlan, plan_host
from raftctl.bootstrap.primary import FirstPrimary, choose_primary, read_sources_last
from raftctl.bootstrap.rolling import change_in_turn
from raftctl.bootstrap.seed import RESTART_SECONDS_MAX, seed
from raftctl.bootstrap.set_up import PreflightError, remove_old_controller, set_up
from raftctl.client import waiting
from raftctl.client.api import ApiClient
from raftctl.client.dial import api_of
from raftctl.client.mysql_login import admin_endpoint, admin_secret, log_in, own_endpoint
from raftctl.cluster import durability
from raftctl.cluster.facts import MemberFacts
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Engine, Member, Phase, Settings
from raftctl.inventory.model import ClusterInventory, InventoryHost, data_names
from raftctl.inventory.relations import require_odd_number
from raftctl.mysql.accounts import replication_user
from raftctl.mysql.group import GroupAccount, take_over
from raftctl.mysql.variables import gtid_executed

TIMEOUT_SECONDS = 120.0
MYSQLD_START_SECONDS = 20.0
_POLL_SECONDS = 0.5
_CERTIFICATE_SECONDS = 15.0  # for a running controller to use a new certificate


class BootstrapReport(msgspec.Struct, kw_only=True):
    """What bootstrap changed, or would change with `dry_run`."""

    cluster: str
    dry_run: bool
    primary: str = ""
    changed: list[str] = []
    warnings: list[Finding] = []


def bootstrap(
    cluster: ClusterInventory,
    *,
    progress: Callable[[str], None] = lambda _: None,
    dry_run: bool = False,
    by: str = "raftctl",
    timeout: float = TIMEOUT_SECONDS,
) -> BootstrapReport:
    """Set up the cluster, or do what is missing, until it is healthy.

    Can be repeated. `progress` gets a line before each step. `by` is shown in the history. `timeout` is for each wait,
    in seconds. Raises PreflightError if a host fails the checks, RefusedError if no first primary can be chosen, and
    other RaftctlErrors if a step fails."""
    with contextlib.nullcontext() if dry_run else own_files.exclusive(cluster.credentials):
        return _Bootstrap(cluster, progress, dry_run=dry_run, by=by, timeout=timeout).run()


def examine(cluster: ClusterInventory, *, timeout: float = GATHER_SECONDS) -> list[Finding]:
    """Run the checks of bootstrap on a new or a running cluster. Changes nothing.

    A host that does not answer within `timeout` seconds fails. Raises UsageError if the operator's own files are
    invalid."""
    credentials, new = own_files.prepare(cluster.credentials, cluster.name, now=dt.datetime.now(dt.UTC))
    facts = gather_all(cluster, credentials.secrets, admin_secret(cluster.admin), timeout=timeout)
    findings = check_cluster(cluster, facts, credentials.secrets)
    old = [name for name in new if (cluster.credentials / name).exists() and name.endswith(".crt")]
    if old:
        what = f"{', '.join(old)} in {cluster.credentials}: expired, or valid for less than a year"
        findings.append(warning(cluster.name, "certificate", what, "run `raftctl bootstrap`"))
    return findings


class _Bootstrap:
    def __init__(
        self, cluster: ClusterInventory, progress: Callable[[str], None], *, dry_run: bool, by: str, timeout: float
    ) -> None:
        self._cluster = cluster
        self._progress = progress
        self._by = by
        self._timeout = timeout
        self._now = dt.datetime.now(dt.UTC)
        self._admin_password = admin_secret(cluster.admin)
        self._credentials, self._new_files = own_files.prepare(cluster.credentials, cluster.name, now=self._now)
        self._known: Mapping[str, Member] = {}
        self._settings: Settings | None = None  # the running cluster's settings; None for a new cluster
        self._is_blocked = False  # a dry run cannot ask the controllers, because their certificates have expired
        self._report = BootstrapReport(cluster=cluster.name, dry_run=dry_run)

    def run(self) -> BootstrapReport:
        if not (self._cluster.credentials / "secrets.json").exists():
            require_odd_number(self._cluster)  # a new cluster: refuse before asking any host
        facts = self._check_hosts()
        if self._is_blocked:
            return self._report
        state = self._existing(facts)
        first: FirstPrimary | None = None
        if state is None:
            require_odd_number(self._cluster)
            if self._report.dry_run or not configured_members(facts.values()):
                first = self._choose(facts)  # if no server can be the primary, refuse before any change
        members = with_uids(self._cluster.members(), self._known)
        new = [found for found in facts.values() if found.is_new]
        for found in new:
            found.controller_active = False  # `remove_old_controller` first stops any controller that still runs
            self._note([f"{found.name}: log of its former cluster deleted"] if found.has_log else [])
        plans = [
            plan_host(
                self._cluster,
                host,
                facts[host.name],
                self._credentials,
                now=self._now,
                members=members,
                settings=self._settings,
            )
            for host in self._cluster.hosts
        ]
        if self._new_files:
            self._note([f"credentials written to {self._cluster.credentials}: {', '.join(self._new_files)}"])
        for plan in plans:
            self._note(plan.changes)
        if self._report.dry_run:
            if first is not None:
                self._note_first(first)
            self._report.primary = first.name if first else state.primary or "" if state else ""
            return self._report
        self._set_up_hosts(plans, new={found.name for found in new})
        api = api_of(self._cluster)
        self._progress("waiting for the controllers to elect a leader")
        leader = formation.wait_for_leader(api, members, timeout=self._timeout)
        if leader.state.phase is Phase.UNINITIALIZED:
            self._initialize(api, first or self._choose(facts))
        self._progress("waiting until the cluster is healthy")
        status = formation.wait_until_healthy(api, members, timeout=self._timeout, progress=self._progress)
        self._report.primary = status.primary or ""
        return self._report

    def _check_hosts(self) -> dict[str, HostFacts]:
        self._progress("checking the hosts")
        facts, findings = self._settled_facts()
        check_passwords(self._cluster, facts, self._credentials.secrets)
        if self._renew_certificates(facts):
            facts, findings = self._settled_facts()
        if failures(findings) and not self._is_blocked:
            raise PreflightError(findings)
        self._report.warnings = [finding for finding in findings if finding.severity is Severity.WARN]
        return facts

    def _renew_certificates(self, facts: Mapping[str, HostFacts]) -> bool:
        """Replace expired certificates, even if a host fails its checks. True if any changed."""
        authority = self._credentials.authority
        cluster_id = self._credentials.secrets.cluster_id
        hosts = renewal.hosts_to_renew(self._cluster, facts, authority.certificate, cluster_id, now=self._now)
        own = [name for name in self._new_files if name.endswith(".crt")]
        known = any(found.config and found.config.cluster_id == cluster_id for found in facts.values())
        if not hosts and not (own and known):
            return False
        self._note([f"certificates renewed in {self._cluster.credentials}: {', '.join(own)}"] if own else [])
        self._note(f"{host.name}: certificate renewed, without a restart" for host in hosts)
        if self._report.dry_run:
            self._note([f"{self._cluster.name}: after the renewal, bootstrap checks what else must be set up"])
            self._is_blocked = True
            return False
        own_files.save(self._cluster.credentials, self._new_files)
        self._new_files = {}

        def work(host: InventoryHost) -> None:
            self._progress(f"{host.name}: writing a new certificate")
            renewal.renew(host, facts[host.name], authority, now=self._now)

        waiting.on_all(work, hosts)
        api = api_of(self._cluster)
        for host in hosts:
            if facts[host.name].controller_active:
                waiting.wait_for_member(api, host.member, timeout=_CERTIFICATE_SECONDS)  # problems are reported later
        return True

    def _settled_facts(self) -> tuple[dict[str, HostFacts], list[Finding]]:
        """Check the hosts. First wait for any mysqld that is starting or is running a CLONE.

        Does not wait for a starting mysqld if another host has already failed the checks."""
        secrets = self._credentials.secrets
        deadline = time.monotonic() + MYSQLD_START_SECONDS
        while True:
            facts = gather_all(self._cluster, secrets, self._admin_password)
            cloning = [name for name, found in facts.items() if found.mysql is not None and found.mysql.cloning]
            silent = [name for name, found in facts.items() if found.mysql_error and not found.mysql_denied]
            findings = check_cluster(self._cluster, facts, secrets)
            failed = {finding.host for finding in failures(findings)} & facts.keys() - {*silent}
            if cloning:
                self._progress(f"waiting for the copy of data to {', '.join(cloning)}")
                deadline = time.monotonic() + RESTART_SECONDS_MAX
            elif silent and not failed and time.monotonic() < deadline:
                self._progress(f"waiting for mysqld of {', '.join(silent)}")
            else:
                return facts, findings
            time.sleep(_POLL_SECONDS)

    def _existing(self, facts: Mapping[str, HostFacts]) -> ClusterState | None:
        """Return the state of the cluster if it exists.

        Raises RefusedError if its members differ from the inventory."""
        configured = configured_members(facts.values())
        if not configured:
            return None
        members = configured | self._cluster.members()
        answers = api_of(self._cluster).fetch_all(members, "/v1/member", waiting.FIRST_CALL_SECONDS, MemberFacts)
        if (state := newest_state(answers.values())) is None:
            refuse_later_cluster(api_of(self._cluster), members)
        for name, found in facts.items():
            if isinstance(answer := answers.get(name), MemberFacts) and answer.version != __version__:
                found.restart_pending = True
                self._note([f"{name}: raftctl {answer.version} -> {__version__}"])
        self._known = state.members if state else configured
        check_members(self._cluster, self._known)
        check_configured(self._cluster, facts, state)
        if state is not None:
            self._settings = state.settings
            self._report.warnings += [
                warning(self._cluster.name, "settings", line, "change it with `raftctl config`")
                for line in ineffective_settings(self._cluster, state)
            ]
        return state

    def _choose(self, facts: Mapping[str, HostFacts]) -> FirstPrimary:
        servers = {name: found.mysql for name, found in facts.items() if found.mysql is not None}
        servers = read_sources_last(servers, lambda name: self._executed(name, own=servers[name].own_account))
        return choose_primary(self._cluster.hosts, servers, in_group=self._cluster.engine is Engine.GROUP)

    def _executed(self, name: str, *, own: bool) -> GTIDSet:
        """Return a server's GTIDs. `own`: log in with raftctl's account, not the DBA's."""
        host = self._cluster.host(name)
        admin = admin_endpoint(host, self._cluster.admin, self._admin_password)
        with log_in(own_endpoint(host, self._credentials.secrets) if own else admin) as conn:
            return gtid_executed(conn)

    def _set_up_hosts(self, plans: list[HostPlan], *, new: Collection[str]) -> None:
        if self._new_files:
            self._progress(f"writing credentials to {self._cluster.credentials}")
            own_files.save(self._cluster.credentials, self._new_files)
        secrets, admin_password = self._credentials.secrets, self._admin_password

        def work(plan: HostPlan) -> None:
            if plan.host.name in new:
                remove_old_controller(plan.host, runs=False)
            set_up(plan, self._cluster, secrets, admin_password, progress=self._progress)

        waiting.on_all(work, [plan for plan in plans if plan.changes and not plan.restart])
        running = [plan for plan in plans if plan.restart]
        api, members = api_of(self._cluster), self._cluster.members()
        change_in_turn(api, members, running, set_up=work, progress=self._progress, timeout=self._timeout)

    def _initialize(self, api: ApiClient, first: FirstPrimary) -> None:
        primary, secrets = self._cluster.host(first.name), self._credentials.secrets
        self._note_first(first)
        if first.group is not None:
            self._adopt(api, first.group)
            return
        for name in first.resets:
            formation.forget_installation(own_endpoint(self._cluster.host(name), secrets))
        if first.seeds:
            formation.create_replication_accounts(own_endpoint(primary, secrets), self._cluster, secrets)
            formation.accept_writes(own_endpoint(primary, secrets))
        for name in first.seeds:  # one by one, because a donor can serve only one CLONE at a time
            self._progress(f"copying {primary.name}'s data to {name}")
            seed(self._cluster.host(name), donor=primary, secrets=secrets, progress=self._progress)
        self._progress(f"initializing the cluster with {primary.name} as primary")
        formation.initialize(
            api,
            self._cluster,
            primary=primary.name,
            endpoint=own_endpoint(primary, secrets),
            by=self._by,
            timeout=self._timeout,
        )

    def _adopt(self, api: ApiClient, group: ExistingGroup) -> None:
        """Let the controllers take over a running MySQL group."""
        secrets = self._credentials.secrets
        members = [self._cluster.host(name) for name in group.members]
        for host in members:  # all accounts must exist on every member before any member switches to its own account
            formation.create_replication_accounts(own_endpoint(host, secrets), self._cluster, secrets)
        for host in members:
            self._progress(f"{host.name}: preparing Group Replication to be managed by raftctl")
            account = GroupAccount(replication_user(host.name), secrets.password(replication_user(host.name)))
            with log_in(admin_endpoint(host, self._cluster.admin, self._admin_password)) as conn:
                take_over(conn, account, is_xcom=bool(group.xcom_addresses))
        self._progress(f"initializing the cluster with the group {group.name}")
        primary = own_endpoint(self._cluster.host(group.primary), secrets)
        formation.adopt(api, self._cluster, group, endpoint=primary, by=self._by, timeout=self._timeout)

    def _note_first(self, first: FirstPrimary) -> None:
        self._note(f"{name}: GTIDs from its installation deleted" for name in first.resets)
        self._note(f"{name}: data replaced by a copy of {first.name}'s" for name in first.seeds)
        self._note([f"cluster initialized with {first.name} as primary: {first.why}"])
        if self._cluster.engine is not Engine.GROUP:
            settings = self._cluster.settings
            meaning = durability.describe(settings, data_names(self._cluster.hosts))
            self._note([f"{meaning} (durability_policy: {settings.durability_policy})"])

    def _note(self, lines: Iterable[str]) -> None:
        self._report.changed += lines
