"""A replica's SOURCE_HOST is its source's proven IP address, while the log and the reports have the host name.

mysqld would look a name up at each reconnection, and STOP REPLICA cannot interrupt that."""

from __future__ import annotations

from msgspec.structs import replace

from raftctl.controller.mysqld.context import MysqldContext
from raftctl.errors import MySQLError
from raftctl.host_port import split_address
from raftctl.planner.local.circumstances import ProbeResult
from raftctl.raftnode.addresses import HostAddress


def with_source_name(context: MysqldContext, probe: ProbeResult) -> ProbeResult:
    if (seen := probe.observation) is None or (channel := seen.channel) is None:
        return probe
    wanted = context.log.state.source_of(context.me)  # first, because it may have got a lost member's address
    members = sorted(context.members().values(), key=lambda member: member.name != wanted)
    addresses = [member.mysql for member in members if member.mysql]
    if channel.source in addresses:
        return probe
    places = [(context.addresses.of(host), port) for host, port in map(split_address, addresses)]
    present = [(found.host, found.of_mysqld, port) for found, port in places]
    former = [(found.host, found.former, port) for found, port in places]
    for name, ip, port in (*present, *former):
        if (ip, port) == (channel.source_host, channel.source_port):
            named = replace(channel, source_host=name, source_ip=ip)
            return replace(probe, observation=replace(seen, channel=named))
    return probe


def host_for_clone(donor: HostAddress) -> str:
    """CLONE takes no IPv6 address, so it gets the name. Raises MySQLError while that may lead to a copy (rule R24)."""
    if ":" not in donor.of_mysqld or not donor.is_name:
        return donor.of_mysqld
    if donor.proven and donor.answer != (donor.proven,):
        given = ", ".join(donor.answer) or "no address"
        raise MySQLError(f"CLONE needs the name {donor.host}, which has {given}, but the member is at {donor.proven}")
    return donor.host


def must_move(context: MysqldContext, probe: ProbeResult) -> bool:
    """Whether the channel has its source's former address, or a host name although the address is known."""
    channel = probe.observation.channel if probe.observation else None
    return channel is not None and context.locate(channel.source)[0] != (channel.source_ip or channel.source_host)
