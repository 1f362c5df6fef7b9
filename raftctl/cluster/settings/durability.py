"""How many replicas must acknowledge each commit (rules R2, R6)."""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterable
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.comparisons import PATTERNS_LENGTH_MAX
from raftctl.cluster.rules.membership import ZONE_LENGTH_MAX
from raftctl.cluster.settings import vip
from raftctl.cluster.settings.zones import by_zone, is_zoned, zones_of
from raftctl.cluster.state import (
    BANDWIDTH_MAX,
    CLUSTER_VERSION,
    DEFAULT_ENGINE,
    GRACE_SECONDS_MAX,
    ZONE_DURABILITY,
    ClusterState,
    Engine,
    Member,
    MemberRole,
    Settings,
)
from raftctl.errors import UsageError

_WORD_LENGTH_MAX: Final = 64  # so that the state stays bounded


def required_acks(settings: Settings, data_members: Collection[str]) -> int:
    """Return the number of acknowledgements that the setting `durability` asks for.

    `majority` is half of the data members, rounded down: together with the primary that is a majority. `all` is every
    replica, `zone` one, `async` none. Raises UsageError for an unknown word or a number above that of the replicas."""
    replicas_max = max(len(data_members) - 1, 0)
    acks = _configured(settings.durability, len(data_members))
    if acks > replicas_max:
        raise UsageError(
            f"durability ({acks}): must be at most {replicas_max}, the number of data members without the primary",
            hint=f"use a number up to {replicas_max}, or majority, all or async",
        )
    return acks


def describe(state: ClusterState) -> str:
    """Say what the settings mean for the application's writes."""
    acks = required_acks(state.settings, state.lasting_data_members)
    if acks == 0:
        return "writes wait for no replica: a failover may lose the latest ones"
    is_strict = state.settings.durability_policy == "strict"
    if state.settings.durability == ZONE_DURABILITY:
        then = "stop" if is_strict else "continue in one zone"
        if stand_ins(state):
            return "each write waits for a replica in another zone; if none is left, for a witness in another zone"
        return f"each write waits for a replica in another zone; if none is left, writes {then}"
    then = "stop" if is_strict else "continue without them"
    replicas = "1 replica" if acks == 1 else f"{acks} replicas"
    witness = "a witness stands in for one that is away; " if stand_ins(state) else ""
    return f"each write waits for {replicas}; {witness}if too few are left, writes {then}"


def describe_storage(settings: Settings) -> str:
    """Say what `acknowledge_from` means for the application's writes."""
    if settings.acknowledge_from == "memory":
        return (
            "replicas acknowledge from memory, and sync their relay logs about once a second; "
            "after a power cut on them, a failover may have to wait for the primary"
        )
    return "replicas acknowledge a write when it is on their disk"


def are_valid_settings(settings: Settings, data_members: Collection[str], engine: Engine = DEFAULT_ENGINE) -> bool:
    """Whether the settings are valid for a cluster with these data members.

    Invalid settings must never enter the cluster state: every leader would fail on them, permanently."""
    if settings.durability_policy not in ("strict", "available") or settings.when_slow not in ("warn", "switchover"):
        return False
    if settings.acknowledge_from not in (("disk", "memory") if engine.traits.counts_acks else ("disk",)):
        return False
    if settings.durability == ZONE_DURABILITY and not engine.traits.counts_acks:
        return False
    if not vip.is_valid(settings.vip_address, settings.vip_interface):
        return False
    if not re.fullmatch(rf"[^\x00-\x1f\x7f]{{0,{ZONE_LENGTH_MAX}}}", settings.failover_prefer_zone):
        return False
    words = (settings.durability, settings.group_name, settings.group_exit_state_action, settings.group_consistency)
    is_long = max(map(len, (*words, settings.checksum_schedule))) > _WORD_LENGTH_MAX
    if is_long or len(settings.checksum_ignore) > PATTERNS_LENGTH_MAX:
        return False
    times = (settings.failover_cooldown, settings.heartbeat_interval, settings.election_timeout)
    if not all(map(math.isfinite, times)) or settings.failover_cooldown < 0:
        return False
    if not 0 <= settings.switchover_grace <= GRACE_SECONDS_MAX:
        return False
    if not (0 <= settings.max_outage < math.inf and 0 <= settings.rebuild_max_bandwidth <= BANDWIDTH_MAX):
        return False
    if not 0 < settings.heartbeat_interval < settings.election_timeout or not 0 <= settings.witness_max_log < 1 << 62:
        return False
    try:
        required_acks(settings, data_members)
    except UsageError:
        return False
    return True


