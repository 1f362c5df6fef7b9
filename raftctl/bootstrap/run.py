"""`raftctl bootstrap`: check all hosts and do what is missing.

Bootstrap can be killed at any point and run again: each step first checks whether it is already done.
In a new cluster, bootstrap replaces a member's data only if that member needs a CLONE of the primary."""

from __future__ import annotations

import contextlib
import datetime as dt
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import partial

import msgspec

from raftctl import __version__, presence
from raftctl.bootstrap import flushers, formation, set_up, version_rise
from raftctl.bootstrap.adoption import Adoption
from raftctl.bootstrap.checks import variable_checks
from raftctl.bootstrap.checks.finding import Finding, Severity, failure, failures, passed, warning
from raftctl.bootstrap.checks.host_facts import GATHER_SECONDS, HostFacts, as_found, gather_all
from raftctl.bootstrap.checks.layout_survey import LayoutSurvey
from raftctl.bootstrap.checks.preflight import check_cluster
from raftctl.bootstrap.checks.reachability import check_replication_addresses
from raftctl.bootstrap.checks.vip_checks import check_running
from raftctl.bootstrap.checks.witness_checks import check_witnesses
from raftctl.bootstrap.checks.zone_checks import check_zones
from raftctl.bootstrap.cluster_plan import find_primary, is_in_use, plan_adoption, plan_servers, writable_server
from raftctl.bootstrap.credentials import files as own_files
from raftctl.bootstrap.existing_cluster import (
    check_configured,
    check_members,
    check_passwords,
    configured_members,
    is_formed,
    logs_old_version,
    newest_state,
    refuse_later_cluster,
    reports_old_version,
    unapplied_settings,
    with_uids,
)
from raftctl.bootstrap.migrating import Migrations, Replacement
from raftctl.bootstrap.primary import SERVES_OLD_ROWS, FirstPrimary, kept_settings
from raftctl.bootstrap.publishing import PublishSurvey, check_servers
from raftctl.bootstrap.receivers import check_receivers
from raftctl.bootstrap.repository import BackupSurvey
from raftctl.bootstrap.rolling import change_in_turn, check_stand_in
from raftctl.bootstrap.safer_defaults import SaferDefaults
from raftctl.bootstrap.seed import CLONE_SECONDS, RESTART_SECONDS
from raftctl.bootstrap.server_change import ServerChange
from raftctl.bootstrap.server_plan import ServerPlan
from raftctl.bootstrap.set_up import HostPlan, PreflightError, install, plan_host, remove_old_controller, start
from raftctl.client import waiting
from raftctl.client.dial import api_of
from raftctl.client.mysql_login import admin_endpoint, admin_secret, own_endpoint
from raftctl.client.variables import wait_for_reports
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.settings import durability
from raftctl.cluster.state import CLUSTER_VERSION, ZONE_DURABILITY, ClusterState, Member, Phase, Settings
from raftctl.errors import HostError, RaftctlError, RefusedError, UsageError
from raftctl.hosts.activity import MysqldActivity
from raftctl.hosts.reach import reach, services_of
from raftctl.inventory.model import ClusterInventory, InventoryHost, data_names
from raftctl.inventory.relations import require_layout, require_policy
from raftctl.member_files.config import Secrets
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.mysql.server_config import When
from raftctl.reports.facts import MemberFacts
from raftctl.runner.steps import Runner, Step, operation, plan_of
from raftctl.status.model import IssueCode
from raftctl.waiting import ANSWER_SECONDS, Deadline, Patience

TIMEOUT_SECONDS = Patience(120.0)
MYSQLD_START_SECONDS = 20.0
_POLL_SECONDS = 0.5
_WAITING = "waiting until the cluster is healthy"
_ACKS = "rpl_semi_sync_source_wait_for_replica_count"


class BootstrapReport(msgspec.Struct, kw_only=True):
    """What bootstrap changed, or would change with `dry_run`.

    `on_hosts`: those of `changed` that are only a host's files, units and settings of mysqld."""

    cluster: str
    dry_run: bool
    primary: str = ""
    changed: list[str] = []
    warnings: list[Finding] = []
    on_hosts: list[str] = []


