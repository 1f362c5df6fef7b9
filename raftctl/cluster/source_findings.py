"""What has been found out about an outside source (rule R22). `rules/sources.py` has the log's rules for it."""

from __future__ import annotations

from collections.abc import Collection
from itertools import accumulate
from typing import Final

import msgspec

NAMES_BYTES_MAX: Final = 32 << 10  # of one source's tables in `Compared`: about 1,000 names
CHANGED_LENGTH_MAX: Final = 500  # the text may quote a GTID set, or the source's own error
_GTID_LENGTH_MAX: Final = 100  # a UUID, a tag and a number
_BYTES_PER_NAME: Final = 3  # that the encoding adds


class Stamp(msgspec.Struct, frozen=True):
    """One transaction, and the time of its first commit. Replication keeps that time, so it tells two transactions
    with the same GTID apart. It is only a label: no clock needs to be right."""

    gtid: str
    microseconds: int


class Compared(msgspec.Struct, frozen=True):
    """The sum of all comparisons with a source. `serial` counts them, so the highest one is the latest.

    `differing`: the tables that have differed, and have not been found equal since.
    `more_differ`: so have others, whose names did not fit.
    `unproven`: the tables that no comparison has finished. None means that any table may be among them: before the
    first comparison, and if their names did not fit."""

    serial: int = 0
    differing: tuple[str, ...] = ()
    unproven: tuple[str, ...] | None = None
    more_differ: bool = False

    def after(self, tables: Collection[str], equal: Collection[str], differing: Collection[str]) -> Compared:
        """Add a comparison. `tables`: all that the followed databases have now, on either side."""
        not_equal = set(tables) - set(equal)
        still_differing = (not_equal & set(self.differing)) | set(differing)
        unproven = not_equal if self.unproven is None else not_equal & set(self.unproven)
        return Compared(
            self.serial + 1,
            tuple(sorted(still_differing)),
            tuple(sorted(unproven - still_differing)),
            more_differ=self.more_differ and bool(not_equal - still_differing),
        )

    def bounded(self) -> Compared:
        """Leave out the names beyond NAMES_BYTES_MAX. No table then counts as equal that did not before."""
        names = (*self.differing, *(self.unproven or ()))
        sizes = accumulate(len(name.encode()) + _BYTES_PER_NAME for name in names)
        fitting = sum(size <= NAMES_BYTES_MAX for size in sizes)
        if fitting == len(names):
            return self
        more_differ = self.more_differ or fitting < len(self.differing)
        return Compared(self.serial, self.differing[:fitting], None, more_differ)


class SourceFindings(msgspec.Struct, frozen=True):
    """`changed`: why the source is never followed again, or "". `copied`: the last transaction that came in a copy.

    These two are set once, and `compared` only gives way to a later one. So a finding may arrive twice, or late."""

    changed: str = ""
    copied: Stamp | None = None
    compared: Compared = Compared()

    def merged(self, other: SourceFindings) -> SourceFindings:
        compared = other.compared if other.compared.serial > self.compared.serial else self.compared
        return SourceFindings(self.changed or other.changed, self.copied or other.copied, compared)

    def includes(self, other: SourceFindings) -> bool:
        return self.merged(other) == self

    def bounded(self) -> SourceFindings:
        """Return what the cluster state keeps of these findings."""
        copied = self.copied if self.copied and len(self.copied.gtid) <= _GTID_LENGTH_MAX else None
        return SourceFindings(self.changed[:CHANGED_LENGTH_MAX], copied, self.compared.bounded())
