"""Remove what an earlier CLONE has left, and what would keep mysqld from ever starting after the next one.

A CLONE writes the donor's FILE as FILE.#clone. The next start renames FILE to FILE.#clone_save, puts the copy in its
place, and deletes the saved file after the recovery. MySQL does not sync its lists of these files, so a loss of power
can leave the saved ones behind. After another CLONE all three names exist, and each start ends with "Invalid File
State: 111" (`file_roll_forward` in storage/innobase/clone/clone0api.cc)."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from raftctl import untrusted_files
from raftctl.mysql import erasing
from raftctl.mysql.observe.files import ServerFiles

_LISTS: Final = ("#clone/#replace_files", "#clone/#old_files")
_LIST_BYTES_MAX: Final = 64 << 20
_CLONED, _SAVED = ".#clone", ".#clone_save"


def remove_stale(files: ServerFiles) -> list[str]:
    """Delete the saved files from before the last CLONE. Returns their paths. mysqld must be down. Raises OSError."""
    removed = []
    for path in _listed(files):
        with untrusted_files.acting_as(files.owner):  # that user wrote the list
            if all(os.path.lexists(path + ending) for ending in ("", _CLONED, _SAVED)):
                erasing.delete(Path(path + _SAVED), erasing.clear(erasing.NOTHING))  # a cleared CLONE has replaced it
                removed.append(path + _SAVED)
    return removed


def _listed(files: ServerFiles) -> list[str]:
    names: list[bytes] = []
    for name in _LISTS:
        try:
            names += untrusted_files.read(Path(files.datadir, name), owner=files.owner, limit=_LIST_BYTES_MAX).split(
                b"\n"
            )
        except FileNotFoundError:
            continue
    return [str(Path(files.datadir, os.fsdecode(name))) for name in names if name]
