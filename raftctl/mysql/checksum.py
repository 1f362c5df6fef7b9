"""Read hashes of a table's rows, without getting in the way of writes.

Each read is one plain SELECT in autocommit mode, so it locks no row. It does hold the table's metadata lock: DDL waits
for that, and writes wait behind the DDL. Two things bound this wait, whatever becomes of the client:

- mysqld itself ends the statement (MAX_EXECUTION_TIME).
- The result goes into a variable, and a second statement fetches it. While mysqld sends a result to a client that does
  not read, it keeps its locks and ignores the time limit."""

from __future__ import annotations

import collections
import dataclasses
import re
import time
from collections.abc import Callable, Collection, Sequence
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import UNKNOWN_SYSTEM_VARIABLE, AccessDenied
from raftctl.mysql.stored_values import json_types_digest, may_hide_labels
from raftctl.mysql.table_definitions import PRIMARY, Column, Definition, Index, TableName, quoted, shown
from raftctl.waiting import WATCHED_SECONDS

Key = tuple[str, ...]  # the values of an index's columns; strings are in hex
RowId = tuple[Key, str]  # where keys may repeat, the row's hash is part of its identity
Rows = dict[RowId, tuple[str, ...]]

_NUMBERS: Final = frozenset({"tinyint", "smallint", "mediumint", "int", "bigint", "decimal", "year", "bit", "enum"})
_TIMES: Final = frozenset({"date", "time", "datetime", "timestamp"})
_STRINGS: Final = frozenset({"char", "varchar", "binary", "varbinary"})
_CODECS: Final = {"utf8mb4": "utf-8", "utf8mb3": "utf-8", "ascii": "ascii", "latin1": "cp1252"}
_ENDED: Final = (3024, 1317, 1028)  # ER_QUERY_TIMEOUT, ER_QUERY_INTERRUPTED, ER_FILSORT_ABORT
_TRUNCATED: Final = 1301  # ER_WARN_ALLOWED_PACKET_OVERFLOWED
_ANSWER_BYTES: Final = 16 << 20
_SESSION: Final = (
    "SET SESSION transaction_read_only = ON, sql_mode = 'ALLOW_INVALID_DATES', range_optimizer_max_mem_size = 0,"
    f" group_concat_max_len = {_ANSWER_BYTES}"
)


class TooMuch(MySQLError):
    """A read ran out of time or space. One of fewer rows may succeed."""


class TooLong(TooMuch):
    """A document in one of these `columns` exceeds max_allowed_packet, so MySQL cannot hash it."""

    def __init__(self, columns: Sequence[str]) -> None:
        what = f"a value of {' or '.join(map(shown, columns))}" if columns else "a row"
        super().__init__(f"the text of {what} is longer than max_allowed_packet", code=_TRUNCATED)
        self.columns = tuple(columns)


def prepare(conn: Connection) -> None:
    """Set up a new session. Raises AccessDenied unless it may read all tables: MySQL would hide the others."""
    try:  # with a stricter level, each read would send a message through the group
        conn.execute("SET SESSION group_replication_consistency = 'EVENTUAL'")
    except MySQLError as error:
        if error.code != UNKNOWN_SYSTEM_VARIABLE:
            raise
    grants = "\n".join(text for row in conn.query("SHOW GRANTS") for text in row.values())
    is_granted = re.search(r"(?m)^GRANT (SELECT|ALL)\b[A-Z, ]* ON \*\.\* ", grants)
    if not is_granted or re.search(r"(?m)^REVOKE SELECT\b[A-Z, ]* ON (?!`(mysql|sys)`\.)", grants):
        raise AccessDenied(f"the account {conn.endpoint.user} lacks SELECT on *.*")
    set_up_session(conn)
    conn.execute("SET SESSION max_error_count = 65535")


def set_up_session(conn: Connection) -> None:
    """The part of `prepare` that needs no privilege."""
    conn.execute(_SESSION)


