"""The defaults of the settings, and which values a person has chosen instead.

Each default stands in `Settings`, as it holds for three data members with semi-sync. `default_settings` has all that
depends on the cluster. `bootstrap/safer_defaults.py` moves a running cluster to a safer default."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.state import ZONE_DURABILITY, ChosenSettings, ClusterState, Member, MemberRole, Settings

USUAL: Final = Settings()
CHOOSABLE: Final = frozenset(Settings.__struct_fields__) - {"mysqld"}  # raftctl has no default for a MySQL variable


def default_settings(
    members: Iterable[Member],
    *,
    durability: str = USUAL.durability,
    election_timeout: float = USUAL.election_timeout,
) -> Settings:
    """Return the settings of a new cluster whose inventory names no others than these two."""
    settings = replace(
        USUAL,
        durability=durability,
        election_timeout=election_timeout,
        heartbeat_interval=default_heartbeat(election_timeout),
    )
    data = [member for member in members if member.role is MemberRole.DATA]
    if len({member.zone if durability == ZONE_DURABILITY else member.name for member in data}) == 2:
        settings = replace(settings, durability_policy="available")  # else the loss of either stops all writes
    return settings


def default_heartbeat(election_timeout: float) -> float:
    """A shorter election timeout shortens the interval in proportion."""
    return USUAL.heartbeat_interval * min(1.0, election_timeout / USUAL.election_timeout)


def differing(one: Settings, other: Settings) -> tuple[str, ...]:
    """Return those of CHOOSABLE in which the two differ, sorted."""
    return tuple(name for name in sorted(CHOOSABLE) if getattr(one, name) != getattr(other, name))


def with_chosen(before: ChosenSettings, names: Iterable[str], *, changed: Iterable[str] = ()) -> ChosenSettings:
    """A person has set `names`. If others have `changed`, they no longer have a person's value."""
    kept = set(before.names).difference(changed)
    return replace(before, names=tuple(sorted(kept | CHOOSABLE.intersection(names))))


def assert_invariants(state: ClusterState) -> None:
    assert list(state.chosen.names) == sorted(CHOOSABLE.intersection(state.chosen.names)), "each setting at most once"
