"""Check rules that concern several settings or several hosts of a cluster. `isolation` checks what hosts share."""

from __future__ import annotations

import ipaddress

from raftctl.cluster.names import in_account
from raftctl.cluster.settings.durability import needs_choice, required_acks, why_not_preferable
from raftctl.cluster.settings.zones import ONE_SPELLING, why_ambiguous, why_unsuitable
from raftctl.cluster.state import ZONE_DURABILITY, Engine, MemberRole
from raftctl.durations import format_duration
from raftctl.errors import UsageError
from raftctl.host_port import join_address
from raftctl.inventory.fields import fault
from raftctl.inventory.model import ClusterInventory, ConnectionType, InventoryHost, data_names


def check(cluster: ClusterInventory) -> None:
    """Run all checks. Raises UsageError, which names the first invalid setting."""
    _check_members(cluster)
    _check_durability(cluster)
    _check_group_of_two(cluster)
    _check_times(cluster)
    _check_reachable(cluster)
    _check_vip_port(cluster)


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
    if len({machine_of(host) for host in cluster.hosts}) == 1:
        return
    for host in cluster.hosts:
        if _is_loopback(host.address):
            fault(
                (cluster.name, host.name),
                f"the other members cannot reach it at {host.address}, which is a loopback address",
                hint="set raftctl_address to an address that the other members can reach",
            )


def _check_vip_port(cluster: ClusterInventory) -> None:
    """Refuse a VIP behind which mysqld's port would change."""
    data = [host for host in cluster.hosts if host.role is MemberRole.DATA and "mysql_port" not in host.unnamed]
    if cluster.settings.vip_address and len(ports := sorted({host.mysql_port for host in data})) > 1:
        what = f"needs the same MySQL port on all data members, but they have {', '.join(map(str, ports))}"
        fault((cluster.name, "raftctl", "vip", "address"), what, hint="give them the same port, or use HAProxy")


def machine_of(host: InventoryHost) -> str:
    if host.connection is ConnectionType.LOCAL:
        return "this machine"
    return join_address(host.ssh.host, host.ssh.port)


def _is_loopback(address: str) -> bool:
    try:
        return ipaddress.ip_address(address).is_loopback
    except ValueError:
        return address == "localhost" or address.startswith("localhost.")
