"""Plan what one host needs, and set it up: installation, MySQL account, the controller's files and services."""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import Callable, Mapping, Sequence

import msgspec

from raftctl.bootstrap.backups import backup_files, stop_jobs
from raftctl.bootstrap.checks.finding import Finding, failures
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.credentials import cluster_ca
from raftctl.bootstrap.credentials.cluster_ca import KeyPair
from raftctl.bootstrap.credentials.files import Credentials
from raftctl.bootstrap.credentials.member_names import shared_names
from raftctl.bootstrap.install import system
from raftctl.bootstrap.install.system import HostFile, SystemPlan, missing_files, plan_system
from raftctl.bootstrap.install.units import flusher_orders
from raftctl.bootstrap.publishing import publish_files
from raftctl.bootstrap.receivers import receiver_files
from raftctl.bootstrap.server_plan import ServerPlan
from raftctl.bootstrap.vip_on_host import interface_files, noted_address
from raftctl.client.mysql_login import CALL_SECONDS, admin_endpoint, despite_brief_locks, log_in
from raftctl.cluster.names import ADMIN_USER, is_address
from raftctl.cluster.settings.timers import with_times
from raftctl.cluster.state import Member, Settings
from raftctl.controller import kept_files
from raftctl.controller.watchers.data import emptied
from raftctl.controller.watchers.health import fitness
from raftctl.errors import MySQLError, RefusedError
from raftctl.host_port import join_address
from raftctl.hosts.reach import reach, services_of
from raftctl.hosts.services import Unit
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.member_files import clone_mark, relaxed_mark
from raftctl.member_files import config as c
from raftctl.member_files.config import Secrets
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.accounts import create_admin
from raftctl.mysql.connection.client import Endpoint
from raftctl.mysql.profile import profile_for
from raftctl.mysql.replication.replica import flusher_in_use, leave_flusher
from raftctl.secret import Secret
from raftctl.waiting import COMMAND_SECONDS, UNDO_SECONDS


class HostPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The changes that a host still needs."""

    host: InventoryHost
    system: SystemPlan
    admin_account: bool  # create raftctl's own MySQL account; the controllers create the others
    files: tuple[HostFile, ...]  # the configuration file is last: in a sandbox, the controller starts once it exists
    start: bool  # start the controller
    restart: bool  # restart the running controller
    server: ServerPlan | None = None
    old_watchdog: bool = False  # the controller is down, but a watchdog may still run with the old program or files

    @property
    def changes(self) -> list[str]:
        """The planned changes as text, one line for each kind."""
        lines = self.system.changes
        names = [file.path.removeprefix(f"{self.host.directory}/") for file in self.files]
        if self.admin_account:
            lines.append(f"MySQL account created: {ADMIN_USER}")
        if self.server is not None:
            lines += self.server.lines
        if names:
            lines.append(f"files written to {self.host.directory}: {', '.join(names)}")
        if self.start or self.restart:
            lines.append("controller started" if self.start else "controller restarted with its new files")
        return [*(f"{self.host.name}: {line}" for line in lines), *self.turned_off]

    @property
    def turned_off(self) -> list[str]:
        """Those of `changes` that end a service."""
        layout, emptied = HostLayout(self.host.directory), {file.path for file in self.files if not file.data}
        texts = {
            layout.backup: "backups turned off; the repository stays as it is",
            layout.publish: "publishing turned off; the records stay as they are",
        }
        return [f"{self.host.name}: {text}" for path, text in texts.items() if path in emptied]


def plan_host(
    cluster: ClusterInventory,
    host: InventoryHost,
    found: HostFacts,
    credentials: Credentials,
    *,
    now: dt.datetime,
    members: Mapping[str, Member] | None = None,
    joins: bool = False,
    settings: Settings | None = None,
    server: ServerPlan | None = None,
) -> HostPlan:
    """Plan what to change on the host. Changes nothing. Raises HostError.

    For a running cluster, pass its `members` and `settings`; they replace the inventory's. `joins`: the host is being
    added to a running cluster."""
    if settings and found.config:  # the log's Raft timers replace the file's, so changing them needs no restart
        settings = with_times(settings, found.config.raft.election_timeout, found.config.raft.heartbeat_interval)
    config = controller_config(
        cluster,
        host,
        cluster_id=credentials.secrets.cluster_id,
        members=members,
        settings=settings,
        joins=found.config.joins if found.config else joins,
        with_ipv6=_needs_ipv6(cluster, found),
    )
    if found.platform is not None and found.platform.installation.suffix:
        services = msgspec.structs.replace(config.services, controller_unit=found.platform.installation.unit)
        config = msgspec.structs.replace(config, services=services)
    settings_files = [*receiver_files(cluster, host), *publish_files(cluster, host), *backup_files(cluster, host)]
    shared = shared_names(cluster, host, (settings or cluster.settings).vip_address)
    files = missing_files(reach(host), [*settings_files, *_files(config, host, credentials, shared, now=now)])
    system = plan_system(host, reach(host), found.platform, found.service.needs if found.service else None)
    is_outdated = bool(files or system.replaces_controller or found.restart_pending)
    return HostPlan(
        host=host,
        system=system,
        admin_account=found.mysql is not None and not found.mysql.own_account,
        files=files,
        start=not found.controller_active,
        restart=found.controller_active and is_outdated,
        server=server,
        old_watchdog=host.has_mysql and found.config is not None and not found.controller_active and is_outdated,
    )


def write_files(plan: HostPlan) -> None:
    """Write the planned files. Raises HostError."""
    machine, layout = reach(plan.host), HostLayout(plan.host.directory)
    for directory in (layout.directory, layout.tls, layout.state):
        machine.make_dir(directory, mode=0o700)
    for file in plan.files:
        machine.write_file(file.path, file.data, mode=file.mode)


def controller_config(
    cluster: ClusterInventory,
    host: InventoryHost,
    *,
    cluster_id: str,
    members: Mapping[str, Member] | None = None,
    settings: Settings | None = None,
    joins: bool = False,
    with_ipv6: bool = False,
) -> c.ControllerConfig:
    """Return the configuration of the host's controller.

    `members` and `settings` are used instead of the inventory's, if given."""
    layout = HostLayout(host.directory)
    times = settings or cluster.settings
    mysql = c.MySQLConfig(socket=host.mysql_socket, host=host.address, port=host.mysql_port)
    return c.ControllerConfig(
        cluster=cluster.name,
        cluster_id=cluster_id,
        engine=cluster.engine,
        node=host.name,
        directory=layout.state,
        secrets_file=layout.secrets if host.has_mysql else "",
        raft=c.RaftConfig(
            listen=_listen(host.address, host.raft_port, with_ipv6=with_ipv6),
            election_timeout=times.election_timeout,
            heartbeat_interval=times.heartbeat_interval,
            log_batch_size=cluster.log_batch_size,
        ),
        api=c.ApiConfig(
            listen=_listen(host.address, host.api_port, with_ipv6=with_ipv6),
            cert=layout.certificate,
            key=layout.key,
            ca=layout.authority,
        ),
        peers=dict(members or cluster.members()),
        joins=joins,
        mysql=mysql if host.has_mysql else None,
        services=_services(host),
        monitoring=cluster.monitoring,
        hooks=cluster.hooks,
    )


def _services(host: InventoryHost) -> c.ServicesConfig:
    if host.services:
        return c.ServicesConfig(kind="supervisor", socket=host.services)
    return c.ServicesConfig(kind="systemd", mysqld_unit=host.mysql_service)