def why_not_preferable(zone: str, members: Iterable[Member]) -> tuple[str, str] | None:
    """Return why `failover.prefer_zone` cannot be `zone`, and what to do. None if it can."""
    known = by_zone(member for member in members if member.role is MemberRole.DATA)
    if not zone or zone in known:
        return None
    hint = f"the data members are in {', '.join(known)}" if known else "give the members their zones first"
    return f"zone {zone} has no data member, so the primary cannot be there", hint


def wanted_acks(state: ClusterState, sync_set: Collection[str]) -> int:
    """Return how many replicas should acknowledge each commit (rule R6).

    `sync_set`: the primary and the replicas that may acknowledge. The result is the configured number, even if writes
    must then wait. Exception: the policy `available` limits the result to the number of these replicas."""
    configured = _configured(state.settings.durability, len(state.lasting_data_members))
    if state.settings.durability_policy == "available":
        return min(configured, max(len(sync_set) - 1, 0))
    return configured


def may_lower_acks(state: ClusterState) -> bool:
    """Whether k may fall to `wanted_acks` when replicas leave. With `zone`, a higher k is left from another setting."""
    has_far = is_zoned(state) and len(zones_of(state, {state.primary, *state.unlocked_acknowledgers} - {""})) > 1
    return state.settings.durability_policy == "available" or has_far


def acknowledges_ahead(state: ClusterState, *, has_flusher: bool) -> bool:
    """Whether replicas of the sync set use semi-sync even while k is lowered to 0.

    MySQL overlooks a replica for up to a second after it connects, so it should connect before commits wait for it.
    Not with an fsync for each event: it might never catch up with a primary that does not wait."""
    settings = state.settings
    is_quick = has_flusher or settings.acknowledge_from == "memory"
    return settings.durability_policy == "available" and is_quick and not state.is_async


def stand_ins(state: ClusterState) -> tuple[str, ...]:
    """Return the witnesses that may stand in for a replica (rule R26). With `available`, commits need none."""
    is_wanted = state.settings.durability_policy == "strict" and state.engine.traits.counts_acks
    if not is_wanted or state.settings.durability == "async" or state.cluster_version < CLUSTER_VERSION:
        return ()
    witnesses = (m for m in state.voting_members if state.members[m].role is MemberRole.WITNESS)
    return tuple(m for m in witnesses if m != state.leaving and m not in state.joining)


def can_do_without_a_replica(state: ClusterState) -> bool:
    """Whether the leader can end the wait of commits for a replica that is away."""
    return state.settings.durability_policy == "available" or bool(stand_ins(state))


def can_commit(state: ClusterState, members: Collection[str]) -> bool:
    """Whether `members` are enough for a primary and the replicas that must acknowledge its commits.

    One witness among them counts as a replica, if it may stand in."""
    data = [m for m in members if state.members[m].role is not MemberRole.WITNESS]
    helpers = [m for m in stand_ins(state) if m in members] if data else []
    if is_zoned(state) and state.settings.durability_policy == "strict":
        return len(zones_of(state, (*data, *helpers))) > 1
    return len(data) + bool(helpers) > wanted_acks(state, data)


def needs_choice(state: ClusterState, *, counts_witnesses: bool = True) -> bool:
    """Whether `strict` would stop all writes for one lost data member, or with `zone` for one lost zone.

    Such a layout has neither a spare replica nor a witness that may stand in, so a person must choose its policy."""
    state = replace(state, settings=replace(state.settings, durability_policy="strict"))
    state = replace(state, cluster_version=CLUSTER_VERSION)
    data = state.lasting_data_members
    members = (*data, *(stand_ins(state) if counts_witnesses else ()))
    place = {m: state.members[m].zone if is_zoned(state) else m for m in members}
    return len(data) > 1 and not all(can_commit(state, [m for m in members if place[m] != place[one]]) for one in data)


def _configured(durability: str, members: int) -> int:
    match durability:
        case "majority":
            return members // 2
        case "all":
            return max(members - 1, 0)
        case "zone":
            return int(members > 1)
        case "async":
            return 0
        case word if word.isascii() and word.isdigit() and len(word) < 10 and int(word) > 0:  # int() rejects long texts
            return int(word)
        case word:
            raise UsageError(
                f"durability ({word}): must be majority, zone, all, async or a number of 1 or more",
                hint="the default is `majority`, which suits most clusters",
            )
