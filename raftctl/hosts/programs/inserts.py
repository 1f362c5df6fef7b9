"""Turn the lines of `mysql --batch` into statements that store the same bytes. A part of pipe_dump.py.

A line has a cell for each column, then three lists of types for each JSON column (`mysql/stored_values.py`), then a
digit for each column that says whether it is NULL. mysql escapes a cell as a string in SQL needs it, except for the
quote.

Each row arrives by one INSERT, so keys, constraints and generated columns never see a part of a value. What is too
large for that statement is sent ahead, and waits in the loader's session (`Staging`)."""

import base64
import itertools
import json
import re
from typing import Any, Dict, Iterable, Iterator, List, Sequence, Tuple

STATEMENT_BYTES = 1 << 20  # half of the smallest max_allowed_packet that a member may have
PIECE_BYTES = STATEMENT_BYTES // 2  # a piece of nothing but quotes is twice as long in SQL
# What an expression counts beside its length. With these, a statement takes about 16 MB of mysqld's memory.
ARGUMENT_BYTES, CALL_BYTES = 32, 640
PARTS_MAX = 50  # in one statement: MySQL joins up to 61 tables
PART_BYTES = STATEMENT_BYTES // PARTS_MAX  # what reading one counts
FORMS = {"number": b"%b", "bytes": b"_binary'%b'", "utf8mb4": b"'%b'", "json": b"'%b'"}
IS_NULL = ord("1")
ONLY_PLAIN_TYPES = [b"", b"", b""]
CASTS = {
    "UNSIGNED INTEGER": "UNSIGNED",
    "INTEGER": "SIGNED",
    "DATE": "DATE",
    "TIME": "TIME(6)",
    "DATETIME": "DATETIME(6)",
}
# JSON prints bytes as `base64:typeN:...`, where N is the type of the column that they came from.
BINARY_TYPES = {
    "type16": "BIT({bits})",
    "type249": "TINYBLOB",
    "type250": "MEDIUMBLOB",
    "type251": "LONGBLOB",
    "type252": "BLOB",
    "type254": "BINARY({bytes})",
}
THROUGH_COLUMN = """(WITH RECURSIVE typed (v) AS (SELECT v FROM JSON_TABLE('0', '$' COLUMNS (v %s PATH '$.no')) AS one
UNION ALL SELECT %s FROM typed WHERE v IS NULL) SELECT CAST(v AS JSON) FROM typed WHERE v IS NOT NULL)"""


class TooLarge(Exception):
    """A value or a row exceeds a limit of the source or of the cluster."""


class Digits(str):
    """A number of a document, as MySQL has printed it."""

    __slots__ = ()


class FromParts(str):  # noqa: SLOT000 (it has an attribute, and `str` allows no slot)
    """An expression that reads the column `v` of these `tables`."""

    tables: Sequence[str] = ()


def tables_of(*expressions: str) -> List[str]:
    return [table for one in expressions if isinstance(one, FromParts) for table in one.tables]


def reading(expression: str, tables: Sequence[str]) -> str:
    if not tables:
        return expression
    marked = FromParts(expression)
    marked.tables = tables
    return marked


