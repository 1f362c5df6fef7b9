"""Check rules that concern several settings, several hosts or several clusters."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Mapping
from typing import Final

from raftctl.cluster.names import in_account, is_address
from raftctl.cluster.settings.durability import needs_choice, required_acks, why_not_preferable
from raftctl.cluster.settings.zones import ONE_SPELLING, why_ambiguous, why_unsuitable
from raftctl.cluster.state import ZONE_DURABILITY, Engine, MemberRole
from raftctl.errors import UsageError
from raftctl.inventory.fields import SETTINGS_HINT, fault, format_duration
from raftctl.inventory.model import ClusterInventory, ConnectionType, InventoryHost, data_names, is_nested, join_address

_SHARING: Final = "each needs its own raftctl_dir, raftctl_raft_port and raftctl_api_port; see docs/operate/fleet.md"


def check(clusters: Mapping[str, ClusterInventory]) -> None:
    """Run all checks. Raises UsageError, which names the first invalid setting."""
    _check_one_cluster_each(clusters)
    for cluster in clusters.values():
        _check_members(cluster)
        _check_durability(cluster)
        _check_group_of_two(cluster)
        _check_times(cluster)
        _check_reachable(cluster)
    _check_nothing_shared(clusters)
    _check_vips(clusters)
    _check_published_names(clusters)


def _check_one_cluster_each(clusters: Mapping[str, ClusterInventory]) -> None:
    owner: dict[str, str] = {}
    for cluster in clusters.values():
        for host in cluster.hosts:
            if host.name in owner:
                hint = "each group with `raftctl:` in its vars is a cluster, with the hosts of its child groups"
                if not host.has_mysql:
                    hint = f"to share a witness, give it another name in each cluster: {_SHARING}"
                fault(
                    (cluster.name, host.name),
                    f"is also a member of {owner[host.name]}; keep it in one cluster",
                    hint=hint,
                )
            owner[host.name] = cluster.name


def _check_members(cluster: ClusterInventory) -> None:
    if not cluster.hosts:
        fault((cluster.name,), "has no hosts")
    if not data_names(cluster.hosts):
        fault((cluster.name,), "has no host with raftctl_role data, so no host can be the primary")
    accounts: dict[str, str] = {}
    for host in cluster.hosts:
        if (other := accounts.setdefault(in_account(host.name), host.name)) != host.name:
            fault((cluster.name, host.name), f"would have the same MySQL account as {other}", hint="rename one of them")


def require_layout(cluster: ClusterInventory) -> None:
    """Refuse a new cluster whose hosts do not suit its settings. Raises UsageError.

    For a running cluster, the members in its log count, and the inventory may be ahead of them or behind."""
    _require_zones(cluster)
    require_odd_number(cluster)
    if wrong := why_not_preferable(cluster.settings.failover_prefer_zone, cluster.members().values()):
        fault((cluster.name, "raftctl", "failover", "prefer_zone"), wrong[0], hint=wrong[1])


def lacks_policy(cluster: ClusterInventory) -> bool:
    """Whether a new cluster with this layout must name `durability_policy`, and the inventory does not."""
    return "durability_policy" not in cluster.named_settings and needs_choice(cluster.planned_state())


def require_policy(cluster: ClusterInventory) -> None:
    """Refuse a new cluster for which no policy is a safe default. Raises UsageError."""
    if not lacks_policy(cluster):
        return
    lost = "zone" if cluster.settings.durability == ZONE_DURABILITY else "data member"
    why, more = "no replica is to spare, and no witness can stand in", "a witness"
    if not cluster.engine.traits.counts_acks:
        why, more = "a MySQL group of two has no member to spare", "a third data member"
    elif lost == "zone":
        more = "a witness in a third zone"
    fault(
        (cluster.name, "raftctl", "durability_policy"),
        f"must be named, because {why}",
        hint=f"with `durability_policy: strict`, all writes stop while one {lost} is away. With `available`, they go "
        f"on with fewer copies, and a second failure can lose them. With {more}, you need not choose",
    )


def _require_zones(cluster: ClusterInventory) -> None:
    zones = [host.zone for host in cluster.hosts]
    if why := why_ambiguous(zones, zones):
        fault((cluster.name, "raftctl_zone"), why, hint=ONE_SPELLING)
    is_wanted = cluster.settings.durability == ZONE_DURABILITY
    if is_wanted and (wrong := why_unsuitable(cluster.members().values(), cluster.engine)):
        fault((cluster.name, "raftctl", "durability"), f"cannot be zone: {wrong[0]}", hint=wrong[1])


def require_odd_number(cluster: ClusterInventory) -> None:
    """Refuse an even number of voters for a new cluster. Raises UsageError.

    A running cluster may have an even number of voters while its members change."""
    if complaint := even_number(len(cluster.voters)):
        hint = "add a host (raftctl_role: witness needs no MySQL) or remove one"
        fault((cluster.name,), f"has {complaint}", hint=hint)


def even_number(voters: int) -> str:
    """Return what is wrong with an even number of voters, "" for an odd one."""
    if voters % 2:
        return ""
    survived = {2: "no failure", 4: "1 failure"}.get(voters, f"{(voters - 1) // 2} failures")
    return f"{voters} voters, which is no safer than {voters - 1}: both sizes tolerate {survived}"


def _check_durability(cluster: ClusterInventory) -> None:
    try:
        required_acks(cluster.settings, data_names(cluster.hosts))
    except UsageError as error:
        raise UsageError(f"{cluster.name} -> raftctl -> {error}", hint=error.hint) from None
    if cluster.engine is Engine.GROUP and cluster.settings.durability != "majority":
        _require_zones(cluster)
        fault((cluster.name, "raftctl", "durability"), "must be majority: a MySQL group always waits for a majority")


def _check_group_of_two(cluster: ClusterInventory) -> None:
    """Refuse `unreachable_majority_timeout` for Group Replication with two data members.

    After one member fails, the other must continue alone. This timeout would make it leave the group instead."""
    if cluster.settings.group_unreachable_majority_timeout and len(data_names(cluster.hosts)) == 2:
        where = (cluster.name, "raftctl", "group", "unreachable_majority_timeout")
        fault(where, "must be 0 with two data members: otherwise, if one fails, the other leaves the group too")


def _check_times(cluster: ClusterInventory) -> None:
    heartbeat, election = cluster.settings.heartbeat_interval, cluster.settings.election_timeout
    if heartbeat >= election:
        fault(
            (cluster.name, "raftctl", "raft"),
            f"heartbeat_interval ({format_duration(heartbeat)}) must be below "
            f"election_timeout ({format_duration(election)})",
            hint="use less than a third of election_timeout",
        )


def _check_reachable(cluster: ClusterInventory) -> None:
    """Refuse loopback addresses if the members run on several machines."""
    if len({_machine(host) for host in cluster.hosts}) == 1:
        return
    for host in cluster.hosts:
        if _is_loopback(host.address):
            fault(
                (cluster.name, host.name),
                f"the other members cannot reach it at {host.address}, which is a loopback address",
                hint="set raftctl_address to an address that the other members can reach",
            )


def _check_nothing_shared(clusters: Mapping[str, ClusterInventory]) -> None:
    taken: dict[tuple[str, str], tuple[str, str]] = {}
    on_machine: dict[str, dict[object, list[InventoryHost]]] = {}
    for cluster in clusters.values():
        for host in cluster.hosts:
            for setting, place, thing in _places(host):
                if (place, thing) in taken:
                    other, other_setting = taken[place, thing]
                    fault(
                        (cluster.name, host.name, setting),
                        f"{thing} is taken by {other}'s {other_setting}"
                        if other != host.name
                        else f"{thing} is also this host's {other_setting}",
                        hint=SETTINGS_HINT if host.has_mysql else f"if witnesses share a host, {_SHARING}",
                    )
                taken[place, thing] = (host.name, setting)
            for other_host in _suspects(host, on_machine.setdefault(_machine(host), {})):
                _check_neighbours(host, other_host)


def _suspects(host: InventoryHost, index: dict[object, list[InventoryHost]]) -> list[InventoryHost]:
    """Return the machine's earlier members that may clash with `host`, and add it to their `index`.

    A witness host can have hundreds, and every command checks them."""
    path = tuple(part for part in host.directory.split("/") if part not in ("", "."))
    above, ports = [path[:length] for length in range(len(path) + 1)], (host.raft_port, host.api_port)
    wanted = (*(("at", one) for one in above), ("below", path), *ports)
    found = [other for key in wanted for other in index.get(key, ())]
    for key in (("at", path), *(("below", one) for one in above), *ports):
        index.setdefault(key, []).append(host)
    return found


def _check_neighbours(host: InventoryHost, other: InventoryHost) -> None:
    """Check two members on one machine for the clashes that equal values do not show."""
    hint = f"if witnesses share a host, {_SHARING}"
    if is_nested(host.directory, other.directory):
        what = f"{host.directory} overlaps {other.name}'s {other.directory}"
        fault((host.cluster, host.name, "raftctl_dir"), what, hint=hint)
    if host.connection is ConnectionType.LOCAL or (is_address(host.address) and is_address(other.address)):
        return
    for setting, port in (("raftctl_raft_port", host.raft_port), ("raftctl_api_port", host.api_port)):
        if port in (other.raft_port, other.api_port):  # with a host name, a controller listens on all addresses
            fault((host.cluster, host.name, setting), f"{port} is taken by {other.name} on the same host", hint=hint)


def _check_vips(clusters: Mapping[str, ClusterInventory]) -> None:
    """Refuse a VIP that is the address of a host or of another cluster, or behind which mysqld's port would change."""
    hosts = [host for cluster in clusters.values() for host in cluster.hosts]
    taken = {address: f"the address of {host.name}" for host in hosts for address in (host.ssh.host, host.address)}
    for cluster in clusters.values():
        if not (ip := cluster.settings.vip_address.partition("/")[0]):
            continue
        where = (cluster.name, "raftctl", "vip", "address")
        if ip in taken:
            fault(where, f"{ip} is {taken[ip]}", hint="choose a free address: the VIP moves from host to host")
        taken[ip] = f"the VIP of {cluster.name}"
        data = [host for host in cluster.hosts if host.role is MemberRole.DATA and "mysql_port" not in host.unnamed]
        if len(ports := sorted({host.mysql_port for host in data})) > 1:
            what = f"needs the same MySQL port on all data members, but they have {', '.join(map(str, ports))}"
            fault(where, what, hint="give them the same port, or use HAProxy")


