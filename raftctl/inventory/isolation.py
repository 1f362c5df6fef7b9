"""Find what members must not share, and the clusters that each clash concerns, so that all others can be used."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterator, Mapping
from typing import Final, NamedTuple

from raftctl.cluster.names import is_address
from raftctl.errors import UsageError
from raftctl.host_port import join_address
from raftctl.inventory import relations
from raftctl.inventory.fields import SETTINGS_HINT, error_at
from raftctl.inventory.model import ClusterInventory, ConnectionType, InventoryHost

_SHARING: Final = "each needs its own raftctl_dir, raftctl_raft_port and raftctl_api_port; see docs/operate/fleet.md"
_SHARED_HOST: Final = f"if witnesses share a host, {_SHARING}"


class _Clash(NamedTuple):
    clusters: tuple[str, str]
    error: UsageError


class _Claims[T]:
    """Who holds each key. A witness host can have thousands of members, so no check compares all pairs."""

    def __init__(self) -> None:
        self._holders: dict[Hashable, list[T]] = {}

    def add(self, key: Hashable, holder: T) -> None:
        self._holders.setdefault(key, []).append(holder)

    def rivals(self, key: Hashable) -> list[T]:
        """Return the holders, for a caller that reports a clash with each. After that, the first stands for all."""
        if holders := self._holders.get(key, []):
            self._holders[key] = holders[:1]
        return holders


def faults_among(clusters: Mapping[str, ClusterInventory]) -> dict[str, UsageError]:
    """Return the first error of each cluster that breaks a rule, alone or together with another one."""
    faults: dict[str, UsageError] = {}
    for name, cluster in clusters.items():
        try:
            check(cluster)
        except UsageError as error:
            faults[name] = error
    sound = [cluster for name, cluster in clusters.items() if name not in faults]
    for clash in _clashes(sound) if len(sound) > 1 else ():
        for name in clash.clusters:
            faults.setdefault(name, clash.error)
    return faults


def check(cluster: ClusterInventory) -> None:
    """Check one cluster by itself. Raises UsageError, which names the first invalid setting."""
    relations.check(cluster)
    for clash in _clashes([cluster]):
        raise clash.error


def _clashes(clusters: Collection[ClusterInventory]) -> Iterator[_Clash]:
    hosts = [host for cluster in clusters for host in cluster.hosts]
    yield from _same_members(hosts)
    yield from _same_places(hosts)
    yield from _neighbours(hosts)
    yield from _same_vips(clusters, hosts)
    yield from _same_published_names(clusters, hosts)


def _between(host: InventoryHost, other: InventoryHost, setting: str, what: str, hint: str = _SHARED_HOST) -> _Clash:
    return _Clash((host.cluster, other.cluster), error_at((host.cluster, host.name, setting), what, hint=hint))


def _same_members(hosts: list[InventoryHost]) -> Iterator[_Clash]:
    owners: dict[str, str] = {}
    for host in hosts:
        if (owner := owners.setdefault(host.name, host.cluster)) != host.cluster:
            hint = "each group with `raftctl:` in its vars is a cluster, with the hosts of its child groups"
            if not host.has_mysql:
                hint = f"to share a witness, give it another name in each cluster: {_SHARING}"
            what = f"is also a member of {owner}; keep it in one cluster"
            yield _Clash((host.cluster, owner), error_at((host.cluster, host.name), what, hint=hint))


def _same_places(hosts: list[InventoryHost]) -> Iterator[_Clash]:
    taken: dict[tuple[str, str], tuple[InventoryHost, str]] = {}
    for host in hosts:
        for setting, scope, thing in _places(host):
            other, its = taken.setdefault((scope, thing), (host, setting))
            if other is not host or its != setting:
                whose = "also this host's" if other is host else f"taken by {other.name}'s"
                hint = SETTINGS_HINT if host.has_mysql else _SHARED_HOST
                yield _between(host, other, setting, f"{thing} is {whose} {its}", hint)


def _places(host: InventoryHost) -> Iterator[tuple[str, str, str]]:
    """Yield (setting, scope, value) for each port and path that two hosts must not share.

    The scope says where the value must be unique: in the whole network, or only on one machine."""
    ports = [("raftctl_raft_port", host.raft_port), ("raftctl_api_port", host.api_port)]
    if host.has_mysql:
        ports.append(("raftctl_mysql_port", host.mysql_port))
    for setting, port in ports:
        yield setting, "network", join_address(host.address, port)
    machine = relations.machine_of(host)
    yield "raftctl_dir", machine, host.directory
    if host.has_mysql:
        yield "raftctl_mysql_socket", machine, host.mysql_socket
    if host.services:
        yield "raftctl_services", machine, host.services


def _neighbours(hosts: list[InventoryHost]) -> Iterator[_Clash]:
    """Check the members on each machine for the clashes that equal values do not show."""
    machines: dict[str, list[InventoryHost]] = {}
    for host in hosts:
        machines.setdefault(relations.machine_of(host), []).append(host)
    for members in (members for members in machines.values() if len(members) > 1):
        yield from _nested_directories(members)
        yield from _ports_on_all_addresses([host for host in members if host.connection is not ConnectionType.LOCAL])


def _nested_directories(members: list[InventoryHost]) -> Iterator[_Clash]:
    at, below = _Claims[InventoryHost](), _Claims[InventoryHost]()
    for host in members:
        path = tuple(part for part in host.directory.split("/") if part not in ("", "."))
        above = [path[:length] for length in range(len(path) + 1)]
        for other in (*(other for one in above for other in at.rivals(one)), *below.rivals(path)):
            yield _between(host, other, "raftctl_dir", f"{host.directory} overlaps {other.name}'s {other.directory}")
        at.add(path, host)
        for one in above:
            below.add(one, host)


def _ports_on_all_addresses(members: list[InventoryHost]) -> Iterator[_Clash]:
    """With a host name instead of an IP address, a controller listens on all addresses."""
    of_any, of_names = _Claims[InventoryHost](), _Claims[InventoryHost]()
    for host in members:
        ports = {"raftctl_raft_port": host.raft_port, "raftctl_api_port": host.api_port}
        has_name = not is_address(host.address)
        for setting, port in ports.items():
            for other in (of_any if has_name else of_names).rivals(port):
                yield _between(host, other, setting, f"{port} is taken by {other.name} on the same host")
        for port in ports.values():
            of_any.add(port, host)
            if has_name:
                of_names.add(port, host)


def _same_vips(clusters: Collection[ClusterInventory], hosts: list[InventoryHost]) -> Iterator[_Clash]:
    """A VIP must not be the address of a host, or the VIP of another cluster."""
    taken = _Claims[tuple[str, str]]()
    for host in hosts:
        for address in dict.fromkeys((host.ssh.host, host.address)):
            taken.add(address, (host.cluster, f"the address of {host.name}"))
    hint = "choose a free address: the VIP moves from host to host"
    for cluster in clusters:
        if ip := cluster.settings.vip_address.partition("/")[0]:
            where = (cluster.name, "raftctl", "vip", "address")
            for owner, what in taken.rivals(ip):
                yield _Clash((cluster.name, owner), error_at(where, f"{ip} is {what}", hint=hint))
            taken.add(ip, (cluster.name, f"the VIP of {cluster.name}"))


def _same_published_names(clusters: Collection[ClusterInventory], hosts: list[InventoryHost]) -> Iterator[_Clash]:
    """A name must not be a host's or another cluster's. Two servers may each have it, as in two environments."""
    taken = _Claims[tuple[str, str]]()
    for host in hosts:
        for name in dict.fromkeys((host.ssh.host, host.address)):
            taken.add(name.lower().rstrip("."), (host.cluster, f"is the name of {host.name}"))
    hint = "choose a name of its own: it moves from host to host"
    for cluster in clusters:
        if name := cluster.publish.dns_name:
            where, on_server = (cluster.name, "raftctl", "publish", "dns", "name"), (name, cluster.publish.dns_server)
            for owner, what in (*taken.rivals(name), *taken.rivals(on_server)):
                yield _Clash((cluster.name, owner), error_at(where, f"{name} {what}", hint=hint))
            taken.add(on_server, (cluster.name, f"leads to the primary of {cluster.name}"))
