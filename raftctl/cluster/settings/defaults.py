"""The defaults of the settings, and which values a person has chosen instead.

Each default stands in `Settings`. A layout that `strict` does not suit has no other default, but must name its policy
(`durability.needs_choice`). `bootstrap/safer_defaults.py` moves a running cluster to a safer default."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.state import ChosenSettings, ClusterState, Settings

USUAL: Final = Settings()
CHOOSABLE: Final = frozenset(Settings.__struct_fields__) - {"mysqld"}  # raftctl has no default for a MySQL variable


def default_heartbeat(election_timeout: float) -> float:
    """A shorter election timeout shortens the interval in proportion."""
    return USUAL.heartbeat_interval * min(1.0, election_timeout / USUAL.election_timeout)


def differing(one: Settings, other: Settings) -> tuple[str, ...]:
    """Return those of CHOOSABLE in which the two differ, sorted."""
    return tuple(name for name in sorted(CHOOSABLE) if getattr(one, name) != getattr(other, name))


def chosen_by_a_move(before: Settings, after: Settings) -> tuple[str, ...]:
    """A move to a region changes settings in a person's name. The policy only follows the layout, also back."""
    return tuple(name for name in differing(before, after) if name != "durability_policy")


def with_chosen(before: ChosenSettings, names: Iterable[str], *, changed: Iterable[str] = ()) -> ChosenSettings:
    """A person has set `names`. If others have `changed`, they no longer have a person's value."""
    kept = set(before.names).difference(changed)
    return replace(before, names=tuple(sorted(kept | CHOOSABLE.intersection(names))))


def assert_invariants(state: ClusterState) -> None:
    assert list(state.chosen.names) == sorted(CHOOSABLE.intersection(state.chosen.names)), "each setting at most once"
