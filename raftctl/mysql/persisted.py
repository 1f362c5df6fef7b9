"""Remove the SET PERSIST values with which mysqld would not start closed (rule R8).

The controller removes them from a running server within a second. This is for a mysqld that ended before that.
Manual: https://dev.mysql.com/doc/refman/8.4/en/persisted-system-variables.html"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any, Final

from raftctl import untrusted_files
from raftctl.durable_file import sync_directory
from raftctl.mysql.observe.files import ServerFiles

FILE: Final = "mysqld-auto.cnf"
BYTES_MAX: Final = 1 << 20
# With these, mysqld could accept writes, replicate or discard its relay log before its controller can act.
UNSAFE_AT_START: Final = (
    "read_only",
    "super_read_only",
    "skip_replica_start",
    "skip_slave_start",
    "relay_log_recovery",
)


def remove_unsafe(files: ServerFiles) -> list[str]:
    """Remove UNSAFE_AT_START from the file of a stopped mysqld, and return the names that it had.

    Only for a process with one thread. Raises OSError, and ValueError if the file is no JSON."""
    path = Path(files.datadir, FILE)
    try:
        content = json.loads(untrusted_files.read(path, owner=files.owner, limit=BYTES_MAX))
    except FileNotFoundError:
        return []
    except RecursionError:
        raise ValueError(f"{path} is nested too deeply") from None
    if removed := _remove(content, depth=2):
        _replace(path, json.dumps(content, ensure_ascii=False).encode(), owner=files.owner)
    return sorted(removed)


def _remove(section: Any, *, depth: int) -> list[str]:
    """The variables are in sections. Before MySQL 8.0.29, one section is inside the other."""
    if not isinstance(section, dict) or depth < 0:
        return []
    removed = [name for name in UNSAFE_AT_START if section.pop(name, None) is not None]
    return removed + [name for inner in section.values() for name in _remove(inner, depth=depth - 1)]


def _replace(path: Path, data: bytes, *, owner: int) -> None:
    draft = path.with_name(f".{path.name}.tmp")
    with untrusted_files.acting_as(owner):
        draft.unlink(missing_ok=True)
        with open(draft, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        draft.replace(path)
        sync_directory(path.parent)
