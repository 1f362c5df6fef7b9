"""Follow the tables of a copy that lack rows through a replay, so that only these may miss a row.

A MEMORY table is empty after each start, and CLONE empties all that do not use InnoDB. `replica_exec_mode` is one
switch for all tables, and a filter would also drop DDL. So their transactions are replayed apart from the others.
MySQL gives their changes GTIDs of their own, and only a statement can make another table depend on them."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Iterator
from typing import IO, NamedTuple

from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.mysql.binlog.reader import has
from raftctl.mysql.binlog.segments import GTIDCollector, transactions
from raftctl.mysql.binlog.statement_effects import EVERY_TABLE, Effect
from raftctl.mysql.binlog.statements import Name
from raftctl.mysql.binlog.transaction_effects import effect_of_transaction
from raftctl.mysql.copies import Table


def effects_in(segment: IO[bytes], wanted: GTIDSet) -> Iterator[tuple[Interval, Effect]]:
    for one in transactions(segment):
        if has(wanted, one.gtid):
            yield one.gtid, effect_of_transaction(segment, one)


class Run(NamedTuple):
    """Transactions to replay together. `forgives`: they change only tables that lack rows."""

    gtids: GTIDSet
    forgives: bool = False


@dataclasses.dataclass
class LackingRows:
    """`folds`: the server turns the names of tables to lower case."""

    names: set[Name] = dataclasses.field(default_factory=set)
    folds: bool = False

    def add(self, tables: Iterable[Table]) -> None:
        self.names |= {self.stored(Name(table.db, table.name)) for table in tables}

    def among(self, tables: Iterable[Table]) -> list[Table]:
        return [table for table in tables if self.stored(Name(table.db, table.name)) in self.names]

    def runs(self, segment: IO[bytes], wanted: GTIDSet) -> Iterable[Run]:
        """Divide the `wanted` transactions, in the order in which to replay them. Raises MalformedEvent and OSError."""
        if not self.names:
            return [Run(wanted)]
        runs = list(self._divided(effects_in(segment, wanted)))
        absent = wanted - GTIDSet.union_of(run.gtids for run in runs)  # the replay reports these
        return [run for run in (Run(absent), *runs) if run.gtids]

    def is_touched(self, effect: Effect) -> bool:
        """Whether this transaction is about one of the tables."""
        return bool(self._touched(effect))

    def _divided(self, effects: Iterable[tuple[Interval, Effect]]) -> Iterator[Run]:
        """The forgiven ones go ahead of the others, but never ahead of a statement about their tables."""
        forgiven, strict, has_statement = GTIDCollector(), GTIDCollector(), False
        for gtid, effect in effects:
            changed = {change.table and self.stored(change.table) for change in effect.changes}
            if changed and changed <= self.names:
                if has_statement:
                    yield from (Run(forgiven.gtids, forgives=True), Run(strict.gtids))
                    forgiven, strict, has_statement = GTIDCollector(), GTIDCollector(), False
                forgiven.add(gtid)
            else:
                strict.add(gtid)
                has_statement |= self._follow(effect)
        yield from (Run(forgiven.gtids, forgives=True), Run(strict.gtids))

    def _follow(self, effect: Effect) -> bool:
        """Return whether the transaction is about one of these tables. One that changes its engine stays among them."""
        if not (touched := self._touched(effect)):
            return False
        if effect.mentioned:  # a statement may have copied their rows to any table that it names
            self.names |= set(map(self.stored, effect.mentioned))
        elif effect.empties:
            self.names -= touched
        for old, new in effect.new_names:
            if self.stored(old) in self.names:
                self.names = (self.names - {self.stored(old)}) | {self.stored(new)}
        return True

    def _touched(self, effect: Effect) -> set[Name]:
        named = {self.stored(name) for name in (*effect.tables, *effect.mentioned)}
        dropped = {name.schema for name in named if name.name == EVERY_TABLE}
        return (named & self.names) | {name for name in (self.names if dropped else ()) if name.schema in dropped}

    def stored(self, table: Name) -> Name:
        return Name(table.schema.lower(), table.name.lower()) if self.folds else table
