"""The checked inventory: clusters, their hosts and their settings."""

from __future__ import annotations

import enum
import fnmatch
import functools
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import Any

import msgspec

from raftctl.cluster.events import Severity
from raftctl.cluster.names import full_name
from raftctl.cluster.state import DEFAULT_ENGINE, ClusterState, Engine, Member, MemberRole, Settings
from raftctl.errors import UsageError
from raftctl.host_port import join_address
from raftctl.reports.backups import WEEKLY, Schedule
from raftctl.secret import Secret

SSH_PORT = 22
MYSQL_PORT = 3306
RAFT_PORT = 8007
API_PORT = 8008
DIRECTORY = "/var/lib/raftctl"
MYSQL_SOCKET = "/run/mysqld/mysqld.sock"
MYSQL_SERVICE = "mysql.service"
PYTHON = "python3"
ADMIN_PASSWORD_VARIABLE = "RAFTCTL_MYSQL_PASSWORD"  # noqa: S105  (a name, not a password)
PUBLISH_PROGRAM = "publish.program"


class ConnectionType(enum.StrEnum):
    """`ansible_connection`: how the administrator's machine reaches a host."""

    SSH = "ssh"
    LOCAL = "local"


class SSHAccess(msgspec.Struct, frozen=True, kw_only=True):
    """How to log in to a host.

    If a field is "" or `port` is 22, the value comes from the user's SSH configuration. `jump`: as for `ssh -J`.
    `proxy_command`: as ssh's ProxyCommand. `known_hosts`: file names, separated by spaces. `config_file`: read instead
    of ~/.ssh/config and the system's SSH configuration. `options`: further options, as for `ssh -o`; port 22 is among
    them if the inventory insists on it. `become`: run commands with sudo, unless the user is root."""

    host: str
    port: int = SSH_PORT
    user: str = ""
    key_file: str = ""
    jump: str = ""
    proxy_command: str = ""
    known_hosts: str = ""
    config_file: str = ""
    options: tuple[tuple[str, str], ...] = ()
    become: bool = True


class InventoryHost(msgspec.Struct, frozen=True, kw_only=True):
    """One host of a cluster.

    `address`: where the other members reach it (IP address or name, no port).
    `services`: in a sandbox, the socket of the program that replaces systemd; "" on a host with systemd.
    `python`: the host's Python interpreter, which may be too old for raftctl itself.
    `unnamed`: those of mysql_service, mysql_socket and mysql_port that the inventory leaves out. They have default
    values until `raftctl.hosts.locate` has found the real ones.
    `cluster`, `credentials`: its cluster's name, and the administrator's usual directory; "" without an inventory."""

    name: str
    role: MemberRole
    connection: ConnectionType
    ssh: SSHAccess
    address: str
    mysql_port: int
    mysql_socket: str
    mysql_service: str
    raft_port: int
    api_port: int
    directory: str
    services: str
    zone: str
    priority: int
    names_priority: bool = False  # the inventory sets it
    python: str = PYTHON
    unnamed: frozenset[str] = frozenset()
    vip_interface: str = ""  # instead of the cluster's
    vote: bool = True
    cluster: str = ""
    credentials: str = ""

    def found(self, **values: str | int) -> InventoryHost:
        """Return this host with `values` for those of its fields that are `unnamed`."""
        new = {name: value for name, value in values.items() if name in self.unnamed}
        return msgspec.structs.replace(self, unnamed=self.unnamed.difference(new), **new)

    @property
    def member(self) -> Member:
        """This host as a `Member`, the form in which the Raft log stores it."""
        return Member(
            name=self.name,
            role=self.role,
            raft=join_address(self.address, self.raft_port),
            api=join_address(self.address, self.api_port),
            mysql=join_address(self.address, self.mysql_port) if self.has_mysql else None,
            zone=self.zone,
            priority=self.priority,
            vote=self.vote,
        )

    @property
    def has_mysql(self) -> bool:
        return self.role is not MemberRole.WITNESS


class AdminLogin(msgspec.Struct, frozen=True, kw_only=True):
    """The DBA's MySQL account, with which bootstrap creates raftctl's own accounts.

    The password is not part of the inventory. It comes from the environment variable RAFTCTL_MYSQL_PASSWORD or from
    `password_file` (mode 0600). Without either, MySQL authenticates by the unix socket."""

    user: str = "root"
    password_file: str = ""