def bootstrap(
    cluster: ClusterInventory,
    *,
    progress: Callable[[str], None] = lambda _: None,
    dry_run: bool = False,
    by: str = "raftctl",
    timeout: float = TIMEOUT_SECONDS,
    runner: Runner | None = None,
    migrations: Migrations | None = None,
    may_create: bool = True,
    keep_way_back: bool = False,
    take_over_name: bool = False,
) -> BootstrapReport:
    """Set up the cluster, or do what is missing, until it is healthy.

    Can be repeated. `progress` gets a line before each step. `by` is shown in the history. `timeout` is for each wait,
    in seconds. Raises PreflightError if a host fails the checks, RefusedError if no first primary can be chosen, and
    other RaftctlErrors if a step fails. `runner`: from `begin`, if the caller has the lock already.
    `migrations` open a cluster that no rolling upgrade can. `keep_way_back`: leave the cluster version as it is.
    `take_over_name`: replace a published record even if it leads to another cluster.
    Without `may_create`, raises UsageError unless the cluster exists."""
    if not may_create and not presence.exists(cluster.credentials / "secrets.json"):
        raise _not_set_up(cluster)
    attempt = partial(
        _Bootstrap,
        cluster,
        progress,
        migrations,
        dry_run=dry_run,
        by=by,
        timeout=timeout,
        keep_way_back=keep_way_back,
        take_over_name=take_over_name,
    )
    with contextlib.nullcontext(runner) if runner else begin(cluster, dry_run=dry_run) as locked:
        if migrations is None or not migrations.must_convert(cluster):
            try:
                return attempt().run(locked, may_create=may_create)
            except RefusedError as error:
                if migrations is None or not migrations.must_convert(cluster, error):
                    raise
        changes = migrations.convert(cluster, locked, progress=progress, dry_run=dry_run, timeout=timeout)
        if dry_run:
            rise = [] if keep_way_back else [version_rise.plan_line(cluster.name)]
            return BootstrapReport(cluster=cluster.name, dry_run=True, changed=[*changes, *rise])
        report = attempt().run(locked)
    report.changed[:0] = changes
    return report


def _not_set_up(cluster: ClusterInventory) -> UsageError:
    return UsageError(
        f"{cluster.name} is not set up yet, or its directory {cluster.credentials} is not on this machine",
        hint=f"a list or pattern only updates clusters that exist. Set it up alone, with -c {cluster.name}",
    )


def begin(cluster: ClusterInventory, *, dry_run: bool) -> contextlib.AbstractContextManager[Runner]:
    """Lock the cluster for a bootstrap. Raises RaftctlError."""
    if not presence.exists(cluster.credentials / "secrets.json"):
        require_layout(cluster)  # a new cluster: refuse before asking any host
        require_policy(cluster)
    return operation(cluster, "bootstrap", dry_run=dry_run)


def examine(
    cluster: ClusterInventory, *, timeout: float = GATHER_SECONDS, progress: Callable[[str], None] = lambda _: None
) -> list[Finding]:
    """Run the checks of bootstrap on a new or a running cluster. Changes nothing.

    A host that does not answer within `timeout` seconds fails. Raises UsageError if the operator's own files are
    invalid."""
    credentials, new = own_files.prepare(cluster.credentials, cluster.name, now=dt.datetime.now(dt.UTC))
    facts = gather_all(cluster, credentials.secrets, admin_secret(cluster.admin), timeout=timeout, progress=progress)
    cluster = as_found(cluster, facts)
    try:
        has_cluster = is_formed(cluster, facts)
    except HostError:
        has_cluster = True
    findings = check_cluster(cluster, facts, credentials.secrets, repairs=not has_cluster)
    if not failures(findings):
        findings += _examine_plan(cluster, facts, credentials.secrets, has_cluster=has_cluster)
    findings += flushers.check_named_memory(cluster)
    layout = LayoutSurvey(cluster, facts, has_cluster=has_cluster)
    findings += check_zones(layout) + check_witnesses(layout)
    findings += check_receivers(cluster)
    findings += check_servers(cluster, _servers_of(facts))
    findings += _examine_publishing(cluster, facts, credentials.secrets, has_cluster=has_cluster and not new)
    if not has_cluster:
        findings += _examine_policy(cluster)
        findings += variable_checks.check_names(cluster, _servers_of(facts))
    elif not new:
        findings += variable_checks.check_members(formation.read_status(api_of(cluster), cluster.members()))
    try:
        survey = BackupSurvey(cluster, _servers_of(facts), is_formed=has_cluster, repairs=False)
        findings += survey.findings(credentials.secrets.cluster_id)
    except (UsageError, HostError) as error:
        findings.append(failure(cluster.name, "backup", str(error), error.hint))
    old = [name for name in new if presence.exists(cluster.credentials / name) and name.endswith(".crt")]
    if old:
        what = f"{', '.join(old)} in {cluster.credentials}: expired, or valid for less than a year"
        findings.append(warning(cluster.name, "certificate", what, "run `raftctl bootstrap`"))
    return findings


