"""The phrases in the history that stood for facts in the cluster versions 2 to 5."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from raftctl.cluster.events import Event
from raftctl.cluster.state import Bookmark, HistoryEntry

BY_RAFTCTL: Final = "raftctl"  # the author of what nobody has requested
BY_WHEN_SLOW: Final = "failover.when_slow"  # the author of a switchover from a slow primary
BY_PLANNED_STOP: Final = "planned stop of {}"  # the author of the switchover before this member's mysqld stops
BY_CANCELLATION: Final = "cancellation"  # the author of a CompleteRebuild after which the member has its old data
FROM_PRIMARY: Final = ", as a copy of the primary"  # ends the reason of a BeginRebuild
_STOPS_ACKNOWLEDGING: Final = "stops acknowledging"  # follows the member's name in the reason of a Lockout
_ONE_ZONE: Final = ("only in one zone", "no replica in another zone is left to acknowledge")  # end a reason
ENDINGS: Final = (FROM_PRIMARY, *_ONE_ZONE)


def marked(entry: HistoryEntry) -> HistoryEntry:
    """Return the entry with the details by which today's readers know what only its text has said."""
    kind, why, detail = entry.kind, entry.why, entry.detail
    if kind == Event.LOCKOUT and why.startswith(f"{entry.member} {_STOPS_ACKNOWLEDGING}"):
        mark = {"becomes_passive": True}
    elif kind in (Event.GROW_SYNC_SET, Event.PROMOTE) and why.endswith(_ONE_ZONE):
        mark = {"in_one_zone": True}
    elif kind == Event.COMPLETE_REBUILD and entry.by == BY_CANCELLATION:
        mark = {"cancelled": True}
    elif kind == Event.HOOK and why.startswith("after_") and not why.endswith(": exit status 0"):
        mark = {"failed": detail.get("failed", True)}  # releases up to 1.2.0 wrote no such detail
    elif kind == Event.FENCE_FROM_OUTSIDE and why.startswith("not reached"):
        mark = {"fenced": detail.get("fenced", False)}
    else:
        return entry
    return replace(entry, detail=detail | mark)


def as_detail(marks: Mapping[str, Bookmark]) -> dict[str, str | int | float | bool]:
    """Return the details of an entry of the kind `notified`. Receivers with the same mark share a key."""
    names: dict[str, list[str]] = {}
    for name, mark in marks.items():
        names.setdefault(msgspec.json.encode(mark).decode(), []).append(name)
    return {",".join(sharing): text for text, sharing in names.items()}


def marks_in(entry: HistoryEntry) -> dict[str, Bookmark]:
    """Read `as_detail`. A receiver whose mark is unreadable counts as new."""
    marks: dict[str, Bookmark] = {}
    for names, text in entry.detail.items():
        with contextlib.suppress(msgspec.DecodeError):
            marks |= dict.fromkeys(names.split(","), msgspec.json.decode(str(text), type=Bookmark))
    return marks