class Notify(msgspec.Struct, frozen=True, kw_only=True):
    """The section `notify`. A URL is empty if its template gave nothing. `urls_file` is on the operator's machine."""

    urls: tuple[Secret, ...] = ()
    urls_file: str = ""
    level: Severity = Severity.WARNING


class Publish(msgspec.Struct, frozen=True, kw_only=True):
    """The section `publish`. A text is empty if it is not set. The two files are on the administrator's machine."""

    dns_name: str = ""
    dns_server: tuple[str, int] = ("", 0)
    dns_key_file: str = ""
    dns_ttl_seconds: float = 5.0
    consul_address: str = ""
    consul_token_file: str = ""
    program: str = ""


class Backup(msgspec.Struct, frozen=True, kw_only=True):
    """The section `backup`. A text is empty if it is not set, or if its template gave nothing.

    The two files are on the administrator's machine, `work_dir` and `restic` on the hosts."""

    repository: Secret = Secret("")
    password_file: str = ""
    env_file: str = ""
    schedule: Schedule = Schedule()
    verify_schedule: Schedule | None = WEEKLY
    keep_seconds: float = 14 * 86400.0
    keep_in_minutes: str = ""  # `keep` as it was written, if its unit is m
    archive_interval_seconds: float = 60.0
    work_dir: str = ""
    restic: str = ""


class ClusterInventory(msgspec.Struct, frozen=True, kw_only=True):
    """One cluster of an inventory file."""

    name: str
    path: Path
    hosts: tuple[InventoryHost, ...]
    engine: Engine
    settings: Settings  # initial settings for a new cluster; a running cluster keeps its settings in the Raft log
    named_settings: dict[str, Any] = {}  # only the values that the inventory names, by field of `Settings`; no `mysqld`
    unset_variables: tuple[str, ...] = ()  # those under `mysqld` with the value `unset`
    log_batch_size: int
    monitoring: bool
    admin: AdminLogin
    hooks: dict[str, str]
    notify: Notify = Notify()
    publish: Publish = Publish()
    backup: Backup | None = None  # None: backups are off
    warnings: tuple[str, ...] = ()  # about the inventory that it is from
    named_credentials: Path | None = None  # from RAFTCTL_CREDENTIALS

    @property
    def credentials(self) -> Path:
        """The directory with which this machine reaches the cluster; by default the administrator's.

        It holds ca.crt, client.crt and client.key. The administrator's also has ca.key and secrets.json."""
        return self.named_credentials or usual_credentials(self.path, self.name)

    @property
    def programs(self) -> dict[str, str]:
        """The administrator's programs on the hosts: the hooks by their names, and PUBLISH_PROGRAM."""
        return self.hooks | ({PUBLISH_PROGRAM: self.publish.program} if self.publish.program else {})

    @property
    def voters(self) -> tuple[str, ...]:
        return tuple(host.name for host in self.hosts if host.vote)

    def planned_state(self) -> ClusterState:
        """Return the members and settings with which a new cluster would begin."""
        return ClusterState(self.name, self.engine, members=self.members(), settings=self.settings)

    def applied_to(self, running: Settings) -> Settings:
        """Return the `running` settings with the values that the inventory names."""
        kept = {name: value for name, value in running.mysqld.items() if name not in self.unset_variables}
        named = dict(self.named_settings, mysqld=kept | self.settings.mysqld)
        return msgspec.structs.replace(running, **named)

    def host(self, name: str) -> InventoryHost:
        """Return the host. Raises UsageError if the cluster has no such host."""
        for host in self.hosts:
            if host.name == name:
                return host
        raise UsageError(
            f"the inventory has no host {name} in cluster {self.name}",
            hint=f"{self.path} lists {', '.join(host.name for host in self.hosts)}",
        )

    def full_name(self, typed: str, others: Iterable[str] = ()) -> str:
        """Return the name that a person means, among the hosts and `others`. Raises UsageError if several fit."""
        return full_name(typed, {*self.members(), *others})

    def members(self) -> dict[str, Member]:
        return {host.name: host.member for host in self.hosts}

    def with_ports(self, ports: Mapping[str, int]) -> ClusterInventory:
        """Return this cluster with the members' MySQL `ports`, where the inventory names none."""
        hosts = (host.found(mysql_port=ports[host.name]) if host.name in ports else host for host in self.hosts)
        return msgspec.structs.replace(self, hosts=tuple(hosts))