class Staging:
    """The statements to run `before` and `after` the INSERT of one row. None of them reaches the binary log."""

    def __init__(self) -> None:
        self.before: List[bytes] = []
        self.after: List[bytes] = []
        self.tables: Sequence[str] = ()  # the INSERT joins them

    def joined(self, cell: bytes) -> str:
        """Put an escaped cell into user variables, and return an expression for its bytes."""
        names, start = [], 0
        while start < len(cell):
            piece = cell[start : start + PIECE_BYTES]
            if (len(piece) - len(piece.rstrip(b"\\"))) % 2:  # it would end within an escape
                piece = piece[:-1]
            start += len(piece)
            names.append(b"@piece%d" % len(self.before))
            self.before.append(b"SET %b = _binary'%b';\n" % (names[-1], piece.replace(b"'", b"''")))
        self.after.append(b"SET %b = NULL;\n" % b" = NULL, ".join(names))
        return "CONCAT(%s)" % b",".join(names).decode()

    def joined_text(self, cell: bytes) -> str:
        return "CONVERT(%s USING utf8mb4)" % self.joined(cell)

    def stored(self, document: str) -> str:
        """Put a part of a document into a temporary table, and return an expression that reads it in a join.

        A variable would turn it into text, and a subquery would keep a second parsed copy of it in memory.
        Each part needs its own table: a statement can open one only once."""
        name, tables = "`raftctl_part_%d`" % len(self.before), tables_of(document)
        self.before.append(encoded("CREATE TEMPORARY TABLE %s (n INT PRIMARY KEY, v JSON) ENGINE=InnoDB;\n" % name))
        self.before.append(encoded("INSERT INTO %s SELECT 1, %s%s;\n" % (name, document, joining(tables))))
        self.before += dropping(tables)
        return reading(name + ".v", [name])

    def in_row(self, document: str) -> str:
        """Return an expression for the row's INSERT. It joins the parts of the first document, and no more."""
        tables = tables_of(document)
        self.after += dropping(tables)
        if not self.tables:
            self.tables = tables
            return document
        return "(SELECT %s%s)" % (document, joining(tables))


def joining(tables: Sequence[str]) -> str:
    """Read each by its key: a hash join would copy each part many times."""
    by_key = " AND ".join(table + ".n = 1" for table in tables)
    return " FROM %s WHERE %s" % (",".join(tables), by_key) if tables else ""


def dropping(tables: Sequence[str]) -> List[bytes]:
    return [encoded("DROP TEMPORARY TABLE %s;\n" % ",".join(tables))] if tables else []


