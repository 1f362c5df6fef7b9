"""Adopt a running Group Replication group: let raftctl manage it, without downtime.

The group keeps its data, name, communication stack and addresses. Its servers get raftctl's MySQL accounts. From then
on, each controller decides when its server joins the group."""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from raftctl.cluster.group_view import GroupState
from raftctl.cluster.state import Member, MemberRole, Settings
from raftctl.errors import RefusedError
from raftctl.inventory.group_settings import CHANGEABLE, with_kept
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.planner.group.settings import WEIGHT


class GroupRefusal(enum.StrEnum):
    SEVERAL_GROUPS = "several-groups"
    NOT_ONLINE = "not-online"
    UNKNOWN_MEMBER = "unknown-member"
    WRONG_ROLE = "wrong-role"
    DIVERGED = "diverged"


class ExistingGroup(msgspec.Struct, frozen=True):
    """A running Group Replication group that somebody set up without raftctl.

    `settings`: each member's `group_replication_*` variables, without that prefix. `xcom_addresses`: each member's
    address for group communication, only if the group uses the XCOM stack."""

    name: str
    primary: str
    members: tuple[str, ...]
    settings: dict[str, dict[str, str]] = {}
    xcom_addresses: dict[str, str] = {}


def find_group(hosts: Sequence[InventoryHost], servers: Mapping[str, ServerFacts]) -> ExistingGroup | None:
    """Return the group that the servers are in, None if there is none. Does no I/O.

    Raises RefusedError with a GroupRefusal if the group cannot be adopted."""
    inside = {name: server.group for name, server in servers.items() if server.group is not None}
    if not inside:
        return None
    for name, seen in inside.items():
        if seen.state is not GroupState.ONLINE:
            raise _not_online(f"{name} is {seen.state} in its group")
    views = {view.view_id: name for name, view in inside.items()}
    if len(views) > 1:
        what = f"{' and '.join(views.values())} are in different groups"
        raise _refused(GroupRefusal.SEVERAL_GROUPS, what, "run STOP GROUP_REPLICATION on those that do not belong here")
    view = next(iter(inside.values()))
    names = {server.server_uuid: name for name, server in servers.items()}
    for member in view.members:
        name = names.get(member.server_uuid, "")
        if not name:
            what = f"{member.address} is in the group, but not in the inventory"
            raise _refused(GroupRefusal.UNKNOWN_MEMBER, what, "add it, or run STOP GROUP_REPLICATION there")
        if member.state is not GroupState.ONLINE:
            raise _not_online(f"{name} is {member.state} in the group")
    wrong = [host.name for host in hosts if host.name in inside and host.role is not MemberRole.DATA]
    if wrong:
        what = f"{wrong[0]} is in the group, but is not a data member"
        raise _refused(GroupRefusal.WRONG_ROLE, what, "set its raftctl_role to data in the inventory")
    primaries = [names[member.server_uuid] for member in view.members if member.is_primary]
    if not primaries:
        raise _refused(GroupRefusal.NOT_ONLINE, "the group has no primary", "wait until the group has elected one")
    _check_others(servers, inside)
    return ExistingGroup(
        name=view.settings["group_name"],
        primary=primaries[0],
        members=tuple(sorted(inside)),
        settings={name: seen.settings for name, seen in inside.items()},
        xcom_addresses={
            name: seen.settings["local_address"]
            for name, seen in inside.items()
            if seen.settings.get("communication_stack", "XCOM") == "XCOM"  # before MySQL 8.0.27, it is always XCOM
        },
    )


def kept_settings(cluster: ClusterInventory, group: ExistingGroup) -> Settings:
    """Return the inventory's settings. Fill missing ones from the running MySQL group."""
    own: dict[str, str | int] = {"group_name": group.name}
    for name in CHANGEABLE:
        if live := group.settings[group.primary].get(name):
            default = getattr(Settings(), f"group_{name}")
            own[f"group_{name}"] = live == "ON" if isinstance(default, bool) else type(default)(live)
    return with_kept(cluster, msgspec.structs.replace(Settings(), **own))


def kept_priorities(listed: Iterable[Member], group: ExistingGroup) -> tuple[Member, ...]:
    """Return the members, with missing priorities derived from MySQL's `member_weight`."""

    def priority(member: Member) -> int:
        weight = group.settings.get(member.name, {}).get("member_weight", WEIGHT)
        return member.priority or int(weight) - WEIGHT

    return tuple(msgspec.structs.replace(member, priority=priority(member)) for member in listed)


def _check_others(servers: Mapping[str, ServerFacts], inside: Mapping[str, object]) -> None:
    """Refuse a server that is not in the group but has transactions that the group lacks."""
    held = [servers[name].gtid_executed for name in inside]
    for name, server in servers.items():
        if name in inside or server.unused:
            continue
        extra = server.gtid_executed
        for gtids in held:
            extra -= gtids
        if extra:
            what = f"{name} is not in the group and has {extra.count()} transactions that the group lacks"
            raise _refused(GroupRefusal.DIVERGED, what, "save them and empty that server (RESET BINARY LOGS AND GTIDS)")


def _not_online(message: str) -> RefusedError:
    return _refused(GroupRefusal.NOT_ONLINE, message, "wait until it is ONLINE, or run STOP GROUP_REPLICATION there")


def _refused(reason: GroupRefusal, message: str, hint: str) -> RefusedError:
    return RefusedError(message, reason=reason.value, hint=hint)
