"""Decide how InnoDB Cluster's metadata must change, so that MySQL Router knows every member of the group.

A Router stores the group's name when it is bootstrapped, and from then on looks that name up in the metadata. It never
asks MySQL for the name again. So when raftctl renames the group, the metadata keep the old name: the new one would cut
off every running Router. Only a Router that is bootstrapped later needs the new name."""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raftctl.cluster.state import ClusterState
from raftctl.reports.group_view import GroupView
from raftctl.reports.router_metadata import SCHEMA, Changes, Instance, Metadata, Trouble, Unsupported


class Server(NamedTuple):
    """A mysqld that should have a row. `server_uuid` is empty if unknown. `former_uuid`: before its last rebuild."""

    server_uuid: str
    address: str
    former_uuid: str = ""


class Group(NamedTuple):
    """`present`: the servers in the group. `absent`: the other data members, which keep their rows for their return.

    `gets_reads`: by server UUID, whether Routers may send clients there (rule R25). Other rows keep their tags."""

    name: str
    present: tuple[Server, ...]
    absent: tuple[Server, ...] = ()
    is_multi_primary: bool = False
    first_name: str = ""
    follows_outside_metadata: bool = False  # an outside source replicates this schema, if it has one
    gets_reads: Mapping[str, bool] = {}


class Plan(NamedTuple):
    changes: Changes = Changes()
    trouble: Trouble | None = None


def group_of(state: ClusterState, view: GroupView, uuids: Mapping[str, str], former: Mapping[str, str]) -> Group:
    """`uuids` and `former` have the members' server UUIDs by name: as last reported, and before a rebuild."""
    members = [Server(uuids.get(m, ""), state.members[m].mysql or "", former.get(m, "")) for m in state.data_members]
    former_of = {member.server_uuid: member.former_uuid for member in members}
    inside = {one.server_uuid for one in view.members}
    return Group(
        name=view.settings["group_name"],
        present=tuple(Server(one.server_uuid, one.address, former_of.get(one.server_uuid, "")) for one in view.members),
        absent=tuple(one for one in members if one.server_uuid not in inside and not view.lists(one.address)),
        is_multi_primary=view.settings["single_primary_mode"] == "OFF",
        first_name=state.settings.group_name,
        follows_outside_metadata=any(not one.databases or SCHEMA in one.databases for one in state.sources.values()),
    )


def plan(metadata: Metadata | Unsupported | None, group: Group) -> Plan:
    if metadata is None:
        return Plan()
    if isinstance(metadata, Unsupported):
        text = f"the metadata are those of {metadata}, which raftctl does not keep current"
        return Plan(trouble=None if group.follows_outside_metadata else Trouble(text, is_unsupported=True))
    rows = _rows_of((*group.present, *group.absent), metadata.instances)
    if not rows and metadata.group_name not in (group.name, group.first_name):
        return _of_another_group(metadata, group)
    changes = _instance_changes(metadata, group, rows)
    if metadata.is_multi_primary != group.is_multi_primary:
        changes = replace(changes, is_multi_primary=group.is_multi_primary)
    if metadata.group_name == group.name:
        return Plan(changes)
    if not metadata.has_routers:
        return Plan(replace(changes, group_name=group.name))
    text = (
        f"the group has a new name, and the metadata keep {metadata.group_name} for the Routers that run. "
        "A Router that is bootstrapped now finds no server"
    )
    return Plan(changes, Trouble(text, group_name=group.name))


def _of_another_group(metadata: Metadata, group: Group) -> Plan:
    """They came with a copy of the data. A change could replicate to that group, or collide with its changes."""
    if group.follows_outside_metadata or not metadata.has_routers:
        return Plan()
    text = f"the metadata describe another group, {metadata.group_name}, so no Router finds this one"
    return Plan(trouble=Trouble(text, group_name=group.name))


def _rows_of(servers: Sequence[Server], instances: Sequence[Instance]) -> dict[Server, Instance]:
    """Give each server at most one row: by its UUID, else by the UUID before its rebuild, else by its address."""
    free = [row for row in instances if not row.is_read_replica]
    rows: dict[Server, Instance] = {}
    signs: tuple[Callable[[Server, Instance], bool], ...] = (
        lambda server, row: row.server_uuid == server.server_uuid,
        lambda server, row: row.server_uuid == server.former_uuid,
        lambda server, row: row.address.lower() == server.address.lower(),
    )
    for belongs in signs:
        for server in servers:
            if server not in rows and (found := next((row for row in free if belongs(server, row)), None)):
                rows[server] = found
                free.remove(found)
    return rows


def _instance_changes(metadata: Metadata, group: Group, rows: Mapping[Server, Instance]) -> Changes:
    inside = {server.server_uuid for server in group.present}
    # An absent member that was not recognised may own any of the remaining rows.
    are_all_known = all(server in rows for server in group.absent)
    added = [
        Instance(server_uuid=one.server_uuid, address=one.address, x_address=_x_address(one, metadata.instances))
        for one in group.present
        if one not in rows
    ]
    corrected = [_corrected(rows[one], one, metadata.instances) for one in group.present if one in rows]
    corrected = [_tagged(row, group.gets_reads.get(row.server_uuid)) for row in corrected]
    removed = [
        row
        for row in metadata.instances
        if row not in rows.values() and (row.server_uuid in inside or (are_all_known and not row.is_read_replica))
    ]
    updated = [row for row in corrected if row not in metadata.instances]
    return Changes(added=tuple(added), updated=tuple(updated), removed=tuple(removed))


def _tagged(row: Instance, gets_reads: bool | None) -> Instance:
    """What a person has hidden stays hidden."""
    if gets_reads is None or (row.is_hidden and not row.is_ours_to_show):
        return row
    return replace(row, is_hidden=not gets_reads, is_ours_to_show=not gets_reads)


def _corrected(row: Instance, server: Server, instances: Sequence[Instance]) -> Instance:
    """A host name stays, because the Routers may reach the host only by that name."""
    host, port = _split(row.address)
    if row.address == server.address or (_is_name(host) and port == _split(server.address)[1]):
        return replace(row, server_uuid=server.server_uuid)
    return replace(row, server_uuid=server.server_uuid, address=server.address, x_address=_x_address(server, instances))


def _x_address(server: Server, instances: Sequence[Instance]) -> str:
    """Assume the X port of a server with the same classic port. Without one, Router takes ten times that port."""
    host, port = _split(server.address)
    x_ports = (_split(row.x_address)[1] for row in instances if row.x_address and _split(row.address)[1] == port)
    return next((f"{host}:{x_port}" for x_port in x_ports), "")


def _split(address: str) -> tuple[str, str]:
    host, _, port = address.rpartition(":")
    return host, port


def _is_name(host: str) -> bool:
    try:
        ipaddress.ip_address(host.strip("[]"))
    except ValueError:
        return bool(host)
    return False
