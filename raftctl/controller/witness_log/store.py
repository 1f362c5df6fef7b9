"""A witness's log and its mark on disk. All calls block.

One thread calls `follow`, `begin`, `append`, `mend` and `close`. A second one may call `look`, `save` and `leftovers`
meanwhile, so that no commit waits for a checkpoint. Any thread may read the attributes."""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import secrets
import threading
import zlib
from collections.abc import Generator, Sequence
from pathlib import Path
from typing import Final
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from raftctl import presence
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.state import ClusterState
from raftctl.controller.witness_log.log_file import Extent, encode, extended, reading, seed_of
from raftctl.controller.witness_log.messages import Open, Opened, Record
from raftctl.durable_file import sync_directory
from raftctl.member_files.state_file import StateFile
from raftctl.planner.local.witness_log import LogName, Mark, current, damaged, name_of, opened, synced

logger = logging.getLogger(__name__)

DIRECTORY: Final = "witness-log"
SHRINK_BYTES: Final = 32 << 20
_TEST_BLOCK: Final = b"\xff" * 4096  # no record begins like this


class Kept(msgspec.Struct, frozen=True):
    """The mark, and how much of its log is on disk. Stored, `extent` is the checkpoint from which a restart scans.

    `is_begun`: the log's file has been created, so a missing one has been deleted."""

    mark: Mark
    is_begun: bool = False
    extent: Extent = Extent()


class _Checked(msgspec.Struct, frozen=True):
    """A changed digit would otherwise pass for the mark of another log, and this one would be deleted."""

    kept: msgspec.Raw
    crc: int


MARK: Final = StateFile("witness-log.json", _Checked, names_format=False, mode=0o600)


def load_mark(directory: Path) -> Kept | None:
    """Return None if the mark is missing, unreadable or damaged."""
    checked = MARK.load(directory)
    if checked is None or zlib.crc32(text := bytes(checked.kept)) != checked.crc:
        return None
    try:
        return from_json(text, Kept)
    except msgspec.DecodeError:
        return None


def _stem(name: LogName) -> str:
    return f"{name.incarnation}-{quote(name.branch, safe='')}-{name.number}."


