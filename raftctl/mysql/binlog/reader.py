"""Read the transactions in MySQL's binary log files without the server.

The files must be from MySQL 8.0.2 or newer; older GTID events do not contain the transaction's length. Data with a
wrong checksum are never used. Files are read in small parts and not mapped into memory: a file may shrink during the
read, and may be larger than memory.
"""

from __future__ import annotations

import contextlib
import enum
import errno
import os
import struct
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from raftctl import untrusted_files
from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.errors import RaftctlError
from raftctl.mysql.binlog.events import (
    EventType,
    MalformedEvent,
    is_atomic_ddl,
    is_flush,
    parse_gtid,
    parse_gtid_set,
)
from raftctl.mysql.log_index import read_index
from raftctl.mysql.observe.files import ServerFiles
from raftctl.waiting import Deadline

MAGIC = b"\xfebin"
_ENCRYPTED_MAGIC = b"\xfdbin"
_HEADER = struct.Struct("<IBIIIH")  # time, type, server id, size, end position, flags
_FLAGS_AT = 17
_IN_USE = 0x1  # LOG_EVENT_BINLOG_IN_USE_F in the format description event: the file was not closed
_CHECKSUM_BYTES = 4
_CHECKSUM_CRC32 = 1

READ_SECONDS: Final = 300.0  # reading needs a deadline: a sparse file can be larger than any disk
_BLOCK_BYTES: Final = 1 << 14  # minimum size of a read
_PART_BYTES: Final = 1 << 20  # at most this much of a transaction is in memory at a time
_GTID_SET_BYTES: Final = 16 << 20


class Unreadable(enum.StrEnum):
    """Why a file cannot be read as a binary log with GTIDs."""

    NO_FILE = "no-file"
    REFUSED = "refused"  # it exists, but is not the expected kind of file or may not be read
    ENCRYPTED = "encrypted"
    NOT_A_BINLOG = "not-a-binary-log"
    NO_GTIDS = "no-gtids"
    DAMAGED = "damaged"


class BinlogError(RaftctlError):
    """A file cannot be read as a binary log. `reason` has the cause."""

    def __init__(self, path: Path, reason: Unreadable, text: str) -> None:
        super().__init__(f"{path} {text}")
        self.reason = reason


class BinlogEvent(NamedTuple):
    """One event of a binary log file.

    `body` excludes the header and the checksum. The body of a long event is truncated."""

    type: int
    offset: int
    end: int
    body: bytes


class Transaction(NamedTuple):
    """The place of a transaction in a file: from its GTID event up to `end`."""

    gtid: Interval
    offset: int
    end: int


