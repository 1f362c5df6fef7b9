"""Zones: groups of members that may be lost together, such as those of one data centre.

MySQL counts acknowledgements and knows no zones. So with `durability: zone`, the replicas in the primary's zone are
*passive*: they stay in the sync set and may be promoted, but do not acknowledge (rule R20)."""

from __future__ import annotations

import itertools
import re
import unicodedata
from collections.abc import Collection, Iterable
from typing import Final

from raftctl.cluster.state import ZONE_DURABILITY, ClusterState, Engine, Member, MemberRole

ONE_SPELLING: Final = "give one place one spelling, and different places clearly different names"
LAYOUTS: Final = (
    "use three zones: a data member in each (1+1+1), or data members in two and a witness in the third "
    "(1+1+witness, 2+2+witness)"
)


def by_zone(members: Iterable[Member]) -> dict[str, tuple[str, ...]]:
    """Return the names in each zone, sorted. A member without a zone is in none."""
    found: dict[str, tuple[str, ...]] = {}
    for zone, name in sorted((member.zone, member.name) for member in members if member.zone):
        found[zone] = (*found.get(zone, ()), name)
    return found


def is_in_preferred_zone(state: ClusterState, name: str) -> bool:
    zone = state.settings.failover_prefer_zone
    return bool(zone) and name in state.members and state.members[name].zone == zone


def zones_of(state: ClusterState, names: Iterable[str]) -> set[str]:
    return {state.members[name].zone for name in names}


def is_zoned(state: ClusterState) -> bool:
    """Whether commits should wait for another zone. After `force-members`, there may be none with data members."""
    return state.settings.durability == ZONE_DURABILITY and len(zones_of(state, state.lasting_data_members)) > 1


def is_too_near(state: ClusterState, member: str, primary: str) -> bool:
    """Whether `durability: zone` asks for more than this replica's acknowledgement. `primary` may be ""."""
    return primary not in (member, "") and is_zoned(state) and state.members[member].zone == state.members[primary].zone


def passive_under(state: ClusterState, primary: str, members: Collection[str]) -> tuple[str, ...]:
    """Return those of `members` that do not acknowledge the writes of a new `primary`.

    If none of them is in another zone, the policy `available` goes on in this one."""
    if state.settings.durability_policy == "available" and len(zones_of(state, (primary, *members))) == 1:
        return ()
    return tuple(sorted(m for m in members if is_too_near(state, m, primary)))


def commits_leave_zone(state: ClusterState) -> bool:
    """Whether the log proves that each commit waits for a replica outside the primary's zone."""
    home = state.members[state.last_primary].zone
    witness = (state.stand_in.witness,) if state.stand_in else ()
    return sum(state.members[m].zone == home for m in (*state.acknowledgers, *witness)) < state.required_acks


def rank(state: ClusterState, name: str) -> tuple[bool, int, bool]:
    """Sort key for members that could take over equally well: `failover.prefer_zone`, priority, the primary's zone."""
    member, preferred, last = state.members[name], state.settings.failover_prefer_zone, state.last_primary
    home = state.members[last].zone if last in state.members else ""
    return bool(preferred) and member.zone != preferred, -member.priority, bool(home) and member.zone != home


# --- one zone under two names -------------------------------------------------------------------------


def why_ambiguous(zones: Iterable[str], others: Iterable[str]) -> str:
    """Say so if one of `zones` differs from one of `others` only in case, separators or leading zeros.

    Such names probably mean one place, and raftctl would count copies there as independent."""
    pairs = itertools.product(sorted(set(zones)), sorted(set(others)))
    alike = next(((one, other) for one, other in pairs if one != other and _words(one) == _words(other)), None)
    return "the zones {!r} and {!r} may be one place, but would count as two".format(*alike) if alike else ""


def _words(zone: str) -> list[str]:
    """`DC-01` and `dc1` both give `dc` and `1`."""
    plain = unicodedata.normalize("NFKC", zone).casefold()
    return [word.lstrip("0") for word in re.findall(r"[0-9]+|[^0-9\s._-]+", plain)]


# --- layouts that cannot give `durability: zone` ------------------------------------------------------


def why_unsuitable(members: Collection[Member], engine: Engine) -> tuple[str, str] | None:
    """Return why these members cannot give `durability: zone`, and what to do. None if they can."""
    if not engine.traits.counts_acks:
        why = "a MySQL group commits with any majority, so raftctl cannot choose who acknowledges"
        return why, "keep `majority`: it gives the same if each zone has less than half of the data members (1+1+1)"
    why = why_no_second_copy(members) or why_no_majority(members)
    return (why, LAYOUTS) if why else None


def why_no_second_copy(members: Collection[Member]) -> str:
    if unplaced := sorted(member.name for member in members if member.vote and not member.zone):
        return f"no zone is set for {', '.join(unplaced)}"
    with_data = by_zone(member for member in members if member.role is MemberRole.DATA)
    return f"all data members are in zone {', '.join(with_data)}" if len(with_data) < 2 else ""


def why_no_majority(members: Collection[Member]) -> str:
    voters = [member for member in members if member.vote]
    for zone, names in by_zone(voters).items():
        if 2 * len(names) >= len(voters):
            return f"zone {zone} has {len(names)} of {len(voters)} votes, so the others are no majority without it"
    return ""
