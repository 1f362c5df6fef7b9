"""Hand the cluster over to a region whose members do not vote: who changes, and which settings.

`force-members` makes the swap in one entry of the log (rule R10). `switchover --region` makes it member by member."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable
from typing import Final

import msgspec
from msgspec.structs import replace

from raftctl.cluster.apply import swapped
from raftctl.cluster.settings.durability import are_valid_settings, needs_choice, why_not_preferable
from raftctl.cluster.settings.timers import asked_for
from raftctl.cluster.settings.zones import by_zone, why_unsuitable
from raftctl.cluster.state import CLUSTER_VERSION, ZONE_DURABILITY, ClusterState, Member, MemberRole, Settings
from raftctl.errors import UsageError

GROUP_MEMBERS_MAX: Final = 9  # MySQL's limit


class Swap(msgspec.Struct, frozen=True, kw_only=True):
    """`promoted`, `demoted`: the members that get or lose their vote, as they are afterwards.

    `settings`: None if they stay. `changes`: a line for each setting that changes. `notes`: what is left to do."""

    promoted: tuple[Member, ...] = ()
    demoted: tuple[Member, ...] = ()
    settings: Settings | None = None
    changes: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()

    @property
    def plan(self) -> list[str]:
        return [*self.changes, *map(describe, (*self.promoted, *self.demoted))]


def describe(member: Member) -> str:
    if member.role is MemberRole.WITNESS:
        return f"the witness {member.name} {'gets a' if member.vote else 'loses its'} vote"
    return f"{member.name} becomes {'a data member with' if member.vote else 'an async member without'} a vote"


def members_in(members: Iterable[Member], zones: Collection[str]) -> list[str]:
    """Return the names in these zones. Raises UsageError for an unknown zone."""
    known = by_zone(members)
    for zone in zones:
        if zone not in known:
            hint = f"the zones are {', '.join(known)}" if known else "no member has a zone"
            raise UsageError(f"no member is in the zone {zone!r}", hint=hint)
    return sorted({name for zone in zones for name in known[zone]})


def plan_swap(state: ClusterState, *, promoted: Collection[str], demoted: Collection[str]) -> Swap:
    gain = tuple(swapped(state.members[name], vote=True) for name in sorted(promoted))
    lose = tuple(swapped(state.members[name], vote=False) for name in sorted(demoted))
    after = (state.members | {member.name: member for member in (*gain, *lose)}).values()
    settings, changes = asked_for(state), []
    for key, value, why in _unmet_settings(state, after):
        field = key.replace(".", "_")
        changes.append(f"{key} changes from {getattr(settings, field)} to {value or 'none'}: {why}")
        settings = replace(settings, **{field: value})
    return Swap(
        promoted=gain,
        demoted=lose,
        settings=settings if changes else None,
        changes=tuple(changes),
        notes=tuple(_notes(_with_layout(state, after, settings))),
    )


def _data(members: Iterable[Member]) -> list[str]:
    return sorted(member.name for member in members if member.role is MemberRole.DATA)


def _unmet_settings(state: ClusterState, after: Collection[Member]) -> Iterable[tuple[str, str, str]]:
    """Yield each setting that does not suit the members `after` the swap: its key, its new value, and why."""
    settings, data = state.settings, _data(after)
    why = ""
    if settings.durability == ZONE_DURABILITY and (unsuitable := why_unsuitable(after, state.engine)):
        why = unsuitable[0]
    elif not are_valid_settings(settings, data, state.engine):
        why = "too few replicas are left"
    if why:
        yield "durability", "majority", why
        settings = replace(settings, durability="majority")
    yield from _policy(state, _with_layout(state, after, settings))
    if unpreferable := why_not_preferable(settings.failover_prefer_zone, after):
        yield "failover.prefer_zone", "", unpreferable[0]
    if settings.vip_interface:
        # A named interface would get a route to the old region's subnet, and the primary would never reach it again.
        yield "vip.interface", "", "only a host in the subnet of the VIP may take it"


def _with_layout(state: ClusterState, members: Iterable[Member], settings: Settings) -> ClusterState:
    named = {member.name: member for member in members}
    return replace(state, members=named, settings=settings, joining=(), retiring=(), leaving="")


def _can_spare_one(state: ClusterState) -> bool:
    """Whether `strict` lets writes go on without any one data member."""
    has_witnesses = state.cluster_version >= CLUSTER_VERSION
    return len(state.data_members) > 1 and not needs_choice(state, counts_witnesses=has_witnesses)


def _policy(before: ClusterState, after: ClusterState) -> Iterable[tuple[str, str, str]]:
    """The policy follows the layout, but `available` stays if a person has chosen it."""
    # Until the version has risen, the log cannot tell a person's choice from that of an earlier move.
    is_chosen = "durability_policy" in before.chosen.names or before.cluster_version < CLUSTER_VERSION
    if before.settings.durability_policy == "strict":
        shrinks = len(after.data_members) < min(3, len(before.data_members))
        if (shrinks or _can_spare_one(before)) and not _can_spare_one(after):
            yield "durability_policy", "available", "no replica is to spare, so writes go on without one"
    elif _can_spare_one(after) and not is_chosen:
        yield "durability_policy", "strict", "these members can keep every copy while one of them is away"


def _notes(after: ClusterState) -> Iterable[str]:
    settings = after.settings
    if settings.vip_address:
        command = "`raftctl config set vip.address=ADDRESS`"
        yield f"the VIP {settings.vip_address} works only in its subnet. If this region has another, run {command}"
    if sum(member.vote for member in after.members.values()) < 3:
        yield "with fewer than three votes, no failover can replace a lost host: add a witness or a data member"
    if settings.durability_policy == "available" and _can_spare_one(after):
        yield "these members are enough for `raftctl config set durability_policy=strict`"


def inventory_notes(listed: Iterable[Member], actual: Iterable[Member]) -> list[str]:
    """Say which roles and votes of the inventory (`listed`) are out of date."""
    known = {member.name: (member.role, member.vote) for member in listed}
    names: dict[str, list[str]] = {}
    for member in actual:
        if known.get(member.name) not in (None, (member.role, member.vote)):
            values = f"raftctl_role: {member.role} and raftctl_vote: {str(member.vote).lower()}"
            names.setdefault(values, []).append(member.name)
    return [f"in the inventory, set {values} for {', '.join(sorted(found))}" for values, found in names.items()]


def move_command(zones: Iterable[str]) -> str:
    return shlex.join(["raftctl", "switchover", *(word for zone in zones for word in ("--region", zone))])
