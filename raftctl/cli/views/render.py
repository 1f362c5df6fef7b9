"""All output of the command line: tables, JSON, YAML and errors.

Every command imports this module, so its functions import the slow libraries only when they need them. Tables drop
their least important columns on a narrow terminal. Colours appear only on a terminal.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import re
import sys
from collections.abc import Iterator, Sequence
from typing import Any, TextIO

lazy import msgspec
lazy import yaml
lazy from rich.console import Console, ConsoleOptions, Group, JustifyMethod, RenderableType
lazy from rich.segment import Segment
lazy from rich.table import Table
lazy from rich.text import Text

from raftctl.cli.app import Output
from raftctl.cli.shipped import locations, with_paths
from raftctl.cli.views.advised import before_command, has_command, with_selection, wrapped
from raftctl.errors import RaftctlError, RefusedError
from raftctl.escaping import printable
lazy from raftctl.cluster.codec import to_json, to_plain

_GAP = 2  # blanks between columns
_UNLIMITED = 10_000
_WRAPPED_MIN = 22  # minimum width of a column whose text wraps, in characters

_held: list[list[tuple[object, Output, bool]]] = []  # the documents of each open `held_documents`


@dataclasses.dataclass(frozen=True)
class Column:
    """A table column.

    If the table is too wide, the column with the highest `rank` is dropped first. Rank 0 is never dropped. A column
    with `wraps` takes the remaining width, and its text continues on the next line. If it also `cuts`, the
    text ends there instead."""

    title: str
    rank: int = 0
    right: bool = False
    wraps: bool = False
    cuts: bool = False


@dataclasses.dataclass(frozen=True)
class Cell:
    text: str
    style: str = ""


def console(file: TextIO | None = None, *, wide: bool = False) -> Console:
    """Return a Rich console that writes to `file` (default: stdout).

    Markup and highlighting are off. Control characters are escaped, so text from a host cannot control the
    terminal. The width is unlimited with `wide`. For a pipe or file it is unlimited unless $COLUMNS is set.
    A line with a command is neither broken nor cut: the terminal wraps it, so it can be pasted."""

    class SafeConsole(Console):
        def print(self, *objects: Any, **settings: Any) -> None:
            super().print(*objects, **{"crop": False, **settings})

        def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterator[Segment]:
            if isinstance(renderable, Text) and has_command(renderable.plain):
                options = (options or self.options).update(no_wrap=True, overflow="ignore")
            for text, style, control in super().render(renderable, options):
                yield Segment(text if control else "\n".join(map(printable, text.split("\n"))), style, control)

    file = file or sys.stdout
    width = None if not wide and (file.isatty() or "COLUMNS" in os.environ) else _UNLIMITED
    return SafeConsole(file=file, width=width, highlight=False, markup=False, emoji=False)


@contextlib.contextmanager
def held_documents() -> Iterator[dict[str, object]]:
    """Write what is emitted in the block only at its end, with the fields that the block adds to the yielded dict."""
    fields: dict[str, object] = {}
    _held.append([])
    try:
        yield fields
    finally:
        for plain, output, compact in _held.pop():
            emit(plain | fields if isinstance(plain, dict) else plain, output, compact=compact)


@contextlib.contextmanager
def taken_documents() -> Iterator[dict[str, Any]]:
    """Write nothing that is emitted in the block. At its end, the yielded dict has the fields of those documents."""
    fields: dict[str, Any] = {}
    _held.append([])
    try:
        yield fields
    finally:
        for plain, _, _ in _held.pop():
            fields |= plain if isinstance(plain, dict) else {}


def emit(value: object, output: Output, *, compact: bool = False) -> None:
    """Write `value` as JSON or YAML."""
    plain = to_plain(value)
    if _held:
        _held[-1].append((plain, output, compact))
        return
    if output is Output.JSON:
        data = to_json(plain)
        sys.stdout.write((data if compact else msgspec.json.format(data, indent=2)).decode() + "\n")
    else:
        sys.stdout.write("---\n" if compact else "")
        yaml.safe_dump(plain, sys.stdout, sort_keys=False, allow_unicode=True, width=120)
    sys.stdout.flush()


def as_text(text: str, style: str = "") -> Text:
    """Return a line that is not wrapped if it has a command. Rich keeps only the words of an `Advice`."""
    return Text(text, style, no_wrap=True, overflow="ignore") if has_command(text) else Text(text, style)


def table(columns: Sequence[Column], rows: Sequence[Sequence[Cell]], width: int) -> RenderableType:
    """Draw a table without lines, with the columns that fit into `width`."""
    widths = [_width(column, [row[at].text for row in rows]) for at, column in enumerate(columns)]
    kept = _fitting(columns, widths, width)
    if columns[-1].cuts:
        room = width - sum(widths[at] for at in kept[:-1])
        rows = [[*cells, Cell(_cut(printable(last.text), room), last.style)] for *cells, last in rows]
    if any(has_command(row[at].text) for row in rows for at in kept):
        titles = [Cell(column.title, "bold") for column in columns]
        return _with_commands(
            [columns[at] for at in kept], [[row[at] for at in kept] for row in (titles, *rows)], width
        )
    drawn = Table(box=None, pad_edge=False, padding=(0, _GAP, 0, 0), header_style="bold")
    fits = sum(widths[at] for at in kept) - _GAP <= width
    for at in kept:
        column = columns[at]
        side: JustifyMethod = "right" if column.right else "left"
        drawn.add_column(column.title, justify=side, overflow="fold", no_wrap=fits and not column.wraps)
    for row in rows:
        drawn.add_row(*(Text(printable(row[at].text), style=row[at].style) for at in kept))
    return drawn


def _cut(text: str, room: int) -> str:
    return text if len(text) <= room else f"{text[: before_command(text, max(0, room - 1))].rstrip()}…"


def _with_commands(columns: Sequence[Column], rows: Sequence[Sequence[Cell]], width: int) -> RenderableType:
    """Draw a table in which only the last column wraps, between commands. Without room, that one goes below its row."""
    widths = [max(len(printable(row[at].text)) for row in rows) for at in range(len(columns) - 1)]
    left = sum(widths) + _GAP * len(widths)
    needed = min(_WRAPPED_MIN, max(len(printable(row[-1].text)) for row in rows))
    indent = left if width - left >= needed else _GAP
    lines = []
    for *cells, last in rows:
        first = Text(overflow="ignore")
        for column, cell, size in zip(columns, cells, widths, strict=False):
            text = printable(cell.text)
            first.append((text.rjust(size) if column.right else text.ljust(size)) + " " * _GAP, cell.style)
        parts = wrapped(printable(last.text), width - indent)
        if parts and indent == left:
            first.append(parts.pop(0), last.style)
        first.rstrip()
        lines += [first, *(Text(" " * indent + part, last.style, overflow="ignore") for part in parts)]
    return Group(*lines)


def _width(column: Column, texts: Sequence[str]) -> int:
    longest = max([len(column.title), *map(len, texts)])
    return _GAP + (min(longest, _WRAPPED_MIN) if column.wraps else longest)


def _fitting(columns: Sequence[Column], widths: Sequence[int], width: int) -> list[int]:
    kept = list(range(len(columns)))
    while sum(widths[at] for at in kept) - _GAP > width:
        droppable = [at for at in kept if columns[at].rank]
        if not droppable:
            break
        kept.remove(max(droppable, key=lambda at: columns[at].rank))
    return kept


def line(text: str, style: str = "", *, label: str = "", file: TextIO | None = None, wraps: bool = True) -> None:
    """Print one line on stdout or `file`. A raftctl command in it gets the user's -i and -c.

    `label` is printed before the text. If there is a label, `style` applies only to the label. With `wraps`, a terminal
    gets word wrap, unless the line has a command: a line break would be pasted with it."""
    file, text = file or sys.stdout, with_selection(text)
    shown = Text.assemble((label, style), text) if label else Text(text, style)
    console(file).print(shown, soft_wrap=has_command(text) or not (wraps and file.isatty()))


def result(lines: Sequence[str], value: object, output: Output) -> None:
    """Print the result of a command: `lines` for people, `value` as JSON or YAML."""
    if output is not Output.TABLE:
        emit(value, output)
        return
    for text in lines:
        line(text)


def fail(error: RaftctlError, *, about: str | None = None) -> None:
    """Print an error on stderr: what failed, each cause, what state things are in, then what to do.

    `about`: the cluster, if the command works on several."""

    def say(label: str, style: str, text: str) -> None:
        line(_one_line(text), style, label=label, file=sys.stderr, wraps=False)

    reason = f" ({error.reason})" if isinstance(error, RefusedError) else ""
    say("error: ", "red", f"{about + ': ' if about else ''}{error.what}{reason}")
    for cause in error.causes:
        say("cause: ", "yellow", cause)
    for note in getattr(error, "__notes__", ()):
        say("", "", note)
    if hint := with_paths(error.hint) or "; ".join(locations(str(error))):
        say("hint: ", "cyan", hint)


def say_where(text: str) -> None:
    """Print on stderr where the docs and playbooks are that `text` names. Users may have no source tree."""
    for location in locations(text):
        line(location, "cyan", label="note: ", file=sys.stderr)


def _one_line(text: str) -> str:
    """Join the lines of `text`. Blanks inside a line stay: they may be part of a path in a command."""
    return printable(" ".join(filter(None, map(str.strip, re.split(r"[^\S ]", text)))))