class LogStore:
    """`kept`: None until the mark is durable and the log is scanned. All that it names is on disk.

    `size`: the synced bytes, including an unfinished transaction.
    `failure`: the last error of the disk, until `mend` has succeeded. Nothing is added meanwhile.
    `generation`: changes when the file is another one or has been scanned again, which outdates a reader's findings."""

    def __init__(self, directory: Path, me: str) -> None:
        self.kept: Kept | None = None
        self.size = 0
        self.failure: OSError | None = None
        self.generation = 0
        self._directory, self._me = directory, me
        self._saved: Kept | None = None
        self._doubt = (-1, 0)  # a generation, and an offset in it
        self._descriptor: int | None = None
        self._seed = 0
        self._lock = threading.Lock()  # held by all but `append`, so that an older mark never replaces a newer one

    def path_of(self, name: LogName) -> Path:
        return self._directory / DIRECTORY / f"{_stem(name)}log"

    @property
    def is_in_doubt(self) -> bool:
        """Whether the file may lack some of `kept`. `mend` finds out."""
        return self._doubt[0] == self.generation

    def doubt(self, generation: int, at: int) -> None:
        """Note that the file seems damaged from the offset `at`. This never blocks."""
        if generation == self.generation:
            self._doubt = (generation, min(at, self._doubt[1]) if self.is_in_doubt else at)

    @contextlib.contextmanager
    def _alone(self) -> Generator[None]:
        with self._lock:
            try:
                yield
            except OSError as error:
                self.failure = error
                raise

    # --- the first thread -----------------------------------------------------------------------------

    def follow(self, state: ClusterState) -> None:
        """Turn to the log that `state` names. Raises OSError."""
        with self._alone():
            self._follow(state)

    def _follow(self, state: ClusterState) -> Kept:
        if self.kept is None:
            self._load(state)
        elif (mark := current(self.kept.mark, state, self._me)) != self.kept.mark:
            # The stored mark gives the same result after a restart. So one write, in `begin`, does for both changes.
            self._close()
            self.kept, self.size = Kept(mark), 0
            self.generation += 1
        assert self.kept is not None
        return self.kept

    def _load(self, state: ClusterState) -> None:
        stored, name = load_mark(self._directory), name_of(state, self._me)
        if stored is not None and stored.is_begun and stored.mark.name == name:
            self._scan(stored, doubt=stored.extent.end)
        else:
            is_unexplained = name is not None and self._set_aside(name)
            kept = Kept(current(None if stored is None or is_unexplained else stored.mark, state, self._me))
            self._save(kept)
            self.kept = kept
        self.failure = None

    def _set_aside(self, name: LogName) -> bool:
        """Keep a file of whose start no mark tells. It may be the only copy, so it stays until its log ends."""
        path = self.path_of(name)
        if not presence.exists(path) or not path.stat().st_size:
            return False
        aside = path.rename(path.with_name(f"{_stem(name)}{secrets.token_hex(4)}.kept"))
        sync_directory(path.parent)
        logger.error("no mark says where the witness's log starts, so it begins again. The old one is now %s", aside)
        return True

    def _scan(self, known: Kept, *, doubt: int) -> None:
        """Find out what the file holds, and cut off the rest. A loss is stored before its evidence is cut off."""
        assert known.mark.name is not None
        path, found, is_intact = self.path_of(known.mark.name), Extent(), False
        self._close()
        if is_there := presence.exists(path):
            descriptor = self._open(path, 0)
            os.fsync(descriptor)  # the process before may have died between a write and its sync
            with reading(path) as reader:
                reader.drop_cache()
                found, is_readable = reader.valid_prefix(known.extent, os.fstat(descriptor).st_size, doubt=doubt)
            is_intact = is_readable and found.end >= known.extent.end and known.extent.logged <= found.logged
        kept = Kept(synced(known.mark, found.logged) if is_intact else damaged(known.mark), is_there, found)
        if is_there:
            sync_directory(path.parent)  # it may have been put there by hand
        self._save(kept)
        if not is_intact:
            logger.error("the witness's log %s is damaged or deleted; %d bytes of it are left", path, found.end)
        self.kept, self.size = kept, found.end
        self._cut()
        self.generation += 1

    def begin(self, state: ClusterState, offer: Open) -> Opened | None:
        """Prepare for a stream into the log that `state` names. Return None if the primary lacks some of the log.

        Raises OSError."""
        self._require_health()
        with self._alone():
            kept = self._follow(state)
            assert kept.mark.name is not None
            mark = opened(kept.mark, kept.extent.logged, start=offer.start, purged=offer.purged, has=offer.has)
            if mark is None:
                return None
            if not kept.is_begun:
                self._create(kept.mark.name)
            elif not self._is_in_place(kept.mark.name):
                raise OSError(errno.ESTALE, "the log's file has been changed")
            self.size = kept.extent.end
            self._cut()
            kept = replace(kept, mark=mark, is_begun=True)
            if self._saved is None or (self._saved.mark, self._saved.is_begun) != (mark, True):
                self._save(kept)
            self.kept = kept
            return Opened(mark.start, kept.extent.logged)

    def append(self, records: Sequence[Record]) -> None:
        """Add the records with one write and one sync. Raises BadRecords, and OSError; then none of them counts."""
        self._require_health()
        kept, descriptor = self.kept, self._descriptor
        assert kept is not None
        assert descriptor is not None
        data, placed = encode(records, self._seed, self.size)
        extent = extended(kept.extent, placed)
        try:
            _write(descriptor, data)
            os.fdatasync(descriptor)
            status = os.fstat(descriptor)
        except OSError as error:
            self.failure = error
            with contextlib.suppress(OSError):  # `mend` tries again
                self._cut()
            raise
        if not status.st_nlink or status.st_size != self.size + len(data):
            self.doubt(self.generation, max(0, min(status.st_size - len(data), self.size)) if status.st_nlink else 0)
            raise OSError(errno.ESTALE, "the log's file has been changed")
        self.size += len(data)
        self.kept = Kept(synced(kept.mark, extent.logged) if kept.mark.forgot else kept.mark, True, extent)

    def mend(self) -> None:
        """Settle a doubt, and after a failure try whether the disk takes writes again. Raises OSError."""
        with self._alone():
            assert self.kept is not None
            if self.is_in_doubt:
                self._scan(self.kept, doubt=self._doubt[1])
            if self.failure is None:
                return
            if self._descriptor is not None:
                self._cut()
                try:
                    _write(self._descriptor, _TEST_BLOCK)
                    os.fdatasync(self._descriptor)
                finally:
                    self._cut()
            self._save(self.kept)
            self.failure = None

    def close(self) -> None:
        with self._lock:
            self._close()

    def _require_health(self) -> None:
        if self.failure is not None or self.is_in_doubt:
            raise OSError(errno.EAGAIN, "the log must be checked first")

    def _create(self, name: LogName) -> None:
        self._close()
        self._set_aside(name)  # somebody may have put back a file that was missing
        path = self.path_of(name)
        path.parent.mkdir(mode=0o700, exist_ok=True)  # the mark lies beside it, so storing that syncs its name
        self._open(path, os.O_CREAT)
        sync_directory(path.parent)

    def _open(self, path: Path, flags: int) -> int:
        # With O_APPEND, a write after somebody's truncation leaves no hole, so the file's size shows the loss.
        self._descriptor, self._seed = os.open(path, os.O_WRONLY | os.O_APPEND | flags, 0o600), seed_of(path)
        return self._descriptor

    def _close(self) -> None:
        descriptor, self._descriptor = self._descriptor, None
        if descriptor is not None:
            with contextlib.suppress(OSError):  # all that counts has been synced
                os.close(descriptor)

    def _cut(self) -> None:
        """Remove what lies beyond `size`. Without the sync, a power cut could mix it with the records that follow."""
        if self._descriptor is not None and os.fstat(self._descriptor).st_size > self.size:
            os.ftruncate(self._descriptor, self.size)
            os.fdatasync(self._descriptor)

    # --- the second thread ----------------------------------------------------------------------------

    def look(self) -> None:
        """Notice a file that has been deleted, replaced or truncated, and a deleted mark. Raises OSError."""
        with self._alone():
            if not presence.exists(self._directory / MARK.name):
                self._saved = None
            if (kept := self.kept) is not None and kept.is_begun and kept.mark.name and not self.is_in_doubt:
                self._is_in_place(kept.mark.name)

    def _is_in_place(self, name: LogName) -> bool:
        """Whether the file is the one that was written, with its length. If not, it is in doubt from now on."""
        assert self._descriptor is not None
        size = self.size  # first, because an append may end meanwhile
        try:
            status = self.path_of(name).stat()
        except FileNotFoundError, NotADirectoryError:
            status = None
        if status is None or not os.path.samestat(status, os.fstat(self._descriptor)):
            self.doubt(self.generation, 0)
        elif status.st_size < size:
            self.doubt(self.generation, status.st_size)
        return not self.is_in_doubt

    def save(self) -> None:
        """Store the mark with a checkpoint, if either has changed. Raises OSError."""
        with self._alone():
            if (kept := self.kept) is not None and kept != self._saved:
                self._save(kept)

    def _save(self, kept: Kept) -> None:
        self._saved = None  # after an error, the file may have either content
        text = to_json(kept)
        MARK.save(self._directory, _Checked(msgspec.Raw(text), zlib.crc32(text)))
        self._saved = kept

    def leftovers(self) -> list[Path]:
        """Return the files of logs that have ended, once the mark on disk says so. Raises OSError."""
        with self._lock:
            if self.kept is None or self._saved is None or (name := self._saved.mark.name) != self.kept.mark.name:
                return []
            if not presence.is_dir(directory := self._directory / DIRECTORY):
                return []
            files = (path for path in directory.iterdir() if path.suffix in (".log", ".kept"))
            return [path for path in files if name is None or not path.name.startswith(_stem(name))]


def _write(descriptor: int, data: bytes) -> None:
    rest = memoryview(data)
    while rest:
        rest = rest[os.write(descriptor, rest) :]


def shrink(path: Path) -> bool:
    """Delete a part of a log that has ended, and return whether it is gone. Raises OSError.

    Freeing many gigabytes at once would hold up the file system's journal, and with it Raft's syncs."""
    try:
        status = path.lstat()
    except FileNotFoundError:
        return True
    if status.st_size > SHRINK_BYTES and status.st_nlink == 1:  # a hard link is somebody's copy
        os.truncate(path, status.st_size - SHRINK_BYTES)
        return False
    path.unlink(missing_ok=True)
    return True
