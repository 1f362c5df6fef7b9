"""Receive the files of a donor's tables outside InnoDB, and put them in the place of those that a CLONE has emptied.

The files are copied while the donor writes to them. Under its lock, only those that have changed since are read
again, and only the blocks that differ are sent. So the lock is brief, and the donor needs no free space:

    with Stage(datadir, owner) as stage:
        stage.create_missing(tables, ask)
        seconds = stage.approach(ask)
        locked = ask(Lock())
        stage.update(locked, ask, seconds=seconds)
        ask(Unlock(locked.session))
        ...  # the server applies what it lacks of `locked.gtids`, and no later write to these tables
        stage.install(locked, clearance)

mysqld's user can change the data directory at any moment, so all is done by descriptors. All raises OSError."""

from __future__ import annotations

import contextlib
import errno
import math
import os
import shutil
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Final, Self

from raftctl.mysql import erasing
from raftctl.mysql.other_engines import missing_files
from raftctl.mysql.other_engines.donor import digest
from raftctl.mysql.other_engines.tables import FileFinder, with_files
from raftctl.reports.table_files import BLOCK_BYTES, BLOCKS_AT_ONCE, Answer, File, ListFiles, Question, Read, Table
from raftctl.untrusted_files import UnexpectedFile, owned_directory
from raftctl.waiting import Deadline

Ask = Callable[[Question], Answer]

DIRECTORY: Final = ".raftctl-tables"  # in the data directory, for a rename. InnoDB does not search hidden directories
_AS_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
_QUICK_SECONDS: Final = 1.0
_LOCK_SECONDS_MIN: Final = 3.0
_LONG_SECONDS: Final = 1e7
_RESERVE_BYTES: Final = 64 << 20


def keep_locked(locked: Answer, ask: Ask) -> None:
    """An idle lock ends (`tables.IDLE_SECONDS`). Past the end of a file, no data are sent."""
    for file in locked.files[:1]:
        ask(Read(file.name, file.size // BLOCK_BYTES + 1))


class _Copy:
    def __init__(self, name: str) -> None:
        self.name = name  # in the stage
        self.stamp = ""
        self.size = 0
        self.digests: list[bytes] = []


class Stage:
    """The copies, in a directory that ends with this object. `owner`: the user id of the mysqld of `datadir`."""

    def __init__(self, datadir: Path, owner: int) -> None:
        self._datadir, self._owner = datadir, owner
        self._copies: dict[str, _Copy] = {}
        self.discard(datadir)
        (datadir / DIRECTORY).mkdir(mode=0o700)
        self._directory = os.open(datadir / DIRECTORY, _AS_DIRECTORY | os.O_NOFOLLOW)
        if os.fstat(self._directory).st_uid != os.geteuid():
            os.close(self._directory)
            raise UnexpectedFile(datadir / DIRECTORY, "was replaced")

    @staticmethod
    def discard(datadir: Path) -> None:
        """Delete the copies, also those that an interrupted process has left."""
        with contextlib.suppress(FileNotFoundError):
            shutil.rmtree(datadir / DIRECTORY)

    def close(self) -> None:
        os.close(self._directory)
        self.discard(self._datadir)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def create_missing(self, tables: Collection[Table], ask: Ask) -> None:
        """Give a file to those of the server's `tables` that have none. mysqld may run meanwhile."""
        offered = {file.name for file in ask(ListFiles()).files}
        missing_files.create(self._datadir, self._owner, tables, offered, lambda name: ask(Read(name)).data or b"")

    def approach(self, ask: Ask) -> float:
        """Copy the changing files again and again, as long as that gets quicker. Return how long a lock may last."""
        before = math.inf
        while True:
            watch = Deadline(_LONG_SECONDS)
            self.update(ask(ListFiles()), ask)
            took = _LONG_SECONDS - watch.left
            if took < _QUICK_SECONDS or took > 0.7 * before:
                return _LOCK_SECONDS_MIN + 2 * min(took, before)
            before = took

    def update(self, listed: Answer, ask: Ask, *, seconds: float = math.inf) -> None:
        """Make the copies equal to the `listed` files. Raises TimeoutError after `seconds`, and what `ask` does."""
        deadline = Deadline(seconds)

        def in_time(question: Question) -> Answer:
            if deadline.has_passed:
                raise TimeoutError(f"the tables have changed too much for a lock of {seconds:.0f} s")
            return ask(question)

        for file in listed.files:
            self._copies.setdefault(file.name, _Copy(digest(file.name.encode()).hex()))
        needed = sum(max(file.size - self._copies[file.name].size, 0) for file in listed.files)
        if needed and needed + _RESERVE_BYTES > shutil.disk_usage(self._datadir).free:
            raise OSError(errno.ENOSPC, f"{self._datadir} lacks the free space for {needed >> 20} MiB and a reserve")
        for file in listed.files:
            if not file.stamp or file.stamp != self._copies[file.name].stamp:
                self._fetch(file, in_time)

    def _fetch(self, file: File, ask: Ask) -> None:
        copy, block = self._copies[file.name], 0
        copy.stamp = ""
        with self._opened(copy) as descriptor:
            while block * BLOCK_BYTES < file.size:
                answer = ask(Read(file.name, block, tuple(copy.digests[block : block + BLOCKS_AT_ONCE])))
                block = answer.block
                if answer.data is not None:
                    copy.digests[block : block + 1] = [b""]
                    if os.pwrite(descriptor, answer.data, block * BLOCK_BYTES) != len(answer.data):
                        raise OSError(errno.ENOSPC, f"{self._datadir} is full")
                    copy.digests[block] = digest(answer.data)
                    block += 1
            if os.fstat(descriptor).st_size != file.size:  # it has shrunk, or has changed since it was listed
                os.ftruncate(descriptor, file.size)
                del copy.digests[file.size // BLOCK_BYTES :]
        copy.stamp, copy.size = file.stamp, file.size

    @contextlib.contextmanager
    def _opened(self, copy: _Copy) -> Iterator[int]:
        flags = os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC
        descriptor = os.open(copy.name, flags, 0o600, dir_fd=self._directory)
        try:
            yield descriptor
        finally:
            os.close(descriptor)

    def sync(self) -> None:
        """Write the copies to disk. `install` does that too, and is quicker after this."""
        for copy in self._copies.values():
            with self._opened(copy) as descriptor:
                os.fsync(descriptor)

    def install(self, locked: Answer, clearance: erasing.Clearance) -> None:
        """Durably replace the server's files by the copies of the `locked` ones. mysqld must not use them meanwhile."""
        own = set(FileFinder().names(str(self._datadir)))
        names = [file.name for file in locked.files if file.name in own]  # the donor may have stray files
        if len({name[:-4] for name in names}) < len(with_files(locked.tables)) - len(locked.broken):
            raise FileNotFoundError(f"{self._datadir} lacks the files of some of the donor's tables")
        self.sync()
        for name in names:
            schema, base = name.split("/")
            with (
                owned_directory(self._datadir / schema, self._owner) as directory,
                self._opened(self._copies[name]) as descriptor,
            ):
                old = os.stat(base, dir_fd=directory, follow_symlinks=False)
                os.fchmod(descriptor, old.st_mode & 0o660)
                os.fchown(descriptor, self._owner, old.st_gid if old.st_uid == self._owner else -1)
                erasing.replace(base, clearance, directory, by=self._copies.pop(name).name, by_in=self._directory)
        for schema in {name.split("/")[0] for name in names}:
            with owned_directory(self._datadir / schema, self._owner) as directory:
                os.fsync(directory)
