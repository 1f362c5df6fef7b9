"""Read the option files of `sandbox up --mysql-options`.

They are read once, with all that they include. The sandbox keeps the text and never opens them again."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import msgspec

from raftctl.bootstrap.install.mysqld_options import FILE_NAME
from raftctl.errors import UsageError
from raftctl.mysql.option_files import DEPTH_MAX, Line, files_named, walk
from raftctl.text_files import NOT_TEXT, SAVE_AS_UTF8, decoded, read_bytes

_BYTES_MAX: Final = 1 << 20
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
    lines = list(_server_lines(path, warn))
    if not lines:
        raise UsageError(f"{path} has no [mysqld] group", hint="put a line [mysqld] above the server's options")
    return OptionFile("\n".join(lines) + "\n", member)


def _server_lines(path: Path, warn: Callable[[str], None]) -> Iterator[str]:
    """Yield the headers and options of mysqld's groups, in the order in which mysqld reads them."""
    for line in walk(str(path), _content, lambda line: _included(line, warn)):
        is_option = line.text[0] not in "!["
        if line.text[0] == "[" and "]" not in line.text:
            raise UsageError(f"{_where(line)}: the group's name lacks its ]")
        if is_option and line.group is None:
            what = f"{_where(line)}: an option stands before the first group"
            raise UsageError(what, hint="put a line [mysqld] above it")
        if line.group and _SERVER_GROUP.fullmatch(line.group):
            if is_option and NOT_TEXT in line.text.partition("#")[0]:
                raise UsageError(f"{_where(line)}: the option is not UTF-8 text", hint=SAVE_AS_UTF8)
            yield line.text if is_option else f"[{line.group}]"


def _where(line: Line) -> str:
    return f"{line.path}, line {line.number}"


def _included(line: Line, warn: Callable[[str], None]) -> list[str]:
    """Return the files that a directive includes, except for raftctl's own."""
    where = _where(line)
    if line.depth == DEPTH_MAX:
        raise UsageError(f"{where}: includes are nested too deeply", hint="does a file include itself?")
    if line.directive is None:
        raise UsageError(f"{where}: expected `!include FILE` or `!includedir DIRECTORY`")
    kind, name = line.directive
    target = Path(line.path).parent / name
    try:
        paths = [path for path in map(Path, files_named(kind, str(target), os.listdir)) if path.name != FILE_NAME]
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
            found.append(str(path))
        else:
            warn(f"{where}: skipped {path}, as mysqld does: it is world-writable or not a regular file")
    return found


def _content(path: str) -> bytes:
    """Return the file in UTF-8 with Unix line ends, however an editor saved it."""
    text = decoded(read_bytes(Path(path), _BYTES_MAX))
    if "\0" in text:
        raise UsageError(f"{path} is not an option file", hint="name a text file such as my.cnf")
    return re.sub(r"\r\n?", "\n", text).encode()
