"""A file in the controller's directory that says: mysqld may have acknowledged writes that are not on disk (R13)."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from raftctl.durable_file import sync_directory, write_durably
from raftctl.formats import from_stored, to_stored

FILE: Final = "unsynced"


class Mark(msgspec.Struct, frozen=True):
    """`boot`: the boot of the host whose memory has these writes, "" if they are known to be lost.

    The other fields say where the relay log is, so that it can be synced while mysqld does not answer."""

    boot: str = ""
    datadir: str = ""
    index: str = ""
    owner: int | None = None


def load(directory: Path) -> Mark | None:
    """Return the mark, or None. A damaged file counts as a mark of an earlier boot."""
    try:
        return from_stored((directory / FILE).read_bytes(), Mark, name=str(directory / FILE))
    except FileNotFoundError:
        return None
    except msgspec.DecodeError:
        return Mark()


def save(directory: Path, mark: Mark) -> None:
    """Write the mark to disk. Raises OSError."""
    write_durably(directory / FILE, to_stored(mark))


def remove(directory: Path) -> None:
    """Raises OSError."""
    (directory / FILE).unlink(missing_ok=True)
    sync_directory(directory)
