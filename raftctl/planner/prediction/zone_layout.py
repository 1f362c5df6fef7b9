"""Which zones a layout can lose, and which settings would help.

`doctor` needs this before there is a cluster. So this module imagines one in which all is well, and asks the planner as
`status` does."""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.settings.durability import wanted_acks
from raftctl.cluster.settings.zones import passive_under, why_unsuitable
from raftctl.cluster.state import ZONE_DURABILITY, ClusterState, MemberRole, Phase
from raftctl.planner.prediction.fault_tolerance import predict_zones
from raftctl.planner.view import ClusterView, Seen
from raftctl.reports.facts import MemberReport, MySQLFacts, MySQLState, ZoneTolerance
from raftctl.reports.group_view import GroupMember, GroupState, GroupView
from raftctl.reports.observation import Channel, MySQLObservation, ReceiverState, SemiSync
from raftctl.reports.witness_log import WitnessLog

_AMPLE_ROOM: Final = WitnessLog(room_bytes=1 << 40)
_REMEDIES: Final[tuple[tuple[str, str | bool], ...]] = (
    ("failover_automatic", True),
    ("durability", ZONE_DURABILITY),
    ("durability", "majority"),
    ("durability_policy", "available"),
)


def judge_layout(layout: ClusterState) -> list[ZoneTolerance]:
    """Say which zones can be lost, wherever the primary is. Faults and changes under way do not count."""
    primaries = {layout.members[name].zone: name for name in reversed(layout.data_members)}
    states = [settled(layout, name) for name in sorted(primaries.values())]
    answers = [predict_zones(state, healthy_view(state)) for state in states]
    return [min(of_zone, key=lambda zone: zone.can_be_lost) for of_zone in zip(*answers, strict=True)]


def helpful_settings(layout: ClusterState) -> Mapping[str, str | bool]:
    """Return the fewest changes of the settings after which each zone can be lost. Empty if none suffice.

    The policy `available` comes with `durability: zone` if it can. Alone, it counts copies and ignores their zones."""
    remedies = [(name, value) for name, value in _REMEDIES if getattr(layout.settings, name) != value]
    if why_unsuitable(layout.members.values(), layout.engine):
        remedies = [(name, value) for name, value in remedies if value != ZONE_DURABILITY]
    tries = [dict(some) for size in range(len(remedies)) for some in itertools.combinations(remedies, size + 1)]
    for changes in sorted(
        tries, key=lambda change: "durability_policy" in change and ZONE_DURABILITY not in change.values()
    ):
        changed = replace(layout, settings=replace(layout.settings, **changes))
        if all(zone.can_be_lost for zone in judge_layout(changed)):
            return changes
    return {}


def settled(layout: ClusterState, primary: str) -> ClusterState:
    """Return the state that these members and settings reach under `primary`."""
    data = layout.data_members
    state = ClusterState(
        engine=layout.engine,
        members=layout.members,
        settings=layout.settings,
        cluster_version=layout.cluster_version,
        xcom_addresses=layout.xcom_addresses,
        phase=Phase.STEADY,
        epoch=1,
        primary=primary,
        sync_set=data,
    )
    passive = passive_under(state, primary, data)
    acks = wanted_acks(state, set(data) - set(passive))
    source_acks = acks if state.engine.traits.counts_acks else 0
    return replace(state, passive=passive, required_acks=acks, source_acks=source_acks)


def healthy_view(state: ClusterState) -> ClusterView:
    """Return what the leader would see if every member did what `state` says."""
    members = {
        name: Seen(
            report=MemberReport(
                name,
                1,
                state.version,
                state.epoch,
                mysql=_mysqld(state, name),
                witness_log=_AMPLE_ROOM if member.role is MemberRole.WITNESS else None,
            ),
            age=0.0,
            receiving_age=0.0,
        )
        for name, member in state.members.items()
    }
    return ClusterView(members, listening_seconds=float("inf"), version_seconds=float("inf"))


def _mysqld(state: ClusterState, name: str) -> MySQLFacts | None:
    if state.members[name].mysql is None:
        return None
    is_primary, group, channel = name == state.primary, None, None
    if name in state.sync_set and not state.engine.traits.uses_channel:
        members = tuple(GroupMember(m, "", GroupState.ONLINE, m == state.primary) for m in state.sync_set)
        group = GroupView(name, "1:1", members, was_whole=True)
    elif not is_primary:
        host, _, port = (state.members[state.primary].mysql or "").rpartition(":")
        channel = Channel(host.strip("[]"), int(port), state.primary, ReceiverState.ON, applier_running=True)
    waits, acks = is_primary and state.source_acks > 0, name in state.acknowledgers and state.source_acks > 0
    seen = MySQLObservation(
        server_uuid=name,
        server_id=0,
        version="",
        read_only=not is_primary,
        super_read_only=not is_primary,
        offline_mode=False,
        gtid_owned=GTIDSet(),
        gtid_executed=GTIDSet(),
        gtid_purged=GTIDSet(),
        gtid_received=GTIDSet(),
        channel=channel,
        semi_sync=SemiSync(waits, waits, state.source_acks, 0, len(state.acknowledgers) if waits else 0, acks, acks),
        group=group,
    )
    return MySQLFacts(MySQLState.PRIMARY if is_primary else MySQLState.REPLICA, seen)
