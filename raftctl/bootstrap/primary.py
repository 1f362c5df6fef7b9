"""Choose a new cluster's first primary, and the members that copy its data.

The first primary must have all transactions of all members. Otherwise some transactions would be lost.
If no member has them all, raftctl refuses, because it cannot merge data.

A running MySQL group is adopted without downtime: it keeps its primary, data, name, communication stack and addresses.
Its servers get raftctl's MySQL accounts. From then on, each controller decides when its server joins the group."""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

import msgspec

from raftctl.advice import Advice, Verbatim
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Member, MemberRole, Settings
from raftctl.errors import RefusedError
from raftctl.inventory.group_settings import CHANGEABLE
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.mysql.binlog.row_changes import empty_transactions_command
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.planner.group.settings import WEIGHT
from raftctl.reports.group_view import GroupState

# The defaults of MySQL 8.0, so nobody has chosen them. With these, a new primary or an expelled member answers reads.
SERVES_OLD_ROWS: Final = {"consistency": "EVENTUAL", "exit_state_action": "READ_ONLY"}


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


class PrimaryRefusal(enum.StrEnum):
    DIVERGED = "diverged"
    SEVERAL_WRITABLE = "several-writable"
    NONE_WRITABLE = "none-writable"
    DATA_WITHOUT_GTIDS = "data-without-gtids"
    FOREIGN_SOURCE = "foreign-source"
    NOT_INNODB = "not-innodb"


class FirstPrimary(msgspec.Struct, frozen=True):
    """The member that becomes the first primary, and why.

    `seeds`: the members that copy its data with CLONE before they replicate. `resets`: servers without data; bootstrap
    deletes the GTIDs that MySQL's installation left on them. `empty_errant`: the replicas' errant transactions that
    changed no data. `given_up`: the GTIDs of the seeds and resets, as the plan has seen and judged them."""

    name: str
    why: str
    seeds: tuple[str, ...] = ()
    resets: tuple[str, ...] = ()
    has_data: bool = True
    group: ExistingGroup | None = None  # the running MySQL group, if this server is already its primary
    empty_errant: dict[str, GTIDSet] = {}
    given_up: dict[str, GTIDSet] = {}


def read_sources_last(servers: Mapping[str, ServerFacts], read: Callable[[str], GTIDSet]) -> dict[str, ServerFacts]:
    """Return the facts with fresh GTIDs from `read(name)`, reading the replicas first.

    While applications write, a replica that is read after its source can show more transactions than the source. That
    replica would then look like the only member with all transactions."""

    def rank(name: str) -> tuple[bool, bool]:
        return not servers[name].channels, accepts_writes(servers[name])

    return {
        name: msgspec.structs.replace(servers[name], gtid_executed=read(name)) for name in sorted(servers, key=rank)
    }


def choose_primary(
    hosts: Sequence[InventoryHost], servers: Mapping[str, ServerFacts], *, in_group: bool = False
) -> FirstPrimary:
    """Choose the first primary. Raises RefusedError with a PrimaryRefusal or a GroupRefusal.

    `in_group`: the cluster uses Group Replication. Then received transactions count, even if not applied yet."""
    if group := find_group(hosts, servers):
        return FirstPrimary(group.primary, f"it is the primary of the group {group.name}", group=group)
    _check_sources(hosts, servers)
    _check_tables(servers)
    _check_errant(servers)
    if in_group:
        servers = {
            name: msgspec.structs.replace(server, gtid_executed=server.gtid_executed | server.group_received)
            for name, server in servers.items()
        }
    with_history = tuple(name for name, server in servers.items() if server.gtid_executed)
    servers = {name: _without_installation(server) for name, server in servers.items()}
    data = [host for host in hosts if host.role is MemberRole.DATA]
    complete = [
        host
        for host in data
        if all(server.gtid_executed <= servers[host.name].gtid_executed for server in servers.values())
    ]
    if not complete:
        raise _refused(PrimaryRefusal.DIVERGED, _divergence(data, servers), _DIVERGED_HINT)
    if not servers[complete[0].name].gtid_executed:
        return _choose_without_gtids(hosts, complete, servers, with_history)
    chosen, why = _choose_complete(complete, data, servers)
    _check_writable_source(chosen.name, servers)
    uuid = servers[chosen.name].server_uuid
    if any(channel.source_uuid == uuid for server in servers.values() for channel in server.channels):
        why = "it is the source of the replication"
    seeds = _seeds(hosts, servers, chosen)
    if seeds:
        _check_engines(chosen.name, servers[chosen.name])
    return FirstPrimary(chosen.name, why, seeds)


