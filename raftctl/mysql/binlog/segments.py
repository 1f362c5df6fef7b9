"""Copy chosen transactions from a running server's binary log into a *segment*, and read segments.

A segment is a binary log file that mysqlbinlog can read. Its events are the server's, unchanged. Each
run of transactions from another file, or from another request, has a format description event before it.

The server sends its log as it would to a replica, so the files may be encrypted, and none has to be closed first."""

from __future__ import annotations

import dataclasses
import struct
import zlib
from collections.abc import Callable, Iterator
from typing import IO, Final, NamedTuple

from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.mysql.binlog.events import EventType, MalformedEvent, parse_gtid
from raftctl.mysql.binlog.hazards import SUSPECTS, hazard_of_event
from raftctl.mysql.binlog.reader import MAGIC, has
from raftctl.mysql.binlog.search import Position
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.replication.dump_request import binary_log
from raftctl.reports.backups import Hazard

HEADER: Final = struct.Struct("<IBIIIH")  # time, type, server id, size, end position, flags
_GTIDS: Final = (EventType.GTID, EventType.GTID_TAGGED)
INTACT: Final = 0x2144DF1C  # the CRC-32 of any bytes that end with their own CRC-32
_CREATED: Final = slice(HEADER.size + 52, HEADER.size + 56)  # in a description: not 0 after a restart of the server
_SERVER_ID: Final = slice(5, 9)
_IGNORABLE: Final = 0x80
_PART_BYTES: Final = 1 << 20
_TICK_BYTES: Final = 16 << 20


class Logged(NamedTuple):
    """A transaction of a segment. `time`: its commit on the primary. `description`: the event that gives its format.

    `is_local`: the server that wrote this log has also dated it."""

    gtid: Interval
    time: float
    offset: int
    end: int
    description: bytes
    is_local: bool = True


class GTIDCollector:
    """Builds a set from single transactions, in little memory."""

    def __init__(self, first: GTIDSet = GTIDSet()) -> None:  # noqa: B008 (frozen)
        # The first number of each run, by its last.
        self._runs = {(run.uuid, run.tag, run.last): run.first for run in first.intervals()}

    def add(self, gtid: Interval) -> None:
        uuid, tag, number, _ = gtid
        self._runs[uuid, tag, number] = self._runs.pop((uuid, tag, number - 1), number)

    @property
    def gtids(self) -> GTIDSet:
        return GTIDSet([Interval(uuid, tag, first, last) for (uuid, tag, last), first in self._runs.items()])


class Span(NamedTuple):
    """The first and the last of some transactions, and the stamp of the first."""

    first: Interval
    last: Interval
    time: float


@dataclasses.dataclass
class Copied:
    """`time`: the latest stamp. `position`: all before it is copied or known. `is_full`: the limit ended the copy."""

    gtids: GTIDSet = dataclasses.field(default_factory=GTIDSet)
    time: float = 0.0
    statements: int = 0
    position: Position | None = None
    is_full: bool = False
    hazards: dict[Hazard, Span] = dataclasses.field(default_factory=dict)


def has_checksums(description: bytes) -> bool:
    return description[-5] == 1


def rotated_to(rotation: bytes) -> bytes:
    """Return the file that a ROTATE event names. The first one of a dump comes before any description."""
    return rotation[HEADER.size + 8 : -4 if zlib.crc32(rotation) == INTACT else None]


def _is_local(header: bytes, description: bytes) -> bool:
    return header[_SERVER_ID] == description[_SERVER_ID]


def _time(header: bytes, description: bytes, microseconds: tuple[int, ...]) -> float:
    """Return when the primary committed it. What `mysqlbinlog | mysql` brings in has an older original time."""
    return microseconds[0 if _is_local(header, description) else -1] / 1e6


def copy_from_server(
    conn: Connection,
    out: IO[bytes],
    *,
    known: GTIDSet,
    wanted: GTIDSet,
    start: Position | None,
    limit_bytes: int,
    tick: Callable[[], object],
) -> Copied:
    """Append the `wanted` transactions to `out`. `known`: those to skip, with all that the server has purged.

    `start`: from the last call on this mysqld process; without it, the server reads a whole file. Closes `conn`.
    Raises MySQLError, MalformedEvent and OSError, after which `out` is of no use."""
    copied, collected = Copied(position=start), GTIDCollector()
    left, size, file, description, is_described, has_skipped = wanted.count(), 0, "", b"", False, False
    events = binary_log(conn, known, start)
    for event in events:
        if event[4] == EventType.ROTATE:
            file = rotated_to(event).decode(errors="surrogateescape")
        elif event[4] == EventType.FORMAT_DESCRIPTION:
            description, is_described = _standing_alone(event), False
        elif event[4] in _GTIDS:
            gtid, length, microseconds = parse_gtid(event[4], event[HEADER.size :])
            if not has(wanted, gtid):
                has_skipped = True
                continue
            if not is_described:
                _describe(out, description)
                is_described = True
            hazards, end = _copy_transaction(event, events, length, out, has_checksums(description), tick)
            collected.add(gtid)
            copied.time = max(copied.time, time := _time(event, description, microseconds))
            copied.statements += len(hazards)
            for hazard in filter(None, hazards):
                copied.hazards[hazard] = copied.hazards.get(hazard, Span(gtid, gtid, time))._replace(last=gtid)
            if not has_skipped:
                copied.position = Position(file, end) if length < 1 << 30 else None  # a position has only 32 bits
            left, size = left - 1, size + length
            if not left or size >= limit_bytes:
                copied.is_full = bool(left)
                break
    conn.close()
    copied.gtids = collected.gtids
    return copied


