"""What a power cut leaves of a relay log.

A file system that is shut down loses all unsynced data. A real disk may have received any part of them."""

from __future__ import annotations

import enum
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.mysql.binlog.events import EventType
from raftctl.mysql.binlog.reader import MAGIC

INDEX: Final = "relay-bin.index"
_PAGE_BYTES: Final = 4096
_HEADER_BYTES: Final = 19
_KIND_AND_SIZE: Final = struct.Struct("<4xB4xI")


class Tear(enum.StrEnum):
    """Only `LYING_DISK` removes anything that was synced."""

    NONE = "none"  # as ext4 left it
    MID_EVENT = "mid-event"  # the file ends in the middle of an event
    ZEROS = "zeros"  # the file has its size, and zeros from the middle of an event on
    HOLE = "hole"  # a page of zeros, and later pages that were written
    EMPTY_FILE = "empty-file"  # mysqld had just begun a new file, and only the index knows
    MISSING_FILE = "missing-file"
    LYING_DISK = "lying-disk"  # half of the file is gone, even with events that were applied


class _Event(NamedTuple):
    kind: int
    begin: int
    end: int


class RelayLog:
    """The relay log of a mysqld that has ended, as the page cache has it. Create it before the power is cut.

    That of a running mysqld only marks a moment, for `undo_writeback`."""

    def __init__(self, datadir: Path) -> None:
        self._index = datadir / INDEX
        self._written = {path: _read(path) for path in self._listed()}

    def undo_writeback(self, earlier: RelayLog) -> None:
        """Remove what has reached the disk after `earlier` without an fsync. Linux may write it back at any moment."""
        path = next(reversed(self._written), None)
        if path in earlier._written and path.exists():  # a rotation since then has synced the earlier file
            path.write_bytes(_read(path)[: len(earlier._written[path])])

    def lost_transactions(self) -> int:
        """Return how many whole transactions the disk lacks. Call it before `tear`.

        The index on disk says nothing: mysqld does not sync the directory after it has replaced that file."""
        lost = 0
        for path, written in self._written.items():
            kept = _common_bytes(written, _read(path))
            lost += sum(event.kind == EventType.GTID and event.end > kept for event in _events(written))
        return lost

    def tear(self, how: Tear) -> Tear:
        """Damage the end of the relay log, and return how.

        If all was synced, nothing can be torn but one more event, which mysqld was writing."""
        path = next(reversed(self._listed()), None)
        if how is Tear.NONE or path is None or not any(_events(written := self._written.get(path, b""))):
            return Tear.NONE
        kept = _common_bytes(written, _read(path))
        if how is Tear.LYING_DISK:
            path.write_bytes(written[: _middle(written, 0)])
            return how
        if kept == len(written):
            written += _next_event(written)
            how = how if how is Tear.ZEROS else Tear.MID_EVENT
        if how in (Tear.EMPTY_FILE, Tear.MISSING_FILE):
            self._begin_file(path, exists=how is Tear.EMPTY_FILE)
            return how
        cut = _middle(written, kept)
        rest = {
            Tear.MID_EVENT: b"",
            Tear.ZEROS: bytes(len(written) - cut),
            Tear.HOLE: bytes(min(_PAGE_BYTES, len(written) - cut)) + written[cut + _PAGE_BYTES :],
        }
        path.write_bytes(written[:cut] + rest[how])
        return how

    def _listed(self) -> list[Path]:
        return [self._index.parent / name for name in _read(self._index).decode().splitlines()]

    def _begin_file(self, last: Path, *, exists: bool) -> None:
        new = last.with_suffix(f".{int(last.suffix[1:]) + 1:06}")
        with self._index.open("a") as index:
            index.write(f"./{new.name}\n")
        new.unlink(missing_ok=True)
        if exists:
            new.touch()


def _read(path: Path) -> bytes:
    return path.read_bytes() if path.exists() else b""


def _common_bytes(one: bytes, other: bytes) -> int:
    """Return the length of their common beginning."""
    size = min(len(one), len(other))
    pages = range(0, size, _PAGE_BYTES)
    page = next((at for at in pages if one[at : at + _PAGE_BYTES] != other[at : at + _PAGE_BYTES]), size)
    return next((at for at in range(page, size) if one[at] != other[at]), size)


def _events(log: bytes) -> Iterator[_Event]:
    begin = len(MAGIC)
    while begin + _HEADER_BYTES <= len(log):
        kind, size = _KIND_AND_SIZE.unpack_from(log, begin)
        if size < _HEADER_BYTES or begin + size > len(log):  # torn by an earlier cut
            return
        yield _Event(kind, begin, begin + size)
        begin += size


def _middle(log: bytes, kept: int) -> int:
    """Return a place in an event, about halfway through what follows the first `kept` bytes."""
    events = [event for event in _events(log) if event.end > kept]
    event = events[len(events) // 2] if events else _Event(0, kept, len(log))
    return (max(event.begin, kept) + event.end) // 2


def _next_event(log: bytes) -> bytes:
    """Return an event that could follow: the last one that began a transaction."""
    event = max(_events(log), key=lambda event: (event.kind == EventType.GTID, event.begin))
    return log[event.begin : event.end]
