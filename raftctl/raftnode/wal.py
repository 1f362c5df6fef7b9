"""The write-ahead log of one Raft node: its term, its vote and the log entries.

A node writes these to disk before it sends any message that depends on them (rule R1).

The log is one file, `raft.wal`. It is small, because it holds only decisions about the cluster. Each `append` writes
one record (see `wal_records`), which survives a crash completely or not at all. `compact` atomically rewrites the file
and replaces the oldest entries with a snapshot.

All functions block, so RaftNode calls them in a separate thread."""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final, Self

from raftctl import __version__, presence
from raftctl.consensus.types import Entry, HardState, Snapshot
from raftctl.durable_file import sync_directory
from raftctl.errors import CorruptLogError, RaftctlError
from raftctl.raftnode.wal_records import FORMAT_VERSION, Batch, FileHeader, Recovered, encode_record, read_log

# The file grows in steps of this size. If a write does not change the file's size, fdatasync is faster:
# it need not wait for the file system's journal.
ALLOCATE_BYTES: Final = 256 << 10
FILE_NAME: Final = "raft.wal"
LOCK_NAME: Final = "lock"


class WalWriteError(RaftctlError):
    """A write or fsync failed, so the process must end.

    After a failed fsync the kernel may drop the dirty pages and report success next time (PostgreSQL's fsyncgate,
    2018). Only reading the file again shows what is on disk."""


class LogInUseError(RaftctlError):
    """Another process uses this log directory."""


class LogIdentityError(RaftctlError):
    """The log belongs to another node or cluster."""


