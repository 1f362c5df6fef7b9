"""The rules for the settings, and for the steps of a change of the Raft timers."""

from __future__ import annotations

import ipaddress
import math
import re
from collections.abc import Collection

from msgspec.structs import replace

from raftctl.cluster.commands import Rejection
from raftctl.cluster.state import Engine, Timers
from raftctl.migrations.log.version5 import commands as c
from raftctl.migrations.log.version5.state import TIMERS_VERSION, ZONE_DURABILITY, ClusterState, Settings


def times_of(settings: Settings) -> tuple[float, float]:
    return (settings.election_timeout, settings.heartbeat_interval)


def with_times(settings: Settings, election_timeout: float, heartbeat_interval: float) -> Settings:
    return replace(settings, election_timeout=election_timeout, heartbeat_interval=heartbeat_interval)


def timers_of(state: ClusterState) -> Timers:
    election, heartbeat = times_of(state.settings)
    return state.timers or Timers(
        serial=0, election_timeout=election, heartbeat_interval=heartbeat, pace=election, lease_timeout=election
    )


def asked_for(state: ClusterState) -> Settings:
    return with_times(state.settings, *timers_of(state).wanted)


def version_for(state: ClusterState, wanted: Settings) -> int:
    return max(wanted.needs_version, 0 if times_of(wanted) == timers_of(state).wanted else TIMERS_VERSION)


def is_settled(state: ClusterState) -> bool:
    timers = timers_of(state)
    return times_of(state.settings) == timers.wanted and timers.pace == timers.election_timeout


def with_settings(state: ClusterState, wanted: Settings) -> ClusterState:
    now, (election, heartbeat) = (timers_of(state), times_of(wanted))
    if (election, heartbeat) == now.wanted:
        return replace(state, settings=with_times(wanted, *times_of(state.settings)))
    timers = Timers(
        serial=now.serial + 1,
        election_timeout=election,
        heartbeat_interval=heartbeat,
        pace=min(now.pace, election),
        lease_timeout=max(now.lease_timeout, election),
    )
    times = (max(state.settings.election_timeout, election), min(state.settings.heartbeat_interval, heartbeat))
    return replace(state, settings=with_times(wanted, *times), timers=timers)


def advance(state: ClusterState, command: c.AdvanceTimers) -> ClusterState | Rejection:
    if state.timers is None or command.serial != state.timers.serial:
        return Rejection.STALE
    timers = replace(state.timers, serial=command.serial + 1, pace=state.timers.election_timeout)
    if is_settled(state):
        timers = replace(timers, lease_timeout=timers.election_timeout)
    return replace(state, settings=asked_for(state), timers=timers)


def are_valid(settings: Settings, data_members: Collection[str], engine: Engine) -> bool:
    if settings.durability_policy not in ("strict", "available") or settings.when_slow not in ("warn", "switchover"):
        return False
    if settings.acknowledge_from not in (("disk", "memory") if engine is Engine.SEMI_SYNC else ("disk",)):
        return False
    if not _is_valid_durability(settings.durability, len(data_members), engine):
        return False
    if not _is_valid_vip(settings.vip_address, settings.vip_interface):
        return False
    if not re.fullmatch(r"[^\x00-\x1f\x7f]{0,255}", settings.failover_prefer_zone):
        return False
    times = (settings.failover_cooldown, settings.heartbeat_interval, settings.election_timeout)
    if not all(map(math.isfinite, times)) or settings.failover_cooldown < 0:
        return False
    if not (0 <= settings.switchover_grace <= 600 and 0 <= settings.max_outage < math.inf):
        return False
    return (
        0 <= settings.rebuild_max_bandwidth <= 1 << 20 and 0 < settings.heartbeat_interval < settings.election_timeout
    )


def _is_valid_durability(word: str, data_members: int, engine: Engine) -> bool:
    if word == ZONE_DURABILITY:
        return engine is Engine.SEMI_SYNC
    is_number = word.isascii() and word.isdigit() and len(word) < 10
    return word in ("majority", "all", "async") or (is_number and 0 < int(word) < data_members)


def _is_valid_vip(text: str, interface: str) -> bool:
    if not text:
        return not interface
    try:
        address = ipaddress.ip_interface(text if "%" not in text else "")
    except ValueError:
        return False
    ip, network = address.ip, address.network
    is_mapped = getattr(ip, "ipv4_mapped", None) is not None
    if ip.is_loopback or ip.is_multicast or ip.is_unspecified or ip.is_link_local or ip.is_reserved or is_mapped:
        return False
    ends = (network.network_address, network.broadcast_address) if ip.version == 4 else (network.network_address,)
    if not network.prefixlen or (network.num_addresses > 2 and ip in ends) or str(address) != text:
        return False
    return not interface or re.fullmatch(r"[A-Za-z0-9_][A-Za-z0-9_.@+-]{0,14}", interface) is not None