def _examine_policy(cluster: ClusterInventory) -> list[Finding]:
    try:
        require_policy(cluster)
    except UsageError as error:
        return [failure(cluster.name, "settings", str(error), error.hint)]
    return []


def _examine_publishing(
    cluster: ClusterInventory, facts: Mapping[str, HostFacts], secrets: Secrets, *, has_cluster: bool
) -> list[Finding]:
    survey = PublishSurvey(cluster, [host for host in cluster.hosts if not facts[host.name].error])
    state = None
    if has_cluster and survey.findings:
        answers = api_of(cluster).fetch_all(cluster.members(), "/v1/member", waiting.FIRST_CALL_SECONDS, MemberFacts)
        if (state := newest_state(answers.values())) is None:
            return survey.findings
    return [*survey.findings, *survey.owner_findings(secrets.cluster_id, state)]


def _servers_of(facts: Mapping[str, HostFacts]) -> dict[str, ServerFacts]:
    return {name: found.mysql for name, found in facts.items() if found.mysql is not None}


def _examine_plan(
    cluster: ClusterInventory, facts: Mapping[str, HostFacts], secrets: Secrets, *, has_cluster: bool
) -> list[Finding]:
    """Plan as bootstrap does, and return what it would refuse or warn of."""
    if has_cluster:
        primary = writable_server(facts)
        plans, findings = plan_servers(cluster, facts, cluster_id=secrets.cluster_id, primary=primary, is_formed=True)
        findings += check_replication_addresses(cluster, facts)
        return findings + check_running(cluster, primary=primary, plans=plans)
    try:
        require_layout(cluster)
        first = find_primary(cluster, facts, secrets)
    except (RefusedError, UsageError) as error:
        return [failure(cluster.name, "primary", str(error), error.hint)]
    return [
        passed(cluster.name, "primary", f"{first.name}: {first.why}"),
        *(passed(name, "data", _kept(gtids)) for name, gtids in first.empty_errant.items()),
        *plan_adoption(cluster, facts, secrets, first)[1],
    ]