@dataclasses.dataclass(frozen=True)
class Order:
    """The leading columns of an index, by which a table is cut into ranges. Without any, the table is one range."""

    index: str = ""
    columns: tuple[Column, ...] = ()
    descending: tuple[bool, ...] = ()
    unique: bool = False

    @classmethod
    def best(cls, definitions: Sequence[Definition]) -> Order:
        """Choose among the indexes that all `definitions` have."""
        common = [cls._of(one) for one in definitions[0].indexes if all(one in other.indexes for other in definitions)]
        usable = [one for one in common if one.columns]
        return max(usable, key=lambda one: (one.unique, one.index == PRIMARY, len(one.columns)), default=cls())

    @classmethod
    def _of(cls, index: Index) -> Order:
        columns = []
        for part in index.parts:
            if part.column is None or part.column.nullable or part.column.kind not in _NUMBERS | _TIMES | _STRINGS:
                break
            columns.append(part.column)
        descending = tuple(part.descending for part in index.parts[: len(columns)])
        return cls(index.name, tuple(columns), descending, index.unique and len(columns) == len(index.parts))

    def between(self, after: Key | None, through: Key | None) -> str:
        """Return the condition for a range. None is an open end."""
        start = self._beyond(after, forward=True) if after else "TRUE"
        end = f"{self._beyond(through, forward=False)} OR {' AND '.join(self._equal(through))}" if through else "TRUE"
        return f"({start}) AND ({end})"

    def among(self, keys: Collection[Key]) -> str:
        return " OR ".join(" AND ".join(self._equal(key)) for key in keys) or "TRUE"

    def text(self, key: Key) -> str:
        """Return a key for people, such as `shop = 7 AND code = 'x'`."""
        pairs = zip(self.columns, key, strict=True)
        return " AND ".join(f"{shown(column.name)} = {_readable(column, value)}" for column, value in pairs)

    def _equal(self, key: Key) -> list[str]:
        return [f"{quoted(one.name)} = {_literal(one, value)}" for one, value in zip(self.columns, key, strict=True)]

    def _beyond(self, key: Key, *, forward: bool) -> str:
        """Spell out `(a, b) > (1, 2)`, for which MySQL would scan the whole index."""
        equal = self._equal(key)
        return " OR ".join(
            " AND ".join([*equal[:at], _unequal(column, key[at], greater=forward != self.descending[at])])
            for at, column in enumerate(self.columns)
        )


@dataclasses.dataclass
class Reader:
    """Reads one table on one server. Each method raises TooMuch or another MySQLError.

    `is_from_dump`: also hash what only a dump changes: the types inside JSON, and the bytes of a label.
    `busy_seconds`: about how long mysqld worked on the last read, without the time on the network."""

    conn: Connection
    name: TableName
    columns: tuple[Column, ...]
    order: Order
    limit_seconds: float
    is_from_dump: bool = False
    busy_seconds: float = 0.0

    def key_after(self, after: Key | None, rows: int) -> Key | None:
        """Return the key that lies `rows` rows behind `after`, None if the table ends earlier."""
        if not self.order.columns:
            return None
        parts = zip(self.order.columns, self.order.descending, strict=True)
        by = ", ".join(quoted(column.name) + (" DESC" if descending else "") for column, descending in parts)
        source = self._source(self.order.between(after, None))
        _, key = self._read(f"1, (SELECT {self._key} {source} ORDER BY {by} LIMIT {rows - 1}, 1)")
        return None if key is None else tuple(key.split(","))

    def digest(self, where: str) -> tuple[int, str | None]:
        """Return the number of rows and the sum of their hashes. With XOR, two equal rows would cancel out."""
        return self._read(f"COUNT(*), SUM(CAST(CONV({self._hash}, 16, 10) AS UNSIGNED)) {self._source(where)}")

    def rows(self, where: str, *, by_column: bool = False) -> Rows:
        """Return each row's hash, or with `by_column` a text for each of its columns.

        Without a unique key, return how often each row occurs."""
        content = self._cells if by_column and self.order.unique else self._hash
        line = f"{self._key}, '=', {content}, ';'"
        count, text = self._read(f"COUNT(*), GROUP_CONCAT({line} SEPARATOR '') {self._source(where)}")
        lines = [one.split("=") for one in (text or "").split(";")[:-1]]
        if len(lines) != count:
            raise TooMuch("the hashes of these rows do not fit into one answer")
        found = [(tuple(key.split(",")) if self.order.columns else (), cells) for key, cells in lines]
        if self.order.unique:
            return {(key, ""): tuple(cells.split(",")) for key, cells in found}
        return {row: (str(times),) for row, times in collections.Counter(found).items()}

    @property
    def _key(self) -> str:
        parts = [f"HEX({quoted(one.name)})" if one.kind in _STRINGS else _exact(one) for one in self.order.columns]
        return _joined(parts)

    @property
    def _cells(self) -> str:
        return _row([self._cell(column) for column in self.columns])

    def _cell(self, column: Column) -> str:
        if column.kind == "json" and self.is_from_dump:
            return f"{_exact(column)}, {_hashed(json_types_digest(f'compared.{quoted(column.name)}'))}"
        if self.is_from_dump and may_hide_labels(column):
            return f"{_exact(column)}, {_hashed(quoted(column.name))}"
        return _exact(column)

    @property
    def _hash(self) -> str:
        """SHA2 is dear for each call and cheap for each byte, so short strings go into the row's hash as they are."""
        return _hashed(_row([_with_length(one) if one.kind in _STRINGS else self._cell(one) for one in self.columns]))

    def _source(self, where: str) -> str:
        index = f" FORCE INDEX ({quoted(self.order.index)})" if self.order.columns else ""
        return f"FROM {quoted(self.name.database)}.{quoted(self.name.table)} AS compared{index} WHERE {where}"

    def _read(self, query: str) -> tuple[int, str | None]:
        limit = f"/*+ MAX_EXECUTION_TIME({max(1, round(self.limit_seconds * 1000))}) */"
        started = time.monotonic()
        try:
            self.conn.execute(f"SELECT {limit} {query} INTO @n, @text", timeout=self.conn.timeout + self.limit_seconds)
        except MySQLError as error:
            if error.code in _ENDED:
                raise TooMuch(f"a read takes more than {self.limit_seconds * 1000:g} ms", code=error.code) from None
            if error.code == _TRUNCATED:
                raise self._too_long(str(error)) from None
            raise
        ended = time.monotonic()
        warnings = self.conn.query("SHOW WARNINGS")
        self.busy_seconds = max(0.0, (ended - started) - (time.monotonic() - ended))
        if said := [row["Message"] for row in warnings if row["Code"] == _TRUNCATED]:
            raise self._too_long(" ".join(said))  # MySQL has hashed an empty string instead
        [answer] = self.conn.query("SELECT @n AS n, @text AS text")
        text = answer["text"].decode() if isinstance(answer["text"], bytes) else answer["text"]
        return int(answer["n"]), None if text is None else str(text)

    def _too_long(self, said: str) -> TooLong:
        """MySQL names either the column or one of its own functions."""
        documents = [column.name for column in self.columns if column.kind == "json"]
        return TooLong([name for name in documents if f" {name}() " in said] or documents)


