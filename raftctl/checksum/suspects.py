"""Tell a real difference from replication lag, without a lock. No I/O, no clock.

A *suspect* is a row that looked different on the primary and on another member. Both are then read again and again, and
each column is judged by itself:

- It is equal once the member has shown a value that the primary has shown, too.
- It is equal if it has changed on both. Row-based replication overwrites a column with the primary's value, so a busy
  counter needs no lucky moment. That does not hold for JSON, which MySQL may replicate as a patch.
- It differs if one side has kept a value that the other never showed, although both have passed the same GTID set
  in between. The caller sees to that (`Members.watch`).
- Otherwise it is unsettled.

A value might change and change back between two reads. To cause a false alarm, it would have to do so unseen on one
side at every one of many reads at random moments, while the other side shows it at each."""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Hashable, Mapping, Sequence

Version = tuple[str, ...] | None  # a text for each column; None if there is no such row


@dataclasses.dataclass(frozen=True)
class Mismatch:
    """`columns`: the positions of those that differ; none if the row is unsettled.

    `has`, `expected`: the member's values in these columns, and those of the other side."""

    columns: tuple[int, ...]
    has: Version
    expected: Version


class _Suspect:
    """The values that both sides have shown, for each column that is not yet known to be equal."""

    def __init__(self, overwritten: Sequence[bool]) -> None:
        self._overwritten = overwritten
        self._last: tuple[Version, Version] = (None, None)
        self._open: dict[int, tuple[set[str | None], set[str | None]]] = {}

    def is_cleared_by(self, expected: Version, has: Version) -> bool:
        if has == expected:
            return True
        self._last = (expected, has)
        before = self._open or {at: (set(), set()) for at in range(len(self._overwritten))}
        self._open = {}
        for at, (theirs, ours) in before.items():
            theirs.add(expected[at] if expected else None)
            ours.add(has[at] if has else None)
            both_changed = all(len(seen) - (None in seen) > 1 for seen in (theirs, ours))
            if theirs.isdisjoint(ours) and not (both_changed and self._overwritten[at]):
                self._open[at] = (theirs, ours)
        return not self._open

    def mismatch(self) -> Mismatch:
        columns = tuple(at for at, sides in self._open.items() if min(map(len, sides)) == 1)
        expected, has = (tuple(version[at] for at in columns) if version else None for version in self._last)
        return Mismatch(columns, has, expected)


class Suspects[Item: Hashable]:
    """The suspects of all members. `overwritten` says for each column whether a change replaces its whole value."""

    def __init__(self, primary: str, overwritten: Sequence[bool]) -> None:
        self._primary = primary
        self._overwritten = overwritten
        self._open: dict[tuple[str, Item], _Suspect] = {}

    @property
    def items(self) -> set[Item]:
        return {item for _, item in self._open}

    @property
    def has_unsettled(self) -> bool:
        return not all(suspect.mismatch().columns for suspect in self._open.values())

    def __len__(self) -> int:
        return len(self._open)

    def add(self, seen: Mapping[str, Mapping[Item, Version]]) -> set[Item]:
        """Suspect all in which a member differs from the primary, and return it."""
        expected = seen[self._primary]
        new = {
            (member, item): _Suspect(self._overwritten)
            for member, has in seen.items()
            for item in {**expected, **has}
            if has.get(item) != expected.get(item)
        }
        self._open |= new
        return {item for _, item in new}

    def observe(self, seen: Mapping[str, Mapping[Item, Version]]) -> None:
        """Take a new reading of all `items`, and forget those that it shows to be equal."""
        self._open = {
            (member, item): suspect
            for (member, item), suspect in self._open.items()
            if not suspect.is_cleared_by(seen[self._primary].get(item), seen[member].get(item))
        }

    def close(self, members: Collection[str]) -> dict[tuple[str, Item], Mismatch]:
        """Judge and forget the rest. If all other `members`, at least two, agree on a row, it is the primary's."""
        mismatches = {which: suspect.mismatch() for which, suspect in self._open.items()}
        others = [name for name in members if name != self._primary]
        found = {}
        for (member, item), one in mismatches.items():
            if one.columns and len(others) > 1 and all(mismatches.get((other, item)) == one for other in others):
                found[self._primary, item] = Mismatch(one.columns, one.expected, one.has)
            else:
                found[member, item] = one
        self._open = {}
        return found
