"""Find the clusters that a command works on.

The inventory lists the clusters. A member's host usually has no inventory, so a command on that host uses the
controller's configuration and certificate. With that certificate, a command can read everything but change nothing.
A viewer or an operator needs no inventory either: the credential lists the members."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from msgspec.structs import asdict, replace

from raftctl.client.credential import FILE, CredentialError, Grant, named_directory, named_grant
from raftctl.client.known_servers import known_members
from raftctl.client.selection import CREDENTIALS_VARIABLE, Selection
from raftctl.cluster.state import DEFAULT_ENGINE, Member, Settings
from raftctl.errors import UsageError
from raftctl.host_port import split_address
from raftctl.hosts.services import CONTROLLER_UNIT, UNIT_DIRECTORY
from raftctl.inventory import model
from raftctl.inventory.load import find_inventory, load_with_faults
from raftctl.inventory.model import (
    ClusterInventory,
    ConnectionType,
    FaultyCluster,
    Inventory,
    InventoryHost,
    SSHAccess,
    match_names,
    only_one,
    usable,
)
from raftctl.member_files import config as controller
from raftctl.tls import is_authority_of

UNIT: Final = Path(UNIT_DIRECTORY, CONTROLLER_UNIT)
_NO_RIGHTS: Final = "this needs the inventory and the administrator's certificate, and there are none on this host"
_WHERE: Final = (
    "run it on the machine where you ran `raftctl bootstrap`, or give an inventory with -i (docs/operate/security.md)"
)


class OwnCluster(ClusterInventory, frozen=True, kw_only=True):
    """This host's cluster, as described by its controller's configuration."""

    api: controller.ApiConfig

    @property
    def credentials(self) -> Path:
        return self.path.parent


class GrantedCluster(ClusterInventory, frozen=True, kw_only=True):
    """The cluster of a viewer or an operator. `is_listed`: its hosts and settings are from an inventory."""

    grant: Grant
    is_listed: bool


def has_inventory(cluster: ClusterInventory) -> bool:
    return cluster.is_listed if isinstance(cluster, GrantedCluster) else not isinstance(cluster, OwnCluster)


def known_clusters(options: Selection) -> list[ClusterInventory]:
    """Return the clusters that the options name, or all if they name none. Raises UsageError.

    Among several, one with bad settings is a `FaultyCluster`. Alone, it raises its error.
    With RAFTCTL_CREDENTIALS, return only the cluster to which that directory belongs."""
    if options.found is not None:
        return [usable(options.found)]
    directory, grant, path = named_directory(), named_grant(), inventory_file(options)
    if directory is None:
        return _clusters_in(path, options)
    if grant is not None:
        return [_granted_cluster(grant, directory, path, options)]
    selected = _clusters_in(path, options)
    found = [one for one in selected if is_authority_of(directory / "ca.crt", one.name)]
    if len(found) != 1 or isinstance(found[0], OwnCluster) or (options.cluster and len(selected) > 1):
        text = f"the administrator's directory {directory} does not belong to {options.cluster or path}"
        raise CredentialError(text, hint=f"name its inventory with -i, or unset {CREDENTIALS_VARIABLE}")
    return [replace(usable(found[0]), named_credentials=directory)]


def _granted_cluster(grant: Grant, directory: Path, path: Path, options: Selection) -> GrantedCluster:
    """Take the hosts from the inventory at `path` if there is one, else from the credential."""
    listed = None
    if path != directory / FILE:
        try:
            listed = {one.name: one for one in _clusters_in(path, options, skips_unreadable=True)}
        except UsageError as error:
            error.add_note(
                "a credential needs no inventory: without -i and RAFTCTL_INVENTORY, it finds its own cluster"
            )
            raise
    if listed is None:
        names = [match_names(options.cluster or grant.cluster, [grant.cluster])[1] or grant.cluster]
    else:
        names = list(listed)
    if grant.cluster not in names or (options.cluster and len(names) > 1):
        names = [name for name in names if name != grant.cluster]
        text = f"the credential in {directory} is for the cluster {grant.cluster}, not for {', '.join(names)}"
        raise CredentialError(text, hint=f"each cluster needs a credential of its own: check {CREDENTIALS_VARIABLE}")
    members = known_members(directory) or grant.members
    found = usable(listed[grant.cluster]) if listed else _of_members(grant.cluster, path, members)
    values = {name: getattr(found, name) for name in ClusterInventory.__struct_fields__}
    granted = GrantedCluster(**values, grant=grant, is_listed=bool(listed) and has_inventory(found))
    return replace(granted, named_credentials=directory)


def _clusters_in(path: Path, options: Selection, *, skips_unreadable: bool = False) -> list[ClusterInventory]:
    if path.name == "controller.yaml":
        own = _own_cluster(path)
        if options.cluster and match_names(options.cluster, [own.name])[1] is not None:
            raise UsageError(f"this host is a member of {own.name}, not of {options.cluster}", hint=_WHERE)
        return [own]
    return selected_in(load_with_faults(path, skips_unreadable=skips_unreadable), options)


def selected_in(inventory: Inventory, options: Selection) -> list[ClusterInventory]:
    """Like `known_clusters`, but without a look at any credential."""
    selected = inventory.matching(options.cluster or None)
    names = {one.name for one in selected}
    faulty = (one for one in inventory.clusters.values() if isinstance(one, FaultyCluster))
    options.say_faulty([one for one in faulty if one.name not in names])
    return selected if len(selected) > 1 else [usable(selected[0])]


def known_cluster(options: Selection) -> ClusterInventory:
    """Return the cluster for a read-only command. Raises UsageError if several match."""
    return only_one(known_clusters(options), options.cluster)


def managed_cluster(options: Selection) -> ClusterInventory:
    """Return the cluster to be changed. Raises UsageError if there is no inventory."""
    found = known_cluster(options)
    require_administrator(found)
    return found


def cluster_to_recover(options: Selection) -> ClusterInventory:
    """Like `managed_cluster`, but the directory that RAFTCTL_CREDENTIALS names may be lost."""
    directory = named_directory()
    if directory is None or any(os.path.lexists(directory / name) for name in (FILE, "ca.crt")):
        return managed_cluster(options)
    inventory = load_with_faults(find_inventory(options.inventory, ignored=options.say_ignored))
    return replace(only_one(selected_in(inventory, options), options.cluster), named_credentials=directory)


def require_administrator(cluster: ClusterInventory) -> None:
    """Raise UsageError with a member's certificate, and RefusedError with that of a viewer or an operator."""
    if isinstance(cluster, OwnCluster):
        raise UsageError(_NO_RIGHTS, hint=_WHERE)
    if isinstance(cluster, GrantedCluster):
        cluster.grant.require(None, "this command")


