"""Make the commands that raftctl advises ready to paste.

Texts name a command in backticks, without common options: a controller cannot know them. Without the user's -i and -c,
a pasted command would fail, or work on another cluster."""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from typing import Final

# "where you ran `raftctl bootstrap`" names a command, but does not advise it.
_COMMAND: Final = re.compile(r"(?<=`)(?<!\bran `)raftctl [^`]+(?=`)|(?<=Run: )raftctl [^`]+$")
_NEEDS_NO_OPTIONS: Final = re.compile(r"^raftctl (sandbox|controller)\b| (--help|-i|-c)( |$)")
_WORD: Final = re.compile(r"(?:`[^`]*`|(?<=Run: ).+|\S)+")

_selection: list[str] = []


def remember(inventory: Path | None, cluster: str | None) -> None:
    """Record the options with which the user has selected the cluster."""
    _selection[:] = [*(["-i", str(inventory)] if inventory else []), *(["-c", cluster] if cluster else [])]


def with_selection(text: str) -> str:
    """Add the user's -i and -c to each raftctl command in `text`."""

    def complete(command: re.Match[str]) -> str:
        return command[0] if _NEEDS_NO_OPTIONS.search(command[0]) else f"{command[0]} {shlex.join(_selection)}"

    return _COMMAND.sub(complete, text) if _selection else text


def has_command(text: str) -> bool:
    return "`" in text or ": raftctl " in text


def wrapped(text: str, width: int) -> list[str]:
    """Break `text` into lines of `width` characters, but never inside a command: its line may be longer."""
    lines: list[str] = []
    for word in _WORD.findall(text):
        if lines and len(lines[-1]) + 1 + len(word) <= width:
            lines[-1] += f" {word}"
        else:
            lines.append(word)
    return lines