def _files(
    config: c.ControllerConfig,
    host: InventoryHost,
    credentials: Credentials,
    shared: Sequence[str],
    *,
    now: dt.datetime,
) -> list[HostFile]:
    layout = HostLayout(host.directory)
    pair = _certificate(host, config.member.uid, credentials.authority, shared, now=now)
    secrets = [HostFile(layout.secrets, c.dump_secrets(credentials.secrets), 0o600)] if host.has_mysql else []
    return [
        *secrets,
        *interface_files(host),
        HostFile(layout.authority, credentials.authority.certificate, 0o644),
        HostFile(layout.key, pair.key, 0o600),
        HostFile(layout.certificate, pair.certificate, 0o644),
        HostFile(layout.config, c.dump(config), 0o600),
    ]


def _certificate(
    host: InventoryHost, uid: str, authority: KeyPair, shared: Sequence[str], *, now: dt.datetime
) -> KeyPair:
    """Return the host's certificate and key if they are still good, else new ones.

    The key is stored only on the host."""
    machine, layout = reach(host), HostLayout(host.directory)
    pair = KeyPair(machine.read_file(layout.certificate) or b"", machine.read_file(layout.key) or b"")
    if cluster_ca.is_current(
        pair, authority.certificate, now=now, member=host.name, address=host.address, uid=uid, shared=shared
    ):
        return pair
    return cluster_ca.issue_node(authority, host.name, host.address, now=now, uid=uid, shared=shared)


def _needs_ipv6(cluster: ClusterInventory, found: HostFacts) -> bool:
    """Whether a member may call over IPv6. A working host keeps its choice: its firewall may rely on that."""
    if found.config is not None:
        return bool(found.ipv6_names) or found.config.listens_on_both_families
    return bool(found.ipv6_names) or any(":" in host.address for host in cluster.hosts)


def _listen(address: str, port: int, *, with_ipv6: bool) -> str:
    """Return the address to listen on: all interfaces if `address` is a name.

    On the host itself, its name may resolve to a loopback address (127.0.1.1 on Debian). IPv6 is opened only
    where it is needed, because the host's firewall may cover only IPv4."""
    everywhere = "::" if with_ipv6 else "0.0.0.0"  # noqa: S104
    return join_address(address if is_address(address) else everywhere, port)


class PreflightError(RefusedError):
    """A host failed the checks, so raftctl did not set up any host."""

    def __init__(self, findings: list[Finding]) -> None:
        failed = failures(findings)
        more = f" (the first of {len(failed)} problems)" if len(failed) > 1 else ""
        what = f"{failed[0].host} failed the checks, so no host was set up"
        super().__init__(what, reason="preflight", causes=[f"{failed[0].what}{more}"], hint=failed[0].fix)
        self.findings = findings


def install(
    plan: HostPlan,
    cluster: ClusterInventory,
    secrets: Secrets,
    admin_password: Secret,
    *,
    progress: Callable[[str], None],
) -> None:
    """Install the program and its units, and create raftctl's MySQL account. Can be repeated. Raises RaftctlError.

    `progress` gets a line before each step."""

    def step(what: str) -> None:
        progress(f"{plan.host.name}: {what}")

    if plan.restart or plan.old_watchdog:
        reach(plan.host).write_file(HostLayout(plan.host.directory).restart_pending, b"", mode=0o600)
    system.apply(plan.host, plan.system, progress=step)
    if plan.admin_account:
        step("creating raftctl's MySQL account")
        password, privileges = secrets.password(ADMIN_USER), profile_for(cluster.engine).admin_privileges
        login = admin_endpoint(plan.host, cluster.admin, admin_password)
        despite_brief_locks(login, lambda conn: create_admin(conn, password, privileges))


def start(plan: HostPlan, *, progress: Callable[[str], None]) -> None:
    """Write the controller's files, and start it unless it runs. Can be repeated. Raises RaftctlError."""
    progress(f"{plan.host.name}: writing the controller's files")
    write_files(plan)
    if plan.start:
        progress(f"{plan.host.name}: starting the controller")
        if plan.old_watchdog:
            services_of(plan.host).restart(Unit.WATCHDOG, timeout=COMMAND_SECONDS)
        start_units(plan.host)


