"""Decide which transactions a fresh CLONE must not replay, because it may have them already (rule R19). No I/O.

DDL outside InnoDB commits to the data dictionary first, a RENAME even table by table, and gets its GTID afterwards.
A CLONE saves such GTIDs a moment before it takes its last redo log. So its dictionary can be ahead of its
`gtid_executed`, by whole statements or by a part of one, and nothing tells how far.

These tables get the member's files anyway. So they also get its definitions, and their transactions are left out."""

from __future__ import annotations

import collections
import re
from collections.abc import Callable, Collection, Iterator, Set
from typing import Final, NamedTuple

from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.mysql.binlog.segments import GTIDCollector
from raftctl.mysql.binlog.statement_effects import EVERY_TABLE, Effect
from raftctl.mysql.binlog.statements import Name

_NEEDS_NO_TABLE: Final = re.compile(r"CREATE (TEMPORARY )?TABLE|CREATE .*\bVIEW\b|DROP .*\bIF EXISTS\b")
_DEFINES: Final = re.compile(r"(CREATE|ALTER|DROP|RENAME)\b")
_OF_TRIGGER_OR_VIEW: Final = re.compile(r"CREATE (OR|ALGORITHM|DEFINER|TRIGGER)\b")
_LIKE: Final = re.compile(r"CREATE TABLE.*?\bLIKE\b(.*)")


class Dictionary(NamedTuple):
    """What the copy has. `tables` includes its views. `exact`: all but the tables outside InnoDB.

    `with_triggers`: a DROP TABLE would take these along. `were_outside`: outside InnoDB when the CLONE began."""

    gtids: GTIDSet
    schemas: frozenset[str]
    tables: frozenset[Name]
    exact: frozenset[Name]
    with_triggers: frozenset[Name] = frozenset()
    were_outside: frozenset[Name] = frozenset()


class LeftOut(NamedTuple):
    """The transactions `gtids` are about `tables` alone, and no others are."""

    gtids: GTIDSet
    tables: frozenset[Name]


class LaterLog:
    """The member's transactions that the `copy` lacks. `stored` spells a name as the server does.

    `defined`: the tables that DDL among them names. `overwritten`: the InnoDB tables of the copy that may have got
    their name or their engine by such a statement or after it, so that a replay would apply it to the wrong table."""

    def __init__(self, copy: Dictionary, stored: Callable[[Name], Name]) -> None:
        self.defined, self.overwritten = set[Name](), set[Name]()
        self._copy, self._stored = copy, stored
        self._gap_ends = {(run.uuid, run.tag, run.first - 1) for run in copy.gtids.intervals()}
        self._gtids = collections.defaultdict[frozenset[Name], GTIDCollector](GTIDCollector)
        self._exists: dict[Name, bool] = {}
        self._needed = set[Name]()  # before the first transaction
        self._dropped_first = set[Name]()  # with IF EXISTS, these need not have existed
        self._replayed = {*copy.exact, *copy.with_triggers}
        self._dropped_schemas = set[str]()
        self._likes = set[tuple[Name, str]]()

    def add(self, gtid: Interval, effect: Effect) -> None:
        """Call it in the order of the log."""
        names, summary = frozenset(map(self._stored, effect.tables)), effect.summary.upper()
        if schemas := {name.schema for name in names if name.name == EVERY_TABLE}:
            self._dropped_schemas |= schemas
            return
        self._gtids[names].add(gtid)
        is_exchange = bool(effect.new_names) and "RENAME" not in summary
        if effect.mentioned or effect.is_partial or is_exchange or _OF_TRIGGER_OR_VIEW.match(summary):
            self._replayed |= {*names, *map(self._stored, effect.mentioned)}
        for old, new in effect.new_names:
            self._note(self._stored(old), existed=True, exists=False)
            self._note(self._stored(new), existed=False, exists=True)
        for name in () if effect.new_names else names:
            is_dropped = effect.empties and summary.startswith("DROP")
            self._note(name, existed=not _NEEDS_NO_TABLE.match(summary), exists=not is_dropped)
        if effect.is_ddl and _DEFINES.match(summary):
            self.defined |= names
            self.overwritten |= names & self._copy.exact & self._copy.were_outside
            if like := _LIKE.match(summary):
                self._likes |= {(name, like[1]) for name in names}
        if (gtid.uuid, gtid.tag, gtid.last) in self._gap_ends:  # the copy has the next one, and so all DDL before it
            self.overwritten |= self.defined & self._copy.exact

    def _note(self, name: Name, *, existed: bool, exists: bool) -> None:
        if existed and name not in self._exists:
            self._needed.add(name)
        if not exists and name not in self._exists:
            self._dropped_first.add(name)
        self._exists[name] = exists

    @property
    def may_be_behind_copy(self) -> bool:
        """Whether it has DDL that the copy may have run already: on a table that it lacks, or has outside InnoDB."""
        missing = (self._needed | self._dropped_first) - self._copy.tables
        return bool(missing or self.defined & (self._copy.tables - self._copy.exact))

    def left_out(self, definable: Set[Name]) -> LeftOut:
        """`definable`: the tables outside InnoDB whose definitions at the end of this log are known."""

        def can_be_defined(name: Name) -> bool:
            has_schema = name.schema in self._copy.schemas and name.schema not in self._dropped_schemas
            is_known = name in definable or self._exists.get(name) is False
            return has_schema and is_known and name not in self._replayed

        # A table that has only come and gone may be one of InnoDB, which a view or a foreign key has needed meanwhile.
        outside = (self._copy.tables - self._copy.exact) | (self._needed - self._copy.tables) | definable
        groups = (one for one in _joined([*self._gtids, *self._copied()]) if one & self.defined and one & outside)
        tables = frozenset(name for group in groups if all(map(can_be_defined, group)) for name in group)
        return LeftOut(GTIDSet.union_of(one.gtids for names, one in self._gtids.items() if names & tables), tables)

    def _copied(self) -> Iterator[frozenset[Name]]:
        """CREATE TABLE ... LIKE needs the other table as it was then. Only the statement's summary names that one."""
        for name, text in self._likes:
            yield frozenset({name, *(one for one in self.defined if one.name.upper() in text or text.endswith("..."))})


def _joined(sets: Collection[frozenset[Name]]) -> list[set[Name]]:
    """Unite the sets that have a name in common."""
    group_of: dict[Name, set[Name]] = {}
    for names in filter(None, sets):
        *others, largest = sorted((group_of.setdefault(name, {name}) for name in names), key=len)
        for other in (other for other in others if other is not largest):
            largest |= other
            group_of |= dict.fromkeys(other, largest)
    return list({id(group): group for group in group_of.values()}.values())
