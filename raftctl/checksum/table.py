"""Compare one table: its definition, then a digest of each range of keys, then the rows of the ranges that differ."""

from __future__ import annotations

import collections
import json
import math
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final, NamedTuple

from raftctl.backoff import Backoff
from raftctl.checksum.members import Disturbed, Members, ReadFailed
from raftctl.checksum.questions import CellsAt, Digest, KeyAfter, Question, Reading, RowsBetween
from raftctl.checksum.report import Difference, Gap, KeyRange, Kind, Reason
from raftctl.checksum.suspects import Mismatch, Suspects, Version
from raftctl.mysql.checksum import Key, Order, RowId, Rows, TooLong, TooMuch
from raftctl.mysql.table_definitions import Definition, TableName
from raftctl.waiting import Deadline

_Bounds = tuple[Key | None, Key | None]

RANGE_ROWS_MAX = 20_000
DIFFERENT_ROWS_MAX = 10_000  # in one table of one member; more would not change the cure
_FIRST_ROWS: Final = 500
_FEW_ROWS: Final = 200  # only a failure goes below this: an uneven network makes every read look slow
_LOOKUP_KEYS_MAX: Final = 500
_READ_SECONDS: Final = 0.02  # the aim, well below the limit of a statement
_RETRY_SECONDS: Final = 5.0  # for the smallest read: a lock or a cold disk may be in the way
SUSPECTS_AT_ONCE = 10_000  # they share one wait for replication
_SLOW_RANGES_MAX: Final = 10
_KEYS_SHOWN: Final = 5


class Place(NamedTuple):
    """The rows up to the key `after` are compared. In another `order`, the key means nothing."""

    order: Order
    after: Key


class _TooSlow(Exception):
    """Even the smallest read fails on `member`."""

    def __init__(self, failed: ReadFailed) -> None:
        super().__init__(str(failed.error))
        self.member = failed.member
        self.too_long = failed.error.columns if isinstance(failed.error, TooLong) else ()