class Wal:
    """The open log of one node.

    Create it with `Wal.open`. After a `WalWriteError` it refuses all calls."""

    def __init__(self, directory: Path, lock_fd: int, header: FileHeader) -> None:
        self._directory = directory
        self._path = directory / FILE_NAME
        self._lock_fd = lock_fd
        self._header = header
        self._fd = -1
        self._crc = 0
        self._base_index = 0  # index of the last entry that the snapshot covers
        self._last_index = 0
        self._failed = False
        self._allocated_bytes = 0  # the file's size, including zeros after the last record
        self.size_bytes = 0  # the size of all records; `compact` reduces it

    @classmethod
    def open(cls, directory: Path, *, cluster_id: str, node_id: str) -> tuple[Self, Recovered]:
        """Lock `directory`, read or create its log, and cut off an incomplete last write.

        A missing directory is created with mode 0700. Raises LogInUseError, LogIdentityError, CorruptLogError, and
        WalWriteError if a write fails.
        """
        _make_directory(directory)
        lock_fd = _lock(directory)
        try:
            wal = cls(directory, lock_fd, FileHeader(FORMAT_VERSION, cluster_id, node_id, __version__))
            if not presence.exists(wal._path):
                wal._replace_file(Recovered())
                return wal, Recovered()
            return wal, wal._recover()
        except BaseException:
            os.close(lock_fd)
            raise

    @property
    def path(self) -> Path:
        return self._path

    def append(
        self, hard_state: HardState | None, entries: Sequence[Entry], *, snapshot: Snapshot | None = None
    ) -> None:
        """Make everything durable with one write and one fdatasync.

        `snapshot` comes from the leader and replaces the whole log. `entries` replace the log from `entries[0].index`
        on. Raises WalWriteError, after which the process must end."""
        base, last = (snapshot.index,) * 2 if snapshot else (self._base_index, self._last_index)
        if entries:
            assert base < entries[0].index <= last + 1, (entries[0].index, base, last)
            assert all(e.index == entries[0].index + i for i, e in enumerate(entries)), "entries have a gap"
            last = entries[-1].index
        self._require_usable()
        record, crc = encode_record(Batch(hard_state, snapshot, tuple(entries)), self._crc)
        try:
            self._allocate(self.size_bytes + len(record))
            _write_all(self._fd, record, self.size_bytes)
            os.fdatasync(self._fd)
        except OSError as error:
            self._failed = True
            raise _write_error(self._path, error) from error
        self._crc, self._base_index, self._last_index = crc, base, last
        self.size_bytes += len(record)

    def _allocate(self, end: int) -> None:
        """Reserve disk space for the file up to at least offset `end`, to speed up writes.

        Errors are ignored: if the disk is full, the write that follows reports it."""
        if end > self._allocated_bytes:
            with contextlib.suppress(OSError):
                os.posix_fallocate(self._fd, self._allocated_bytes, end + ALLOCATE_BYTES - self._allocated_bytes)
                self._allocated_bytes = end + ALLOCATE_BYTES

    def compact(self, snapshot: Snapshot) -> None:
        """Shorten the log atomically: store `snapshot` and drop the entries that it covers.

        `snapshot` must come from this node, not from the leader.
        Raises WalWriteError or CorruptLogError, after which the process must end."""
        self._require_usable()
        before = (self.size_bytes, self._crc)
        found = self._read()  # read the entries from the file, so that this class need not keep a second copy
        if (self.size_bytes, self._crc) != before:  # every write was synced, so a difference means damage
            self._failed = True
            raise CorruptLogError(
                f"{self._path}: it ends at byte {self.size_bytes}, but {before[0]} bytes were written",
                hint="check the disk, then remove this member from the cluster and add it again as a new one",
            )
        if snapshot.index <= found.base_index:
            return  # a newer snapshot from the leader has replaced the log
        kept = found.entries[snapshot.index - found.base_index :]
        self._replace_file(Recovered(hard_state=found.hard_state, snapshot=snapshot, entries=kept))

    def _replace_file(self, content: Recovered) -> None:
        first, crc = encode_record(self._header, 0)
        second, crc = encode_record(Batch(content.hard_state, content.snapshot, content.entries), crc)
        temporary = self._path.with_suffix(".new")
        try:
            fd = os.open(temporary, os.O_CREAT | os.O_TRUNC | os.O_WRONLY, 0o600)
            self._close_file()
            self._fd = fd
            _write_all(fd, first + second, 0)
            os.fsync(fd)
            temporary.rename(self._path)
            sync_directory(self._directory)
        except OSError as error:
            self._failed = True
            raise _write_error(self._path, error) from error
        self._crc = crc
        self.size_bytes = self._allocated_bytes = len(first) + len(second)
        self._base_index = content.base_index
        self._last_index = content.base_index + len(content.entries)

    def close(self) -> None:
        """Close the file and release the lock. Everything appended is already durable."""
        if self._fd >= 0 and not self._failed:
            with contextlib.suppress(OSError):
                os.ftruncate(self._fd, self.size_bytes)
        self._close_file()
        if self._lock_fd >= 0:
            os.close(self._lock_fd)
            self._lock_fd = -1

    def _recover(self) -> Recovered:
        recovered = self._read()
        try:
            self._fd = os.open(self._path, os.O_WRONLY)
            os.ftruncate(self._fd, self.size_bytes)  # remove a torn tail and the zeros allocated ahead
            self._allocated_bytes = self.size_bytes
            # If a process was killed between write and fsync, the content may be only in the page cache. From now on,
            # other nodes rely on this content, so it must be on disk.
            os.fsync(self._fd)
        except OSError as error:
            self._close_file()
            raise _write_error(self._path, error) from error
        return recovered

    def _read(self) -> Recovered:
        """Read the whole file, and remember where to append the next record."""
        found = read_log(self._path, self._path.read_bytes())
        self._check_identity(found.header)
        recovered = found.recovered
        self._crc = found.crc
        self.size_bytes = found.offset
        self._base_index = recovered.base_index
        self._last_index = recovered.base_index + len(recovered.entries)
        return recovered

    def _check_identity(self, found: FileHeader) -> None:
        mine = self._header
        if (found.cluster_id, found.node_id) != (mine.cluster_id, mine.node_id):
            raise LogIdentityError(
                f"{self._path} belongs to node {found.node_id!r} of cluster {found.cluster_id!r}, "
                f"not to {mine.node_id!r} of {mine.cluster_id!r}",
                hint="point each controller at its own data directory",
            )

    def _require_usable(self) -> None:
        if self._failed:
            raise WalWriteError(f"{self._path} is not used any more, because an earlier write failed")

    def _close_file(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


def _lock(directory: Path) -> int:
    fd = os.open(directory / LOCK_NAME, os.O_CREAT | os.O_RDWR, 0o600)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        holder = os.read(fd, 32).decode("ascii", "replace").strip() or "unknown"
        os.close(fd)
        raise LogInUseError(
            f"{directory} is in use by another controller (process {holder})",
            hint="one controller per data directory: stop the other one first",
        ) from error
    os.ftruncate(fd, 0)
    os.pwrite(fd, f"{os.getpid()}\n".encode(), 0)
    return fd


def _write_all(fd: int, data: bytes, offset: int) -> None:
    view = memoryview(data)
    while view:
        count = os.pwrite(fd, view, offset)
        view, offset = view[count:], offset + count


def _make_directory(directory: Path) -> None:
    """Create the directory and its parents, and sync them to disk.

    Without the sync, a power failure could destroy the directory and the Raft log in it."""
    if not presence.exists(directory):
        _make_directory(directory.parent)
        directory.mkdir(mode=0o700, exist_ok=True)
        sync_directory(directory.parent)


def _write_error(path: Path, error: OSError) -> WalWriteError:
    return WalWriteError(f"cannot write {path}: {error.strerror}", hint="check the disk and its free space")
