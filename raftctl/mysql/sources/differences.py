"""A way in which a member would give an application other results than the source does."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

_NAMES_SHOWN: Final = 10


class Difference(NamedTuple):
    """`users`: the definitions that it concerns. `is_certain`: their results change; else the applications' may."""

    what: str
    fix: str
    users: tuple[str, ...] = ()
    is_certain: bool = False

    def __str__(self) -> str:
        users = f". That concerns {listed(self.users)}" if self.users else ""
        return f"{self.what}{users}. {self.fix}"


def listed(names: Iterable[object]) -> str:
    """Return the first names. A tuple is a qualified name."""
    ordered = sorted({".".join(name) if isinstance(name, tuple) else str(name) for name in names})
    more = len(ordered) - _NAMES_SHOWN
    return ", ".join(ordered[:_NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")