def inventory_file(options: Selection) -> Path:
    """Return the inventory's path. If there is none, return the controller's config path.

    A viewer or an operator uses only an inventory that is named, and otherwise the credential's file."""
    is_named = options.inventory or os.environ.get("RAFTCTL_INVENTORY")
    if not is_named and (directory := named_directory()) and named_grant():
        return directory / FILE
    try:
        return find_inventory(options.inventory, ignored=options.say_ignored)
    except UsageError:
        units = sorted(UNIT.parent.glob(f"{UNIT.stem}*{UNIT.suffix}"), key=lambda unit: (unit != UNIT, unit))
        if is_named or not units:
            raise
    # On a shared witness, a command without -c means the first cluster there, as it did before the others came.
    named = [unit for unit in units if unit.stem == f"{UNIT.stem}-{options.cluster}"]
    found = re.search(r"(?m)^ConditionPathExists=(.+)|--config (\S+)", (named or units)[0].read_text())
    return Path((found[1] or found[2]).replace("%%", "%") if found else f"{model.DIRECTORY}/controller.yaml")


def _own_cluster(path: Path) -> OwnCluster:
    if not os.access(path, os.R_OK):
        raise UsageError(f"cannot read {path}", hint="run the command as root, for example with sudo")
    config = controller.load(path)
    found = _of_members(config.cluster, path, config.peers)
    hosts = (
        replace(
            host,
            connection=ConnectionType.LOCAL if host.name == config.node else ConnectionType.SSH,
            mysql_socket=config.mysql.socket if config.mysql else model.MYSQL_SOCKET,
            mysql_service=config.services.mysqld_unit,
            directory=str(Path(config.directory).parent),
            services=config.services.socket,
        )
        for host in found.hosts
    )
    return replace(
        OwnCluster(**asdict(found), api=config.api),
        hosts=tuple(hosts),
        log_batch_size=config.raft.log_batch_size,
        monitoring=config.monitoring,
        hooks=config.hooks,
    )


def _of_members(name: str, path: Path, members: Mapping[str, Member]) -> ClusterInventory:
    """Describe a cluster without its inventory. The settings are placeholders: commands take them from the Raft log."""
    return ClusterInventory(
        name=name,
        path=path,
        hosts=tuple(map(_host, members.values())),
        engine=DEFAULT_ENGINE,
        settings=Settings(),
        log_batch_size=0,
        monitoring=True,
        admin=model.AdminLogin(),
        hooks={},
    )


def _host(member: Member) -> InventoryHost:
    address, api_port = split_address(member.api)
    return InventoryHost(
        name=member.name,
        role=member.role,
        connection=ConnectionType.SSH,
        ssh=SSHAccess(host=address),
        address=address,
        mysql_port=split_address(member.mysql)[1] if member.mysql else model.MYSQL_PORT,
        mysql_socket=model.MYSQL_SOCKET,
        mysql_service=model.MYSQL_SERVICE,
        raft_port=split_address(member.raft)[1],
        api_port=api_port,
        directory=model.DIRECTORY,
        services="",
        zone=member.zone,
        priority=member.priority,
        vote=member.vote,
    )
