"""As much of a MySQL source as a replica's receiver needs: the login, its queries, and a stream of events.

It requires TLS, and offers no semi-sync. `Login` does no I/O; `Receiver` blocks.

https://dev.mysql.com/doc/dev/mysql-server/latest/page_protocol_replication.html"""

from __future__ import annotations

import hashlib
import hmac
import secrets
import socket
import struct
import zlib
from typing import Final, NamedTuple

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.binlog.events import EventType, MalformedEvent, Reader, parse_gtid_set
from raftctl.mysql.binlog.reader import MAGIC
from raftctl.mysql.binlog.segments import HEADER, has_checksums
from raftctl.secret import Secret
from raftctl.waiting import ANSWER_SECONDS

TLS_REQUEST_BYTES: Final = 36
LOGIN_BYTES_MAX: Final = 4096
PACKET_BYTES_MAX: Final = 0xFFFFFF  # a packet of this length is continued by the next one
_WRITE_BYTES: Final = 256 << 10
_WRITE_SECONDS: Final = 900.0  # a receiver may sync each event, or wait for `relay_log_space_limit`

# A replica with `replica_compressed_protocol` refuses a source that does not offer compression.
_COMPRESS: Final = 0x20
_TLS: Final = 0x800
# The others are LONG_PASSWORD, LONG_FLAG, PROTOCOL_41, TRANSACTIONS, SECURE_CONNECTION and PLUGIN_AUTH.
_CAPABILITIES: Final = 0x1 | 0x4 | 0x200 | 0x2000 | 0x8000 | 0x80000 | _COMPRESS | _TLS
_UTF8MB4: Final = 255
_OK: Final = b"\0\0\0\2\0\0\0"
_END: Final = b"\xfe\0\0\2\0"
_FAST_LOGIN_DONE: Final = b"\1\3"
_COLUMN: Final = b"\3def\0\0\0\1v\0" + struct.pack("<BHIBHBxx", 12, _UTF8MB4, 1024, 253, 0, 0)  # a VARCHAR named v

_QUERY, _PING, _REGISTER, _DUMP_GTID = b"\x03", b"\x0e", b"\x15", b"\x1e"
_ACCESS_DENIED, _UNKNOWN_COMMAND, _UNKNOWN_VARIABLE, _CANNOT_SERVE = 1045, 1047, 1193, 1236

_HEARTBEAT: Final = 27
_ARTIFICIAL, _IGNORABLE = 0x20, 0x80
_NO_GTIDS: Final = bytes(8)
_CREATED: Final = slice(HEADER.size + 52, HEADER.size + 56)  # in a description: not 0 after a restart of the server
_SIZE: Final = struct.Struct("<9xI")  # the start of an event's header
_EVENT_PACKET: Final = struct.Struct("<Ix")  # the length and the number of a packet, and the 0 that announces an event


class Identity(NamedTuple):
    """What the source says of itself. A replica leaves out its tagged GTIDs if `version` is older than 8.3."""

    version: str
    server_id: int
    uuid: str


def _packet(number: int, payload: bytes) -> bytes:
    return (len(payload) | number << 24).to_bytes(4, "little") + payload


def _error(code: int, text: str) -> bytes:
    return struct.pack("<BH6s", 0xFF, code, b"#HY000") + text.encode(errors="replace")[:400]


