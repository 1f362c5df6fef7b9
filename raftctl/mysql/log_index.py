"""Read the index of a binary log or relay log. Standard library only."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from raftctl import untrusted_files

_INDEX_BYTES: Final = 16 << 20


def read_index(index: Path, *, owner: int | None) -> list[str]:
    """Return the files that mysqld's log index lists, oldest first. Raises OSError."""
    names = untrusted_files.read(index, owner=owner, limit=_INDEX_BYTES).decode(errors="surrogateescape").split("\n")
    if not all(name.isprintable() for name in names):
        raise untrusted_files.UnexpectedFile(index, "does not list file names")
    return [name for name in names if name]