def _choose_without_gtids(
    hosts: Sequence[InventoryHost],
    complete: Sequence[InventoryHost],
    servers: Mapping[str, ServerFacts],
    with_history: tuple[str, ...],
) -> FirstPrimary:
    """Choose if no server has a GTID, except those of MySQL's installation on the servers `with_history`."""
    # Accounts and schemas from before the GTIDs are data, too.
    used = [host for host in hosts if host.name in servers and not servers[host.name].unused]
    if len(used) == 1 < len(servers) and used[0].role is MemberRole.DATA:
        others = tuple(name for name in servers if name != used[0].name)
        return FirstPrimary(used[0].name, "the only member with accounts or schemas", seeds=others)
    chosen = min([host for host in complete if not servers[host.name].channels] or complete, key=_rank)
    return FirstPrimary(chosen.name, "no member has any data", resets=with_history, has_data=False)


def _without_installation(server: ServerFacts) -> ServerFacts:
    """Ignore the GTIDs of a server without data: they come from MySQL's installation."""
    if not server.unused:
        return server
    return msgspec.structs.replace(server, gtid_executed=GTIDSet(), gtid_purged=GTIDSet())


_DIVERGED_HINT = Advice(
    "decide which data to keep, and empty the other servers (",
    Verbatim("RESET BINARY LOGS AND GTIDS"),
    ", or a new instance)",
)


def _rank(host: InventoryHost) -> tuple[int, str]:
    return -host.priority, host.name


def _check_sources(hosts: Sequence[InventoryHost], servers: Mapping[str, ServerFacts]) -> None:
    """Refuse if a server replicates from a non-member: the cluster would miss its writes."""
    members = {(host.address, host.mysql_port) for host in hosts} | {(host.ssh.host, host.mysql_port) for host in hosts}
    uuids = {server.server_uuid for server in servers.values()}  # a replica may know its source under any name
    for name, server in servers.items():
        for channel in server.channels:
            if (channel.source_host, channel.source_port) not in members and channel.source_uuid not in uuids:
                raise _refused(
                    PrimaryRefusal.FOREIGN_SOURCE,
                    f"{name} replicates from {channel.source_host}:{channel.source_port}, which is not a member",
                    Advice(
                        "add that server to the inventory, or run ", Verbatim("RESET REPLICA ALL"), " if it is gone"
                    ),
                )


def _check_errant(servers: Mapping[str, ServerFacts]) -> None:
    """Refuse a replica of a working primary that has transactions of its own."""
    sources = {server.server_uuid: name for name, server in servers.items() if accepts_writes(server)}
    for name, server in servers.items():
        source = next((sources[one.source_uuid] for one in server.channels if one.source_uuid in sources), "")
        if source and not servers[source].channels and (errant := server.gtid_executed - servers[source].gtid_executed):
            is_purged = errant <= server.gtid_purged
            why = "Its binary log no longer shows what they did" if is_purged else "They may have changed data"
            raise _refused(
                PrimaryRefusal.DIVERGED,
                f"{name} has errant transactions, which its source {source} lacks: {errant}. {why}",
                f"empty {name}, and bootstrap copies the data. Or, if you know that they changed no data, commit empty "
                f"transactions on {source}, in bash: {empty_transactions_command(errant)}",
            )


def _check_tables(servers: Mapping[str, ServerFacts]) -> None:
    for name, server in servers.items():
        if server.tables is not None and server.tables.total and not server.gtid_executed:
            raise _refused(
                PrimaryRefusal.DATA_WITHOUT_GTIDS,
                f"{name} has {server.tables.total} tables but no GTID: gtid_mode or binary logging was off",
                f"to keep its data, turn on GTIDs and run any write on {name}; otherwise delete the tables",
            )


def _choose_complete(
    complete: Sequence[InventoryHost], data: Sequence[InventoryHost], servers: Mapping[str, ServerFacts]
) -> tuple[InventoryHost, str]:
    """Choose the primary from `complete`, the members that have every transaction.

    Prefer the member that accepts writes. Raises RefusedError if several members accept writes."""
    if len(complete) == 1:
        has_only_data = sum(bool(servers[host.name].gtid_executed) for host in data) == 1
        return complete[0], "the only member with data" if has_only_data else "it has all transactions of the others"
    followed = {channel.source_uuid for server in servers.values() for channel in server.channels}
    roots = [host for host in complete if servers[host.name].server_uuid in followed]
    if len(roots) > 1 and all(servers[h.name].channels and not accepts_writes(servers[h.name]) for h in complete):
        what = f"{' and '.join(host.name for host in roots)} replicate from each other, and none accepts writes"
        raise _refused(
            PrimaryRefusal.NONE_WRITABLE,
            what,
            Advice("run ", Verbatim("SET GLOBAL read_only = OFF"), " on the primary"),
        )
    if any(not servers[host.name].channels for host in roots):  # its replicas may lack read_only
        complete = [host for host in complete if not servers[host.name].channels]
    writable = [host for host in complete if accepts_writes(servers[host.name])]
    if len(writable) > 1:
        names = " and ".join(host.name for host in writable)
        raise _refused(
            PrimaryRefusal.SEVERAL_WRITABLE,
            f"{names} have the same data and accept writes",
            Advice(
                "run ", Verbatim("SET GLOBAL super_read_only = ON"), " on all but the one that should be the primary"
            ),
        )
    if writable:
        return writable[0], "it has all transactions and accepts writes"
    return _former_primary(complete, servers), "it has all transactions"


