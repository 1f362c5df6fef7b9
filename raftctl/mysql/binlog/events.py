"""Parse the binary log events that identify a transaction.

Invalid data raise MalformedEvent. Tagged GTIDs (MySQL 8.3+) use the format of `mysql::serialization`.
See https://dev.mysql.com/doc/dev/mysql-server/latest/page_protocol_replication_binlog_event.html"""

from __future__ import annotations

import enum
import functools
import struct
import uuid
from collections.abc import Iterator
from typing import Final, NamedTuple

from pymysql.charset import charset_by_id

from raftctl.cluster.gtid import NUMBER_MAX, GTIDSet, Interval
from raftctl.mysql.binlog.statements import Statement

_TAGGED_SET = 1  # the format of a GTID set with tags
_GTID_FIXED = struct.Struct("<B16sQBqq")  # flags, UUID, number, type of the logical clock, two clock values
_COMMIT_TIME_BYTES = 7
_FIELD_UUID, _FIELD_NUMBER, _FIELD_TAG, _FIELD_LENGTH = 1, 2, 3, 8  # field ids in a tagged GTID event
_FIELDS_TIME = (6, 7)  # of the commit here, and of the original one

# Status variables of a query event that may precede Q_DDL_LOGGED_WITH_XID: their lengths, or how to compute them.
_QUERY_FIXED = struct.Struct("<IIBHH")  # session, seconds, length of the database's name, error, bytes of variables
_FIXED_VARIABLES = {0: 4, 1: 8, 3: 4, 4: 6, 7: 2, 8: 2, 9: 8, 10: 4, 13: 3, 16: 1, 18: 2, 19: 1, 20: 1}
_CHARSETS, _DATABASES, _DDL_XID = 4, 12, 17
_DATABASES_UNLISTED = 254  # there are too many names, so none is listed
_COUNTED_VARIABLES = {5: 1, 6: 1, 11: 2}  # time zone, catalog, invoker: how many length-prefixed strings follow


EMPTY_TRANSACTION: Final = "FLUSH OPTIMIZER_COSTS"  # goes to the binary log, and changes no data


class EventType(enum.IntEnum):
    """The event types that are used here (`Log_event_type` in MySQL's source)."""

    QUERY = 2
    STOP = 3
    ROTATE = 4
    FORMAT_DESCRIPTION = 15
    XID = 16
    LOAD_QUERY = 18  # LOAD DATA as a statement
    INCIDENT = 26  # the server could not log a change
    GTID = 33
    ANONYMOUS_GTID = 34
    PREVIOUS_GTIDS = 35
    TRANSACTION_PAYLOAD = 40  # a compressed transaction
    GTID_TAGGED = 42


class MalformedEvent(ValueError):
    """The bytes of an event are invalid."""


class GTIDEvent(NamedTuple):
    """A transaction's GTID, and its `length` in bytes including the GTID event.

    `microseconds`: the Unix times of its commit here and, if that is another one, of the original commit."""

    gtid: Interval
    length: int
    microseconds: tuple[int, ...]