class BinlogFile:
    """An open binary log file. Create it with `open_binlog`.

    `in_use`: the server has not closed the file, because it still runs or has crashed.
    `previous`: the GTIDs of all earlier files.
    `description`: the file's format description event, with the in-use flag cleared.
    `is_copy`: raftctl wrote the file to save transactions (see `raftctl.mysql.binlog.saved`).
    `previous` is then empty."""

    def __init__(self, path: Path, descriptor: int, *, is_copy: bool = False) -> None:
        self.path = path
        self.size = os.fstat(descriptor).st_size
        self._descriptor = descriptor
        self._block, self._block_at = b"", 0
        self._deadline = Deadline(READ_SECONDS)
        magic = self._part(0, min(len(MAGIC), self.size))
        if magic == _ENCRYPTED_MAGIC:
            raise BinlogError(path, Unreadable.ENCRYPTED, "is encrypted")
        if magic != MAGIC:
            raise BinlogError(path, Unreadable.NOT_A_BINLOG, "does not begin with a binary log header")
        self._checksum_bytes = _CHECKSUM_BYTES  # the first event always has a checksum, even if the others have none
        description = self._leading(len(MAGIC), EventType.FORMAT_DESCRIPTION)
        self._checksum_bytes = _CHECKSUM_BYTES if description.body[-1] == _CHECKSUM_CRC32 else 0
        whole = self._part(description.offset, description.end)
        self.in_use = bool(whole[_FLAGS_AT] & _IN_USE)
        self.description = _closed(whole)
        self.previous, self._begin = GTIDSet(), description.end
        if is_copy:
            return
        previous = self._leading(description.end, EventType.PREVIOUS_GTIDS)
        try:
            self.previous = parse_gtid_set(previous.body)
        except MalformedEvent as error:
            raise self._damaged(previous.offset, str(error)) from None
        self._begin = previous.end

    # --- transactions ----------------------------------------------------------------------------------

    def transactions(self) -> Iterator[Transaction]:
        """Yield the complete transactions in order. Raises BinlogError if the file is damaged.

        An incomplete last transaction is not an error: it is skipped, as in MySQL's crash recovery.
        Only the GTID event of each transaction is read. Call `last_event` to check the other events."""
        offset = self._begin
        while (event := self._event(offset)) is not None:
            if event.type in (EventType.GTID, EventType.GTID_TAGGED):
                transaction = self._transaction(event)
                if transaction.end > self.size:
                    return
                yield transaction
                offset = transaction.end
            elif event.type in (EventType.ROTATE, EventType.STOP):
                offset = event.end
            elif event.type == EventType.ANONYMOUS_GTID:
                raise BinlogError(self.path, Unreadable.NO_GTIDS, "has transactions without a GTID")
            else:
                raise self._damaged(offset, f"an event of type {event.type} is outside a transaction")

    def _transaction(self, event: BinlogEvent) -> Transaction:
        try:
            gtid, length, _ = parse_gtid(event.type, event.body)
        except MalformedEvent as error:
            raise self._damaged(event.offset, str(error)) from None
        if event.offset + length < event.end:
            raise self._damaged(event.offset, f"a transaction has the impossible length of {length} bytes")
        return Transaction(gtid, event.offset, event.offset + length)

    def last_event(self, transaction: Transaction) -> BinlogEvent | None:
        """Return the transaction's last event, None if any of its events is invalid.

        An event is invalid if it is incomplete or has a wrong checksum."""
        offset, event = transaction.offset, None
        while offset < transaction.end:
            event = self._checked(offset)
            if event is None or event.end > transaction.end:
                return None
            offset = event.end
        return event

    def time_at(self, offset: int) -> int:
        """Return the Unix time in the header of the event at `offset`."""
        return int(_HEADER.unpack(self._part(offset, offset + _HEADER.size))[0])

    def copy(self, begin: int, end: int, out: BinaryIO) -> None:
        """Append the bytes from `begin` to `end` to the file `out`.

        Raises BinlogError or OSError. Fails with ENOSPC if `out` would use more than half of the free disk space."""
        disk = os.fstatvfs(out.fileno())
        if out.tell() + 2 * (end - begin) > disk.f_bavail * disk.f_frsize:
            raise OSError(errno.ENOSPC, f"no room for a copy of {end - begin} bytes", out.name)
        out.writelines(self._parts(begin, end))

    # --- truncating ------------------------------------------------------------------------------------

    def truncate(self, size: int) -> None:
        """Durably cut off everything after the first `size` bytes.

        Raises OSError on failure, or if another file has replaced the open file at `path`."""
        if not os.path.samestat(os.fstat(self._descriptor), os.lstat(self.path)):
            raise untrusted_files.UnexpectedFile(self.path, "was replaced while it was read")
        os.ftruncate(self._descriptor, size)
        os.fsync(self._descriptor)

    # --- events ----------------------------------------------------------------------------------------

    def _event(self, offset: int) -> BinlogEvent | None:
        """Return the event at `offset`, or None at the end of the file.

        An incomplete last write also gives None. Raises BinlogError for other damage."""
        event = self._checked(offset)
        if event is None and not self._is_torn(offset):
            raise self._damaged(offset, "no valid event")
        return event

    def _checked(self, offset: int, *, body_max: int = _PART_BYTES) -> BinlogEvent | None:
        """Return the event at `offset` if it is complete and has the right checksum."""
        if offset + _HEADER.size > self.size:
            return None
        _, kind, _, size, _, _ = _HEADER.unpack(self._part(offset, offset + _HEADER.size))
        end = offset + size
        if size < _HEADER.size + self._checksum_bytes or end > self.size:
            return None
        body_end = end - self._checksum_bytes
        begin = _closed(self._part(offset, min(body_end, offset + body_max)))
        if self._checksum_bytes:
            checksum = zlib.crc32(begin)
            for part in self._parts(offset + len(begin), body_end):
                checksum = zlib.crc32(part, checksum)
            if checksum != int.from_bytes(self._part(body_end, end), "little"):
                return None
        return BinlogEvent(kind, offset, end, begin[_HEADER.size :])

    def _is_torn(self, offset: int) -> bool:
        """Whether the invalid event at `offset` is an incomplete last write.

        That is so if the event reaches the end of the file, or if the rest of the file has only zeros: after a crash, a
        file's new length may be on disk without its content."""
        if offset + _HEADER.size > self.size:
            return True
        if offset + _HEADER.unpack(self._part(offset, offset + _HEADER.size))[3] >= self.size:
            return True
        return not any(part.strip(b"\0") for part in self._written_parts(offset))

    def _leading(self, offset: int, kind: EventType) -> BinlogEvent:
        event = self._checked(offset, body_max=_GTID_SET_BYTES)
        if event is None or event.type != kind or not event.body:
            raise self._damaged(offset, f"no valid {kind.name} event")
        return event

    # --- bytes -----------------------------------------------------------------------------------------

    def _part(self, begin: int, end: int) -> bytes:
        """Return the bytes from `begin` to `end`, from the cached block if it contains them."""
        at = begin - self._block_at
        if at < 0 or end - self._block_at > len(self._block):
            self._block = self._read(begin, min(max(end, begin + _BLOCK_BYTES), self.size))
            self._block_at, at = begin, 0
        return self._block[at : at + end - begin]

    def _parts(self, begin: int, end: int) -> Iterator[bytes]:
        for at in range(begin, end, _PART_BYTES):
            yield self._read(at, min(at + _PART_BYTES, end))

    def _written_parts(self, begin: int) -> Iterator[bytes]:
        """Yield the bytes from `begin` on. Skip the holes of a sparse file: they can be huge."""
        while begin < self.size:
            try:
                begin = os.lseek(self._descriptor, begin, os.SEEK_DATA)
            except OSError as error:
                if error.errno == errno.ENXIO:  # the rest of the sparse file is a hole
                    return
                raise self._refused(error) from None
            end = min(begin + _PART_BYTES, self.size)
            yield self._read(begin, end)
            begin = end

    def _read(self, begin: int, end: int) -> bytes:
        if self._deadline.has_passed:
            raise BinlogError(self.path, Unreadable.REFUSED, f"could not be read within {READ_SECONDS:g} s")
        try:
            data = os.pread(self._descriptor, end - begin, begin)
        except OSError as error:
            raise self._refused(error) from None
        if len(data) < end - begin:
            raise self._damaged(begin + len(data), "the file shrank while it was read")
        return data

    def _refused(self, error: OSError) -> BinlogError:
        return BinlogError(self.path, Unreadable.REFUSED, f"cannot be read: {error.strerror}")

    def _damaged(self, offset: int, what: str) -> BinlogError:
        return BinlogError(self.path, Unreadable.DAMAGED, f"is damaged at offset {offset}: {what}")


