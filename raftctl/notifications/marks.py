"""Keep in the history what each receiver has been told. An entry of the kind `notified` has the marks of all."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec

from raftctl.cluster.events import Event
from raftctl.cluster.state import HISTORY_LIMIT, HistoryEntry
from raftctl.notifications.model import Bookmark

FIRST_LOOK_BACK_MS: Final = 60_000  # a leader may die before it has stored the first mark
LOOK_BACK_MS: Final = 86_400_000  # notifications may have been off for a long time


def as_detail(marks: Mapping[str, Bookmark]) -> dict[str, str | int | float | bool]:
    """Receivers with the same mark share a key."""
    names: dict[str, list[str]] = {}
    for name, mark in marks.items():
        names.setdefault(msgspec.json.encode(mark).decode(), []).append(name)
    return {",".join(sharing): text for text, sharing in names.items()}


def stored_marks(history: Sequence[HistoryEntry], receivers: Iterable[str], at_ms: int) -> dict[str, Bookmark]:
    """Return where to go on. A new receiver is told the present problems, but not what is over."""
    entry = next((entry for entry in reversed(history) if entry.kind == Event.NOTIFIED), None)
    stored: dict[str, Bookmark] = {}
    for names, text in entry.detail.items() if entry else ():
        with contextlib.suppress(msgspec.DecodeError):  # from another release
            stored |= dict.fromkeys(names.split(","), msgspec.json.decode(str(text), type=Bookmark))
    start = max([_before(history, at_ms - FIRST_LOOK_BACK_MS), *(mark.index for mark in stored.values())])
    new, oldest = Bookmark(index=start, serial=start, at_ms=at_ms), _before(history, at_ms - LOOK_BACK_MS)
    marks = {name: stored.get(name, new) for name in receivers}
    return {name: msgspec.structs.replace(mark, index=max(mark.index, oldest)) for name, mark in marks.items()}


def needs_marks(history: Sequence[HistoryEntry]) -> bool:
    """Whether the history has no marks, or will drop them soon."""
    return all(entry.kind != Event.NOTIFIED for entry in reversed(history[-HISTORY_LIMIT // 2 :]))


def _before(history: Sequence[HistoryEntry], at_ms: int) -> int:
    return max((entry.index for entry in history if entry.at_ms < at_ms), default=0)