def uninstall(plan: HostPlan, *, timeout: float = UNDO_SECONDS) -> None:
    """Undo `install` and `start` on a host that belongs to no working cluster. Raises HostError."""
    layout = HostLayout(plan.host.directory)
    _remove_controller(plan.host, timeout)
    files = [layout.secrets, layout.notify, layout.publish, layout.backup, layout.key, layout.authority]
    reach(plan.host).run(["rm", "-f", *files], timeout=timeout)
    system.remove(plan.host, plan.system, timeout)


def units_of(host: InventoryHost) -> tuple[Unit, ...]:
    """Return raftctl's units on the host, in the order in which to start them."""
    return (Unit.WATCHDOG, Unit.CONTROLLER) if host.has_mysql else (Unit.CONTROLLER,)


def start_units(host: InventoryHost, *, again: bool = False) -> None:
    """Start the watchdog and the controller. Raises HostError.

    `again`: restart them, one after the other, so that they are never both stopped."""
    services = services_of(host)
    for unit in units_of(host):
        (services.restart if again else services.start)(unit, timeout=COMMAND_SECONDS)
    reach(host).run(["rm", "-f", HostLayout(host.directory).restart_pending], timeout=COMMAND_SECONDS)


def stop_units(host: InventoryHost, *, timeout: float = COMMAND_SECONDS) -> None:
    """Stop the controller, the watchdog and the backup jobs. Raises HostError.

    Controller and watchdog restart each other, unless the controller has got far enough to announce its stop.
    mysqld and the flusher keep running, so writes go on (rule R14). The primary stays where it is."""
    services, mark = services_of(host), HostLayout(host.directory).restart_pending
    reach(host).run(["touch", mark], timeout=timeout, check=False)  # a new host lacks the directory
    for unit in (Unit.CONTROLLER, *units_of(host)):
        services.stop(unit, timeout=timeout)
    reach(host).run(["rm", "-f", mark], timeout=timeout, check=False)
    stop_jobs(host)


def remove_flusher(host: InventoryHost, *, timeout: float = COMMAND_SECONDS) -> None:
    """Stop the flusher for good. The controller must be stopped, and the channel should be direct. Raises HostError."""
    if host.has_mysql and reach(host).read_file(orders := flusher_orders(HostLayout(host.directory))) is not None:
        services_of(host).stop(Unit.FLUSHER, timeout=timeout)  # first: without the file, nobody would try again
        reach(host).run(["rm", "-f", orders], timeout=timeout)
        services_of(host).stop(Unit.FLUSHER, timeout=timeout)  # a start of mysqld may have started it meanwhile


def remove_old_controller(host: InventoryHost, login: Endpoint | None = None) -> None:
    """Stop the controller of an earlier member on this host and delete its state. Raises HostError.

    Otherwise the new member could vote with the old member's Raft log, or bring back the old cluster.
    With a `login` to its mysqld, a replica first leaves its flusher, or that of the host from which it was copied."""
    if login is not None and host.has_mysql:
        # If this fails, the replica acknowledges nothing until its new controller has repaired the channel.
        with contextlib.suppress(MySQLError), log_in(login) as conn:
            if flusher_in_use(conn):
                stop_units(host)
                leave_flusher(conn, timeout=CALL_SECONDS)
    _remove_controller(host, COMMAND_SECONDS)
    services_of(host).unmask(Unit.CONTROLLER, timeout=COMMAND_SECONDS)  # `force-members` may have left it masked


