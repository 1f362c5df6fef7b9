"""What is installed in a mysqld outside the users' schemas, and what one server lacks that another has.

Equal GTIDs say nothing about these objects, and a replica applies finished rows without them. So a missing one shows
only when an application uses it there."""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

import msgspec

READ_SECONDS: Final = 2.0  # between two readings of a controller
CURRENT_SECONDS: Final = 10.0  # a controller reports no older reading
_NAMES_SHOWN: Final = 5
_LOAD_ZONES: Final = "`mysql_tzinfo_to_sql /usr/share/zoneinfo | mysql -u root -p mysql`"


class Kind(enum.StrEnum):
    COMPONENT = "component"
    PLUGIN = "plugin"
    FUNCTION = "loadable function"
    PROVIDED_FUNCTION = "function"  # of a component or plugin. mysql.component also lists one that has failed to load
    SERVER = "server definition"
    RESOURCE_GROUP = "resource group"
    TIME_ZONES = "time zones"


REPLICATED: Final = frozenset({Kind.FUNCTION, Kind.TIME_ZONES})
"""Their statements are logged. They differ after `sql_log_bin = 0`, from before replication, or without a library."""
_OF_A_SERIES: Final = frozenset({Kind.COMPONENT, Kind.PLUGIN, Kind.FUNCTION})


class ServerObjects(msgspec.Struct, frozen=True):
    """`found` is {kind: {name: the statement that creates it, or ""}}, without the kinds that could not be read.

    `unchanged_seconds`: how long a controller has read the same objects of the replicated kinds."""

    version: tuple[int, int, int]
    found: dict[str, dict[str, str]] = {}
    unchanged_seconds: float = 0.0


class Missing(NamedTuple):
    """`owner` is a member that has the object."""

    kind: Kind
    name: str
    owner: str
    statement: str = ""


def missing(own: ServerObjects, others: Mapping[str, ServerObjects], *, settled: Collection[str]) -> list[Missing]:
    """Return what `own` lacks. `settled`: the others for which replication cannot explain a difference."""
    found: dict[tuple[Kind, str], Missing] = {}
    for owner, theirs in others.items():
        for kind in Kind:
            if _is_comparable(kind, own, theirs) and (owner in settled or kind not in REPLICATED):
                for name in sorted(theirs.found[kind].keys() - own.found[kind].keys()):
                    found.setdefault((kind, name), Missing(kind, name, owner, theirs.found[kind][name]))
    has_cause = any(kind in (Kind.COMPONENT, Kind.PLUGIN) for kind, _ in found)
    return [one for one in found.values() if not (has_cause and one.kind is Kind.PROVIDED_FUNCTION)]


def _is_comparable(kind: Kind, own: ServerObjects, theirs: ServerObjects) -> bool:
    """A later series needs a library for what is built into an earlier one, such as SHA1()."""
    if kind not in own.found or kind not in theirs.found:
        return False
    if kind is Kind.PROVIDED_FUNCTION:
        return own.version == theirs.version
    return kind not in _OF_A_SERIES or own.version[:2] >= theirs.version[:2]


def lack(objects: Iterable[Missing]) -> str:
    """Return such a text as "lacks the component x, which db1 has"."""
    names: dict[str, list[str]] = {}
    for one in objects:
        names.setdefault(one.owner, []).append(f"the {one.kind} {_plain(one.name)}".rstrip())
    return "lacks " + "; and ".join(f"{_some(its)}, which {owner} has" for owner, its in names.items())


def fix(member: str, objects: Collection[Missing], *, is_read_only: bool) -> str:
    """Return how `member` gets the objects. Its controller turns `super_read_only` on again."""
    kinds, steps = {one.kind for one in objects}, []
    session = ["SET sql_log_bin = 0", *(["SET GLOBAL super_read_only = OFF"] if is_read_only else [])]
    statements = [one.statement for one in objects if one.statement and "`" not in one.statement][:_NAMES_SHOWN]
    if statements:
        steps.append(f"on {member}, run this SQL as root: `{'; '.join([*session, *statements])}`")
    if kinds & {Kind.SERVER, Kind.RESOURCE_GROUP} or (not statements and kinds & _OF_A_SERIES):
        steps.append(f"on {member}, repeat the statement that created it, after `{'; '.join(session)}`")
    if Kind.PROVIDED_FUNCTION in kinds:
        steps.append(
            f"see mysqld's error log on {member} for a library that has not loaded, and restart mysqld with it"
        )
    if Kind.TIME_ZONES in kinds:
        steps.append(f"on the primary, run {_LOAD_ZONES}")
    return ". Also, ".join(steps)


def _some(names: list[str]) -> str:
    more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
    return ", ".join(names[:_NAMES_SHOWN]) + more


def _plain(name: str) -> str:
    """Backticks mark the commands in a text."""
    return name.replace("`", "'")
