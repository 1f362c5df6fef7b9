"""Read option files as mysqld does. No I/O: the caller says how to read a file and list a directory.

https://dev.mysql.com/doc/refman/8.4/en/option-files.html"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Final, NamedTuple

DEPTH_MAX: Final = 10  # mysqld skips includes that are nested deeper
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


class Line(NamedTuple):
    """A line that is neither empty nor a comment. `group` is None before the file's first header."""

    text: str
    group: str | None
    path: str
    number: int
    depth: int  # of includes

    @property
    def directive(self) -> tuple[str, str] | None:
        """`include` or `includedir`, and its target."""
        return (found[1], found[2]) if (found := _DIRECTIVE.fullmatch(self.text)) else None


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


def walk(
    path: str, read: Callable[[str], bytes | None], included: Callable[[Line], Iterable[str]], depth: int = 0
) -> Iterator[Line]:
    """Yield the lines in mysqld's order. `included` returns the files that a line with `!` names.

    Such a line comes after the lines of these files, because its own file's group goes on from there."""
    group = None
    for number, raw in enumerate((read(path) or b"").split(b"\n"), 1):
        text = raw.decode(errors="replace").strip()
        if not text or text[0] in "#;":
            continue
        if text[0] == "[":
            group = text[1:].partition("]")[0].strip().lower()
        line = Line(text, group, path, number, depth)
        for other in included(line) if text[0] == "!" else ():
            yield from walk(other, read, included, depth + 1) if depth < DEPTH_MAX else ()
        yield line


def files_named(kind: str, target: str, list_directory: Callable[[str], Iterable[str]]) -> list[str]:
    """Return the files of a `Line.directive`, in mysqld's order."""
    if kind == "include":
        return [target]
    return [f"{target.rstrip('/')}/{name}" for name in sorted(list_directory(target)) if name.endswith(".cnf")]


def _as_written(
    path: str,
    groups: Collection[str],
    read: Callable[[str], bytes | None],
    list_directory: Callable[[str], Iterable[str]],
) -> Iterator[tuple[str, str | None, str, int]]:
    for line in walk(path, read, lambda line: files_named(*line.directive, list_directory) if line.directive else ()):
        if line.group in groups and line.text[0] not in "[!":
            name, equals, value = _without_comment(line.text).partition("=")
            yield name.strip(), _unquoted(value.strip()) if equals else None, line.path, line.number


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
