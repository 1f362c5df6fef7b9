"""Repair the data directory of a stopped mysqld: unsafe persisted settings, and files that a CLONE has left."""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from raftctl import presence, untrusted_files
from raftctl.cluster.settings.variables import canonical
from raftctl.durable_file import sync_directory, write_durably
from raftctl.mysql import erasing
from raftctl.mysql.observe.files import ServerFiles

PERSISTED_FILE: Final = "mysqld-auto.cnf"
PERSISTED_BYTES_MAX: Final = 1 << 20
# With these, mysqld could accept writes, replicate or discard its relay log before its controller can act (rule R8).
UNSAFE_AT_START: Final = (
    "read_only",
    "super_read_only",
    "skip_replica_start",
    "skip_slave_start",
    "relay_log_recovery",
)

_LISTS: Final = ("#clone/#replace_files", "#clone/#old_files")
_UNFINISHED: Final = ("#clone/#status_in_progress", "#clone/#status_error")  # mysqld then returns to its old files
_LIST_BYTES_MAX: Final = 64 << 20
_CLONED, _SAVED = ".#clone", ".#clone_save"


def remove_unsafe_settings(files: ServerFiles) -> list[str]:
    """Remove UNSAFE_AT_START from the file of a stopped mysqld, and return the names that it had.

    The controller removes them from a running server within a second. This is for a mysqld that ended before that."""
    return change_persisted(files, dict.fromkeys(UNSAFE_AT_START))


def change_persisted(files: ServerFiles, values: Mapping[str, str | None]) -> list[str]:
    """Replace values in the file of a stopped mysqld; None removes one. Return the names that have changed.

    Manual: https://dev.mysql.com/doc/refman/8.4/en/persisted-system-variables.html
    Only for a process with one thread. Raises OSError, and ValueError if the file is no JSON."""
    path = Path(files.datadir, PERSISTED_FILE)
    try:
        content = json.loads(untrusted_files.read(path, owner=files.owner, limit=PERSISTED_BYTES_MAX))
    except FileNotFoundError:
        return []
    except RecursionError:
        raise ValueError(f"{path} is nested too deeply") from None
    if changed := _change(content, values, depth=2):
        with untrusted_files.acting_as(files.owner):
            write_durably(path, json.dumps(content, ensure_ascii=False).encode(), mode=0o600)
    return sorted(changed)


def _change(section: Any, values: Mapping[str, str | None], *, depth: int) -> list[str]:
    """The variables are in sections. Before MySQL 8.0.29, one section is inside the other."""
    if not isinstance(section, dict) or depth < 0:
        return []
    changed = []
    for name, inner in list(section.items()):
        if canonical(name) not in values:
            changed += _change(inner, values, depth=depth - 1)
        elif (value := values[canonical(name)]) is None:
            del section[name]
            changed.append(name)
        elif isinstance(inner, dict) and inner.get("Value") != value:
            inner["Value"] = value
            changed.append(name)
    return changed


def remove_clone_leftovers(files: ServerFiles) -> list[str]:
    """Delete the saved files from before the last CLONE. Returns their paths. mysqld must be down. Raises OSError.

    A CLONE writes the donor's FILE as FILE.#clone. The next start renames FILE to FILE.#clone_save, puts the copy in
    its place, and deletes the saved file after the recovery. MySQL does not sync its lists of these files, so a loss of
    power can leave the saved ones behind. After another CLONE all three names exist, and each start ends with "Invalid
    File State: 111" (`file_roll_forward` in storage/innobase/clone/clone0api.cc)."""
    removed = []
    for path in _listed(files):
        with untrusted_files.acting_as(files.owner):  # that user wrote the list
            if all(os.path.lexists(path + ending) for ending in ("", _CLONED, _SAVED)):
                _delete(Path(path + _SAVED), erasing.clear(erasing.NOTHING))  # a cleared CLONE has replaced it
                removed.append(path + _SAVED)
    return removed


def remove_unlisted_copies(files: ServerFiles) -> list[str]:
    """Delete each FILE.#clone that a loss of power has taken from MySQL's lists. Like `remove_clone_leftovers`.

    mysqld neither uses nor removes such a file, and every later CLONE fails because it exists."""
    removed = []
    listed = _listed(files)
    with untrusted_files.acting_as(files.owner):
        known = {os.path.realpath(path + _CLONED) for path in listed}
        beside = {Path(path).parent for path in (files.system_tablespace, *listed) if path}
        found = [*Path(files.datadir).rglob(f"*{_CLONED}"), *(p for one in beside for p in one.glob(f"*{_CLONED}"))]
        for path in found:
            if os.path.realpath(path) not in known and presence.exists(path):
                _delete(path, erasing.clear(erasing.NOTHING))  # a part of the donor's data
                removed.append(str(path))
    return removed


def _delete(path: Path, clearance: erasing.Clearance) -> None:
    """A CLONE treats the directory of the redo log like one file."""
    remove = erasing.delete_copy if presence.is_dir(path) and not path.is_symlink() else erasing.delete
    remove(path, clearance)


def remove_stale_doublewrite(files: ServerFiles) -> None:
    """Before the first start on a finished CLONE, delete the doublewrite files. mysqld must be down. Raises OSError.

    They hold pages of the data that the CLONE has replaced. MySQL ignores them at this start, but keeps them. A later
    crash recovery copies them over pages that were not flushed yet, which corrupts the server (`dblwr_recover_page` in
    storage/innobase/buf/buf0dblwr.cc). At any other start, InnoDB needs them to repair torn pages."""
    is_unfinished = any(os.path.lexists(Path(files.datadir, name)) for name in _UNFINISHED)
    # Only listed files are put in place. Others may be left from a CLONE that a loss of power has ended.
    if is_unfinished or not any(os.path.lexists(path + _CLONED) for path in _listed(files)):
        return
    directory = Path(files.doublewrite_dir or files.datadir)
    with untrusted_files.acting_as(files.owner):
        for path in directory.glob("#ib_*dblwr"):
            erasing.delete(path, erasing.clear(erasing.NOTHING))
        sync_directory(directory)


def _listed(files: ServerFiles) -> list[str]:
    names: list[bytes] = []
    for name in _LISTS:
        with contextlib.suppress(FileNotFoundError):
            listing = untrusted_files.read(Path(files.datadir, name), owner=files.owner, limit=_LIST_BYTES_MAX)
            names += listing.split(b"\n")
    return [str(Path(files.datadir, os.fsdecode(name))) for name in names if name]