def _check_published_names(clusters: Mapping[str, ClusterInventory]) -> None:
    """Refuse a name of a host or of another cluster. Two servers may each have the name, as in two environments."""
    hosts = [host for cluster in clusters.values() for host in cluster.hosts]
    of_hosts = {name.lower().rstrip("."): host.name for host in hosts for name in (host.ssh.host, host.address)}
    owners: dict[tuple[str, tuple[str, int]], str] = {}
    for cluster in (cluster for cluster in clusters.values() if cluster.publish.dns_name):
        name, where = cluster.publish.dns_name, (cluster.name, "raftctl", "publish", "dns", "name")
        hint = "choose a name of its own: it moves from host to host"
        if name in of_hosts:
            fault(where, f"{name} is the name of {of_hosts[name]}", hint=hint)
        if (owner := owners.setdefault((name, cluster.publish.dns_server), cluster.name)) != cluster.name:
            fault(where, f"{name} leads to the primary of {owner}", hint=hint)


def _places(host: InventoryHost) -> Iterator[tuple[str, str, str]]:
    """Yield (setting, scope, value) for each port and path that two hosts must not share.

    The scope says where the value must be unique: in the whole network, or only on one machine."""
    ports = [("raftctl_raft_port", host.raft_port), ("raftctl_api_port", host.api_port)]
    if host.has_mysql:
        ports.append(("raftctl_mysql_port", host.mysql_port))
    for setting, port in ports:
        yield setting, "network", join_address(host.address, port)
    yield "raftctl_dir", _machine(host), host.directory
    if host.has_mysql:
        yield "raftctl_mysql_socket", _machine(host), host.mysql_socket
    if host.services:
        yield "raftctl_services", _machine(host), host.services


def _machine(host: InventoryHost) -> str:
    if host.connection is ConnectionType.LOCAL:
        return "this machine"
    return join_address(host.ssh.host, host.ssh.port)


def _is_loopback(address: str) -> bool:
    try:
        return ipaddress.ip_address(address).is_loopback
    except ValueError:
        return address == "localhost" or address.startswith("localhost.")