class _Bootstrap:
    def __init__(
        self,
        cluster: ClusterInventory,
        progress: Callable[[str], None],
        migrations: Migrations | None,
        *,
        dry_run: bool,
        by: str,
        timeout: float,
        keep_way_back: bool,
        take_over_name: bool,
    ) -> None:
        self._cluster = cluster
        self._progress = progress
        self._migrations = migrations
        self._keeps_way_back = keep_way_back
        self._takes_over_name = take_over_name
        self._by = by
        self._timeout = timeout
        self._now = dt.datetime.now(dt.UTC)
        self._admin_password = admin_secret(cluster.admin)
        self._credentials, self._new_files = own_files.prepare(cluster.credentials, cluster.name, now=self._now)
        self._known: Mapping[str, Member] = {}
        self._settings: Settings | None = None  # the running cluster's settings; None for a new cluster
        self._primary = ""  # of a running cluster
        self._replacement: Replacement | None = None
        self._is_blocked = False  # a dry run cannot ask the controllers, because their certificates have expired
        self._report = BootstrapReport(cluster=cluster.name, dry_run=dry_run)

    def run(self, runner: Runner, *, may_create: bool = True) -> BootstrapReport:
        try:
            return self._run(runner, may_create=may_create)
        except RaftctlError as error:
            with contextlib.suppress(UsageError):  # a new cluster has no certificates
                if not self._keeps_way_back and reports_old_version(api_of(self._cluster), self._cluster.members()):
                    error.add_note(version_rise.NOT_RISEN)
            raise

    def _run(self, runner: Runner, *, may_create: bool) -> BootstrapReport:
        facts = self._check_hosts(runner)
        if self._is_blocked:
            self._note(plan_of(self._rise(facts, None)))
            return self._report
        publishing = PublishSurvey(self._cluster, self._cluster.hosts, repairs=True)
        self._accept([*publishing.findings, *check_servers(self._cluster, _servers_of(facts))])
        self._accept(flushers.check_named_memory(self._cluster))
        state = self._existing(facts)
        if not self._takes_over_name:
            self._accept(publishing.spare_other_clusters(self._credentials.secrets.cluster_id, state))
        first, servers = self._plan_servers(facts, state)
        if first and not may_create:
            raise _not_set_up(self._cluster)
        self._report.primary = first.name if first else state.primary or "" if state else ""
        backups = BackupSurvey(self._cluster, _servers_of(facts), is_formed=first is None, repairs=True)
        self._accept(backups.for_bootstrap(self._credentials.secrets.cluster_id))
        steps = [*backups.steps(self._report.warnings), *self._steps(facts, state, first, servers)]
        steps += publishing.steps(self._credentials.secrets.cluster_id, state, self._members, self._report.warnings)
        steps += self._rise(facts, state) if first is None else []
        steps += self._safer_defaults(state) if state else []
        steps += [Step(self._wait_for_flushers)] if self._cluster.engine.traits.counts_acks else []
        self._note(plan_of(steps))
        if not self._report.dry_run:
            runner.run(steps, self._progress)
        return self._report

    def _rise(self, facts: Mapping[str, HostFacts], state: ClusterState | None) -> Iterator[Step]:
        if not (state.cluster_version < CLUSTER_VERSION if state else logs_old_version(self._cluster, facts)):
            return
        if self._keeps_way_back:
            self._report.warnings.append(version_rise.kept(self._cluster.name))
            return
        yield Step(
            lambda: version_rise.raise_version(
                api_of(self._cluster), self._members, by=self._by, timeout=self._timeout
            ),
            "raising the cluster version",
            plan=[version_rise.plan_line(self._cluster.name)],
        )

    def _safer_defaults(self, state: ClusterState) -> Iterator[Step]:
        if self._keeps_way_back and state.cluster_version < CLUSTER_VERSION:
            return
        api, report = api_of(self._cluster), self._report
        moving = SaferDefaults(
            self._cluster, api, self._members, self._by, self._timeout, report.changed, report.warnings
        )
        yield from moving.steps(state)

    def _plan_servers(
        self, facts: Mapping[str, HostFacts], state: ClusterState | None
    ) -> tuple[FirstPrimary | None, dict[str, ServerPlan]]:
        """Return the first primary, None if the cluster exists, and the plan for each mysqld."""
        secrets, first = self._credentials.secrets, None
        if state is None:
            require_layout(self._cluster)
        if state is None and not is_formed(self._cluster, facts):
            require_policy(self._cluster)
            first = find_primary(self._cluster, facts, secrets)  # it refuses before any change
            servers, findings = plan_adoption(self._cluster, facts, secrets, first)
            findings += variable_checks.check_names(self._cluster, _servers_of(facts))
        else:
            primary = writable_server(facts)
            servers, findings = plan_servers(
                self._cluster, facts, cluster_id=secrets.cluster_id, primary=primary, is_formed=True, state=state
            )
            findings += self._replacement.findings(state) if self._replacement else []
        self._accept(findings)
        return first, servers

    def _accept(self, findings: list[Finding]) -> None:
        if failures(findings):
            raise PreflightError(findings)
        self._report.warnings += [finding for finding in findings if finding.severity is Severity.WARN]

    def _steps(
        self,
        facts: Mapping[str, HostFacts],
        state: ClusterState | None,
        first: FirstPrimary | None,
        servers: Mapping[str, ServerPlan],
    ) -> Iterator[Step]:
        cluster, directory = self._cluster, self._cluster.credentials
        new = [name for name, found in facts.items() if found.is_new]
        for name in new:
            facts[name].controller_active = False  # `remove_old_controller` first stops any controller that still runs
        self._note(f"{name}: log of its former cluster deleted" for name in new if facts[name].has_log)
        plan_for = partial(plan_host, cluster, now=self._now, members=self._members, settings=self._settings)
        plans = [
            plan_for(one, facts[one.name], self._credentials, server=servers.get(one.name)) for one in cluster.hosts
        ]
        yield Step(
            partial(own_files.save, directory, self._new_files),
            f"writing credentials to {directory}",
            plan=[f"credentials written to {directory}: {', '.join(self._new_files)}"],
            is_done=lambda: not self._new_files,
        )
        in_order = sorted(plans, key=lambda plan: plan.host.name == (first.name if first else self._primary))
        changes = [line for plan in in_order for line in plan.changes]
        self._report.on_hosts = [line for plan in plans for line in plan.changes if line not in plan.turned_off]
        if first is None:
            changes += self._replacement.describe(state) if self._replacement else []
            self._report.warnings += check_stand_in(state, [plan.host.name for plan in plans if plan.restart])
            yield Step(partial(self._update, plans, state, new=new), plan=changes)
            yield Step(partial(self._wait_until_healthy, tolerated=formation.lacking_rows(self._members)), _WAITING)
        else:
            in_use = is_in_use(facts, first)
            changes += _describe_adoption(cluster, first, servers[first.name] if in_use else None)
            yield Step(partial(self._adopt, plans, first, new=new, in_use=in_use), plan=changes)

    def _adopt(self, plans: list[HostPlan], first: FirstPrimary, *, new: list[str], in_use: bool) -> Iterator[Step]:
        secrets, password = self._credentials.secrets, self._admin_password
        adoption = Adoption(
            self._cluster, plans, first, new, in_use, secrets, password, self._progress, self._by, self._timeout
        )

        def wait() -> None:
            try:
                self._wait_until_healthy()
            except RaftctlError:
                adoption.require_writes()
                raise

        yield from adoption.steps()
        yield Step(wait, _WAITING)

    def _wait_until_healthy(self, *, tolerated: Collection[tuple[IssueCode, str | None]] = ()) -> None:
        api, passed = api_of(self._cluster), {(IssueCode.PAUSED, None), *tolerated}
        wait = partial(
            formation.wait_until_healthy,
            api,
            self._members,
            timeout=self._timeout,
            progress=self._progress,
            tolerated=passed,
        )
        if (status := wait()).durability.mode == ZONE_DURABILITY:
            formation.wait_for_zones(api, self._members, timeout=self._timeout)
            status = wait()  # a replica leaves the sync set for a moment to become passive
        self._report.primary = status.primary or ""
        for issue in status.issues:
            if (issue.code, issue.member) in tolerated:
                self._report.warnings.append(warning(issue.member or "", "data", issue.text, "see `raftctl status`"))
        if self._cluster.settings.mysqld:
            wait_for_reports(api, self._members, 0)
            self._report.warnings += variable_checks.check_members(formation.read_status(api, self._members))

    def _wait_for_flushers(self) -> None:
        """This comes last: the version's rise and a safer default may be what lets the replicas use them."""
        api, members, timeout, progress = api_of(self._cluster), self._members, self._timeout, self._progress
        self._report.warnings += flushers.wait_until_in_use(api, members, timeout=timeout, progress=progress)
        tolerated = {(IssueCode.PAUSED, None), *formation.lacking_rows(members)}
        # The primary reports a replica's new connection a moment later than the replica does.
        formation.wait_until_healthy(api, members, timeout=timeout, progress=progress, tolerated=tolerated)

    @property
    def _members(self) -> dict[str, Member]:
        return with_uids(self._cluster.members(), self._known)

    def _check_hosts(self, runner: Runner) -> dict[str, HostFacts]:
        self._progress("checking the hosts")
        facts, findings = self._settled_facts()
        check_passwords(self._cluster, facts, self._credentials.secrets)
        if self._renew_certificates(facts, runner):
            facts, findings = self._settled_facts()
        if failures(findings) and not self._is_blocked:
            raise PreflightError(findings)
        self._cluster = as_found(self._cluster, facts)
        self._report.warnings = [finding for finding in findings if finding.severity is Severity.WARN]
        return facts

    def _renew_certificates(self, facts: Mapping[str, HostFacts], runner: Runner) -> bool:
        """Replace expired certificates, even if a host fails its checks. True if any changed."""
        authority = self._credentials.authority
        cluster_id = self._credentials.secrets.cluster_id
        hosts = set_up.hosts_to_renew(self._cluster, facts, authority.certificate, cluster_id, now=self._now)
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
            set_up.renew(self._cluster, host, facts[host.name], authority, now=self._now)

        runner.run([Step(partial(waiting.on_all, work, hosts))], self._progress)
        api = api_of(self._cluster)
        for host in hosts:
            if facts[host.name].controller_active:
                waiting.wait_for_member(api, host.member, timeout=ANSWER_SECONDS)  # problems are reported later
        return True

    def _settled_facts(self) -> tuple[dict[str, HostFacts], list[Finding]]:
        """Check the hosts. First wait for any mysqld that is starting or is running a CLONE.

        Does not wait for a starting mysqld if another host has already failed the checks."""
        secrets = self._credentials.secrets
        copies: dict[str, MysqldActivity] = {}
        deadline, copying = Deadline(MYSQLD_START_SECONDS), Deadline(CLONE_SECONDS)
        while True:
            facts = gather_all(self._cluster, secrets, self._admin_password, progress=self._progress)
            cloning = [name for name, found in facts.items() if found.mysql is not None and found.mysql.cloning]
            silent = [name for name, found in facts.items() if found.mysql_error and not found.mysql_denied]
            findings = check_cluster(self._cluster, facts, secrets, repairs=True)
            failed = {finding.host for finding in failures(findings)} & facts.keys() - {*silent}
            for host in map(self._cluster.host, set(cloning) - copies.keys()):
                copies[host.name] = MysqldActivity(reach(host), services_of(host))
            for name in copies.keys() & {*cloning, *silent}:
                self._progress(f"waiting: {name}: {copies[name].look(copying if name in cloning else deadline)}")
            if cloning and copying.has_passed:
                what = f"the copy of data to {', '.join(cloning)} has not finished after {copying}"
                raise RaftctlError(what, hint="restart mysqld there, and run the same command again")
            if cloning:
                self._progress(f"waiting for the copy of data to {', '.join(cloning)}")
                deadline = Deadline(RESTART_SECONDS)
            elif silent and not failed and not deadline.has_passed:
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
        versions, state = self._ask_controllers(facts, members)
        self._primary = state.primary if state else ""
        for name, found in sorted(facts.items(), key=lambda item: item[0] == self._primary):
            if (version := versions.get(name, __version__)) != __version__:
                found.restart_pending = True
                self._note([f"{name}: raftctl {version} -> {__version__}"])
        self._known = state.members if state else configured
        check_members(self._cluster, self._known)
        check_configured(self._cluster, facts, state)
        if state is not None:
            self._settings = state.settings
            self._report.warnings += unapplied_settings(self._cluster, state)
        return state

    def _ask_controllers(
        self, facts: Mapping[str, HostFacts], members: Mapping[str, Member]
    ) -> tuple[dict[str, str], ClusterState | None]:
        """Return the controllers' releases, and the newest state that one of them has."""
        api = api_of(self._cluster)
        if self._migrations:
            self._replacement = self._migrations.replacement(self._cluster, facts, members)
        old = self._replacement
        versions = dict(old.versions) if old else {}
        peers = {name: member for name, member in members.items() if name not in versions}
        answers = api.fetch_all(peers, "/v1/member", waiting.FIRST_CALL_SECONDS, MemberFacts)
        if (state := newest_state(answers.values())) is None:
            refuse_later_cluster(api, peers)
        versions |= {name: answer.version for name, answer in answers.items() if isinstance(answer, MemberFacts)}
        states = [one for one in (state, old.state if old else None) if one is not None]
        return versions, max(states, key=lambda one: (one.incarnation, one.version), default=None)

    def _update(self, plans: list[HostPlan], state: ClusterState | None, *, new: Collection[str]) -> Iterator[Step]:
        """Bring the hosts of an existing cluster up to date."""
        cluster, secrets, api = self._cluster, self._credentials.secrets, api_of(self._cluster)

        def server_of(plan: HostPlan) -> ServerChange | None:
            if plan.server is None:
                return None
            needs_dba = plan.server.plugins != plan.server.server.state.plugins
            admin = admin_endpoint(plan.host, cluster.admin, self._admin_password)
            return ServerChange(plan.server, admin if needs_dba else own_endpoint(plan.host, secrets), self._progress)

        def work(plan: HostPlan) -> None:
            if plan.host.name in new:
                remove_old_controller(plan.host, admin_endpoint(plan.host, cluster.admin, self._admin_password))
            install(plan, cluster, secrets, self._admin_password, progress=self._progress)
            if server := server_of(plan):
                server.configure(is_idle=True)  # the controllers do not use the old semi-sync plugins
            start(plan, progress=self._progress)

        rest = plans
        if old := self._replacement:
            yield from old.steps([plan for plan in plans if plan.host.name in old.hosts], state, work, self._timeout)
            rest = [plan for plan in plans if plan.host.name not in old.hosts]
        waiting.on_all(work, [plan for plan in rest if plan.changes and not plan.restart])
        running = [plan for plan in rest if plan.restart]
        members = self._members
        yield from change_in_turn(api, members, running, set_up=work, progress=self._progress, timeout=self._timeout)
        self._progress("waiting for the controllers to elect a leader")
        if formation.wait_for_leader(api, members, timeout=self._timeout).state.phase is Phase.UNINITIALIZED:
            raise RaftctlError("an earlier bootstrap did not initialize the cluster", hint="run the same command again")
        for plan in plans:
            if (server := server_of(plan)) and server.plan.restart:
                if all(change.when is not When.RESTART for change in server.plan.changes):  # else it cannot be healthy
                    self._wait_until_healthy()
                yield Step(partial(server.restart, is_managed=True))
                waiting.wait_for_member(api, plan.host.member, timeout=self._timeout, problem=_restart_pending)

    def _note(self, lines: Iterable[str]) -> None:
        self._report.changed += lines


