"""Collect facts about hosts, for the checks in `preflight.py`. Changes nothing."""

from __future__ import annotations

import contextlib
import datetime as dt
import socket
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final

import msgspec

from raftctl.bootstrap.checks.hook_programs import HookProgram, inspect_hooks
from raftctl.bootstrap.checks.script import ask_hosts, error_text, run_python
from raftctl.bootstrap.checks.service import ServiceFacts, read_service
from raftctl.bootstrap.checks.startup import Startup, read_startup
from raftctl.bootstrap.checks.updates import AutomaticUpdates, read_updates
from raftctl.bootstrap.credentials.cluster_ca import days_left, without_chain
from raftctl.bootstrap.install.mysqld_options import bound_address
from raftctl.bootstrap.install.runtime import PREPARE_SECONDS
from raftctl.bootstrap.install.system import Platform, read_platform, try_runtime
from raftctl.client.mysql_login import admin_endpoint, log_in, own_endpoint
from raftctl.cluster.names import is_address
from raftctl.errors import HostError, LaterFormatError, MySQLError, UsageError
from raftctl.hosts.base import Host
from raftctl.hosts.locate import NotLocated, locate, survey
from raftctl.hosts.occupants import OtherClusterError, ports_of_others
from raftctl.hosts.programs import program_source
from raftctl.hosts.reach import own_place, reach, services_of
from raftctl.hosts.services import Unit
from raftctl.inventory.model import PUBLISH_PROGRAM, ClusterInventory, InventoryHost
from raftctl.member_files import incarnation
from raftctl.member_files.config import ControllerConfig, Secrets, parse_config, parse_secrets
from raftctl.member_files.layout import HostLayout
from raftctl.member_files.publish import program_in
from raftctl.mysql.accounts import is_for_group
from raftctl.mysql.connection.client import Connection, Endpoint
from raftctl.mysql.connection.errors import AccessDenied, ConnectionLost, LockWaitTimeout, StatementTimeout
from raftctl.mysql.observe.server_facts import (
    ServerFacts,
    awaits_router_privileges,
    missing_privileges,
    mysql_facts,
    optional_privileges,
)
from raftctl.mysql.profile import profile_for
from raftctl.mysql.replication.existing_setup import RunState, read_state
from raftctl.mysql.requirements.access import is_loopback_only
from raftctl.reports.clocks import ClockOffset
from raftctl.secret import Secret
from raftctl.waiting import COMMAND_SECONDS, Deadline, Patience

GATHER_SECONDS = Patience(2 * COMMAND_SECONDS + PREPARE_SECONDS)
_MEMBERS_SECONDS = Patience(20.0)
_PORT_SECONDS = 1.0

_MEASURE: Final = program_source("measure_host")


_OWN_ADDRESSES: Final = program_source("own_addresses")


class FreeSpace(msgspec.Struct, frozen=True):
    """Space in the file system of `path`, without the part reserved for root."""

    path: str
    free_bytes: int
    total_bytes: int


class Measures(msgspec.Struct, frozen=True):
    clock: ClockOffset  # against this machine's
    spaces: tuple[FreeSpace, ...]
    has_tcp_diag: bool = True


class _Answer(msgspec.Struct):
    time: float
    spaces: tuple[FreeSpace, ...]
    has_tcp_diag: bool = True


def measure(machine: Host, paths: Sequence[str]) -> Measures:
    """Measure the clock, and the free space at each absolute path. Raises HostError."""
    began = time.time()
    answer = run_python(machine, _MEASURE, paths, _Answer)
    ended = time.time()
    return Measures(ClockOffset(answer.time - ended, answer.time - began), answer.spaces, answer.has_tcp_diag)


def own_addresses(machine: Host, member: str, others: Sequence[str]) -> tuple[str, ...]:
    """Return the addresses of this host that other members can connect to.

    If mysqld listens only on loopback, bootstrap adds them to bind_address. The inventory's address usually works. But
    a host behind NAT does not own that address, and a host may resolve its own name to loopback (127.0.1.1 on Debian).
    In these cases, use the address from which the host connects to the other members.

    `member` is the host's address in the inventory, `others` are those of the other members. Returns nothing if the
    host has no network. Raises HostError."""
    return run_python(machine, _OWN_ADDRESSES, [member, *others], tuple[str, ...])


