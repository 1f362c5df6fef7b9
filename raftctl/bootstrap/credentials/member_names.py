"""The names in a member's certificate that lead to whichever member is the primary."""

from __future__ import annotations

from raftctl.cluster.names import consul_service
from raftctl.cluster.settings.vip import parse_address
from raftctl.inventory.model import ClusterInventory, InventoryHost


def shared_names(cluster: ClusterInventory, host: InventoryHost, vip_address: str) -> tuple[str, ...]:
    """Return the VIP and the published names, by which clients of `/throttle` call. None leads to a witness."""
    if not host.has_mysql:
        return ()
    publish = cluster.publish
    names = (
        vip_address and str(parse_address(vip_address).ip),
        publish.dns_name,
        publish.consul_address and f"{consul_service(cluster.name)}.service.consul",
    )
    members = {name.lower() for name in cluster.members()}  # with such a name, it could pose as that member
    return tuple(name for name in names if name and name.lower() not in members)
