"""Cut what a dump thread sends to a semi-sync reader into whole transactions. No I/O.

Each packet is `00 EF flag event`. The source wants a reply to an event with the flag, and that reply acknowledges all
before it. An event of 16 MB or more continues in further packets, which have no such prefix.

https://dev.mysql.com/doc/dev/mysql-server/latest/page_protocol_replication.html"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator
from typing import Final, NamedTuple

from raftctl.cluster.gtid import Interval
from raftctl.errors import MySQLError
from raftctl.mysql.binlog.events import EventType, MalformedEvent, parse_gtid
from raftctl.mysql.binlog.segments import HEADER, INTACT, has_checksums, rotated_to
from raftctl.mysql.full_texts import described

_PACKET_BYTES_MAX: Final = 0xFFFFFF
_MAGIC: Final = 0xEF
_ERROR: Final = 0xFF
_PREFIX_BYTES: Final = 3
_END_POSITION: Final = struct.Struct("<13xI")
_HEARTBEATS: Final = (27, 41)
_GTIDS: Final = (int(EventType.GTID), int(EventType.GTID_TAGGED))


class Description(NamedTuple):
    """A format description event. It holds for the events after it."""

    event: bytes


class Events(NamedTuple):
    """`gtids`: the transactions that end in `data`. If there are any, `data` ends with the last of them.

    `reply`: the packet that acknowledges them, empty if the source wants none. It is valid only on this connection."""

    data: bytes
    gtids: tuple[Interval, ...] = ()
    reply: bytes = b""


class StreamCutter:
    """Holds at most one packet, and about `part_bytes` of events. No `Events` is longer than that."""

    def __init__(self, part_bytes: int) -> None:
        self._part_bytes = part_bytes
        self._buffer = bytearray()
        self._events = bytearray()
        self._whole = 0  # so many bytes of `_events` end with a transaction
        self._gtids: list[Interval] = []
        self._reply = b""
        self._gtid: Interval | None = None  # of the transaction under way
        self._left = 0  # its bytes that are yet to come
        self._continues = self._wants_reply = self._checks = False
        self._checksum = 0
        self._file, self._position = b"", 0

    def feed(self, data: bytes) -> Iterator[Description | Events]:
        """Raises MySQLError if the source has ended the dump, and MalformedEvent. This runs for each event."""
        buffer, at = self._buffer, 0
        buffer += data
        while (begin := at + 4) <= len(buffer):
            size = buffer[at] | buffer[at + 1] << 8 | buffer[at + 2] << 16
            if begin + size > len(buffer):
                break
            at = begin + size
            if self._continues:
                self._add(buffer[begin:at], size)
            elif size < _PREFIX_BYTES + HEADER.size or buffer[begin] or buffer[begin + 1] != _MAGIC:
                raise _ended(bytes(buffer[begin : min(at, begin + 1024)]))
            elif (event := buffer[begin + _PREFIX_BYTES : at])[4] in _HEARTBEATS:
                continue
            elif self._left or self._begins_transaction(event):
                self._wants_reply, self._checksum = bool(buffer[begin + 2]), 0
                # An event has only 32 bits for its position, and a large transaction can take a file beyond that.
                self._position += (_END_POSITION.unpack_from(event)[0] - self._position) & 0xFFFFFFFF
                self._add(event, size)
            elif event[4] == EventType.FORMAT_DESCRIPTION:
                yield from self._parts()
                self._checks = has_checksums(bytes(event))
                yield Description(bytes(event))
            if len(self._events) >= self._part_bytes:
                yield from self._parts()
        del buffer[:at]
        yield from self._parts()

    def _begins_transaction(self, event: bytearray) -> bool:
        """Take an event between two transactions."""
        kind = event[4]
        if kind in _GTIDS:
            self._gtid, self._left, _ = parse_gtid(kind, bytes(event[HEADER.size :]))
            return True
        if kind == EventType.ROTATE:
            self._file, self._position = rotated_to(bytes(event)), 0
        elif kind not in (EventType.FORMAT_DESCRIPTION, EventType.PREVIOUS_GTIDS, EventType.STOP):
            raise MalformedEvent(f"an event of type {kind} is outside a transaction with a GTID")
        return False

    def _add(self, data: bytearray, packet_bytes: int) -> None:
        self._events += data
        self._left -= len(data)
        self._continues = packet_bytes == _PACKET_BYTES_MAX
        if self._checks:
            self._checksum = zlib.crc32(data, self._checksum)
        if self._continues:
            return
        if self._left < 0 or (self._checks and self._checksum != INTACT):
            raise MalformedEvent("a transaction has a wrong length, or a wrong checksum")
        if not self._left:
            assert self._gtid is not None
            self._gtids.append(self._gtid)
            self._whole = len(self._events)
            if self._wants_reply:
                reply = struct.pack("<BQ", _MAGIC, self._position) + self._file
                self._reply = len(reply).to_bytes(4, "little") + reply

    def _parts(self) -> Iterator[Events]:
        """Yield the whole transactions, and the full parts of the one under way."""
        events, size, at = self._events, self._part_bytes, 0
        if self._gtids:
            while self._whole - at > size:
                yield Events(bytes(events[at : (at := at + size)]))
            yield Events(bytes(events[at : (at := self._whole)]), tuple(self._gtids), self._reply)
            self._gtids, self._whole, self._reply = [], 0, b""
        while len(events) - at > size:
            yield Events(bytes(events[at : (at := at + size)]))
        del events[:at]


def _ended(packet: bytes) -> MySQLError:
    if packet[:1] != bytes([_ERROR]):
        return MySQLError("mysqld does not send its binary log with semi-sync")
    code, text = int.from_bytes(packet[1:3], "little"), packet[9:].decode(errors="replace")
    return MySQLError(f"mysqld has stopped sending its binary log: {described(code, text)}", code=code)