def digest_at_rest(conn: Connection, name: TableName, columns: Sequence[Column]) -> tuple[int, str]:
    """Like `Reader.digest`, for a whole table on a server that nobody else uses. Run it under `watched`.

    CRC32 notices an accident as well as SHA-2 does, in a fraction of the time. It is linear, so changes in two rows
    could cancel out in a sum: the second CRC32, of the first one's digits, prevents that."""
    cells = _row([_exact(column, "CRC32({})".format) for column in columns])
    source = f"FROM {quoted(name.database)}.{quoted(name.table)}"
    (row,) = conn.query(f"SELECT COUNT(*) AS n, SUM(CRC32(CRC32({cells}))) AS sum {source}", timeout=WATCHED_SECONDS)
    return row["n"], str(row["sum"])


def _joined(parts: Sequence[str]) -> str:
    return f"CONCAT_WS(',', {', '.join(parts)})" if parts else "''"


def _row(cells: Sequence[str]) -> str:
    return _joined([f"IFNULL(CONCAT({cell}), 'N')" for cell in cells])


def _with_length(column: Column) -> str:
    """The length tells a comma in the value from one between two values."""
    return f"LENGTH({quoted(column.name)}), ':', CAST({quoted(column.name)} AS BINARY)"


def _hashed(expression: str) -> str:
    return f"LEFT(SHA2({expression}, 256), 16)"  # the latest versions of MySQL have neither MD5 nor SHA1


def _exact(column: Column, hashed: Callable[[str], str] = _hashed) -> str:
    """Return an expression that tells all values of the column apart, in short ASCII without `,`, `=` and `;`."""
    name = quoted(column.name)
    if column.kind in ("enum", "set"):
        return f"CAST({name} AS UNSIGNED)"
    if column.kind in ("float", "double"):
        return f"CAST({name} AS DOUBLE)"  # as text, a FLOAT has only six digits
    if column.kind in _NUMBERS:
        return f"{name} + 0"
    return name if column.kind in _TIMES else hashed(name)


def _literal(column: Column, value: str) -> str:
    """Write a key's value in SQL. It comes from one member and goes to all, so it is checked."""
    charset = column.collation.partition("_")[0] or "binary"
    if column.kind in _STRINGS and re.fullmatch(r"([0-9A-F]{2})*", value) and charset.isalnum():
        return f"_{charset} X'{value}'"
    if column.kind in _TIMES and re.fullmatch(r"[-0-9:. ]+", value):
        return f"'{value}'"
    if column.kind in _NUMBERS and re.fullmatch(r"-?[0-9]+(\.[0-9]+)?", value):
        return value
    raise MySQLError(f"the column {shown(column.name)} has a value that is no {column.kind}")


def _unequal(column: Column, value: str, *, greater: bool) -> str:
    name, literal = quoted(column.name), _literal(column, value)
    if column.kind != "enum":
        return f"{name} {'>' if greater else '<'} {literal}"
    # For an ENUM, MySQL uses the index only to find equal values.
    last = len(re.findall(r"'(?:[^']|'')*'", column.type))
    numbers = range(int(literal) + 1, last + 1) if greater else range(int(literal))
    return f"{name} IN ({', '.join(map(str, numbers))})" if numbers else "FALSE"


def _readable(column: Column, value: str) -> str:
    literal = _literal(column, value)
    if column.kind in _STRINGS and (codec := _CODECS.get(column.collation.partition("_")[0])):
        text = bytes.fromhex(value).decode(codec, errors="surrogateescape")
        if text.isprintable() and "\\" not in text:
            return "'" + text.replace("'", "''") + "'"
    return literal
