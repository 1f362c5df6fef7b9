"""What the comparisons of the members' rows have found, and which tables are due (rule R27).

Only names are here: keys and values never leave the data hosts. `rules/comparisons.py` has the log's rules."""

from __future__ import annotations

import enum
from collections.abc import Iterable
from fnmatch import fnmatchcase
from typing import Final

import msgspec

ALL_TABLES: Final = "*"  # stands for all tables, or for those whose names did not fit. No table is shown like this
NAMES_MAX: Final = 100  # of one member's differing tables, and of the due ones
GAPS_MAX: Final = 20
_NAMES_SHOWN: Final = 5
PATTERNS_LENGTH_MAX: Final = 2000  # of `checksum.ignore`


class Occasion(enum.StrEnum):
    """Why a table is compared out of turn."""

    REWRITTEN = "rewritten"  # a member has applied a statement that may have rewritten it
    VERIFICATION = "verification"  # a verification of the backups needs it
    OUTDATED = "outdated"  # it has differed, and since then a member was rebuilt or promoted
    MOVED = "moved"  # it has differed and is gone, or it has appeared at the same time


class Unlike(enum.StrEnum):
    """How a replica's table differs from the primary's."""

    VALUES = "values"  # it may have as many rows
    COUNT = "count"  # it only lacks rows, or only has too many, or lacks the table
    DEFINITION = "definition"  # it is defined differently, or only the replica has it


class Drift(enum.StrEnum):
    """What is known of a difference. The primary's rows are the reference, because applications have seen them."""

    OUTVOTED = "outvoted"  # another replica agrees with the primary
    REWRITTEN = "rewritten"  # it came with a statement that rewrote the table
    UNLOGGED = "unlogged"  # no replica agrees with the primary, but the backups show that this one has changed
    UNSURE = "unsure"  # no replica agrees with the primary
    PENDING = "pending"  # the table's comparison goes on
    OUTNUMBERED = "outnumbered"  # a replica agrees with the primary by now, perhaps only because it is a copy of it
    RECURS = "recurs"  # it is back after a rebuild
    SERVED = "served"  # it has the rows of an earlier primary, and the present one was promoted with others
    DEFINED = "defined"  # by hand, as in a rolling schema change


CERTAIN: Final = frozenset({Drift.OUTVOTED, Drift.REWRITTEN})  # raftctl rebuilds such a member


class Differing(msgspec.Struct, frozen=True):
    """The tables in which one member differs. `server_uuid`: of the data that were compared, "" if unknown.

    After a rebuild the names stay until they are compared again, so that a difference that returns is noticed."""

    server_uuid: str
    tables: dict[str, Drift]
    is_rebuilt: bool = False

    def holds_for(self, server_uuid: str) -> bool:
        return not self.is_rebuilt and self.server_uuid in ("", server_uuid)


class WrongData(msgspec.Struct, frozen=True):
    """The last data of a member that had other rows than the primary. This outlasts their rebuild.

    They went wrong after `since_ms`, and were found at `at_ms`. `until_ms`: when they were equal again, or 0."""

    server_uuid: str
    tables: tuple[str, ...]
    since_ms: int
    at_ms: int
    is_rewritten: bool
    until_ms: int = 0


class Due(msgspec.Struct, frozen=True):
    """`serial` changes with each new request, so a comparison that began earlier does not settle it.

    `askers`: the table stays due until each of these members has taken part."""

    serial: int
    occasion: Occasion
    askers: tuple[str, ...] = ()


class TableResult(msgspec.Struct, frozen=True):
    """`equal`: the replicas that have all of the primary's table. Others were not compared in full.

    `serial`: of the `Due` that caused this comparison, 0 for none. `is_partial`: the comparison goes on."""

    table: str
    equal: tuple[str, ...] = ()
    differing: dict[str, Unlike] = {}
    serial: int = 0
    is_partial: bool = False


class Round(msgspec.Struct, frozen=True, kw_only=True):
    """A comparison of all tables. `equal`: the members that took part throughout, without a gap or a difference.

    `gaps`: the first of `gap_count` things that could not be compared. `serial`: as in `TableResult`.
    `missed`: the members that were away for a part of it, so that another round may prove what this one has not."""

    began_ms: int
    tables: int = 0
    equal: tuple[str, ...] = ()
    has_differences: bool = False
    gaps: tuple[str, ...] = ()
    gap_count: int = 0
    serial: int = 0
    missed: tuple[str, ...] = ()


class Comparisons(msgspec.Struct, frozen=True, kw_only=True):
    """`against`: the primary to which `differing` refers. `serial`: of the last `Due`.

    `equal_ms`: when the last round began that found no difference and left no gap. 0 for never.
    `proven_ms`: for each member, when the last round began in which it was `equal`, or the cluster without any data.
    `turned_ms`: when the last change of primary began that has promoted a member that differed."""

    against: str = ""
    differing: dict[str, Differing] = {}
    due: dict[str, Due] = {}
    serial: int = 0
    last_round: Round | None = None
    equal_ms: int = 0
    proven_ms: dict[str, int] = {}
    wrong: dict[str, WrongData] = {}
    turned_ms: int = 0


def is_ignored(patterns: str, table: str) -> bool:
    """`patterns`: the setting `checksum.ignore`. `table`: as it is shown, perhaps with backticks."""
    return table != ALL_TABLES and any(fnmatchcase(table.replace("`", ""), one) for one in patterns.split(",") if one)


def listed(tables: Iterable[str]) -> str:
    """Name the first few of these tables."""
    names = sorted(set(tables))
    if names == [ALL_TABLES]:
        return "all tables"
    shown = [name for name in names if name != ALL_TABLES][:_NAMES_SHOWN]
    more = "further tables" if ALL_TABLES in names else f"{len(names) - len(shown)} more"
    return ", ".join(shown) + (f" and {more}" if len(shown) < len(names) else "")