class HostFacts(msgspec.Struct, kw_only=True):
    """The state of one host. Each `..._error` is empty if that part could be read."""

    name: str
    error: str = ""
    hint: str = ""
    is_taken: bool = False  # the `error` is that another cluster has the member's place
    host: InventoryHost | None = None  # with mysqld's unit, socket and port, as far as they were found
    service: ServiceFacts | None = None  # only if mysqld answers on a host with systemd
    platform: Platform | None = None  # None on a sandbox host, which has no systemd
    runtime_error: str = ""  # why the release that it would get cannot be sent, or does not start
    runtime_hint: str = ""
    services_error: str = ""
    controller_active: bool = False
    ports_taken: tuple[str, ...] = ()  # raftctl's ports, if another program listens on them
    config: ControllerConfig | None = None
    config_error: str = ""
    config_hint: str = ""
    secrets: Secrets | None = None  # the secrets that are installed for the controller
    has_log: bool = False  # a Raft log exists, so the controller has run before
    restart_pending: bool = False  # the running controller is older than its files, or of another release
    certificate: bytes = b""  # the controller's certificate; empty if there is none
    certificate_days_left: float | None = None
    authorities: bytes = b""  # the certificate authorities that the controller trusts
    authority_days_left: float | None = None
    measures: Measures | None = None
    measures_error: str = ""
    updates: AutomaticUpdates = AutomaticUpdates()
    hooks: tuple[HookProgram, ...] = ()
    programs_in_use: dict[str, str] = {}  # the hooks and `publish.program` that its controller has
    addresses: tuple[str, ...] = ()  # the host's IP addresses; only collected if mysqld listens only on loopback
    ipv6_names: tuple[str, ...] = ()  # the members' host names without an IPv4 address here, unless a controller runs
    mysql: ServerFacts | None = None
    state: RunState | None = None
    startup: Startup | None = None
    startup_error: str = ""
    neighbours: dict[str, Startup] = {}  # by unit: the other mysqlds that run on the host
    mysql_error: str = ""
    mysql_hint: str = ""
    mysql_bound: str = ""  # bind_address in raftctl's option file; only collected if mysqld does not run
    mysql_denied: bool = False  # mysqld answers, but refuses both accounts

    @property
    def is_new(self) -> bool:
        """Whether the host belongs to no cluster: it has neither configuration nor certificate.

        Only then may bootstrap delete the host's Raft log. A member that lost only its configuration needs its log."""
        return self.config is None and not self.certificate


def as_found(cluster: ClusterInventory, facts: Mapping[str, HostFacts]) -> ClusterInventory:
    """Return the cluster with each mysqld's unit, socket and port. Use it for all that follows the checks."""
    found = {name: one.host for name, one in facts.items()}
    return msgspec.structs.replace(cluster, hosts=tuple(found.get(host.name) or host for host in cluster.hosts))


def gather_all(
    cluster: ClusterInventory,
    secrets: Secrets,
    admin_password: Secret,
    *,
    timeout: float = GATHER_SECONDS,
    progress: Callable[[str], None] = lambda _: None,
) -> dict[str, HostFacts]:
    """Collect the facts about all hosts in parallel.

    A host that takes longer than `timeout` seconds gets an error."""
    deadline = Deadline(timeout)

    def gather(host: InventoryHost) -> HostFacts:
        def advances() -> None:
            deadline.renew()
            progress(f"waiting: {host.name}: reading the definitions of its tables")

        return gather_facts(cluster, host, secrets, admin_password, advances)

    answers = ask_hosts(cluster.hosts, gather, deadline)
    return {n: HostFacts(name=n, error=found) if isinstance(found, str) else found for n, found in answers.items()}