class Reader:
    """Reads values from bytes, one after the other."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    def __bool__(self) -> bool:
        return self._at < len(self._data)

    def take(self, count: int) -> bytes:
        end = self._at + count
        if end > len(self._data):
            raise MalformedEvent("an event is shorter than its contents require")
        part = self._data[self._at : end]
        self._at = end
        return part

    def rest(self) -> bytes:
        return self.take(len(self._data) - self._at)

    def fixed(self, count: int) -> int:
        return int.from_bytes(self.take(count), "little")

    def packed(self) -> int:
        """Read a length-encoded integer of MySQL's client protocol.

        It has one byte, or a first byte that says whether 2, 3 or 8 bytes follow."""
        first = self.fixed(1)
        if first < 251:
            return first
        if first not in (252, 253, 254):
            raise MalformedEvent(f"a length-encoded integer has the invalid first byte {first}")
        return self.fixed({252: 2, 253: 3, 254: 8}[first])

    def variable(self) -> int:
        """Read a variable-length unsigned integer in the format of `mysql::serialization`.

        The first byte gives the length: if its lowest n bits are set and the next is not, n more bytes follow."""
        first = self.fixed(1)
        following = (~first & (first + 1)).bit_length() - 1
        rest = self.fixed(following)
        return rest << (7 - following) | first >> (following + 1) if following < 8 else rest

    def text(self, count: int) -> str:
        try:
            return self.take(count).decode("ascii")
        except UnicodeDecodeError:
            raise MalformedEvent("a tag is not ASCII") from None


class Stream(Reader):
    """Reads from bytes that come in parts, and holds only one of them."""

    def __init__(self, parts: Iterator[bytes]) -> None:
        super().__init__(b"")
        self._parts = filter(None, parts)

    def __bool__(self) -> bool:
        if self._at == len(self._data):
            self._data, self._at = next(self._parts, b""), 0
        return bool(self._data)

    def take(self, count: int) -> bytes:
        if self._at + count > len(self._data):
            return b"".join(self.parts(count))
        self._at += count
        return self._data[self._at - count : self._at]

    def rest(self) -> bytes:
        return b"".join([super().rest(), *self._parts])

    def skip(self, count: int) -> None:
        if self._at + count <= len(self._data):
            self._at += count
        else:
            for _ in self.parts(count):
                pass

    def parts(self, count: int) -> Iterator[bytes]:
        while count:
            if not self:
                raise MalformedEvent("a transaction ends inside an event")
            part = self.take(min(count, len(self._data) - self._at))
            count -= len(part)
            yield part


def parse_gtid_set(body: bytes) -> GTIDSet:
    """Parse the body of a PREVIOUS_GTIDS event."""
    reader = Reader(body)
    head = reader.take(8)
    tagged = head[7] == _TAGGED_SET
    sources = int.from_bytes(head[1:7] if tagged else head, "little")
    intervals = []
    for _ in range(sources):
        source = _uuid(reader.take(16))
        tag = reader.text(reader.variable()) if tagged else ""
        for _ in range(reader.fixed(8)):
            first, end = reader.fixed(8), reader.fixed(8)
            intervals.append(_interval(source, tag, first, end - 1))
    if reader:
        raise MalformedEvent("unexpected data after a GTID set")
    return GTIDSet(intervals)


def parse_gtid(kind: int, body: bytes) -> GTIDEvent:
    """Parse the body of a GTID or GTID_TAGGED event."""
    return _parse_tagged(Reader(body)) if kind == EventType.GTID_TAGGED else _parse_untagged(Reader(body))


def _parse_untagged(reader: Reader) -> GTIDEvent:
    _, source, number, _, _, _ = _GTID_FIXED.unpack(reader.take(_GTID_FIXED.size))
    has_original, time = divmod(reader.fixed(_COMMIT_TIME_BYTES), 1 << (8 * _COMMIT_TIME_BYTES - 1))
    times = (time, reader.fixed(_COMMIT_TIME_BYTES) or time) if has_original else (time,)
    return GTIDEvent(_interval(_uuid(source), "", number, number), reader.packed(), times)


def _parse_tagged(reader: Reader) -> GTIDEvent:
    for _ in range(3):  # format version, length, last field that a reader must understand
        reader.variable()
    source, number, tag, length, times = b"", 0, "", 0, []
    while reader and not length:
        match reader.variable():
            case field if field == _FIELD_UUID:
                source = bytes(_byte(reader.variable()) for _ in range(16))
            case field if field == _FIELD_NUMBER:
                number = reader.variable() >> 1  # the lowest bit is the sign
            case field if field == _FIELD_TAG:
                tag = reader.text(reader.variable())
            case field if field == _FIELD_LENGTH:
                length = reader.variable()
            case field if field in _FIELDS_TIME:
                times.append(reader.variable())
            case _:
                reader.variable()
    if len(source) != 16 or not length:
        raise MalformedEvent("a GTID event lacks its UUID or its length")
    return GTIDEvent(_interval(_uuid(source), tag, number, number), length, tuple(filter(None, times)) or (0,))


def is_flush(body: bytes) -> bool:
    """Whether a QUERY event holds a FLUSH statement, such as raftctl's EMPTY_TRANSACTION. None changes data."""
    _, _, database, _, variables = _QUERY_FIXED.unpack_from(body)
    return Statement(body[_QUERY_FIXED.size + variables + database + 1 :].decode("latin-1")).take("FLUSH")


def is_atomic_ddl(body: bytes) -> bool:
    """Whether a QUERY event is a DDL statement that its engine can roll back.

    Such an event has the status variable Q_DDL_LOGGED_WITH_XID."""
    reader = Reader(body)
    variables = Reader(reader.take(_QUERY_FIXED.size + _QUERY_FIXED.unpack_from(body)[4])[_QUERY_FIXED.size :])
    while variables:
        code = variables.fixed(1)
        if code == _DDL_XID:
            return True
        _skip_variable(variables, code)
    return False


def parse_query(body: bytes, *, extra: int = 0) -> tuple[bytes, bytes, int]:
    """Return a QUERY event's default schema, its text, and the id of the text's collation (0 if it has none).

    `extra`: by how many bytes the fixed part of a derived kind of event is longer."""
    reader = Reader(body)
    _, _, database, _, length = _QUERY_FIXED.unpack_from(reader.take(_QUERY_FIXED.size + extra))
    variables, schema = Reader(reader.take(length)), reader.take(database + 1)[:-1]
    while variables and (code := variables.fixed(1)) != _CHARSETS:
        _skip_variable(variables, code)
    return schema, reader.rest(), variables.fixed(2) if variables else 0


def decoded(text: bytes, collation: int) -> str:
    """A statement is logged in the character set of its client."""
    try:
        return text.decode(charset_by_id(collation).encoding, errors="replace")
    except LookupError:
        return text.decode(errors="replace")


def _skip_variable(variables: Reader, code: int) -> None:
    if code == _DATABASES:
        _skip_databases(variables)
    elif code in _FIXED_VARIABLES:
        variables.take(_FIXED_VARIABLES[code])
    elif code in _COUNTED_VARIABLES:
        for _ in range(_COUNTED_VARIABLES[code]):
            variables.take(variables.fixed(1))
    else:
        raise MalformedEvent(f"unknown status variable {code}")


def _skip_databases(variables: Reader) -> None:
    count = variables.fixed(1)
    for _ in range(0 if count == _DATABASES_UNLISTED else count):
        while variables.fixed(1):
            pass


def _byte(value: int) -> int:
    if value > 255:
        raise MalformedEvent("a UUID's byte is above 255")
    return value


@functools.lru_cache(maxsize=64)  # a log has many transactions of few servers
def _uuid(data: bytes) -> str:
    return str(uuid.UUID(bytes=data))


def _interval(source: str, tag: str, first: int, last: int) -> Interval:
    if not 1 <= first <= last <= NUMBER_MAX:
        raise MalformedEvent(f"invalid range of transaction numbers: {first} to {last}")
    return Interval(source, tag, first, last)
