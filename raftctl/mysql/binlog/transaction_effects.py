"""Tell what a transaction of a segment did, and to which tables. However large it is, this takes little memory."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator
from typing import IO, Final

from pymysql.charset import charset_by_id

from raftctl.mysql.binlog.events import EventType, MalformedEvent, Reader, parse_query
from raftctl.mysql.binlog.segments import HEADER, Logged, has_checksums
from raftctl.mysql.binlog.statement_effects import SUMMARY_LENGTH, Effect, effect_of, format_table, one_line
from raftctl.mysql.binlog.statements import Name
from raftctl.mysql.binlog.zstd import decompressed

_LOAD_QUERY, _TABLE_MAP = 18, 19
_QUERIES: Final = {EventType.QUERY: 0, _LOAD_QUERY: 13}  # the further bytes of their fixed part
_ROWS: Final = {23: "INSERT", 24: "UPDATE", 25: "DELETE", 30: "INSERT", 31: "UPDATE", 32: "DELETE", 39: "UPDATE"}
_TABLE_ID: Final = slice(6)
_CONTROL: Final = re.compile(rb"BEGIN|COMMIT|ROLLBACK|SAVEPOINT|XA (START|END)")  # as the server writes them
_PART_BYTES: Final = 1 << 20
HEAD_BYTES: Final = 4 << 20  # how much of an event is looked at
_COMPRESSION_FIELD, _ZSTD, _UNCOMPRESSED = 2, 0, 255


def effect_of_transaction(segment: IO[bytes], transaction: Logged) -> Effect:
    """Raises MalformedEvent, OSError, and RefusedError if it cannot be decompressed."""
    segment.seek(transaction.offset)
    sizes = (min(_PART_BYTES, transaction.end - at) for at in range(transaction.offset, transaction.end, _PART_BYTES))
    said: dict[str, None] = {}
    tables: dict[Name, None] = {}
    mentioned: set[Name] = set()
    is_ddl = removes = is_partial = False
    for one in _effects(_events(map(segment.read, sizes), 4 * has_checksums(transaction.description))):
        if len(said) < SUMMARY_LENGTH:
            said[one.summary] = None
        tables.update(dict.fromkeys(one.tables))
        mentioned |= one.mentioned
        is_ddl, removes = is_ddl or one.is_ddl, removes or one.removes
        is_partial |= one.is_partial
    summary = one_line("; ".join(said)) or "empty transaction"
    return Effect(summary, tuple(tables), frozenset(mentioned), is_ddl, removes, is_partial)


def _effects(events: Iterator[tuple[int, bytes]]) -> Iterator[Effect]:
    names: dict[bytes, Name] = {}
    seen = set()
    for kind, body in events:
        if kind == _TABLE_MAP:  # also for a table that a trigger could have changed, but did not
            reader = Reader(body[8:])
            schema, name = (reader.take(reader.packed() + 1)[:-1].decode(errors="replace") for _ in range(2))
            names[body[_TABLE_ID]] = Name(schema, name)
        elif kind in _ROWS:
            if (table := names.get(body[_TABLE_ID])) and (kind, table) not in seen:
                seen.add((kind, table))
                yield Effect(f"{_ROWS[kind]} {format_table(table)}", (table,))
        elif kind in _QUERIES and not body.endswith(b"\0BEGIN"):
            default, text, collation = parse_query(body, extra=_QUERIES[kind])
            if not _CONTROL.match(text):
                effect = effect_of(_decoded(text, collation), default.decode(errors="replace"))
                yield effect._replace(is_partial=len(body) == HEAD_BYTES)


def _decoded(text: bytes, collation: int) -> str:
    """A statement is logged in the character set of its client."""
    try:
        return text.decode(charset_by_id(collation).encoding, errors="replace")
    except LookupError:
        return text.decode(errors="replace")


class _Stream:
    """Bytes that come in parts."""

    def __init__(self, parts: Iterator[bytes]) -> None:
        self._parts, self._part, self._at = filter(None, parts), b"", 0

    def __bool__(self) -> bool:
        if self._at == len(self._part):
            self._part, self._at = next(self._parts, b""), 0
        return bool(self._part)

    def take(self, count: int) -> bytes:
        if self._at + count > len(self._part):
            return b"".join(self.parts(count))
        self._at += count
        return self._part[self._at - count : self._at]

    def parts(self, count: int) -> Iterator[bytes]:
        while count:
            if not self:
                raise MalformedEvent("a transaction ends inside an event")
            part = self.take(min(count, len(self._part) - self._at))
            count -= len(part)
            yield part


def _events(parts: Iterator[bytes], checksum_bytes: int) -> Iterator[tuple[int, bytes]]:
    """Yield the type of each event, and the beginning of its body. A compressed one gives those that it holds."""
    stream = _Stream(parts)
    while stream:
        _, kind, _, size, _, _ = HEADER.unpack(stream.take(HEADER.size))
        if (size := size - HEADER.size - checksum_bytes) < 0:
            raise MalformedEvent("an event is shorter than its header")
        head = stream.take(min(size, HEAD_BYTES))
        rest = stream.parts(size - len(head))
        if kind == EventType.TRANSACTION_PAYLOAD:
            yield from _events(_payload(head, rest), 0)
        else:
            yield kind, head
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
