"""The result of `raftctl checksum`, which is also its JSON: add fields, never rename them."""

from __future__ import annotations

import enum
from collections.abc import Sequence

import msgspec


class Result(enum.StrEnum):
    EQUAL = "equal"
    DIFFERENT = "different"
    INCOMPLETE = "incomplete"  # no difference was found, but not everything was compared


class Kind(enum.StrEnum):
    ROWS_DIFFER = "rows-differ"
    ROWS_MISSING = "rows-missing"
    ROWS_EXTRA = "rows-extra"
    DEFINITION_DIFFERS = "definition-differs"
    TABLE_MISSING = "table-missing"
    TABLE_EXTRA = "table-extra"


class CauseCode(enum.StrEnum):
    TIME_ZONE = "time-zone"  # a stored generated column, computed in another zone
    COMPUTED = "computed"  # any other stored generated column
    NOT_REPLICATED = "not-replicated"


class LikelyCause(msgspec.Struct, frozen=True):
    """The likely cause of a difference from a source. `columns`: those that it explains."""

    code: CauseCode
    text: str
    columns: tuple[str, ...] = ()


class KeyRange(msgspec.Struct, frozen=True):
    """Keys in the order of the index, such as `id = 7`. None is the table's start or end."""

    after: str | None = None
    through: str | None = None

    def __str__(self) -> str:
        start = f"after {self.after}" if self.after else "from the first row"
        return f"{start} through {self.through or 'the last row'}"


class Difference(msgspec.Struct, frozen=True):
    """`member` is the odd one. `keys`: the first few of the `rows`. `columns`: those that differ.

    `parts`: what differs in a definition, such as `default of price`."""

    member: str
    table: str
    kind: Kind
    range: KeyRange | None = None
    rows: int = 0
    keys: tuple[str, ...] = ()
    columns: tuple[str, ...] = ()
    parts: tuple[str, ...] = ()
    cause: LikelyCause | None = None


class Reason(enum.StrEnum):
    # unsettled
    UNREACHABLE = "unreachable"
    LAGGING = "lagging"
    CHANGING = "changing"
    TOO_SLOW = "too-slow"
    TOO_MANY = "too-many"
    FAILED = "failed"
    TIMEOUT = "timeout"
    # skipped
    DELAYED = "delayed"
    EXCLUDED = "excluded"
    ENGINE = "engine"


class Gap(msgspec.Struct, frozen=True):
    """Something that was not compared. A field is None if the gap is not limited to one member, table or range.

    `columns`: those with a value that exceeds max_allowed_packet."""

    reason: Reason
    text: str
    member: str | None = None
    table: str | None = None
    range: KeyRange | None = None
    columns: tuple[str, ...] = ()


class Report(msgspec.Struct, frozen=True, kw_only=True):
    """`members`: those that took part until the end. What is `skipped` does not change the result."""

    result: Result
    primary: str
    members: tuple[str, ...]
    tables: int
    rows: int
    differences: tuple[Difference, ...]
    unsettled: tuple[Gap, ...]
    skipped: tuple[Gap, ...]
    cure: tuple[str, ...]
    source: str | None = None  # the name of the outside source that the members were compared with


def cure(differences: Sequence[Difference], primary: str, members: Sequence[str]) -> tuple[str, ...]:
    """Say what to do. A majority proves nothing: a write with sql_log_bin = 0 leaves the only good copy alone."""
    odd = sorted({one.member for one in differences})
    if not odd:
        return ()
    first = "check which member is right, and save the rows that you need: a rebuild replaces all data of a member"
    stale = [name for name in sorted({*members, *odd}) if name != primary] if primary in odd else odd
    lines = [first, f"if the primary {primary} is right, run {_rebuild(stale)}"]
    good = [name for name in members if name not in odd and name != primary]
    if primary in odd or not good:
        target = (good or stale or ["NAME"])[0]
        wrong = sorted({primary, *odd} - {target})
        lines.append(f"if {target} is right, run `raftctl switchover --to {target}`, then {_rebuild(wrong)}")
    return tuple(lines)


def _rebuild(members: Sequence[str]) -> str:
    return ", then ".join(f"`raftctl member rebuild {name}`" for name in members)