def gather_facts(
    cluster: ClusterInventory,
    host: InventoryHost,
    secrets: Secrets,
    admin_password: Secret,
    advances: Callable[[], object] = lambda: None,
) -> HostFacts:
    """Collect the facts about one host. Never raises: errors are part of the result."""
    machine, found = reach(host), HostFacts(name=host.name)
    try:
        machine.run(["true"], timeout=COMMAND_SECONDS)
        shared_ports = ports_of_others(host, own_place(host).others)
        try:
            host = locate(machine, host)
        except NotLocated as error:
            found.mysql_error, found.mysql_hint = error_text(error, host), error.hint
        if not host.services:
            found.platform = read_platform(machine, host)
    except HostError as error:
        found.error, found.hint = error_text(error, host), error.hint
        found.is_taken = isinstance(error, OtherClusterError)
        return found
    _try_runtime(host, machine, found)  # first: it may take long, and the other facts must be fresh
    _read_services(host, found, shared_ports)
    _read_config(host, machine, found)
    if host.has_mysql and not found.mysql_error:
        needed = profile_for(cluster.engine).admin_privileges
        own, admin = own_endpoint(host, secrets), admin_endpoint(host, cluster.admin, admin_password)
        _read_mysql(found, own=own, needed=needed, admin=admin, advances=advances)
    found.host = host = _read_unit(host, machine, found)
    if found.state is not None and "admin_port" in found.state.variables:  # else it is no MySQL 8 or later
        try:
            found.startup = read_startup(machine, host.mysql_socket, found.state.variables)
            found.neighbours = _read_neighbours(machine, host, found.state.variables) if found.platform else {}
        except HostError as error:
            found.startup_error = error_text(error, host)
    if found.mysql is not None:
        found.mysql = msgspec.structs.replace(found.mysql, plugin_files=_plugin_files(machine, found.mysql))
    _read_surroundings(cluster, host, machine, found)
    return found


def _read_surroundings(cluster: ClusterInventory, host: InventoryHost, machine: Host, found: HostFacts) -> None:
    """Add what the host has beside mysqld: hooks, addresses, disks and automatic updates."""
    bound = found.mysql.variables.get("bind_address", "*") if found.mysql is not None else "*"
    try:
        found.hooks = inspect_hooks(machine, cluster.programs, has_mysql=host.has_mysql)
        if found.config is not None and any(program.exposed for program in found.hooks):
            published = program_in(machine.read_file(HostLayout(host.directory).publish) or b"")
            found.programs_in_use = found.config.hooks | {PUBLISH_PROGRAM: published}
        if found.mysql_error and found.platform is not None:
            found.mysql_bound = bound_address(machine.read_file(found.platform.option_file) or b"")
        if found.platform is not None and is_loopback_only(bound):
            others = [other.address for other in cluster.hosts if other.name != host.name]
            found.addresses = own_addresses(machine, host.address, others)
        names = [other.address for other in cluster.hosts if not is_address(other.address)]
        if names and not found.controller_active:
            found.ipv6_names = run_python(machine, program_source("ipv6_names"), names, tuple[str, ...])
        datadir = [found.mysql.variables["datadir"]] if found.mysql is not None else []
        found.measures = measure(machine, [host.directory, *datadir])
        if host.has_mysql:
            found.updates = read_updates(machine, found.service.unit if found.service else host.mysql_service)
    except HostError as error:
        found.measures_error = error_text(error, host)


def gather_members(hosts: Collection[InventoryHost], secrets: Secrets) -> dict[str, ServerFacts]:
    """Collect the facts about the members' servers in parallel, with raftctl's own account.

    Leaves out a server that does not answer, and one without that account, because it is no member."""
    deadline = Deadline(_MEMBERS_SECONDS)

    def read(host: InventoryHost) -> ServerFacts:
        with log_in(own_endpoint(host, secrets)) as conn:
            return mysql_facts(conn, is_admin=False, own_account=True, advances=deadline.renew)

    answers = ask_hosts(hosts, read, deadline)
    return {name: found for name, found in answers.items() if not isinstance(found, str)}


def _read_neighbours(machine: Host, host: InventoryHost, variables: Mapping[str, str]) -> dict[str, Startup]:
    """Raises HostError."""
    others = [one for one in survey(machine, host) if one.sockets and host.mysql_socket not in one.sockets]
    return {one.unit: read_startup(machine, one.sockets[0], variables) for one in others if not one.is_named}


def _plugin_files(machine: Host, mysql: ServerFacts) -> frozenset[str] | None:
    """Return the names in mysqld's plugin_dir, None if they cannot be listed."""
    try:
        listed = machine.run(["ls", "--", mysql.variables["plugin_dir"]], timeout=COMMAND_SECONDS, check=False)
    except HostError:
        return None
    return None if listed.status else frozenset(listed.stdout.decode(errors="replace").splitlines())


