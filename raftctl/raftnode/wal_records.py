"""Encode and decode the records of the write-ahead log. This module does no I/O.

    record = magic "RWAL" | length u32 | previous crc u32 | payload crc u32 | header crc u32 | payload

The first record is a `FileHeader`; all later ones are a `Batch`. Each payload's CRC starts from the previous record's
CRC. This chain reveals a missing, repeated or outdated record. Zeros (reserved space) may follow the last record.

A crash can leave the last write incomplete. This is a *torn tail*. Nothing depended on that write, so it is safe to cut
it off. The decoder sees a torn tail in two cases:

- The file ends inside a record's header, or inside the payload that an intact header announces.
- The last record is damaged and contains a 512-byte sector of zeros, which was never written.

Any other damage raises `CorruptLogError`. The node must not use such a log: if it forgets a vote or an acknowledged
entry, Raft is no longer safe (Raft paper, figure 2)."""

from __future__ import annotations

import struct
import zlib
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from raftctl.consensus.types import Entry, HardState, Snapshot
from raftctl.errors import CorruptLogError, LaterFormatError

FORMAT_VERSION: Final = 1
_MAGIC: Final = b"RWAL"
_HEADER: Final = struct.Struct("<4sIIII")
_SECTOR_BYTES: Final = 512


class FileHeader(msgspec.Struct, frozen=True, array_like=True):
    """The owner of a log, and the format of its records. Every release can read this first record."""

    version: int
    cluster_id: str
    node_id: str
    written_by: str = ""  # the version of raftctl


class Batch(msgspec.Struct, frozen=True, array_like=True):
    """The content of one record, written by one `Wal.append` call.

    On reading, `snapshot` (if any) replaces the whole log. Then `entries` replace the log from `entries[0].index`
    on."""

    hard_state: HardState | None
    snapshot: Snapshot | None
    entries: tuple[Entry, ...]


class Recovered(msgspec.Struct, frozen=True):
    """The content of a log. `entries` follow `snapshot`.

    `torn_bytes` (at offset `torn_at`) were cut off the end: they belonged to a write that was never synced."""

    hard_state: HardState = HardState()
    snapshot: Snapshot | None = None
    entries: tuple[Entry, ...] = ()
    torn_bytes: int = 0
    torn_at: int = 0

    @property
    def base_index(self) -> int:
        """The index before the first entry."""
        return self.snapshot.index if self.snapshot else 0


class ReadLog(NamedTuple):
    """The decoded content of a log file.

    To append a record, write it at `offset`, and pass `crc` to `encode_record` as `previous_crc`."""

    header: FileHeader
    recovered: Recovered
    crc: int
    offset: int


def read_log(path: Path, data: bytes) -> ReadLog:
    """Decode `data`, the content of the file at `path`. Raises CorruptLogError, LaterFormatError."""
    scan = _Scan(path, data)
    header = scan.header()
    if header.version > FORMAT_VERSION:
        raise LaterFormatError(str(path), written_by=header.written_by, number=header.version)
    recovered = _replay(scan)
    return ReadLog(header, recovered, scan.crc, scan.offset)


def encode_record(content: FileHeader | Batch, previous_crc: int) -> tuple[bytes, int]:
    """Return the record and its CRC, which is the next record's `previous_crc`.

    For the first record `previous_crc` is 0."""
    payload = msgspec.msgpack.encode(content)
    crc = _payload_crc(payload, previous_crc)
    unchecked = _HEADER.pack(_MAGIC, len(payload), previous_crc, crc, 0)[:-4]
    return unchecked + zlib.crc32(unchecked).to_bytes(4, "little") + payload, crc


