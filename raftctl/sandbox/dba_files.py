"""Read the option files of `sandbox up --mysql-options`.

They are read once, with all that they include. The sandbox keeps the text and never opens them again."""

from __future__ import annotations

import codecs
import os
import re
import stat
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import msgspec

from raftctl.bootstrap.install.mysqld_options import FILE_NAME
from raftctl.errors import UsageError

_BYTES_MAX: Final = 1 << 20
_DEPTH_MAX: Final = 10
_DIRECTIVE: Final = re.compile(r"!\s*(includedir|include)\s+(.+)")
_SERVER_GROUP: Final = re.compile(r"mysqld|server|mysqld-\d+\.\d+")


class OptionFile(msgspec.Struct, frozen=True):
    """The text of a DBA's option file, without includes. `member`: "" if it is for all members."""

    text: str
    member: str = ""


def read_argument(argument: str, warn: Callable[[str], None]) -> OptionFile:
    """Read `[NAME:]FILE`, and keep only mysqld's groups. Raises UsageError."""
    named = None if os.path.lexists(argument) else re.fullmatch(r"([\w-]+):(.+)", argument)
    member, name = named.groups() if named else ("", argument)
    path = Path(os.path.expanduser(name)).absolute()  # noqa: PTH111 (Path.expanduser raises for an unknown user)
    lines = list(_server_lines(path, warn, depth=0))
    if not lines:
        raise UsageError(f"{path} has no [mysqld] group", hint="put a line [mysqld] above the server's options")
    return OptionFile("\n".join(lines) + "\n", member)


def _server_lines(path: Path, warn: Callable[[str], None], *, depth: int) -> Iterator[str]:
    """Yield the headers and options of mysqld's groups, in the order in which mysqld reads them."""
    group = None
    for number, raw in enumerate(re.split(r"\r\n|\r|\n", _text(path)), 1):
        line, where = raw.strip(), f"{path}, line {number}"
        if not line or line[0] in "#;":
            continue
        if line[0] == "!":
            if depth == _DEPTH_MAX:
                raise UsageError(f"{where}: includes are nested too deeply", hint="does a file include itself?")
            for included in _included(line, path.parent, where, warn):
                yield from _server_lines(included, warn, depth=depth + 1)
        elif line[0] == "[":
            if "]" not in line:
                raise UsageError(f"{where}: the group's name lacks its ]")
            group = line[1:].partition("]")[0].strip().lower()
        elif group is None:
            raise UsageError(f"{where}: an option stands before the first group", hint="put a line [mysqld] above it")
        if group and _SERVER_GROUP.fullmatch(group):
            if line[0] in "![":  # after an include, this file's group goes on
                yield f"[{group}]"
            elif "\ufffd" in line.partition("#")[0]:
                raise UsageError(f"{where}: the option is not UTF-8 text", hint="save the file as UTF-8")
            else:
                yield line


def _included(line: str, directory: Path, where: str, warn: Callable[[str], None]) -> list[Path]:
    """Return the files that a directive includes, except for raftctl's own."""
    directive = _DIRECTIVE.fullmatch(line)
    if directive is None:
        raise UsageError(f"{where}: expected `!include FILE` or `!includedir DIRECTORY`")
    target = directory / directive[2]
    try:
        paths = sorted(target.iterdir()) if directive[1] == "includedir" else [target]
        paths = [path for path in paths if (path == target or path.name.endswith(".cnf")) and path.name != FILE_NAME]
    except FileNotFoundError:
        paths = [target]
    except OSError as error:
        raise UsageError(f"{where}: cannot read {target}: {error.strerror}") from None
    found = []
    for path in paths:
        try:
            mode = path.stat().st_mode
        except FileNotFoundError:
            warn(f"{where}: skipped {path}, which does not exist on this machine")
            continue
        except OSError as error:
            raise UsageError(f"{where}: cannot read {path}: {error.strerror}") from None
        if stat.S_ISREG(mode) and not mode & stat.S_IWOTH:
            found.append(path)
        else:
            warn(f"{where}: skipped {path}, as mysqld does: it is world-writable or not a regular file")
    return found


def _text(path: Path) -> str:
    try:
        with path.open("rb") as file:
            data = file.read(_BYTES_MAX + 1)
    except OSError as error:
        raise UsageError(
            f"cannot read {path}: {error.strerror}", hint="name an option file that you can read"
        ) from None
    is_wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = data.decode("utf-16" if is_wide else "utf-8-sig", errors="replace")
    if len(data) > _BYTES_MAX or "\0" in text:
        raise UsageError(f"{path} is not an option file", hint="name a text file such as my.cnf")
    return text