@contextlib.contextmanager
def open_binlog(
    path: Path, *, owner: int | None = None, write: bool = False, is_copy: bool = False
) -> Iterator[BinlogFile]:
    """Open a binary log file, with the safety checks of `untrusted_files.opened`.

    Data that the server appends after this call is not read. Raises BinlogError."""
    with contextlib.ExitStack() as stack:
        try:
            descriptor = stack.enter_context(untrusted_files.opened(path, owner=owner, write=write))
        except OSError as error:
            raise _not_read(path, error) from None
        yield BinlogFile(path, descriptor, is_copy=is_copy)


def binlog_files(files: ServerFiles, *, only_last: bool = False) -> list[Path]:
    """Return a server's binary log files, oldest first; at least one.

    Raises BinlogError."""
    index = Path(files.binlog_index)
    try:
        names = read_index(index, owner=files.owner)
    except OSError as error:
        raise _not_read(index, error) from None
    if not names:
        raise BinlogError(index, Unreadable.NO_FILE, "lists no binary log")
    return [Path(files.datadir, name) for name in (names[-1:] if only_last else names)]


def _not_read(path: Path, error: OSError) -> BinlogError:
    if isinstance(error, FileNotFoundError):
        return BinlogError(path, Unreadable.NO_FILE, "does not exist")
    return BinlogError(path, Unreadable.REFUSED, f"cannot be read: {error.strerror or error}")


def has(gtids: GTIDSet, gtid: Interval) -> bool:
    """Whether the set contains this transaction."""
    return gtids.has(gtid.uuid, gtid.first, gtid.tag)


def can_be_rolled_back(last: BinlogEvent) -> bool:
    """Whether crash recovery would fully undo a transaction if it is cut from the binary log.

    `last` is the transaction's last event. True for an XID event, an atomic DDL statement, a FLUSH statement, and a
    compressed transaction (MySQL compresses only changes to transactional tables). False for everything else, for
    example a write to a MyISAM table."""
    if last.type == EventType.QUERY:
        try:
            return is_flush(last.body) or is_atomic_ddl(last.body)
        except MalformedEvent, struct.error:
            return False
    return last.type in (EventType.XID, EventType.TRANSACTION_PAYLOAD)


def _closed(event: bytes) -> bytes:
    """Clear the "in use" flag if `event` is a FORMAT_DESCRIPTION event.

    The event's checksum does not cover this flag."""
    if event[4] != EventType.FORMAT_DESCRIPTION or not event[_FLAGS_AT] & _IN_USE:
        return event
    return event[:_FLAGS_AT] + bytes([event[_FLAGS_AT] & ~_IN_USE]) + event[_FLAGS_AT + 1 :]