def _read_unit(host: InventoryHost, machine: Host, found: HostFacts) -> InventoryHost:
    """Store the facts of mysqld's unit in `found`. Return the host with mysqld's port."""
    if found.mysql is None or found.platform is None or host.services:
        return host
    try:
        found.service = read_service(machine, host, found.mysql.variables, found.platform.program)
    except HostError as error:
        found.services_error, found.hint = error_text(error, host), error.hint
    return host.found(mysql_port=int(found.mysql.variables.get("port") or 0) or host.mysql_port)


def _try_runtime(host: InventoryHost, machine: Host, found: HostFacts) -> None:
    try:
        if found.platform is not None and not found.platform.misfit:
            found.platform = try_runtime(machine, found.platform)
    except HostError as error:
        found.runtime_error, found.runtime_hint = error_text(error, host), error.hint


def _read_services(host: InventoryHost, found: HostFacts, shared_ports: Mapping[int, str]) -> None:
    """`shared_ports`: the member's ports that the controller of another cluster has, with its name."""
    try:
        found.controller_active = services_of(host).is_active(Unit.CONTROLLER, timeout=COMMAND_SECONDS)
    except HostError as error:
        found.services_error, found.hint = error_text(error, host), error.hint
        return
    if not found.controller_active:
        ports = {"raftctl_raft_port": host.raft_port, "raftctl_api_port": host.api_port}
        found.ports_taken = tuple(
            f"{name} {port}" + (f": the controller of the cluster {shared_ports[port]}" if port in shared_ports else "")
            for name, port in ports.items()
            if port in shared_ports or _answers(host.address, port)
        )


def _answers(address: str, port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((address, port), timeout=_PORT_SECONDS):
        return True
    return False


def _read_config(host: InventoryHost, machine: Host, found: HostFacts) -> None:
    layout, now = HostLayout(host.directory), dt.datetime.now(dt.UTC)
    log = f"{layout.state}/{incarnation.OWNER_FILE}"
    paths = (layout.config, layout.secrets, layout.restart_pending, log, layout.certificate, layout.authority)
    try:
        data, secrets, pending, log_owner, certificate, authorities = map(machine.read_file, paths)
        config = parse_config(data, name=layout.config) if data is not None else None
    except (HostError, UsageError) as error:
        found.config_error, found.config_hint = error_text(error, host), error.hint
        return
    found.config, found.restart_pending = config, pending is not None
    try:
        found.secrets = parse_secrets(secrets, name=layout.secrets) if config and secrets else None
    except LaterFormatError as error:
        found.config_error, found.config_hint = str(error), error.hint
    except UsageError:
        found.secrets = None  # bootstrap replaces a damaged file
    found.has_log = log_owner is not None
    found.certificate, found.authorities = certificate or b"", authorities or b""
    found.certificate_days_left = days_left(without_chain(found.certificate), now=now)
    found.authority_days_left = days_left(found.authorities, now=now)


def _read_mysql(
    found: HostFacts, *, own: Endpoint, needed: Collection[str], admin: Endpoint, advances: Callable[[], object]
) -> None:
    """Store the server's facts in `found`. Prefer the DBA's account: it sees more.

    If the DBA's login is denied, use raftctl's own account, which must have the `needed` privileges."""
    own_conn: Connection | None = None
    try:
        with contextlib.suppress(AccessDenied):
            own_conn = log_in(own)
        try:
            conn, is_admin = log_in(admin), True
        except AccessDenied:
            if own_conn is None:
                raise
            conn, is_admin = own_conn, False
        with conn, own_conn or contextlib.nullcontext():
            # If raftctl's account lacks a privilege, report the account as broken, so that bootstrap repairs it.
            wanted = (*needed, *optional_privileges(conn))
            is_able = own_conn is not None and not (is_admin and missing_privileges(own_conn, wanted))
            if own_conn is not None and is_able and is_admin and is_for_group(needed):
                is_able = not awaits_router_privileges(own_conn, conn)
            found.mysql = mysql_facts(conn, is_admin=is_admin, own_account=is_able, needed=needed, advances=advances)
            found.state = read_state(conn)
    except MySQLError as error:
        found.mysql_error, found.mysql_hint = str(error), error.hint
        found.mysql_denied = isinstance(error, AccessDenied)
        if isinstance(error, ConnectionLost | LockWaitTimeout | StatementTimeout):
            found.mysql = None  # without its `state`, it would pass the checks and get no plan
