"""Say whether a file is there, or raise OSError. Standard library only.

pathlib's own methods also answer no after an I/O error or a denied access. A Raft log would then be begun anew."""

from __future__ import annotations

import errno
import stat
from pathlib import Path
from typing import Final

_MISSING: Final = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP})


def exists(path: Path) -> bool:
    return _mode(path) is not None


def is_file(path: Path) -> bool:
    return stat.S_ISREG(_mode(path) or 0)


def is_dir(path: Path) -> bool:
    return stat.S_ISDIR(_mode(path) or 0)


def _mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except ValueError:  # no file has such a name
        return None
    except OSError as error:
        if error.errno in _MISSING:
            return None
        raise