def _describe_adoption(cluster: ClusterInventory, first: FirstPrimary, in_use: ServerPlan | None) -> Iterator[str]:
    """`in_use`: the plan for the first primary, if applications may depend on it."""
    settings = cluster.settings
    acks = durability.required_acks(settings, data_names(cluster.hosts))
    yield from (f"{name}: GTIDs from its installation deleted" for name in first.resets)
    yield from (f"{name}: data replaced by a copy of {first.name}'s" for name in first.seeds)
    yield from (f"{name}: {_kept(gtids)}" for name, gtids in first.empty_errant.items())
    if in_use is not None and in_use.restart:
        reasons = "; ".join(f"{one}, so that {one.why}" for one in in_use.changes if one.when is When.RESTART)
        yield f"{first.name}: its restart disconnects the applications, but cannot wait: {reasons}"
    if in_use is not None and first.group is None:
        state = in_use.server.state
        yield f"{first.name}: read-only for a moment; then the replicas use raftctl's account and TLS"
        waits = state.variables[_ACKS] if state.is_on("rpl_semi_sync_source_enabled") else "0"
        if waits != str(acks):
            yield f"{first.name}: {_ACKS}: {waits} -> {acks}"
    if first.group is not None:
        live, kept = first.group.settings[first.name], kept_settings(cluster, first.group)
        for name, old in SERVES_OLD_ROWS.items():
            if live.get(name) == old != (new := getattr(kept, f"group_{name}")):
                yield f"group.{name}: {old} -> {new}. To keep {old}, write it into the inventory"
    yield f"cluster initialized with {first.name} as primary: {first.why}"
    if vip := cluster.settings.vip_address:
        yield f"{first.name}: holds the VIP {vip}, which moves with the primary from now on"
    if cluster.engine.traits.counts_acks:
        meaning = durability.describe(cluster.planned_state())
        yield f"{meaning} (durability_policy: {settings.durability_policy})"
        if acks:
            yield f"{durability.describe_storage(settings)} (acknowledge_from: {settings.acknowledge_from})"


def _kept(empty_errant: GTIDSet) -> str:
    return f"errant transactions that changed no data need no rebuild: {empty_errant}"


def _restart_pending(facts: MemberFacts) -> str:
    seen = facts.report.observation
    return "" if seen is not None and not seen.restart_pending else "its controller has not seen the restart"
