"""Turn the lines of `mysql --batch` into INSERT statements that store the same bytes. A part of pipe_dump.py.

A line has a cell for each column, then the types of each JSON column (`mysql/stored_values.py`), then a digit for each
column that says whether it is NULL. mysql escapes a cell as a string in SQL needs it, except for the quote."""

import base64
import itertools
import json
import re
from typing import Any, Dict, Iterable, Iterator, List, Sequence

STATEMENT_BYTES = 1 << 20
FORMS = {"number": b"%b", "bytes": b"_binary'%b'", "utf8mb4": b"'%b'", "json": b"%b"}
IS_NULL = ord("1")
ONLY_PLAIN_TYPES = b"//"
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


class Digits(str):
    """A number of a document, as MySQL has printed it."""

    __slots__ = ()


def inserts(head: bytes, forms: Sequence[str], lines: Iterable[bytes]) -> Iterator[bytes]:
    """Yield whole statements. A large row gets one of its own."""
    rows: List[bytes] = []
    size = 0
    for row in row_values(forms, lines):
        if rows and size + len(row) > STATEMENT_BYTES:
            yield b"%b(%b);\n" % (head, b"),(".join(rows))
            rows, size = [], 0
        rows.append(row)
        size += len(row) + len(b"),(")
    if rows:
        yield b"%b(%b);\n" % (head, b"),(".join(rows))


def row_values(forms: Sequence[str], lines: Iterable[bytes]) -> Iterator[bytes]:
    patterns, count = [FORMS[form] for form in forms], len(forms)
    without_nulls = b",".join(patterns)
    documents = list(enumerate((at for at, form in enumerate(forms) if form == "json"), count))
    for line in lines:
        cells = line.replace(b"'", b"''").split(b"\t")
        for types_at, at in documents:
            cells[at] = document(cells[at], cells[types_at])
        nulls = cells[-1]
        if IS_NULL in nulls:
            yield b",".join([b"NULL" if nulls[at] == IS_NULL else patterns[at] % cells[at] for at in range(count)])
        else:
            yield without_nulls % tuple(cells[:count])


def document(cell: bytes, types: bytes) -> bytes:
    """Return an expression for a JSON value. MySQL would parse a DECIMAL as a DOUBLE, and a date as a string."""
    if types == ONLY_PLAIN_TYPES:
        return b"'%b'" % cell
    text = cell.replace(b"''", b"'").replace(b"\\\\", b"\\").decode(errors="surrogateescape")
    value = json.loads(text, parse_float=Digits, parse_int=Digits)
    root, members, cells = map(types_in_order, types.decode().split("/"))
    return ("CAST(%s AS JSON)" % built(value, next(root), members, cells)).encode(errors="surrogateescape")


def types_in_order(listed: str) -> Iterator[str]:
    """Yield the type of one value after the other, "" for a plain one."""
    types: Dict[str, str] = dict(re.findall(r"(\d+):([A-Z ]+)", listed))
    return (types.get(str(position), "") for position in itertools.count(1))


def built(value: Any, kind: str, members: Iterator[str], cells: Iterator[str]) -> str:
    """MySQL lists all values of an object or array before those that are nested in them."""
    if isinstance(value, dict):
        typed = [(key, one, next(members)) for key, one in value.items()]
        pairs = ("%s,%s" % (string(key), built(one, its, members, cells)) for key, one, its in typed)
        return "JSON_OBJECT(%s)" % ",".join(pairs)
    if isinstance(value, list):
        kinds = [next(cells) for _ in value]
        return "JSON_ARRAY(%s)" % ",".join(built(one, kinds[at], members, cells) for at, one in enumerate(value))
    return scalar(value, kind)


def scalar(value: Any, kind: str) -> str:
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
        _, origin, encoded = value.split(":")
        data = base64.b64decode(encoded)
        literal = "_binary X'%s'" % data.hex()
        if origin not in BINARY_TYPES:  # a VARBINARY
            return literal
        return from_column(BINARY_TYPES[origin].format(bytes=len(data), bits=8 * len(data)), literal)
    return value if isinstance(value, Digits) else string(value)


def from_column(column_type: str, literal: str) -> str:
    """For a type that CAST does not know. A recursive query stores its later rows in the types of its first one."""
    return THROUGH_COLUMN % (column_type, literal)


def string(text: str) -> str:
    return "'%s'" % text.replace("\\", "\\\\").replace("'", "''").replace("\0", "\\0")