class _Scan:
    """Reads the records of a log file. Ignores a last record that was only partly written.

    Raises CorruptLogError for any other damage."""

    def __init__(self, path: Path, data: bytes) -> None:
        self._path = path
        self._data = data
        self._data_end = len(data.rstrip(b"\0"))  # if the last record ends in zeros, it extends past this offset
        self.offset = 0
        self.crc = 0

    def header(self) -> FileHeader:
        payload = self.next()
        if payload is None:  # a new file is complete before it is renamed, so this cannot be an interrupted write
            raise self.corrupt("its first record is missing or damaged")
        try:
            return msgspec.msgpack.decode(payload, type=FileHeader)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise self.corrupt("its first record is not a header") from error

    def next(self) -> bytes | None:
        """Return the next record's payload, or None if no intact record is left.

        Moves `offset` to the end of the returned record."""
        data, start = self._data, self.offset
        if start >= self._data_end:
            return None
        if start + _HEADER.size > len(data):
            # Damage does not shorten a file, so this record was never written completely.
            return None
        header = data[start : start + _HEADER.size]
        magic, length, previous_crc, crc, _ = _HEADER.unpack(header)
        end = start + _HEADER.size + length
        if magic != _MAGIC or not _header_intact(header):
            self._require_torn(max(self._data_end, start + _HEADER.size), "a record header is damaged")
            return None
        if previous_crc != self.crc:
            raise self.corrupt("the checksum chain between two records is broken")
        if end > len(data):
            return None
        payload = data[start + _HEADER.size : end]
        if _payload_crc(payload, self.crc) != crc:
            self._require_torn(end, "a record's checksum does not match")
            return None
        self.offset, self.crc = end, crc
        return payload

    @property
    def torn_bytes(self) -> int:
        """The size of a torn write after the last intact record."""
        return max(0, self._data_end - self.offset)

    def _require_torn(self, end: int, what: str) -> None:
        """Raise CorruptLogError unless the damage up to `end` is an incomplete last write."""
        unwritten = _has_zero_sector(self._data, self.offset, end)
        if end < self._data_end or not unwritten or self._intact_record_after(self.offset + 1):
            raise self.corrupt(what)

    def _intact_record_after(self, start: int) -> bool:
        data = self._data
        while (at := data.find(_MAGIC, start)) >= 0:
            header = data[at : at + _HEADER.size]
            if len(header) == _HEADER.size and _header_intact(header):
                _, length, previous_crc, crc, _ = _HEADER.unpack(header)
                payload = data[at + _HEADER.size : at + _HEADER.size + length]
                if len(payload) == length and _payload_crc(payload, previous_crc) == crc:
                    return True
            start = at + 1
        return False

    def corrupt(self, what: str) -> CorruptLogError:
        return CorruptLogError(
            f"{self._path}: {what} at byte {self.offset}",
            hint="do not delete the file: it may record this node's votes and acknowledged entries. "
            "Check the disk, then remove this member from the cluster and add it again as a new one",
        )


def _replay(scan: _Scan) -> Recovered:
    hard_state = HardState()
    snapshot: Snapshot | None = None
    base = 0
    entries: list[Entry] = []
    decoder = msgspec.msgpack.Decoder(Batch)
    while (payload := scan.next()) is not None:
        try:
            batch = decoder.decode(payload)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise scan.corrupt("a record cannot be decoded") from error
        hard_state = batch.hard_state or hard_state
        if batch.snapshot is not None:
            snapshot, base, entries = batch.snapshot, batch.snapshot.index, []
        if batch.entries:
            keep = batch.entries[0].index - base - 1
            if not 0 <= keep <= len(entries):
                raise scan.corrupt(f"entry {batch.entries[0].index} does not follow {base + len(entries)}")
            del entries[keep:]
            entries.extend(batch.entries)
    return Recovered(
        hard_state=hard_state,
        snapshot=snapshot,
        entries=tuple(entries),
        torn_bytes=scan.torn_bytes,
        torn_at=scan.offset if scan.torn_bytes else 0,
    )


def _payload_crc(payload: bytes, previous_crc: int) -> int:
    return zlib.crc32(payload, previous_crc)


def _header_intact(header: bytes) -> bool:
    return zlib.crc32(header[:-4]) == int.from_bytes(header[-4:], "little")


def _has_zero_sector(data: bytes, start: int, end: int) -> bool:
    """Split `data[start:end]` at disk sector boundaries. Return True if a piece is all zeros.

    etcd's WAL decoder has the same test, `isTornEntry`."""
    while start < end:
        stop = min(end, start - start % _SECTOR_BYTES + _SECTOR_BYTES)
        if data.count(0, start, stop) == stop - start:
            return True
        start = stop
    return False