def _sha256(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


class Login:
    """One client's login, by the fast path of caching_sha2_password.

    Send `greeting`, read the client's TLS_REQUEST_BYTES, start TLS, and then `add` what arrives."""

    def __init__(self, identity: Identity, user: str, password: Secret) -> None:
        self._user, self._password = user, password
        self._nonce = secrets.token_urlsafe(15).encode()  # 20 bytes, none of them 0
        self._data = b""
        self.is_proven = False
        self.is_compressed = False
        low, high = _CAPABILITIES & 0xFFFF, _CAPABILITIES >> 16
        fixed = struct.pack("<I8sxHBHHB10x12sx", 1, self._nonce[:8], low, _UTF8MB4, 2, high, 21, self._nonce[8:])
        self.greeting = _packet(0, b"\x0a" + identity.version.encode() + b"\0" + fixed + b"caching_sha2_password\0")

    def add(self, data: bytes) -> bytes | None:
        """Return the answer that ends the login, None while the client's packet is incomplete."""
        self._data += data
        end = 4 + int.from_bytes(self._data[:3], "little")
        if len(self._data) < end <= LOGIN_BYTES_MAX:
            return None
        user, _, rest = self._data[36:end].partition(b"\0")
        self.is_proven = hmac.compare_digest(rest[:33], b"\x20" + self._proof()) and user == self._user.encode()
        if not self.is_proven:
            return _packet(3, _error(_ACCESS_DENIED, "Access denied"))
        self.is_compressed = bool(self._data[4] & _COMPRESS)
        return _packet(3, _FAST_LOGIN_DONE) + _packet(4, _OK)

    def _proof(self) -> bytes:
        hashed = _sha256(self._password.reveal().encode())
        mask = _sha256(_sha256(hashed) + self._nonce)
        return bytes(one ^ other for one, other in zip(hashed, mask, strict=True))


class Receiver:
    """A replica that has logged in, for one thread. Each call raises OSError if the replica has gone.

    Call `wait_for_request` first. Events are buffered until `flush`, or until they fill a large write."""

    def __init__(self, connection: socket.socket, identity: Identity, *, is_compressed: bool) -> None:
        self._socket, self._identity, self._is_compressed = connection, identity, is_compressed
        self._out = bytearray()
        self._number = 0  # of the next packet
        self._frame_number = 0  # the same for the frames of the compressed protocol
        self._has_checksums = True  # until the first description, as `_answer` has announced
        self._files = 0
        self._position = 0  # in the present file, as the replica counts it
        self._is_described = False
        self._head = b""  # the start of an event, too short to tell its size
        self._event_left = 0  # the bytes that the present event still lacks
        self._packet_left = 0  # the same for its present packet
        self._is_continued = False  # whether another packet must follow that one

    def wait_for_request(self) -> GTIDSet:
        """Answer the replica until it asks for events, and return the GTIDs that it has. Raises MalformedEvent."""
        self._socket.settimeout(ANSWER_SECONDS)
        while not (command := self._read_command()).startswith(_DUMP_GTID):
            for payload in self._answer(command):
                self._put(payload)
            self.flush()
        self._socket.settimeout(_WRITE_SECONDS)
        request = Reader(command)
        request.take(7)  # the command, flags, and the replica's server id
        request.take(request.fixed(4) + 8)  # a file and an offset
        has = parse_gtid_set(request.take(request.fixed(4)))
        self.rotate()  # a heartbeat must name a file
        return has

    def _read_command(self) -> bytes:
        self._number = self._frame_number = 1
        if not self._is_compressed:
            return self._read(int.from_bytes(self._read(4)[:3], "little"))
        packet = b""
        while len(packet) < 4 + int.from_bytes(packet[:3], "little"):
            head = self._read(7)
            body = self._read(int.from_bytes(head[:3], "little"))
            try:
                packet += zlib.decompress(body) if any(head[4:]) else body
            except zlib.error:
                raise ConnectionAbortedError("the replica has sent an invalid frame") from None
            self._frame_number = head[3] + 1 & 255
        return packet[4:]

    def _read(self, count: int) -> bytes:
        data = bytearray()
        while len(data) < count:
            if not (part := self._socket.recv(count - len(data))):
                raise ConnectionResetError("the replica has closed the connection")
            data += part
        return bytes(data)

    def _answer(self, command: bytes) -> list[bytes]:
        code, query = command[:1], command[1:].lower()
        if code in (_PING, _REGISTER) or (code == _QUERY and query.startswith(b"set ")):
            return [_OK]
        if code != _QUERY:
            return [_error(_UNKNOWN_COMMAND, "this source serves only replicas with SOURCE_AUTO_POSITION")]
        value = {
            b"select @@global.server_id": str(self._identity.server_id),
            b"select @@global.server_uuid": self._identity.uuid,
            b"select @@global.gtid_mode": "ON",
            b"select @source_binlog_checksum": "CRC32",
            b"select @master_binlog_checksum": "CRC32",
        }.get(query)
        if value is None:
            # After this error, a replica goes on without semi-sync, and takes the source's clock for its own.
            return [_error(_UNKNOWN_VARIABLE, "this source has no such value")]
        return [b"\1", _COLUMN, _END, bytes([len(value)]) + value.encode(), _END]

    @property
    def is_within_event(self) -> bool:
        return bool(self._head or self._event_left)

    def describe(self, description: bytes) -> None:
        """Begin a file with this format description event. Raises MalformedEvent.

        The replica drops an event with its own server id. And its parallel applier rolls back a partly received
        transaction only at a description that has a position. So the event gets this source's id, and a position."""
        if len(description) < _CREATED.stop + 5 or description[4] != EventType.FORMAT_DESCRIPTION:
            raise MalformedEvent("a format description is invalid")
        self.rotate()
        time, kind, _, size, _, _ = HEADER.unpack_from(description)
        self._position += size
        event = bytearray(HEADER.pack(time, kind, self._identity.server_id, size, self._position, 0))
        event += description[HEADER.size : -4]
        event[_CREATED] = bytes(4)
        self._put(b"\0" + event + zlib.crc32(event).to_bytes(4, "little"))
        self._has_checksums, self._is_described = has_checksums(description), True
        # The applier of MySQL 8.0 ignores a rotation within a partly received transaction. The receiver turns this
        # event into another rotation, which comes after the rollback.
        self._position += HEADER.size + len(_NO_GTIDS) + 4 * self._has_checksums
        self._put_own(EventType.PREVIOUS_GTIDS, _NO_GTIDS, self._position, _IGNORABLE)

    def rotate(self) -> None:
        """End the file, so that the parallel applier lets sequence numbers start again. Raises MalformedEvent."""
        if self.is_within_event:
            raise MalformedEvent("an event is incomplete")
        self._files += 1
        self._position, self._is_described = len(MAGIC), False
        self._put_own(EventType.ROTATE, self._position.to_bytes(8, "little") + self._file, 0, _ARTIFICIAL)

    @property
    def _file(self) -> bytes:
        return b"feed.%06d" % self._files

    def heartbeat(self) -> None:
        """Keep the replica from reconnecting. Does nothing within an event, or beyond 4 GiB of a file."""
        if not self.is_within_event and self._position < 1 << 32:
            # Before the first description, the replica may take the checksum for a part of the name. The 0 ends it.
            self._put_own(_HEARTBEAT, self._file + b"\0", self._position, 0)
        self.flush()

    def _put_own(self, kind: int, body: bytes, position: int, flags: int) -> None:
        size = HEADER.size + len(body) + 4 * self._has_checksums
        event = HEADER.pack(0, kind, self._identity.server_id, size, position, flags) + body
        self._put(b"\0" + (event + zlib.crc32(event).to_bytes(4, "little"))[:size])

    def add(self, events: bytes) -> None:
        """Send the next bytes of the file, a few MB at most. They may end anywhere. Raises MalformedEvent."""
        if not self._is_described:
            raise MalformedEvent("events come before their format description")
        self._position += len(events)
        data, self._head = self._head + events, b""
        at = self._put_whole_events(data, self._continue_event(data, 0))
        while at + _SIZE.size <= len(data):
            self._begin_event(_SIZE.unpack_from(data, at)[0])
            at = self._put_whole_events(data, self._continue_event(data, at))
        self._head = data[at:]
        if len(self._out) >= _WRITE_BYTES:
            self.flush()

    def _put_whole_events(self, data: bytes, at: int) -> int:
        """Return where the first event begins that is incomplete or needs several packets. This runs for each event."""
        out, number, size_at, packet = self._out, self._number, _SIZE.unpack_from, _EVENT_PACKET.pack
        end, least = min(len(data), at + PACKET_BYTES_MAX - 2), HEADER.size
        while at + least <= end:
            (size,) = size_at(data, at)
            if size < least or (following := at + size) > end:
                break
            out += packet(size + 1 | number << 24)
            out += data[at:following]
            at, number = following, number + 1 & 255
        self._number = number
        return at

    def _begin_event(self, size: int) -> None:
        if size < HEADER.size:
            raise MalformedEvent("an event is shorter than its header")
        self._event_left = size
        self._begin_packet(b"\0")

    def _begin_packet(self, first: bytes) -> None:
        length = min(len(first) + self._event_left, PACKET_BYTES_MAX)
        self._out += (length | self._number << 24).to_bytes(4, "little") + first
        self._number = self._number + 1 & 255
        self._packet_left, self._is_continued = length - len(first), length == PACKET_BYTES_MAX

    def _continue_event(self, data: bytes, at: int) -> int:
        while count := min(self._packet_left, len(data) - at):
            self._out += memoryview(data)[at : at + count]
            at += count
            self._event_left -= count
            self._packet_left -= count
            if self._is_continued and not self._packet_left:
                self._begin_packet(b"")  # an empty one, if the event has filled its last packet
        return at

    def fail(self, why: str) -> bool:
        """Stop the replica's receiver with an error. Returns False within an event, where it would count as data."""
        if self._event_left:
            return False
        self._put(_error(_CANNOT_SERVE, why))
        self.flush()
        return True

    def _put(self, payload: bytes) -> None:
        self._out += _packet(self._number, payload)
        self._number = self._number + 1 & 255

    def flush(self) -> None:
        out, self._out = memoryview(self._out), bytearray()
        for at in range(0, len(out), _WRITE_BYTES):
            part = out[at : at + _WRITE_BYTES]
            if self._is_compressed:
                # An original length of 0 says that the frame is not compressed after all.
                self._socket.sendall(struct.pack("<I3x", len(part) | self._frame_number << 24) + part)
                self._frame_number = self._frame_number + 1 & 255
            else:
                self._socket.sendall(part)
