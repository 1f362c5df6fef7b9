"""What has been found out about an outside source. Each controller keeps it in a file.

The log could hold it only with a new cluster version, which would end the way back to release 1.3.0."""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from raftctl.cluster.state import SourceLogin


class Stamp(msgspec.Struct, frozen=True):
    """One transaction, and the time of its first commit. Replication keeps that time, so it tells two transactions
    with the same GTID apart. It is only a label: no clock needs to be right."""

    gtid: str
    microseconds: int


class SourceHistory(msgspec.Struct, frozen=True):
    """`changed`: why the source is never followed again, or "". `copied`: the last transaction that came in a copy.

    A field is set once and never cleared. So members agree by merging each other's reports, in any order."""

    changed: str = ""
    copied: Stamp | None = None

    def merged(self, other: SourceHistory) -> SourceHistory:
        return SourceHistory(self.changed or other.changed, self.copied or other.copied)


class Compared(msgspec.Struct, frozen=True):
    """The sum of all comparisons with a source. `serial` counts them, so the highest one is the latest.

    `differing`: the tables that have differed, and have not been found equal since. `unproven`: those that no
    comparison has finished; None before the first one."""

    serial: int = 0
    differing: tuple[str, ...] = ()
    unproven: tuple[str, ...] | None = None

    def after(self, tables: Collection[str], equal: Collection[str], differing: Collection[str]) -> Compared:
        """Add a comparison. `tables`: all that the followed databases have now, on either side."""
        not_equal = set(tables) - set(equal)
        still_differing = (not_equal & set(self.differing)) | set(differing)
        unproven = not_equal if self.unproven is None else not_equal & set(self.unproven)
        return Compared(self.serial + 1, tuple(sorted(still_differing)), tuple(sorted(unproven - still_differing)))


class SourceRecord(msgspec.Struct, frozen=True):
    """What one member keeps about a source, for the administrator. `password` is "" if this member lacks it."""

    login: SourceLogin
    password: str
    compared: Compared
    changed: str

    def __repr__(self) -> str:
        return f"<SourceRecord of {self.login.host}>"
