"""Find the clusters that a command works on.

The inventory lists the clusters. A member's host usually has no inventory, so a command on that host uses the
controller's configuration and certificate. With that certificate, a command can read everything but change nothing."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from raftctl.client.api import split_address
from raftctl.client.selection import Selection
from raftctl.cluster.state import DEFAULT_ENGINE, Member, Settings
from raftctl.errors import UsageError
from raftctl.hosts.services import CONTROLLER_UNIT, UNIT_DIRECTORY
from raftctl.inventory import model
from raftctl.inventory.load import find_inventory, load_inventory
from raftctl.inventory.model import ClusterInventory, ConnectionType, InventoryHost, SSHAccess
from raftctl.member_files import config as controller

UNIT: Final = Path(UNIT_DIRECTORY, CONTROLLER_UNIT)
_NEEDS_OPERATOR: Final = "this needs the inventory and the operator's certificate, and there are none on this host"
_WHERE: Final = (
    "run it on the machine where you ran `raftctl bootstrap`, or give an inventory with -i (docs/operate/security.md)"
)


class OwnCluster(ClusterInventory, frozen=True, kw_only=True):
    """This host's cluster, as described by its controller's configuration."""

    api: controller.ApiConfig

    @property
    def credentials(self) -> Path:
        return self.path.parent


def known_clusters(options: Selection) -> list[ClusterInventory]:
    """Return the cluster that the options name, or all if they name none. Raises UsageError."""
    path = inventory_file(options)
    if path.name == "controller.yaml":
        own = _own_cluster(path)
        if options.cluster not in (None, own.name):
            raise UsageError(f"this host is a member of {own.name}, not of {options.cluster}", hint=_WHERE)
        return [own]
    inventory = load_inventory(path)
    return [inventory.cluster(options.cluster)] if options.cluster else list(inventory.clusters.values())


def known_cluster(options: Selection) -> ClusterInventory:
    """Return the cluster for a read-only command. Raises UsageError if several match."""
    found = known_clusters(options)
    return found[0] if len(found) == 1 else load_inventory(found[0].path).cluster()


def managed_cluster(options: Selection) -> ClusterInventory:
    """Return the cluster to be changed. Raises UsageError if there is no inventory."""
    found = known_cluster(options)
    require_operator(found)
    return found


def require_operator(cluster: ClusterInventory) -> None:
    """Raise UsageError if this host has only a member's certificate, which is read-only."""
    if isinstance(cluster, OwnCluster):
        raise UsageError(_NEEDS_OPERATOR, hint=_WHERE)


def inventory_file(options: Selection) -> Path:
    """Return the inventory's path. If there is none, return the controller's config path."""
    try:
        return find_inventory(options.inventory, ignored=options.say_ignored)
    except UsageError:
        if options.inventory or os.environ.get("RAFTCTL_INVENTORY") or not UNIT.exists():
            raise
    found = re.search(r"(?m)^ConditionPathExists=(.+)|--config (\S+)", UNIT.read_text())
    return Path((found[1] or found[2]).replace("%%", "%") if found else f"{model.DIRECTORY}/controller.yaml")


def _own_cluster(path: Path) -> OwnCluster:
    if not os.access(path, os.R_OK):
        raise UsageError(f"cannot read {path}", hint="run the command as root, for example with sudo")
    config = controller.load(path)
    return OwnCluster(
        name=config.cluster,
        path=path,
        api=config.api,
        hosts=tuple(_host(member, config) for member in config.peers.values()),
        engine=DEFAULT_ENGINE,  # placeholder, like `settings`: read-only commands take both from the Raft log
        settings=Settings(),
        log_batch_size=config.raft.log_batch_size,
        monitoring=config.monitoring,
        admin=model.AdminLogin(),
        hooks=config.hooks,
    )


def _host(member: Member, config: controller.ControllerConfig) -> InventoryHost:
    address, raft_port = split_address(member.raft)
    return InventoryHost(
        name=member.name,
        role=member.role,
        connection=ConnectionType.LOCAL if member.name == config.node else ConnectionType.SSH,
        ssh=SSHAccess(host=address),
        address=address,
        mysql_port=split_address(member.mysql)[1] if member.mysql else model.MYSQL_PORT,
        mysql_socket=config.mysql.socket if config.mysql else model.MYSQL_SOCKET,
        mysql_service=config.services.mysqld_unit,
        raft_port=raft_port,
        api_port=split_address(member.api)[1],
        directory=str(Path(config.directory).parent),
        services=config.services.socket,
        zone=member.zone,
        priority=member.priority,
        vote=member.vote,
    )
