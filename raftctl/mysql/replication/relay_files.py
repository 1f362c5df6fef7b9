"""Sync the files of a relay log. Standard library only: the flusher uses this. Calls block, and raise OSError."""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from raftctl import untrusted_files
from raftctl.durable_file import sync_directory
from raftctl.mysql.log_index import read_index
from raftctl.waiting import Deadline

INDEX_SECONDS: Final = 2.0  # how long to wait while mysqld replaces its relay log index
LOOK_SECONDS: Final = 0.001
# After these, Linux has dropped the pages that it could not write, and the next sync succeeds without them.
LOSES_PAGES: Final = frozenset({errno.EIO, errno.ENOSPC, errno.EDQUOT, errno.EROFS})

# The relay logs as they were before their last sync. A long backlog has many files, and only the last one changes.
_synced: dict[Path, tuple[int, ...]] = {}


def sync_all(datadir: Path, place: str, owner: int | None) -> None:
    """Sync the files that the index `place` lists, the index, and their directory. For one thread at a time."""
    index = datadir / place
    found: dict[Path, tuple[int, ...]] = {}

    def sync_if_changed(name: str) -> bool:
        try:
            now = (path := datadir / name).lstat()
        except FileNotFoundError:
            return False
        found[path] = (now.st_dev, now.st_ino, now.st_size, now.st_ctime_ns)
        return found[path] == _synced.get(path) or sync_file(path, owner)

    require_all(index, owner, sync_if_changed)
    sync_file(index, owner)
    sync_directory(index.parent)
    _synced.clear()
    _synced.update(list(found.items())[:-1])


def require_all(index: Path, owner: int | None, is_there: Callable[[str], bool]) -> None:
    missing = {name for name in listed(index, owner) if not is_there(name)}
    # A file that was applied and removed meanwhile is no longer in the index. Any other missing file may hold
    # transactions that were never applied, so this member cannot report them as durable.
    if lost := missing.intersection(listed(index, owner)):
        raise FileNotFoundError(errno.ENOENT, f"{index} lists missing relay logs: {', '.join(sorted(lost))}")


def listed(index: Path, owner: int | None) -> list[str]:
    """Return the files that an index lists; no relay logs if the server was never a replica.

    The server replaces its index by deleting it and renaming another file, so the index may be missing for a moment.
    Raises OSError if it stays missing."""
    for _ in Deadline(INDEX_SECONDS).tries(LOOK_SECONDS):
        try:
            return read_index(index, owner=owner)
        except FileNotFoundError:
            if not any(file.name.startswith(f"{index.stem}.") for file in index.parent.iterdir()):
                return []
    with contextlib.suppress(FileNotFoundError):  # a slow disk may have used up the time in one look
        return read_index(index, owner=owner)
    raise FileNotFoundError(errno.ENOENT, f"{index} is missing, but relay logs exist")


def sync_file(path: Path, owner: int | None) -> bool:
    """Sync one file. Returns False if it does not exist."""
    try:
        with untrusted_files.opened(path, owner=owner) as descriptor:
            os.fsync(descriptor)
    except FileNotFoundError:
        return False
    return True
