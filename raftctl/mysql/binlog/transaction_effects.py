"""Tell what a transaction of a segment did, and to which tables. However large it is, this takes little memory."""

from __future__ import annotations

import functools
import itertools
import re
from collections.abc import Iterator
from typing import IO, Final

from raftctl.mysql.binlog.events import EventType, MalformedEvent, Reader, Stream, decoded, parse_query
from raftctl.mysql.binlog.row_counts import count_rows
from raftctl.mysql.binlog.segments import HEADER, Logged, has_checksums
from raftctl.mysql.binlog.statement_effects import SUMMARY_LENGTH, Change, Effect, effect_of, format_table, one_line
from raftctl.mysql.binlog.statements import Name
from raftctl.mysql.binlog.zstd import decompressed

_TABLE_MAP: Final = 19
_QUERIES: Final[dict[int, int]] = {EventType.QUERY: 0, EventType.LOAD_QUERY: 13}  # further bytes of their fixed part
_ROWS: Final = {23: "INSERT", 24: "UPDATE", 25: "DELETE", 30: "INSERT", 31: "UPDATE", 32: "DELETE", 39: "UPDATE"}
_TABLE_ID: Final = slice(6)
_CONTROL: Final = re.compile(rb"BEGIN|COMMIT|ROLLBACK|SAVEPOINT|XA (START|END)")  # as the server writes them
_PART_BYTES: Final = 1 << 20
HEAD_BYTES: Final = 4 << 20  # how much of an event is looked at
_COMPRESSION_FIELD, _ZSTD, _UNCOMPRESSED = 2, 0, 255

_Events = Iterator[tuple[int, int, bytes, Iterator[bytes]]]


def effect_of_transaction(segment: IO[bytes], transaction: Logged, *, counts: bool = False) -> Effect:
    """`counts`: also count the rows, which takes time for each of them.

    Raises MalformedEvent, OSError, and RefusedError if it cannot be decompressed."""
    segment.seek(transaction.offset)
    sizes = (min(_PART_BYTES, transaction.end - at) for at in range(transaction.offset, transaction.end, _PART_BYTES))
    said: dict[str, None] = {}
    tables: dict[Name, None] = {}
    mentioned: set[Name] = set()
    rows: dict[Change, int | None] = {}
    maps: dict[bytes, bytes] = {}
    is_ddl, is_partial, row_bytes, last = False, False, 0, Effect("")
    for kind, size, head, rest in _events(map(segment.read, sizes), 4 * has_checksums(transaction.description)):
        if kind == _TABLE_MAP:  # also for a table that a trigger could have changed, but did not
            maps[head[_TABLE_ID]] = head
            continue
        if kind in _ROWS and head[_TABLE_ID] in maps:
            one, columns = _of_rows(kind, maps[head[_TABLE_ID]])
            count = _count(kind, columns, itertools.chain([head], rest)) if counts else None
            row_bytes += size
        elif kind in _QUERIES and (stated := _of_query(kind, head)):
            one, count, last = stated, None, stated
            mentioned |= one.mentioned
            is_ddl, is_partial = is_ddl or one.is_ddl, is_partial or size > HEAD_BYTES
        else:
            continue
        if len(said) < SUMMARY_LENGTH:
            said[one.summary] = None
        tables.update(dict.fromkeys(one.tables))
        before = rows.get(change := one.changes[0], 0)
        rows[change] = None if before is None or count is None else before + count
    summary = one_line("; ".join(said)) or "empty transaction"
    changes = tuple(one._replace(rows=count) for one, count in rows.items()) if counts else tuple(rows)
    whole = Effect(summary, tuple(tables), frozenset(mentioned), is_ddl, changes, is_partial, row_bytes)
    return whole._replace(new_names=last.new_names, empties=last.empties)  # such DDL is a transaction of its own


@functools.lru_cache(maxsize=256)
def _of_rows(kind: int, table_map: bytes) -> tuple[Effect, bytes]:
    """Also return the part of the map that describes the columns."""
    reader, verb = Reader(table_map[8:]), _ROWS[kind]
    table = Name(*(reader.take(reader.packed() + 1)[:-1].decode(errors="replace") for _ in range(2)))
    change = Change(verb, verb == "DELETE", table)
    return Effect(f"{verb} {format_table(table)}", (table,), changes=(change,)), reader.rest()


def _count(kind: int, columns: bytes, body: Iterator[bytes]) -> int | None:
    try:
        return count_rows(kind, columns, Stream(body))
    except MalformedEvent:  # a column type of a later MySQL must not end the search
        return None


def _of_query(kind: int, body: bytes) -> Effect | None:
    if body.endswith(b"\0BEGIN"):
        return None
    default, text, collation = parse_query(body, extra=_QUERIES[kind])
    return None if _CONTROL.match(text) else effect_of(decoded(text, collation), default.decode(errors="replace"))


def _events(parts: Iterator[bytes], checksum_bytes: int) -> _Events:
    """Yield each event's type, and the size, beginning and rest of its body. A compressed one gives those it holds."""
    stream = Stream(parts)
    while stream:
        _, kind, _, size, _, _ = HEADER.unpack(stream.take(HEADER.size))
        if (size := size - HEADER.size - checksum_bytes) < 0:
            raise MalformedEvent("an event is shorter than its header")
        head = stream.take(min(size, HEAD_BYTES))
        rest = stream.parts(size - len(head))
        if kind == EventType.TRANSACTION_PAYLOAD:
            yield from _events(_payload(head, rest), 0)
        else:
            yield kind, size, head, rest
        for _ in rest:
            pass
        stream.take(checksum_bytes)


def _payload(head: bytes, rest: Iterator[bytes]) -> Iterator[bytes]:
    """It comes after some fields, each with a type and a length. The type 0 ends them."""
    reader, compression = Reader(head), None
    while field := reader.packed():
        value = reader.take(reader.packed())
        if field == _COMPRESSION_FIELD:
            compression = Reader(value).packed()
    if compression not in (_ZSTD, _UNCOMPRESSED):
        raise MalformedEvent(f"a transaction has the unknown compression {compression}")
    parts = itertools.chain([reader.rest()], rest)
    return decompressed(parts) if compression == _ZSTD else parts