class _Portion:
    """How many rows one statement reads. `slowest`: the member on which a read failed last."""

    def __init__(self, most: int, members: Members) -> None:
        self.rows = min(_FIRST_ROWS, most)
        self.slowest = members.primary
        self._most = most
        self._retry_seconds = min(_RETRY_SECONDS, members.limits.lag_seconds)

    def fit(self, read: Callable[[], float]) -> None:
        """Call `read`, with fewer `rows` each time that it is too much. It returns its seconds. Raises _TooSlow."""
        deadline, pauses = Deadline(self._retry_seconds), Backoff(0.1, 0.5)
        while True:
            try:
                seconds = read()
            except ReadFailed as failed:
                if not isinstance(failed.error, TooMuch):
                    raise
                if self.rows == 1 and deadline.has_passed:
                    raise _TooSlow(failed) from None
                self.rows, self.slowest = max(1, self.rows // 4), failed.member
                time.sleep(pauses.failed())
            else:
                factor = _READ_SECONDS / max(seconds, _READ_SECONDS / 2)
                self.rows = min(self._most, max(round(self.rows * factor), min(2 * self.rows, _FEW_ROWS)))
                return


class TableComparison:
    """One attempt at one table. What it has found stays valid if `run` raises an error.

    `without`: members that take no part in it. `compared`: those whose rows were read, or that need no reading.
    `place`: where it begins, and afterwards where it has paused. None is the table's start, and then its end."""

    def __init__(
        self, members: Members, name: TableName, *, without: Collection[str] = (), place: Place | None = None
    ) -> None:
        self.members = members
        self.name = name
        self.place = place
        self.compared: tuple[str, ...] = ()
        self._without = without
        self.rows = 0
        self.differences: list[Difference] = []
        self.unsettled: list[Gap] = []
        self.skipped: list[Gap] = []

    def run(self, progress: Callable[[int], None], *, pause_seconds: float = math.inf) -> None:
        """`progress` gets the number of rows so far. Raises Disturbed or OutOfTime.

        After `pause_seconds`, it pauses at the end of the next range."""
        start, self.place = self.place, None
        found = self.definitions()
        self._compare_definitions(found)
        expected = found[self.members.primary]
        alike = {member: one for member, one in found.items() if one and expected and one.shape == expected.shape}
        if expected is not None and not expected.has_durable_rows:
            text = f"a {expected.engine} table has no durable rows of its own"
            self.skipped.append(Gap(Reason.ENGINE, text, table=str(self.name)))
        elif len(alike) > 1:
            self.place = _Scan(self, alike).run(progress, start, Deadline(pause_seconds))
        self.compared = tuple(alike or (member for member, one in found.items() if one is None))

    def definitions(self) -> dict[str, Definition | None]:
        names = [name for name in self.members.names if name not in self._without]
        return self.members.each(lambda member: self.members.definition(member, self.name), names)

    def judges(self, members: Collection[str]) -> Collection[str]:
        """Return those who can outvote the primary. A source is right even against all members."""
        return members if self.members.can_outvote else ()

    def require_unchanged(self, before: Mapping[str, Definition | None]) -> None:
        if not before.items() <= self.definitions().items():
            raise Disturbed("the table's definition changes")

    def _compare_definitions(self, found: Mapping[str, Definition | None]) -> None:
        """DDL lags as rows do, so a definition is judged like a row with one column."""

        def as_rows(seen: Mapping[str, Definition | None]) -> dict[str, dict[TableName, Version]]:
            return {member: {self.name: (_as_text(one),) if one else None} for member, one in seen.items()}

        suspects = Suspects[TableName](self.members.primary, overwritten=[False])
        if not suspects.add(as_rows(found)):
            return
        suspected = len(suspects)
        self.members.watch(suspects, lambda: as_rows(self.definitions()))
        if len(suspects) < suspected or suspects.has_unsettled:
            raise Disturbed("the table's definition changes")
        self.require_unchanged(found)
        for (member, _), mismatch in suspects.close(self.judges(found)).items():
            kind = _kind(mismatch, Kind.TABLE_MISSING, Kind.TABLE_EXTRA, Kind.DEFINITION_DIFFERS)
            self.differences.append(Difference(member, str(self.name), kind, parts=_differing_parts(mismatch)))


def _as_text(defined: Definition) -> str:
    return json.dumps([("", defined.shape), *sorted(defined.rules)])


def _differing_parts(mismatch: Mismatch) -> tuple[str, ...]:
    if mismatch.has is None or mismatch.expected is None:
        return ()
    has, expected = (set(map(tuple, json.loads(side[0]))) for side in (mismatch.has, mismatch.expected))
    return tuple(sorted({part for part, _ in has ^ expected if part})) or ("engine, or order of columns",)


class _Scan:
    """Walks through the table on the members that define it alike.

    The ranges leave no gap, and the first and last are open. So they cover the rows of every member."""

    def __init__(self, table: TableComparison, definitions: Mapping[str, Definition]) -> None:
        self._table = table
        self._members = members = table.members
        self._definitions = definitions
        self._columns = columns = definitions[members.primary].columns
        self._order = order = Order.best(list(definitions.values()))
        self._reading = Reading(table.name, columns, order, members.limits.statement_seconds, members.is_source)
        self._readers = list(definitions)
        self._busy_seconds = 0.0  # of the last read, on the slowest server
        overwritten = [column.kind != "json" for column in columns] if order.unique else [False]
        self._suspects = Suspects[RowId](members.primary, overwritten)
        self._found_in: dict[RowId, _Bounds] = {}
        self._range_size = _Portion(RANGE_ROWS_MAX if order.columns else 1, members)
        self._lookup_size = _Portion(_LOOKUP_KEYS_MAX if order.columns else 1, members)
        self._after: Key | None = None
        self._through: Key | None = None

    def run(self, progress: Callable[[int], None], start: Place | None, pause: Deadline) -> Place | None:
        """Return where it has paused, None at the end."""
        self._after = start.after if start and start.order == self._order else None
        slow_ranges = 0
        while len(self._readers) > 1:
            self._members.keep_pace()
            try:
                self._range_size.fit(self._compare_range)
            except _TooSlow as slow:
                slow_ranges += 1
                if slow_ranges == _SLOW_RANGES_MAX:
                    self._through = None
                self._give_up(slow, (self._after, self._through))
            progress(self._table.rows)
            if self._through is None:
                self._settle()
                return None
            self._after = self._through
            if len(self._suspects) >= SUSPECTS_AT_ONCE or pause.has_passed:
                self._settle()
                self._leave_out_hopeless()
                if pause.has_passed and len(self._readers) > 1:
                    return Place(self._order, self._after)
        return None

    def _compare_range(self) -> float:
        # The slowest member chooses the range's end: it may have many rows where the others have none.
        size, self._through = self._range_size, None
        guide = size.slowest if size.slowest in self._readers else self._members.primary
        self._through = self._read(KeyAfter(self._reading, self._after, size.rows), [guide])[guide]
        bounds = self._after, self._through
        digests = self._read(Digest(self._reading, *bounds))
        seconds = self._busy_seconds
        if len(set(digests.values())) > 1:
            new = self._suspects.add(self._read(RowsBetween(self._reading, *bounds)))
            self._found_in |= dict.fromkeys(new, bounds)
        self._table.rows += digests[self._members.primary][0]
        return seconds

    def _read[T](self, question: Question[tuple[T, float]], names: Sequence[str] = ()) -> dict[str, T]:
        """Read on these members or on all."""
        answers = self._members.read(question, names or self._readers)
        self._busy_seconds = max(seconds for _, seconds in answers.values())
        self._members.rest(self._busy_seconds)
        return {name: answer for name, (answer, _) in answers.items()}

    def _read_suspects(self) -> dict[str, Rows]:
        keys = sorted({key for key, _ in self._suspects.items})
        found: dict[str, Rows] = {name: {} for name in self._readers}

        def read_some() -> float:
            for name, rows in self._read(CellsAt(self._reading, tuple(keys[: self._lookup_size.rows]))).items():
                found[name] |= rows
            del keys[: self._lookup_size.rows]
            return self._busy_seconds

        while keys:
            self._lookup_size.fit(read_some)
        return found

    def _settle(self) -> None:
        found_in, self._found_in = self._found_in, {}
        try:
            self._members.watch(self._suspects, self._read_suspects)
        except _TooSlow as slow:
            for bounds in dict.fromkeys(found_in[row] for _, row in self._suspects.close(self._readers)):
                self._give_up(slow, bounds)
        if not self._suspects:
            return
        self._table.require_unchanged(self._definitions)
        groups: dict[tuple[str, _Bounds, Kind | None], dict[RowId, Mismatch]] = collections.defaultdict(dict)
        for (member, row), mismatch in self._suspects.close(self._table.judges(self._readers)).items():
            kind = _kind(mismatch, Kind.ROWS_MISSING, Kind.ROWS_EXTRA, Kind.ROWS_DIFFER) if mismatch.columns else None
            groups[member, found_in[row], kind][row] = mismatch
        for (member, bounds, kind), rows in groups.items():
            if kind is None:
                self._add_gap(Reason.CHANGING, "some rows change all the time", member, bounds)
            else:
                self._add_difference(kind, rows, member, bounds)

    def _leave_out_hopeless(self) -> None:
        for name in list(self._readers):
            if sum(one.rows for one in self._table.differences if one.member == name) >= DIFFERENT_ROWS_MAX:
                self._add_gap(Reason.TOO_MANY, "too many rows differ before this range", name, (self._after, None))
                self._readers.remove(name)
        if self._members.primary not in self._readers:
            self._readers.clear()

    def _add_difference(self, kind: Kind, rows: Mapping[RowId, Mismatch], member: str, bounds: _Bounds) -> None:
        keys = tuple(map(self._order.text, list(dict.fromkeys(key for key, _ in rows if key))[:_KEYS_SHOWN]))
        places = sorted({at for mismatch in rows.values() for at in mismatch.columns})
        names = tuple(self._columns[at].name for at in places if self._order.unique and kind is Kind.ROWS_DIFFER)
        found = Difference(member, str(self._table.name), kind, self._range(bounds), len(rows), keys, names)
        self._table.differences.append(found)

    def _give_up(self, slow: _TooSlow, bounds: _Bounds) -> None:
        how = "even for a single row" if self._order.unique else "and no index cuts this range into smaller ones"
        text = str(slow) if slow.too_long else f"{slow}, {how}"
        self._add_gap(Reason.TOO_SLOW, text, slow.member, bounds, slow.too_long)

    def _add_gap(self, reason: Reason, text: str, member: str, bounds: _Bounds, columns: tuple[str, ...] = ()) -> None:
        self._table.unsettled.append(Gap(reason, text, member, str(self._table.name), self._range(bounds), columns))

    def _range(self, bounds: _Bounds) -> KeyRange:
        return KeyRange(*(self._order.text(key) if key else None for key in bounds))


def _kind(mismatch: Mismatch, missing: Kind, extra: Kind, differs: Kind) -> Kind:
    return missing if mismatch.has is None else extra if mismatch.expected is None else differs
