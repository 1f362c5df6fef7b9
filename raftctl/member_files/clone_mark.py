"""A file in the controller's directory that marks an incomplete CLONE.

The controller creates and removes the file. The file also counts mysqld's starts since the CLONE began."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from raftctl.durable_file import sync_directory, write_durably
from raftctl.formats import from_stored, to_stored

FILE: Final = "rebuilding"


class Mark(msgspec.Struct, frozen=True):
    """The record of an incomplete CLONE from `donor`.

    `before`: the last CLONE start time that MySQL showed before this CLONE began, "" if MySQL showed none.
        The value is None as long as this CLONE has not begun.
    `starts`: how often mysqld has started since this CLONE began. More than one start means that the CLONE failed."""

    donor: str
    before: str | None = None
    starts: int = 0


def load(directory: Path) -> Mark | None:
    """Return the record of an incomplete CLONE, or None. A damaged file counts as a record."""
    try:
        return from_stored((directory / FILE).read_bytes(), Mark, name=str(directory / FILE))
    except FileNotFoundError:
        return None
    except msgspec.DecodeError:
        return Mark(donor="")


def save(directory: Path, mark: Mark) -> None:
    """Write the mark to disk. Raises OSError."""
    write_durably(directory / FILE, to_stored(mark))


def remove(directory: Path) -> None:
    """Delete the file that marks an incomplete CLONE. Raises OSError."""
    (directory / FILE).unlink(missing_ok=True)
    sync_directory(directory)


def count_start(directory: Path) -> bool:
    """Count a start of mysqld, but only if its last CLONE is incomplete.

    Return True if the CLONE is incomplete. Raises OSError."""
    mark = load(directory)
    if mark is None:
        return False
    save(directory, msgspec.structs.replace(mark, starts=mark.starts + 1))
    return True