class Inserts:
    """`table` comes from `copy_tables.table_order`, and `limits` from `large_values.limits`."""

    def __init__(self, table: Dict[str, Any], limits: Dict[str, int]) -> None:
        self._head, self._names, self._limits = encoded(table["insert"]), table["columns"], limits
        self._patterns = [FORMS[form] for form in table["forms"]]
        documents = [at for at, form in enumerate(table["forms"]) if form == "json"]
        starts = itertools.count(len(self._patterns), len(ONLY_PLAIN_TYPES))
        self._types = {at: slice(start, start + len(ONLY_PLAIN_TYPES)) for at, start in zip(documents, starts)}

    def statements(self, lines: Iterable[bytes]) -> Iterator[bytes]:
        """Yield whole statements. Raises TooLarge."""
        rows: List[bytes] = []
        size = 0
        for row, weight, staging in self._rows(lines):
            if rows and size + weight > STATEMENT_BYTES:
                yield self._insert(rows)
                rows, size = [], 0
            if staging.tables:
                if rows:
                    yield self._insert(rows)
                select = b"%bSELECT %b%b;\n" % (self._head[: -len(b"VALUES ")], row, encoded(joining(staging.tables)))
                yield from (*staging.before, select, *staging.after)
                rows, size = [], 0
            elif staging.before:
                yield from (*staging.before, self._insert([*rows, row]), *staging.after)
                rows, size = [], 0
            else:
                rows.append(row)
                size += weight + len(b"),(")
        if rows:
            yield self._insert(rows)

    def _insert(self, rows: Sequence[bytes]) -> bytes:
        return b"%b(%b);\n" % (self._head, b"),(".join(rows))

    def _rows(self, lines: Iterable[bytes]) -> Iterator[Tuple[bytes, int, Staging]]:
        """Yield each row's values, and how much of a statement they fill. Most rows need no call of a function."""
        patterns, count, has_documents, nothing = self._patterns, len(self._patterns), bool(self._types), Staging()
        without_nulls = b",".join(patterns)
        for line in lines:
            if len(line) > PIECE_BYTES:
                yield self._special_row(line, is_long=True)
                continue
            cells = line.replace(b"'", b"''").split(b"\t")
            if has_documents and any(cells[count:-1]):
                yield self._special_row(line, is_long=False)
                continue
            nulls = cells[-1]
            if has_documents:
                self._require_documents(cells)
            if IS_NULL in nulls:
                row = b",".join([b"NULL" if nulls[at] == IS_NULL else patterns[at] % cells[at] for at in range(count)])
            else:
                row = without_nulls % tuple(cells[:count])
            yield row, len(row), nothing

    def _special_row(self, line: bytes, *, is_long: bool) -> Tuple[bytes, int, Staging]:
        """For a long row, or one with a document that its text does not describe."""
        cells, staging = line.split(b"\t"), Staging()
        self._require_documents(cells)
        if is_long:
            self._require_within_limits(cells)
        share = PIECE_BYTES // len(self._patterns)  # of the statement, for each column
        values, weight = [], 0
        for at, (pattern, cell) in enumerate(zip(self._patterns, cells)):
            if cells[-1][at] == IS_NULL:
                value = b"NULL"
            elif at in self._types and cells[self._types[at]] != ONLY_PLAIN_TYPES:
                built = Document(cells[self._types[at]], staging).expression(cell)
                if weight + weight_of(built) - len(tables_of(built)) * PART_BYTES > PIECE_BYTES:
                    built = staging.stored(built)
                if tables_of(built):
                    built = staging.in_row(built)
                value = encoded(built)
                weight += weight_of(built) - len(built)
            elif is_long and len(cell) > share:
                value = encoded(staging.joined_text(cell) if at in self._types else staging.joined(cell))
            else:
                value = pattern % cell.replace(b"'", b"''")
            values.append(value)
            weight += len(value) + 1
        return b",".join(values), weight, staging

    def _require_documents(self, cells: Sequence[bytes]) -> None:
        """MySQL sends an empty string in place of a document whose text is too long."""
        for at in self._types:
            if not cells[at]:
                raise TooLarge(
                    "the source does not send a value of the column %s, because its text is longer than"
                    " max_allowed_packet there. Raise that on the source" % self._names[at]
                )

    def _require_within_limits(self, cells: Sequence[bytes]) -> None:
        """CONCAT would give NULL for a value that is too long, and a replica would stop at the row."""
        sizes = [len(cell) - cell.count(b"\\") + cell.count(b"\\\\") for cell in cells[: len(self._names)]]
        for name, size in zip(self._names, sizes):
            if size > self._limits["value_bytes"]:
                raise TooLarge(
                    "a value of the column %s has %d bytes, but max_allowed_packet is %d here. Run %s"
                    % (name, size, self._limits["value_bytes"], "`raftctl config set mysqld.max_allowed_packet=1G`")
                )
        if sum(sizes) > self._limits["row_bytes"]:
            raise TooLarge(
                "a row has %d bytes, but a member's replica_max_allowed_packet lets only %d through. Raise that, up to"
                " 1 GiB; MySQL cannot replicate a larger row" % (sum(sizes), self._limits["row_bytes"])
            )