class FaultyCluster(ClusterInventory, frozen=True, kw_only=True):
    """A cluster with bad settings. Only its name is known; the rest are placeholders.

    `is_guess`: the group has hosts of its own, and `raftctl` seems misspelled. An overview must not miss it, but it
    keeps no command from taking the only other cluster."""

    error: UsageError
    is_guess: bool

    @classmethod
    def of(cls, name: str, path: Path, error: UsageError, *, is_guess: bool = False) -> FaultyCluster:
        return cls(
            name=name,
            path=path,
            hosts=(),
            engine=DEFAULT_ENGINE,
            settings=Settings(),
            log_batch_size=0,
            monitoring=True,
            admin=AdminLogin(),
            hooks={},
            error=error,
            is_guess=is_guess,
        )


def usable(cluster: ClusterInventory) -> ClusterInventory:
    """Return the cluster. Raises its UsageError if its settings are bad."""
    if isinstance(cluster, FaultyCluster):
        raise cluster.error
    return cluster


class Inventory(msgspec.Struct, frozen=True, kw_only=True):
    """An inventory file with at least one cluster. `warnings`: what looks wrong, but may be meant for others."""

    path: Path
    clusters: dict[str, ClusterInventory]
    warnings: tuple[str, ...] = ()

    def faultless(self) -> Inventory:
        """Return this inventory. Raises the UsageError of its first cluster with bad settings."""
        certain = _without_guesses(self.clusters.values())
        return msgspec.structs.replace(self, clusters={cluster.name: usable(cluster) for cluster in certain})

    def matching(self, patterns: str | None) -> list[ClusterInventory]:
        """Return the clusters that `--cluster` names, or all for None, also faulty ones. Raises UsageError."""
        if patterns is None:
            return list(self.clusters.values())
        names, unknown = match_names(patterns, self.clusters)
        if unknown is not None:
            hint = f"its clusters are {', '.join(self.clusters)}"
            raise UsageError(f"{self.path} has no cluster {unknown}", hint=hint)
        return [self.clusters[name] for name in names]

    def cluster(self, name: str | None = None) -> ClusterInventory:
        """Return the cluster that a name or pattern means, or the only one if `name` is None.

        Raises UsageError if there is no such cluster, if there are several, or if its settings are bad."""
        return only_one(self.matching(name), name)


def only_one(clusters: Sequence[ClusterInventory], patterns: str | None) -> ClusterInventory:
    """Return the one cluster that `patterns` have selected. Raises UsageError for several, or for bad settings."""
    clusters = _without_guesses(clusters) if patterns is None else clusters
    first, names = clusters[0], ", ".join(cluster.name for cluster in clusters)
    if len(clusters) == 1:
        return usable(first)
    hint = f"choose one with -c, for example -c {first.name}"
    if patterns is None:
        raise UsageError(f"{first.path} contains several clusters: {names}", hint=hint)
    raise UsageError(f"this command works on one cluster, but {patterns} matches several: {names}", hint=hint)


def _without_guesses(clusters: Iterable[ClusterInventory]) -> list[ClusterInventory]:
    return [one for one in clusters if not (isinstance(one, FaultyCluster) and one.is_guess)]


def match_names(patterns: str, names: Collection[str]) -> tuple[list[str], str | None]:
    """Match `shop-*,billing`. Return the names in the order of the patterns, and the first pattern that has none."""
    parts = [part.strip() for part in patterns.split(",") if part.strip()] or [patterns]
    found = {part: [part] if part in names else fnmatch.filter(names, part) for part in parts}
    unknown = next((part for part in parts if not found[part]), None)
    return list(dict.fromkeys(name for part in parts for name in found[part])), unknown


def usual_credentials(inventory: Path, cluster: str) -> Path:
    return _credentials_beside(inventory.absolute(), cluster)


@functools.lru_cache(maxsize=1)  # each host of a cluster asks for it
def _credentials_beside(inventory: Path, cluster: str) -> Path:
    return inventory.parent.joinpath(".raftctl", cluster)


def is_nested(one: str, other: str) -> bool:
    """Whether two directories are the same, or one is in the other. Uninstalling the outer one would empty both."""
    first, second = PurePosixPath(one), PurePosixPath(other)
    return first.is_relative_to(second) or second.is_relative_to(first)


def mysql_ports(members: Mapping[str, Member]) -> dict[str, int]:
    return {name: int(member.mysql.rpartition(":")[2]) for name, member in members.items() if member.mysql}


def data_names(hosts: Collection[InventoryHost]) -> tuple[str, ...]:
    return tuple(sorted(host.name for host in hosts if host.role is MemberRole.DATA))
