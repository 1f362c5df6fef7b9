"""What a history entry says beyond its kind. Only this module may read that from the text `why`.

A `Record` has its result in `detail`, and only those of releases up to 1.2.0 are judged by their text. A decision has
no such field, and members of those releases would not put a new one into their state. So the phrases below are part of
the log's format: writers take them from here, and they never change."""

from __future__ import annotations

import enum
from typing import Final

from raftctl.cluster.events import Event
from raftctl.cluster.state import HistoryEntry

FROM_PRIMARY: Final = ", as a copy of the primary"  # ends the reason of a BeginRebuild
BY_CANCELLATION: Final = "cancellation"  # the author of a CompleteRebuild after which the member has its old data
STOPS_ACKNOWLEDGING: Final = "stops acknowledging"  # follows the member's name, which begins the reason of a Lockout
IN_ONE_ZONE: Final = "only in one zone"  # ends the reason of a GrowSyncSet
NO_OTHER_ZONE: Final = "no replica in another zone is left to acknowledge"  # ends the reason of a Promote
BY_RAFTCTL: Final = "raftctl"  # the author of what nobody has requested
WHEN_SLOW: Final = "failover.when_slow"  # the author of a switchover from a slow primary
IS_RESTART: Final = "restart"  # in the details of a planned stop
ANNOUNCEMENT: Final = "announcement"  # in the details of a planned stop's end: the index of the entry that it ends


class StoredResult(enum.Enum):
    ROLE_HOOK_FAILED = enum.auto()  # `after_promote` or `after_demote`
    NOT_FENCED = enum.auto()  # the old primary was out of reach, and no hook `fence` was tried
    BECOMES_PASSIVE = enum.auto()  # a lockout of a replica that works
    ONE_ZONE = enum.auto()  # no other zone is left to acknowledge


def result_of(entry: HistoryEntry) -> StoredResult | None:
    if entry.kind == Event.HOOK and _has_role_hook_failed(entry):
        return StoredResult.ROLE_HOOK_FAILED
    if entry.kind == Event.FENCE_FROM_OUTSIDE and not _was_fenced(entry) and "hook" not in entry.detail:
        return StoredResult.NOT_FENCED
    if entry.kind == Event.LOCKOUT and entry.why.startswith(f"{entry.member} {STOPS_ACKNOWLEDGING}"):
        return StoredResult.BECOMES_PASSIVE
    if entry.kind in (Event.GROW_SYNC_SET, Event.PROMOTE) and entry.why.endswith((IN_ONE_ZONE, NO_OTHER_ZONE)):
        return StoredResult.ONE_ZONE
    return None


def planned_stop(member: str) -> str:
    """Return the author of the switchover before this member's mysqld stops."""
    return f"planned stop of {member}"


def asks_for_primary(why: str) -> bool:
    """Whether the rebuild with this reason must copy the primary, even if a replica is nearer."""
    return why.endswith(FROM_PRIMARY)


def _has_role_hook_failed(entry: HistoryEntry) -> bool:
    if "failed" in entry.detail:  # only role hooks have it
        return bool(entry.detail["failed"])
    return entry.why.startswith("after_") and not entry.why.endswith(": exit status 0")


def _was_fenced(entry: HistoryEntry) -> bool:
    return bool(entry.detail.get("fenced", not entry.why.startswith("not reached")))
