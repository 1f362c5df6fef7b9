"""Make the commands that raftctl advises ready to paste.

Texts name a command in backticks, without common options: a controller cannot know them. Without the user's -i and -c,
a pasted command would fail, or work on another cluster."""

from __future__ import annotations

import contextlib
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Final

# "where you ran `raftctl bootstrap`" names a command, but does not advise it.
_COMMAND: Final = re.compile(r"(?<=`)(?<!\bran `)raftctl [^`]+(?=`)|(?<=Run: )raftctl [^`]+$")
_NEEDS_NO_OPTIONS: Final = re.compile(r"^raftctl (sandbox|controller)\b| (--help|-i|-c)( |$)")

# Without backticks, a command reaches to the end of the text after "Run:", and else to where the sentence goes on.
_SQL_VERB: Final = (
    "ALTER|ANALYZE|CALL|CHANGE|CREATE|DELETE|DROP|FLUSH|GRANT|INSERT|INSTALL|KILL|OPTIMIZE|PURGE|RENAME|REPAIR|RESET|"
    "REVOKE|SELECT|SET|SHOW|START|STOP|TRUNCATE|UNINSTALL|UNLOCK|UPDATE|XA"
)
_SQL_WORD: Final = r"(?:'[^']*'|`[^`]*`|\.\.\.(?= [A-Z]{2})|(?!\.(?: |$))\S)+"
_SQL_NAME: Final = rf"(?:GLOBAL|PERSIST|PLUGIN|USER|TABLE|DATABASE|EVENT|FROM|ON|TO|=) (?!there\b|on\b){_SQL_WORD}"
_SQL: Final = rf"\b(?:{_SQL_VERB})(?: (?:{_SQL_NAME}|(?![A-Z]?[a-z]+[,.;:)]*(?: |$)){_SQL_WORD}))+"
_PROGRAM: Final = "apt-get|chmod|chown|dnf|journalctl|restorecon|rm|semanage|setsebool|systemctl"
_SHELL: Final = rf"(?<![\w/-])(?:{_PROGRAM}|ssh(?= -)) (?:'[^']*'|(?![.,;] ).)+"
_TO_PASTE: Final = re.compile(rf"`[^`]*`|(?:(?<=[Rr]un: )|Example: ).+|{_SQL}|{_SHELL}")
_WORD: Final = re.compile(rf"(?:{_TO_PASTE.pattern}|\S)+")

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


def with_selection(text: str) -> str:
    """Add the user's -i and -c to each raftctl command in `text`."""

    def complete(command: re.Match[str]) -> str:
        return command[0] if _NEEDS_NO_OPTIONS.search(command[0]) else f"{command[0]} {shlex.join(_selection)}"

    return _COMMAND.sub(complete, text) if _selection else text


def with_clusters(text: str, clusters: str) -> str:
    """Like `with_selection`, but for these clusters of the user's inventory."""
    with selecting(Path(_selection[1]) if _selection[:1] == ["-i"] else None, clusters):
        return with_selection(text)


def has_command(text: str) -> bool:
    return ": raftctl " in text or _TO_PASTE.search(text) is not None


def before_command(text: str, at: int) -> int:
    """Return `at`, or the start of the command that a cut there would split."""
    return next((one.start() for one in _TO_PASTE.finditer(text) if 0 < one.start() < at < one.end()), at)


def wrapped(text: str, width: int) -> list[str]:
    """Break `text` into lines of `width` characters, but never inside a command: its line may be longer."""
    lines: list[str] = []
    for word in _WORD.findall(text):
        if lines and len(lines[-1]) + 1 + len(word) <= width:
            lines[-1] += f" {word}"
        else:
            lines.append(word)
    return lines
