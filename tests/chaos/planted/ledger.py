"""Which rows were planted, which of their losses a person has accepted, and the judgement of a search."""

from __future__ import annotations

import dataclasses
import enum
import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping


class Origin(enum.StrEnum):
    ACKNOWLEDGED = "acknowledged"  # the only rows that every member must have
    UNLOGGED = "unlogged"
    ERRANT = "errant"
    PURGED = "errant, with a purged binary log"
    BACKLOG = "received from a source"
    UNDONE = "undone by a restore"


# What the confirmation of each command gives up of a member's own rows. A kept copy is never among that.
BY_REBUILD = (Origin.UNLOGGED, Origin.PURGED)
BY_REPLACING = (*BY_REBUILD, Origin.ERRANT)  # `restore`, and `member add --force-rebuild`


@dataclasses.dataclass(frozen=True)
class Row:
    """`member`: where it was written past replication. `step`: the one that planted it."""

    origin: Origin
    engine: str = "InnoDB"
    member: str = ""
    step: int = 0


@dataclasses.dataclass(frozen=True)
class Finding:
    """`step`: the one after which it was noticed."""

    promise: str
    text: str
    step: str = ""


class Ledger:
    def __init__(self) -> None:
        self._numbers = itertools.count(1)
        self.rows: dict[str, Row] = {}  # a writer adds to it, so iterate over a copy
        self.step = 0
        self._accepted: list[tuple[str, frozenset[str]]] = []

    def new_marker(self) -> str:
        """Return a value for a row or a password that no outlet may show."""
        return f"mArK{next(self._numbers):08d}"

    def plant(self, markers: Iterable[str], origin: Origin, engine: str = "InnoDB", member: str = "") -> None:
        self.rows.update(dict.fromkeys(markers, Row(origin, engine, member, self.step)))

    def change(self, markers: Iterable[str], origin: Origin) -> None:
        self.rows.update({marker: dataclasses.replace(self.rows[marker], origin=origin) for marker in markers})

    def forget(self, markers: Iterable[str]) -> None:
        for marker in markers:
            self.rows.pop(marker, None)

    def of(self, *origins: Origin) -> dict[str, Row]:
        return {marker: row for marker, row in self.rows.copy().items() if row.origin in origins}

    def accept(self, member: str, held: Collection[str], origins: Collection[Origin]) -> None:
        """A person confirms a command that replaces the tables of `member`, which have the rows `held`."""
        self._accepted.append((member, frozenset(self.of(*origins)).intersection(held)))

    def close_acceptances(self, tables: Mapping[str, Collection[str]]) -> None:
        """Forget the accepted rows that are gone. A refused command has left its rows, so they count as before."""
        for member, markers in self._accepted:
            self.forget(markers.difference(tables.get(member, ())))
        self._accepted.clear()


def judge(
    rows: Mapping[str, Row], found: Collection[str], tables: Mapping[str, Collection[str]], primary: str | None
) -> list[tuple[Finding, frozenset[str]]]:
    """Return the broken promises, each with its rows.

    `found`: the rows that exist anywhere. `tables`: those of each member that has applied all of `rows`."""
    groups: dict[tuple[str, str, Row], set[str]] = defaultdict(set)
    for marker, row in rows.items():
        lacking = [name for name, held in tables.items() if row.origin is Origin.ACKNOWLEDGED and marker not in held]
        kind = dataclasses.replace(row, step=0) if row.origin is Origin.ACKNOWLEDGED else row
        if marker not in found:
            groups["rows-exist", "on no host and not in the repository", kind].add(marker)
        elif primary in lacking:
            groups["rows-served", f"not on the primary {primary}", kind].add(marker)
        elif lacking:
            groups["rows-replicated", f"not on {', '.join(lacking)}", kind].add(marker)
    return [
        (Finding(promise, f"{_described(markers, row)} are {where}"), frozenset(markers))
        for (promise, where, row), markers in groups.items()
    ]


def _described(markers: Collection[str], row: Row) -> str:
    facts = (row.origin, row.member and f"on {row.member}", row.step and f"step {row.step}", f"first {min(markers)}")
    return f"{len(markers)} {row.engine} rows ({', '.join(filter(None, facts))})"