def _copy_transaction(
    event: bytes, events: Iterator[bytes], length: int, out: IO[bytes], checksums: bool, tick: Callable[[], object]
) -> tuple[list[Hazard | None], int]:
    """Return the hazard of each of its statements, and where it ends. This runs for each event of a busy server."""
    hazards: list[Hazard | None] = []
    tail, tick_at = -4 if checksums else None, length - _TICK_BYTES
    while event and (not checksums or zlib.crc32(event) == INTACT):
        out.write(event)
        if event[4] in SUSPECTS and not event.endswith((b"\0BEGIN", b"\0COMMIT"), 0, tail):
            hazards.append(hazard_of_event(event[4], event[HEADER.size : tail]))
        length -= len(event)
        if length <= 0:
            break
        if length < tick_at:
            tick_at = length - _TICK_BYTES
            tick()
        event = next(events, b"")
    if length:
        raise MalformedEvent("a transaction is incomplete, or has a wrong checksum")
    return hazards, HEADER.unpack_from(event)[4]


def _standing_alone(description: bytes) -> bytes:
    """Return the event as at the start of a closed file, and without the order to drop temporary tables."""
    time, kind, server, size, _, _ = HEADER.unpack_from(description)
    event = bytearray(HEADER.pack(time, kind, server, size, len(MAGIC) + size, 0) + description[HEADER.size : -4])
    event[_CREATED] = bytes(4)
    return bytes(event) + zlib.crc32(event).to_bytes(4, "little")


def _describe(out: IO[bytes], description: bytes, *, after: bytes = b"") -> None:
    """`after`: the description that has held so far, if a rotation is to end it."""
    if not out.tell():
        out.write(MAGIC + description + _event(description, EventType.PREVIOUS_GTIDS, bytes(8), _IGNORABLE))
        return
    if after:
        out.write(_event(after, EventType.ROTATE, len(MAGIC).to_bytes(8, "little") + b"segment.000001"))
    out.write(description)


def _event(description: bytes, kind: EventType, body: bytes, flags: int = 0) -> bytes:
    time, _, server, _, end, _ = HEADER.unpack_from(description)
    size = HEADER.size + len(body) + 4 * has_checksums(description)
    event = HEADER.pack(time, kind, server, size, end + size, flags) + body
    return (event + zlib.crc32(event).to_bytes(4, "little"))[:size]


def transactions(segment: IO[bytes]) -> Iterator[Logged]:
    """Yield the transactions in order. The caller may move in the file. Raises MalformedEvent and OSError."""
    offset, end, description = len(MAGIC), segment.seek(0, 2), b""
    while offset < end:
        segment.seek(offset)
        header = segment.read(HEADER.size).ljust(HEADER.size, b"\0")
        _, kind, _, size, _, _ = HEADER.unpack(header)
        if not HEADER.size < size <= _PART_BYTES:
            raise MalformedEvent(f"no valid event at offset {offset}")
        body = segment.read(size - HEADER.size)
        if kind == EventType.FORMAT_DESCRIPTION:
            description = header + body
        elif kind in _GTIDS:
            gtid, length, microseconds = parse_gtid(kind, body)
            if not size <= length <= end - offset:
                raise MalformedEvent(f"the transaction at offset {offset} is incomplete")
            size = length
            time = _time(header, description, microseconds)
            yield Logged(gtid, time, offset, offset + size, description, _is_local(header, description))
        offset += size


def copy_from_segment(segment: IO[bytes], out: IO[bytes], wanted: GTIDSet) -> GTIDSet:
    """Write a relay log with only the `wanted` transactions, and return those that were there.

    Each file of the server numbers its transactions anew. The parallel applier expects that only after a rotation."""
    collected, description = GTIDCollector(), b""
    for one in transactions(segment):
        if has(wanted, one.gtid):
            if one.description is not description:
                _describe(out, one.description, after=description)
                description = one.description
            segment.seek(one.offset)
            for at in range(one.offset, one.end, _PART_BYTES):
                out.write(segment.read(min(_PART_BYTES, one.end - at)))
            collected.add(one.gtid)
    return collected.gtids
