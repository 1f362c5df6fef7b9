"""A replica's SOURCE_HOST is its source's proven IP address, while the log and the reports have the host name.

mysqld would look a name up at each reconnection, and STOP REPLICA cannot interrupt that."""

from __future__ import annotations

from msgspec.structs import replace

from raftctl.client.api import split_address
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.planner.local.memory import ProbeResult


def with_source_name(context: MysqldContext, probe: ProbeResult) -> ProbeResult:
    if (seen := probe.observation) is None or (channel := seen.channel) is None:
        return probe
    wanted = context.log.state.source_of(context.me)  # first, because it may have got a lost member's address
    members = sorted(context.members().values(), key=lambda member: member.name != wanted)
    addresses = [member.mysql for member in members if member.mysql]
    if channel.source in addresses:
        return probe
    for address in addresses:
        if context.locate(address) == (channel.source_host, channel.source_port):
            named = replace(channel, source_host=split_address(address)[0], source_ip=channel.source_host)
            return replace(probe, observation=replace(seen, channel=named))
    return probe


def needs_name_service(context: MysqldContext, probe: ProbeResult) -> bool:
    """Whether the channel has a host name, as from an earlier release, although the address is known."""
    channel = probe.observation.channel if probe.observation else None
    return channel is not None and not channel.source_ip and context.locate(channel.source)[0] != channel.source_host
