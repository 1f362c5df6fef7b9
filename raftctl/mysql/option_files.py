"""Read option files as mysqld does. No I/O: the caller says how to read a file and list a directory.

https://dev.mysql.com/doc/refman/8.4/en/option-files.html"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Final, NamedTuple

_DEPTH_MAX: Final = 10  # mysqld skips includes that are nested deeper
_DIRECTIVE: Final = re.compile(r"!\s*(includedir|include)\s+(.+)")
_ESCAPES: Final = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "s": " ", '"': '"', "'": "'", "\\": "\\"}
# In all other names, `skip_` negates the rest.
_SKIPS: Final = re.compile(r"skip_(name_resolve|networking|replica_start|external_locking|grant_tables|show_database)")


class Option(NamedTuple):
    """One option. `name` and `value` are normalized: `loose-skip-log-slave-updates` is log_replica_updates = OFF.

    An option without a value has the value "ON". `line` counts from 1; `path` is "" on the command line."""

    name: str
    value: str
    path: str = ""
    line: int = 0


def server_groups(version: tuple[int, int, int], suffix: str = "") -> frozenset[str]:
    """Return the groups that mysqld reads. `suffix` is its --defaults-group-suffix."""
    groups = ("mysqld", "server", f"mysqld-{version[0]}.{version[1]}")
    return frozenset({*groups, *(f"{group}{suffix.lower()}" for group in groups)})


def read_options(
    path: str,
    groups: Collection[str],
    *,
    read: Callable[[str], bytes | None],
    list_directory: Callable[[str], Iterable[str]],
    bare: str | None = None,
) -> Iterator[Option]:
    """Yield the options of `groups` in the file and in those that it includes, in mysqld's order: the last one wins.

    `read` returns None for a file that does not exist. `list_directory` returns names without their directory.
    `bare` replaces "ON" as the value of an option that has none."""
    for name, value, file, line in _as_written(path, groups, read, list_directory):
        yield option(name, bare if value is None else value, file, line)


def read_arguments(
    path: str,
    groups: Collection[str],
    *,
    read: Callable[[str], bytes | None],
    list_directory: Callable[[str], Iterable[str]],
) -> Iterator[str]:
    """Like `read_options`, but yield the arguments that mysqld makes of them."""
    for name, value, _, _ in _as_written(path, groups, read, list_directory):
        yield f"--{name}" if value is None else f"--{name}={value}"


def of_argument(argument: str) -> Option:
    """Return the option that `--name` or `--name=value` sets."""
    name, equals, value = argument.removeprefix("--").partition("=")
    return option(name, value if equals else None)


def _as_written(
    path: str,
    groups: Collection[str],
    read: Callable[[str], bytes | None],
    list_directory: Callable[[str], Iterable[str]],
    depth: int = 0,
) -> Iterator[tuple[str, str | None, str, int]]:
    is_wanted = False
    for number, raw in enumerate((read(path) or b"").split(b"\n"), 1):
        text = raw.decode(errors="replace").strip()
        if directive := _DIRECTIVE.fullmatch(text):
            kind, target = directive.groups()
            paths = [target]
            if kind == "includedir":
                names = sorted(name for name in list_directory(target) if name.endswith(".cnf"))
                paths = [f"{target.rstrip('/')}/{name}" for name in names]
            for included in paths if depth < _DEPTH_MAX else ():
                yield from _as_written(included, groups, read, list_directory, depth + 1)
        elif text.startswith("["):
            is_wanted = text[1:].partition("]")[0].strip().lower() in groups
        elif is_wanted and text and text[0] not in "#;!":
            name, equals, value = _without_comment(text).partition("=")
            yield name.strip(), _unquoted(value.strip()) if equals else None, path, number


def option(name: str, value: str | None, path: str = "", line: int = 0) -> Option:
    """Return the normalized option. `value` is None if the option has none."""
    name = current_name(name.replace("-", "_").lower().removeprefix("loose_")).removeprefix("enable_")
    if name.startswith(("skip_", "disable_")) and not _SKIPS.fullmatch(name):
        return Option(name.partition("_")[2], "ON" if value == "0" else "OFF", path, line)
    return Option(name, "ON" if value is None else value, path, line)


def current_name(name: str) -> str:
    """Return a variable's name since MySQL 8.0.26: `replica` for `slave`, `source` for `master`."""
    return re.sub("master_(?!info_repository|info_file)", "source_", name.replace("slave", "replica"))


def quoted(value: str) -> str:
    """Return `value` as an option file must have it."""
    if re.fullmatch(r"[^\s#'\"\\]*", value):
        return value
    escaped = "".join(f"\\{c}" if c in '"\\' else c for c in value)
    return '"' + escaped.replace("\n", "\\n").replace("\r", "\\r") + '"'


def _without_comment(text: str) -> str:
    quote, is_escaped = "", False
    for position, character in enumerate(text):
        if character in "'\"" and not is_escaped and quote in ("", character):
            quote = "" if quote else character
        elif character == "#" and not quote:
            return text[:position]
        is_escaped = bool(quote) and character == "\\" and not is_escaped
    return text


def _unquoted(value: str) -> str:
    if len(value) > 1 and value[0] == value[-1] and value[0] in "'\"":
        value = value[1:-1]
    return re.sub(r"\\(.)", lambda match: _ESCAPES.get(match[1], match[0]), value)
