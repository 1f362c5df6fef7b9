"""Plan what a host still needs: a MySQL account, files, a running controller."""

from __future__ import annotations

import datetime as dt
import ipaddress
from collections.abc import Mapping

import msgspec

from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.credentials.cluster_ca import KeyPair, is_current, issue_node
from raftctl.bootstrap.credentials.files import Credentials
from raftctl.bootstrap.install.system import HostFile, SystemPlan, missing_files, plan_system
from raftctl.bootstrap.receivers import receiver_files
from raftctl.bootstrap.server_plan import ServerPlan
from raftctl.bootstrap.vip_on_host import interface_files
from raftctl.cluster.names import ADMIN_USER
from raftctl.cluster.state import Member, Settings
from raftctl.cluster.timers import with_times
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory, InventoryHost, join_address
from raftctl.member_files import config as c
from raftctl.member_files.layout import HostLayout


class HostPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The changes that a host still needs."""

    host: InventoryHost
    system: SystemPlan
    admin_account: bool  # create raftctl's own MySQL account; the controllers create the others
    files: tuple[HostFile, ...]  # the configuration file is last: in a sandbox, the controller starts once it exists
    start: bool  # start the controller
    restart: bool  # restart the running controller
    server: ServerPlan | None = None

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
        return [f"{self.host.name}: {line}" for line in lines]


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
    )
    if found.config:  # the controller writes this key
        config = msgspec.structs.replace(config, no_rollback_to=found.config.no_rollback_to)
    files = missing_files(reach(host), [*receiver_files(cluster, host), *_files(config, host, credentials, now=now)])
    system = plan_system(host, reach(host), found.platform, found.service.needs if found.service else None)
    return HostPlan(
        host=host,
        system=system,
        admin_account=found.mysql is not None and not found.mysql.own_account,
        files=files,
        start=not found.controller_active,
        restart=found.controller_active and bool(files or system.replaces_controller or found.restart_pending),
        server=server,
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
            listen=_listen(host.address, host.raft_port),
            election_timeout=times.election_timeout,
            heartbeat_interval=times.heartbeat_interval,
            log_batch_size=cluster.log_batch_size,
        ),
        api=c.ApiConfig(
            listen=_listen(host.address, host.api_port), cert=layout.certificate, key=layout.key, ca=layout.authority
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
    config: c.ControllerConfig, host: InventoryHost, credentials: Credentials, *, now: dt.datetime
) -> list[HostFile]:
    layout = HostLayout(host.directory)
    pair = _certificate(host, config.member.uid, credentials.authority, now=now)
    secrets = [HostFile(layout.secrets, c.dump_secrets(credentials.secrets), 0o600)] if host.has_mysql else []
    return [
        *secrets,
        *interface_files(host),
        HostFile(layout.authority, credentials.authority.certificate, 0o644),
        HostFile(layout.key, pair.key, 0o600),
        HostFile(layout.certificate, pair.certificate, 0o644),
        HostFile(layout.config, c.dump(config), 0o600),
    ]


def _certificate(host: InventoryHost, uid: str, authority: KeyPair, *, now: dt.datetime) -> KeyPair:
    """Return the host's certificate and key if they are still good, else new ones.

    The key is stored only on the host."""
    machine, layout = reach(host), HostLayout(host.directory)
    pair = KeyPair(machine.read_file(layout.certificate) or b"", machine.read_file(layout.key) or b"")
    if is_current(pair, authority.certificate, now=now, member=host.name, address=host.address, uid=uid):
        return pair
    return issue_node(authority, host.name, host.address, now=now, uid=uid)


def _listen(address: str, port: int) -> str:
    """Return the address to listen on: all interfaces if `address` is a name.

    On the host itself, its name may resolve to a loopback address (127.0.1.1 on Debian)."""
    try:
        ipaddress.ip_address(address)
    except ValueError:
        address = "0.0.0.0"  # noqa: S104
    return join_address(address, port)