def _former_primary(read_only: Sequence[InventoryHost], servers: Mapping[str, ServerFacts]) -> InventoryHost:
    """Prefer a member that is not a replica, and has GTIDs with its own UUID."""
    sources = [host for host in read_only if not servers[host.name].channels] or read_only
    writers = [h for h in sources if servers[h.name].gtid_executed.restrict(servers[h.name].server_uuid)]
    return min(writers or sources, key=_rank)


def accepts_writes(server: ServerFacts) -> bool:
    return server.variables.get("read_only", "") in ("OFF", "0")


def _check_writable_source(chosen: str, servers: Mapping[str, ServerFacts]) -> None:
    """Refuse to promote the replica `chosen` while another server still acts as a primary.

    The next writes on that other server would be lost."""
    for name, server in servers.items():
        if servers[chosen].channels and not server.channels and server.gtid_executed and accepts_writes(server):
            extra = (servers[chosen].gtid_executed - server.gtid_executed).count()
            what = f"{chosen} has {extra} transactions that {name} lacks, and {name} accepts writes"
            raise _refused(PrimaryRefusal.DIVERGED, what, _DIVERGED_HINT)


def _seeds(
    hosts: Sequence[InventoryHost], servers: Mapping[str, ServerFacts], primary: InventoryHost
) -> tuple[str, ...]:
    """Return the members that must copy the primary's data before they replicate.

    They have no data, or need transactions whose binary logs are already purged."""
    purged = servers[primary.name].gtid_purged
    return tuple(
        host.name
        for host in hosts
        if host.name in servers
        and host.name != primary.name
        and (not servers[host.name].gtid_executed or not purged <= servers[host.name].gtid_executed)
    )


def _check_engines(name: str, server: ServerFacts) -> None:
    """Refuse the tables that a copy would not bring, so that a failover would lose their rows."""
    if server.tables is not None and server.tables.uncopyable:
        raise _refused(
            PrimaryRefusal.NOT_INNODB,
            f"{name} has tables that bootstrap cannot copy: {', '.join(server.tables.uncopyable)}. "
            "The other members would get them without their rows",
            Verbatim("ALTER TABLE ... ENGINE=InnoDB"),
        )


def _divergence(data: Sequence[InventoryHost], servers: Mapping[str, ServerFacts]) -> str:
    """Name two members that each have transactions that the other lacks."""
    owners = [name for name, server in servers.items() if server.gtid_executed]
    for first in owners:
        for second in owners:
            alone = servers[first].gtid_executed - servers[second].gtid_executed
            other = servers[second].gtid_executed - servers[first].gtid_executed
            if alone and other:
                return (
                    f"{first} has {alone.count()} transactions that {second} lacks, "
                    f"and {second} has {other.count()} that {first} lacks"
                )
    holder = max(servers, key=lambda name: servers[name].gtid_executed.count())
    return f"{holder} has transactions that no data member has. Only {' or '.join(h.name for h in data)} can be primary"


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
        raise _refused(
            GroupRefusal.SEVERAL_GROUPS,
            what,
            Advice("run ", Verbatim("STOP GROUP_REPLICATION"), " on those that do not belong here"),
        )
    view = next(iter(inside.values()))
    names = {server.server_uuid: name for name, server in servers.items()}
    for member in view.members:
        name = names.get(member.server_uuid, "")
        if not name:
            what = f"{member.address} is in the group, but not in the inventory"
            raise _refused(
                GroupRefusal.UNKNOWN_MEMBER,
                what,
                Advice("add it, or run ", Verbatim("STOP GROUP_REPLICATION"), " there"),
            )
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
    """Return the inventory's settings. Fill missing ones from the running MySQL group, except SERVES_OLD_ROWS."""
    own: dict[str, str | int] = {"group_name": group.name}
    for name in CHANGEABLE:
        if (live := group.settings[group.primary].get(name)) and live != SERVES_OLD_ROWS.get(name):
            default = getattr(cluster.settings, f"group_{name}")
            own[f"group_{name}"] = live == "ON" if isinstance(default, bool) else type(default)(live)
    return cluster.applied_to(msgspec.structs.replace(cluster.settings, **own))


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
            raise _refused(
                GroupRefusal.DIVERGED,
                what,
                Advice("save them and empty that server (", Verbatim("RESET BINARY LOGS AND GTIDS"), ")"),
            )


def _not_online(message: str) -> RefusedError:
    return _refused(
        GroupRefusal.NOT_ONLINE,
        message,
        Advice("wait until it is ONLINE, or run ", Verbatim("STOP GROUP_REPLICATION"), " there"),
    )


def _refused(reason: PrimaryRefusal | GroupRefusal, message: str, hint: str) -> RefusedError:
    return RefusedError(message, reason=reason.value, hint=hint)
