"""The format of a witness's log file, and the ways to read it. All calls block.

A record is `crc u32 | kind u8 | length of logged u32 | length of sealed u32 | logged | sealed`, little-endian.
The CRC-32 covers all that follows it. It is seeded with the file's name and the record's offset, so a record is valid
only in its own place."""

from __future__ import annotations

import bisect
import contextlib
import errno
import os
import struct
import zlib
from collections.abc import Generator, Iterable, Iterator
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import msgspec

from raftctl.cluster.gtid import GTIDSet, GTIDSyntaxError
from raftctl.controller.witness_log.messages import Kind, Record
from raftctl.raftnode.wire import MAX_FRAME_BYTES

PAGE_BYTES: Final = 2 << 20  # one answer to a fetch has about so much
LANDMARK_BYTES: Final = 4 << 20  # the least distance between landmarks. It doubles as the log grows
LANDMARKS_MAX: Final = 256
_BUFFER_BYTES: Final = 128 << 10
_CRC_BYTES: Final = 4
_HEAD: Final = struct.Struct("<BII")
_HEAD_BYTES: Final = _CRC_BYTES + _HEAD.size
_KINDS: Final = {kind.value: kind for kind in Kind}


class Damage(Exception):
    """There is no valid record at the offset `at`. `is_unreadable`: the disk does not say what is there."""

    def __init__(self, at: int, *, is_unreadable: bool = False) -> None:
        super().__init__(f"no valid record at offset {at}")
        self.at = at
        self.is_unreadable = is_unreadable


class BadRecords(Exception):
    """These records cannot continue the log."""


class Placed(NamedTuple):
    """A record, and the offsets at which it begins and ends."""

    at: int
    end: int
    record: Record


class Landmark(msgspec.Struct, frozen=True, array_like=True):
    """The offsets of a WHOLE record, and that of the DESCRIPTION in force there. A reader can begin at one."""

    at: int
    end: int
    description_at: int


class Extent(msgspec.Struct, frozen=True):
    """A log up to `end`, the end of its last WHOLE or DESCRIPTION record. `last`: its last WHOLE record."""

    end: int = 0
    logged: GTIDSet = GTIDSet()
    description_at: int = 0
    last: Landmark | None = None
    landmarks: tuple[Landmark, ...] = ()


def stored_bytes(records: Iterable[Record]) -> int:
    return sum(_HEAD_BYTES + len(record.logged) + len(record.sealed) for record in records)


def seed_of(path: Path) -> int:
    return zlib.crc32(path.name.encode())


def _crc(seed: int, at: int, head: bytes, text: bytes, sealed: bytes) -> bytes:
    crc = zlib.crc32(sealed, zlib.crc32(head + text, (seed ^ at) & 0xFFFFFFFF))
    return crc.to_bytes(_CRC_BYTES, "little")


def encode(records: Iterable[Record], seed: int, at: int) -> tuple[bytes, list[Placed]]:
    """Return the bytes to write at the offset `at`, and where each record lies then."""
    parts: list[bytes] = []
    placed = []
    for record in records:
        text = record.logged.encode()
        head = _HEAD.pack(record.kind, len(text), len(record.sealed))
        parts += (_crc(seed, at, head, text, record.sealed), head, text, record.sealed)
        placed.append(Placed(at, at := at + _HEAD_BYTES + len(text) + len(record.sealed), record))
    return b"".join(parts), placed


def extended(extent: Extent, following: Iterable[Placed]) -> Extent:
    """Return `extent` with further records. Only the last GTID set is parsed. Raises BadRecords."""
    end, description_at, last, landmarks = extent.end, extent.description_at, extent.last, extent.landmarks
    text = None
    for one in following:
        if one.record.kind is Kind.DESCRIPTION:
            if one.at != end:
                raise BadRecords("a format description lies within a transaction")
            end, description_at = one.end, one.at
        elif not one.at:
            raise BadRecords("a log must begin with a format description")
        elif one.record.kind is Kind.WHOLE:
            end, text, last = one.end, one.record.logged, Landmark(one.at, one.end, description_at)
            landmarks = _with_landmark(landmarks, last)
    try:
        logged = extent.logged if text is None else GTIDSet.parse(text)
    except GTIDSyntaxError as error:
        raise BadRecords(str(error)) from None
    if not extent.logged <= logged:
        raise BadRecords("a record's GTID set lacks transactions that are in the log")
    return Extent(end, logged, description_at, last, landmarks)


