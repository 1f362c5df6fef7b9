"""CLONE creates empty MyISAM and CSV tables, but no file for an ARCHIVE or a MERGE table.

Such a table can be neither written, locked nor dropped, so it stops the applier. This module gives it a file."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

from raftctl import untrusted_files
from raftctl.reports.table_files import Table

_SUFFIXES: Final = {"ARCHIVE": ".ARZ", "MRG_MYISAM": ".MRG"}
# Whatever its columns: the header of format 3, which has the offsets of the rows and of the end, and an empty stream.
_EMPTY_ARCHIVE: Final = b"\xfe\x03\x01\x10\x00N".ljust(21, b"\0") + b"N".ljust(24, b"\0") + b"X".ljust(33, b"\0")
_EMPTY_STREAM: Final = b"\x03".ljust(10, b"\0")


def _encoded(name: str, other: Callable[[str], str]) -> str:
    """Manual: https://dev.mysql.com/doc/refman/8.4/en/identifier-mapping.html"""
    return re.sub(
        r"[^\w]", lambda one: f"@{ord(one[0]):04x}" if one[0].isascii() else other(one[0]), name, flags=re.ASCII
    )


def may_belong(name: str, table: Table) -> bool:
    """Whether MySQL may have given this name, relative to the data directory, to a file of the table."""
    parts = (_encoded(part, lambda _: "@(..|[0-9a-f]{4})") + "(@@@)?" for part in (table.db, table.name))
    return re.fullmatch("/".join(parts), name[:-4]) is not None


def lacks_file(table: Table, offered: Collection[str]) -> bool:
    """Whether the server with the files `offered` has the table as a CLONE leaves it."""
    suffix = _SUFFIXES.get(table.engine)
    return suffix is not None and not any(name.endswith(suffix) and may_belong(name, table) for name in offered)


def file_name(table: Table, offered: Collection[str]) -> str:
    """Return the name of the table's file, relative to the data directory. "" if only MySQL knows it.

    MySQL writes some letters, and Windows's reserved names, in ways of its own. The donor's files, `offered`, tell."""
    suffix, parts = _SUFFIXES[table.engine], (table.db, table.name)
    if len(found := [name for name in offered if name.endswith(suffix) and may_belong(name, table)]) == 1:
        return found[0]
    return "/".join(_encoded(part, str) for part in parts) + suffix if str(table).isascii() else ""


def create(
    datadir: Path, owner: int, tables: Collection[Table], offered: Collection[str], read: Callable[[str], bytes]
) -> None:
    """Create the missing files of `tables`. `read` returns an offered one: that of a MERGE table names its parts.

    Raises OSError, and what `read` raises."""
    for table in tables:
        if table.engine not in _SUFFIXES or not (name := file_name(table, offered)) or os.path.lexists(datadir / name):
            continue
        content = _EMPTY_ARCHIVE + _EMPTY_STREAM
        if table.engine != "ARCHIVE":
            content = read(name) if name in offered else b""
        with contextlib.suppress(FileExistsError):
            untrusted_files.create((datadir / name).parent, Path(name).name, content, owner=owner)
