"""Make a growing relay log durable, with one fdatasync in the usual case. Standard library only."""

from __future__ import annotations

import contextlib
import errno
import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final

from raftctl import presence, untrusted_files
from raftctl.controller.flusher.protocol import Place
from raftctl.mysql.replication.relay_files import (
    INDEX_SECONDS,
    LOOK_SECONDS,
    LOSES_PAGES,
    listed,
    require_all,
    sync_all,
)
from raftctl.waiting import Deadline

_syncing_all: Final = threading.Lock()


class RelayTail:
    """The relay log as one connection of the receiver writes it. Methods raise OSError.

    mysqld appends only to the last file of the index, and replaces the index before it writes an event to a new file.
    So while the index is the one that was open at the last full sync, only that file can have grown. A new connection
    begins with a full sync: its first acknowledgement also covers what a killed mysqld has left unsynced."""

    def __init__(self, place: Place, on_loss: Callable[[], None]) -> None:
        """`on_loss` is called before the error is raised, if the relay log may have lost data."""
        self._place = place
        self._on_loss = on_loss
        self._index_path = place.index_path
        self._opened = contextlib.ExitStack()
        self._index: tuple[int, int] | None = None  # inode and size. While it is open, no other file gets that inode
        self._opened_index = (0, 0)  # the same, until the full sync has ended
        self._file = -1
        self._synced_bytes = 0

    def open(self) -> None:
        """Find the files, all of which must exist. The next `sync` is a full one."""
        self._find()
        require_all(
            Path(self._index_path), self._place.owner, lambda name: presence.exists(Path(self._place.datadir, name))
        )

    def sync(self) -> None:
        """Return when all that mysqld has written before this call is on disk."""
        try:
            if not self._has_same_files():
                self._sync_all()
            elif (size := os.lseek(self._file, 0, os.SEEK_END)) != self._synced_bytes:
                os.fdatasync(self._file)
                self._synced_bytes = size
        except OSError as error:
            if error.errno in LOSES_PAGES:
                self._on_loss()
            raise

    def follow(self) -> None:
        """Sync now if mysqld has rotated. That also lets go of the old file, so that its deletion frees the space."""
        if not self._has_same_files():
            self.sync()

    def close(self) -> None:
        self._index, self._file = None, -1
        self._opened.close()

    def _has_same_files(self) -> bool:
        try:
            now = os.lstat(self._index_path)
        except FileNotFoundError:
            return False
        return (now.st_ino, now.st_size) == self._index

    def _sync_all(self) -> None:
        if self._index:
            os.fdatasync(self._file)  # mysqld only logs a failed sync in a rotation, but each descriptor learns of it
        self._find()
        with _syncing_all:
            sync_all(Path(self._place.datadir), self._index_path, self._place.owner)
        os.fdatasync(self._file)  # a descriptor that is opened after another one has seen an error never gets it
        self._index = self._opened_index

    def _find(self) -> None:
        for _ in Deadline(INDEX_SECONDS).tries(LOOK_SECONDS):
            with contextlib.suppress(FileNotFoundError):  # mysqld is replacing the index, or has just purged the file
                self._open()
                return
        self._open()

    def _open(self) -> None:
        """Open the index before reading it: a later change then shows at the next look."""
        self.close()
        path, owner = Path(self._index_path), self._place.owner
        index = os.fstat(self._opened.enter_context(untrusted_files.opened(path, owner=owner)))
        if not (names := listed(path, owner)):
            raise FileNotFoundError(errno.ENOENT, "lists no relay log", self._index_path)
        self._file = self._opened.enter_context(
            untrusted_files.opened(Path(self._place.datadir, names[-1]), owner=owner)
        )
        self._synced_bytes = os.lseek(self._file, 0, os.SEEK_END)
        self._opened_index = index.st_ino, index.st_size
