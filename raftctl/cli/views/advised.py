"""Make the commands that raftctl advises ready to paste: on one line, and with the user's -i and -c.

Without these options, a pasted command would fail, or work on another cluster. A controller cannot know them.

An `Advice` knows its commands and its SQL. The hints of errors and other plain strings mark a command with backticks
instead, which is easier to read in the source. Only this module reads that markup, and it decides nothing."""

from __future__ import annotations

import contextlib
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftctl.advice import Advice, Command, Verbatim, joined, pieces

_MARKED: Final = re.compile(r"`[^`]*`")
# "where you ran `raftctl bootstrap`" names a command, but does not advise it.
_MARKED_COMMAND: Final = re.compile(r"(?<!\bran )`raftctl ([^`]+)`")
_NEEDS_NO_OPTIONS: Final = re.compile(r"^(sandbox|controller)\b|(^| )(--help|-i|-c)( |$)")

_selection: list[str] = []


def remember(inventory: Path | None, cluster: str | None) -> None:
    """Record the options with which the user has selected the cluster."""
    _selection[:] = [*(["-i", str(inventory)] if inventory else []), *(["-c", cluster] if cluster else [])]


@contextlib.contextmanager
def selecting(inventory: Path | None, cluster: str | None) -> Iterator[None]:
    """Like `remember`, but only for the block."""
    before = list(_selection)
    remember(inventory, cluster)
    try:
        yield
    finally:
        _selection[:] = before


def selection() -> str:
    """Return the user's -i and -c, as the end of a command."""
    return f" {shlex.join(_selection)}" if _selection else ""


def with_selection(text: str) -> str:
    """Add the user's -i and -c to each raftctl command in `text`."""

    def command(words: str) -> Command:
        return Command(words if _NEEDS_NO_OPTIONS.search(words) else words + selection())

    def completed(piece: str) -> str:
        if isinstance(piece, Advice):
            return command(piece.words) if isinstance(piece, Command) else piece
        return _MARKED_COMMAND.sub(lambda marked: command(marked[1]), piece)

    return Advice(*map(completed, pieces(text))) if _selection else text


def with_clusters(text: str, clusters: str) -> str:
    """Like `with_selection`, but for these clusters of the user's inventory."""
    with selecting(Path(_selection[1]) if _selection[:1] == ["-i"] else None, clusters):
        return with_selection(text)


def _commands(text: str) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of all that must stay on one line."""
    at = 0
    for piece in pieces(text):
        spans = [(0, len(piece))] if isinstance(piece, Advice) else [one.span() for one in _MARKED.finditer(piece)]
        yield from ((at + start, at + end) for start, end in spans)
        at += len(piece)


def has_command(text: str) -> bool:
    return any(_commands(text))


def before_command(text: str, at: int) -> int:
    """Return `at`, or the start of the command that a cut there would split."""
    return next((start for start, end in _commands(text) if 0 < start < at < end), at)


def wrapped(text: str, width: int) -> list[str]:
    """Break `text` into lines of `width` characters, but never inside a command: its line may be longer.

    The lines keep their commands whole if they are wrapped again."""
    without_gaps = str(text)
    for start, end in _commands(text):
        without_gaps = without_gaps[:start] + "_" * (end - start) + without_gaps[end:]
    lines: list[list[str]] = []
    for found in re.finditer(r"\S+", without_gaps):
        word = Verbatim(text[found.start() : found.end()])
        if lines and len(" ".join([*lines[-1], word])) <= width:
            lines[-1].append(word)
        else:
            lines.append([word])
    return [joined(" ", words) for words in lines]