def _with_landmark(landmarks: tuple[Landmark, ...], new: Landmark) -> tuple[Landmark, ...]:
    """Keep one landmark in each stretch of the file. There are never more stretches than LANDMARKS_MAX."""
    stretch = LANDMARK_BYTES << (new.at // (LANDMARK_BYTES * LANDMARKS_MAX)).bit_length()
    if landmarks and landmarks[-1].at // stretch == new.at // stretch:
        return landmarks
    firsts = {one.at // stretch: one for one in (new, *reversed(landmarks))}
    return tuple(reversed(firsts.values()))


class LogReader:
    """Reads a log through a descriptor of its own. Raises OSError, and Damage."""

    def __init__(self, file: BinaryIO, seed: int) -> None:
        self._file = file
        self._seed = seed

    def drop_cache(self, at: int = 0, length: int = 0) -> None:
        """Make the next reads come from the disk. The kernel keeps pages that it has failed to write."""
        os.posix_fadvise(self._file.fileno(), at, length, os.POSIX_FADV_DONTNEED)

    def records(self, at: int, end: int, *, skips_pieces: bool = False) -> Iterator[Placed]:
        """Yield the records between two offsets. Only one such iterator may be in use at a time."""
        try:
            self._file.seek(at)
            while at < end:
                first = self._file.read(_HEAD_BYTES)
                if len(first) < _HEAD_BYTES:
                    raise Damage(at)
                head = first[_CRC_BYTES:]
                kind, text_bytes, sealed_bytes = _HEAD.unpack(head)
                following = at + _HEAD_BYTES + text_bytes + sealed_bytes
                if kind not in _KINDS or following > end or text_bytes + sealed_bytes > MAX_FRAME_BYTES:
                    raise Damage(at)
                if skips_pieces and kind == Kind.PIECE:
                    self._file.seek(following)
                else:
                    text, sealed = self._file.read(text_bytes), self._file.read(sealed_bytes)
                    if first[:_CRC_BYTES] != _crc(self._seed, at, head, text, sealed):
                        raise Damage(at)
                    yield Placed(at, following, Record(_KINDS[kind], text.decode(), sealed))
                at = following
        except OSError as error:
            if error.errno == errno.EIO:
                raise Damage(at, is_unreadable=True) from error
            raise

    def valid_prefix(self, known: Extent, size: int, *, doubt: int) -> tuple[Extent, bool]:
        """Return the log up to its first invalid record, and whether the disk has answered every read.

        What `known` says about the records before the offset `doubt` is trusted."""
        starts = [one for one in (*known.landmarks, known.last) if one is not None and one.at <= doubt]
        is_readable = True

        def valid(at: int) -> Iterator[Placed]:
            nonlocal is_readable
            try:
                yield from self.records(at, size)
            except Damage as damage:
                is_readable = is_readable and not damage.is_unreadable

        try:
            for start in reversed(starts):
                earlier = tuple(one for one in known.landmarks if one.at < start.at)
                before = Extent(end=start.at, description_at=start.description_at, landmarks=earlier)
                if (found := extended(before, valid(start.at))).last is not None:
                    return found, is_readable
            found = extended(Extent(), valid(0))
        except BadRecords:
            return Extent(), False
        return found, is_readable

    def last_within(self, extent: Extent, has: GTIDSet) -> Landmark | None:
        """Return the last WHOLE record up to which `has` has the whole log, None if it lacks the first one."""

        def lacks(text: str) -> bool:
            try:
                return not GTIDSet.parse(text) <= has
            except GTIDSyntaxError:
                return True

        # Each record's set includes those before it, so both searches can bisect.
        landmarks = extent.landmarks
        count = bisect.bisect(
            landmarks, False, key=lambda one: lacks(next(self.records(one.at, one.end)).record.logged)
        )
        if not count:
            return None
        passed = landmarks[count - 1]
        for wholes in self._wholes_after(passed, extent.end):
            count = bisect.bisect(wholes, False, key=lambda one: lacks(one[1]))
            passed = wholes[count - 1][0] if count else passed
            if count < len(wholes):
                break
        return passed

    def _wholes_after(self, start: Landmark, end: int) -> Iterator[list[tuple[Landmark, str]]]:
        """Yield the WHOLE records with the texts of their sets, a page at a time."""
        description_at = start.description_at
        records = self.records(start.end, end, skips_pieces=True)
        while page := _page(records):
            wholes = []
            for one in page:
                if one.record.kind is Kind.DESCRIPTION:
                    description_at = one.at
                else:
                    wholes.append((Landmark(one.at, one.end, description_at), one.record.logged))
            yield wholes


@contextlib.contextmanager
def reading(path: Path) -> Generator[LogReader]:
    with path.open("rb", buffering=_BUFFER_BYTES) as file:
        yield LogReader(file, seed_of(path))


def _page(records: Iterator[Placed], size: int = 0) -> list[Placed]:
    """Take records until they span `size` bytes, by default PAGE_BYTES."""
    page = []
    for one in records:
        page.append(one)
        if one.end - page[0].at >= (size or PAGE_BYTES):
            break
    return page


def verify(path: Path, at: int, end: int, size: int) -> int:
    """Check about `size` bytes as they are on the disk, and return where to go on. Raises OSError, and Damage."""
    with reading(path) as reader:
        reader.drop_cache(at, size)
        return _page(reader.records(at, end), size)[-1].end


class Excerpt:
    """The records that a member needs which `has` these transactions."""

    def __init__(self, path: Path, extent: Extent, has: GTIDSet) -> None:
        self._path, self._extent, self._has = path, extent, has
        self._end = extent.last.end if extent.last is not None and not extent.logged <= has else 0
        self._at = 0

    def next_page(self) -> tuple[Record, ...]:
        """Return the next records, none at the end. Raises OSError, and Damage."""
        if self._at >= self._end:
            return ()
        with reading(self._path) as reader:
            passed = None if self._at else reader.last_within(self._extent, self._has)
            page = _page(reader.records(passed.end if passed else self._at, self._end))
            self._at = page[-1].end
            if passed and page[0].record.kind is not Kind.DESCRIPTION:
                page.insert(0, next(reader.records(passed.description_at, self._end)))
        return tuple(one.record for one in page)