def _remove_controller(host: InventoryHost, timeout: float) -> None:
    layout, machine = HostLayout(host.directory), reach(host)
    stop_units(host, timeout=timeout)  # first: systemd would restart a unit for ever that has lost its files
    machine.run(["rm", "-f", layout.config, layout.certificate], timeout=timeout)
    services_of(host).stop(Unit.CONTROLLER, timeout=timeout)  # a start of mysqld may have started it meanwhile
    remove_flusher(host, timeout=timeout)
    for directory in (layout.directory, layout.state):
        machine.make_dir(directory, mode=0o700)
    # What raftctl has kept may be the only copy of some rows (rule R15). The marks are about mysqld's data.
    marks = (kept_files.WRITTEN, clone_mark.FILE, relaxed_mark.FILE.name, emptied.FILE.name, fitness.FILE.name)
    names = (*kept_files.WITH_ROWS, *marks)
    kept = [word for name in names for word in ("!", "-name", name)]
    everything_else = ["-mindepth", "1", "-maxdepth", "1", *kept]
    machine.run(["find", layout.state, *everything_else, "-exec", "rm", "-rf", "{}", "+"], timeout=timeout)
    # No controller saw whether that CLONE succeeded. An empty mark makes the new controller repeat the CLONE.
    the_mark = ["-maxdepth", "1", "-name", clone_mark.FILE]
    machine.run(["find", layout.state, *the_mark, "-exec", "truncate", "-s", "0", "{}", "+"], timeout=timeout)


def hosts_to_renew(
    cluster: ClusterInventory, facts: Mapping[str, HostFacts], authority: bytes, cluster_id: str, *, now: dt.datetime
) -> list[InventoryHost]:
    """Return the hosts that need a new certificate from `authority`.

    With an expired certificate, nobody can use a controller's API. Bootstrap needs the API to learn the cluster's
    state, and a restarted mysqld waits for the controllers. So bootstrap replaces these certificates first.
    Raises RefusedError if a host trusts another authority that is still valid: then somebody has replaced the authority
    from another machine."""
    found: list[InventoryHost] = []
    ours = cluster_ca.valid_now(authority, now=now)
    for host in cluster.hosts:
        seen = facts[host.name]
        if seen.config is None or (seen.config.cluster_id, seen.config.node) != (cluster_id, host.name):
            continue
        if (theirs := cluster_ca.valid_now(seen.authorities, now=now)) and not theirs & ours:
            raise RefusedError(
                f"{host.name} does not use the certificate authority in {cluster.credentials}",
                reason="other-authority",
                hint="your directory may be outdated: copy it from the machine where you last renewed the authority. "
                "If it is lost, or if this host has missed a recovery, run `raftctl access recover`",
            )
        if not cluster_ca.is_accepted(seen.certificate, authority, now=now):
            found.append(host)
    return found


def renew(
    cluster: ClusterInventory, host: InventoryHost, seen: HostFacts, authority: KeyPair, *, now: dt.datetime
) -> None:
    """Give the host a new certificate for the same member identity. It needs no restart. Raises HostError."""
    assert seen.config is not None
    uid = cluster_ca.uid_in(seen.certificate)
    if uid is None:
        uid = seen.config.member.uid
    if seen.authorities != authority.certificate:
        path = HostLayout(host.directory).authority
        reach(host).write_file(path, authority.certificate, mode=0o644)
    noted = noted_address(host)  # no controller can tell the cluster's settings yet
    shared = shared_names(cluster, host, noted[0] if noted else "")
    write_pair(host, cluster_ca.issue_node(authority, host.name, host.address, now=now, uid=uid, shared=shared))


def write_pair(host: InventoryHost, pair: KeyPair) -> None:
    """Replace the controller's certificate and key. Raises HostError."""
    machine, layout = reach(host), HostLayout(host.directory)
    machine.write_file(f"{layout.key}.new", pair.key, mode=0o600)
    machine.write_file(f"{layout.certificate}.new", pair.certificate, mode=0o644)
    # Rename both together: a controller cannot start with a key and a certificate that do not match.
    move = 'mv -f "$1.new" "$1" && mv -f "$2.new" "$2"'
    machine.run(["sh", "-c", move, "sh", layout.key, layout.certificate], timeout=COMMAND_SECONDS)