class Document:
    """Builds one JSON value from SQL. In its text, MySQL would round a number, and take a date for a string."""

    def __init__(self, types: Sequence[bytes], staging: Staging) -> None:
        self._root, self._members, self._cells = map(types_in_order, types)
        self._staging = staging

    def expression(self, cell: bytes) -> str:
        text = cell.replace(b"\\\\", b"\\").decode(errors="surrogateescape")
        value = json.loads(text, parse_float=Digits, parse_int=Digits)
        built = self._built(value, next(self._root))
        return built if isinstance(value, (dict, list)) else "CAST(%s AS JSON)" % built

    def _built(self, value: Any, kind: str) -> str:
        """MySQL lists all values of an object or array before those that are nested in them."""
        if isinstance(value, dict):
            typed = [(key, one, next(self._members)) for key, one in value.items()]
            return self._call("JSON_OBJECT", [member(key, self._built(one, its)) for key, one, its in typed])
        if isinstance(value, list):
            kinds = [next(self._cells) for _ in value]
            return self._call("JSON_ARRAY", [self._built(one, kinds[at]) for at, one in enumerate(value)])
        return self._scalar(value, kind)

    def _call(self, function: str, arguments: Sequence[str]) -> str:
        """An array or object that is too much for one statement is merged from parts."""
        whole = call(function, arguments)
        is_short = len(whole) * CALL_BYTES < STATEMENT_BYTES and not tables_of(whole)
        if is_short or weight_of(whole) <= STATEMENT_BYTES:
            return whole
        parts = [self._staging.stored(call(function, some)) for some in portions(arguments)]
        while len(parts) > PARTS_MAX:
            parts = [self._staging.stored(merged(some)) for some in portions(parts)]
        return merged(parts)

    def _scalar(self, value: Any, kind: str) -> str:
        if not isinstance(value, str):
            return json.dumps(value)  # true, false and null
        if kind == "DOUBLE":
            return value if "e" in value else value + "e0"
        if kind == "DECIMAL":
            return value if "." in value else "CAST(%s AS DECIMAL(%d))" % (value, len(value.lstrip("-")))
        if kind in CASTS:
            return "CAST(%s AS %s)" % (string(value), CASTS[kind])
        if kind == "TIMESTAMP":
            return from_column("TIMESTAMP(6)", string(value))
        if kind in ("BLOB", "BIT"):
            return self._bytes(value)
        if isinstance(value, Digits):
            return value
        if len(value) > PIECE_BYTES // 4:  # a character has up to four bytes
            return self._staging.joined_text(escaped(encoded(value)))
        return string(value)

    def _bytes(self, printed: str) -> str:
        _, origin, in_base64 = printed.split(":")
        data = base64.b64decode(in_base64)
        if origin not in BINARY_TYPES:  # a VARBINARY; a long one keeps that type only as a single literal
            return "_binary'%s'" % data.replace(b"\\", b"\\\\").replace(b"'", b"''").decode(errors="surrogateescape")
        is_short = len(data) <= PIECE_BYTES // 2
        literal = "_binary X'%s'" % data.hex() if is_short else self._staging.joined(escaped(data))
        return from_column(BINARY_TYPES[origin].format(bytes=len(data), bits=8 * len(data)), literal)


def types_in_order(listed: bytes) -> Iterator[str]:
    """Yield the type of one value after the other, "" for a plain one."""
    types: Dict[str, str] = dict(re.findall(r"(\d+):([A-Z ]+)", listed.decode()))
    return (types.get(str(position), "") for position in itertools.count(1))


def call(function: str, arguments: Sequence[str]) -> str:
    return reading("%s(%s)" % (function, ",".join(arguments)), tables_of(*arguments))


def member(key: str, value: str) -> str:
    return reading("%s,%s" % (string(key), value), tables_of(value))


def merged(parts: Sequence[str]) -> str:
    return parts[0] if len(parts) == 1 else call("JSON_MERGE_PRESERVE", parts)


def weight_of(expression: str) -> int:
    """Return how much of a statement it fills. Characters in strings count too, which only makes statements shorter."""
    calls = ARGUMENT_BYTES * expression.count(",") + CALL_BYTES * expression.count("(")
    return len(encoded(expression)) + calls + len(tables_of(expression)) * PART_BYTES


def portions(arguments: Sequence[str]) -> Iterator[Sequence[str]]:
    """Cut the arguments into runs that fit into a statement."""
    start, size = 0, 0
    for at, argument in enumerate(arguments):
        weight = weight_of(argument) + ARGUMENT_BYTES
        if at > start and size + weight > STATEMENT_BYTES:
            yield arguments[start:at]
            start, size = at, 0
        size += weight
    yield arguments[start:]


def from_column(column_type: str, literal: str) -> str:
    """For a type that CAST does not know. A recursive query stores its later rows in the types of its first one."""
    return THROUGH_COLUMN % (column_type, literal)


def string(text: str) -> str:
    return "'%s'" % text.replace("\\", "\\\\").replace("'", "''").replace("\0", "\\0")


def escaped(data: bytes) -> bytes:
    """Return them like a cell."""
    return data.replace(b"\\", b"\\\\").replace(b"\0", b"\\0")


def encoded(text: str) -> bytes:
    return text.encode(errors="surrogateescape")
