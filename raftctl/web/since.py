"""Since when a cluster has its health.

No controller stores that. The page knows it exactly if it saw the change. Otherwise it gives the earliest time
that it can prove: its first look, or the history's entry for a problem that still lasts."""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from typing import Final

import msgspec

from raftctl.cluster.events import Event
from raftctl.cluster.state import HistoryEntry
from raftctl.status.model import ClusterStatus, Health, Issue, IssueCode

GAP_MS: Final = 10_000  # after a longer time without a look, anything may have happened


class Since(msgspec.Struct, frozen=True):
    """Unless it is `exact`, the health may be older than `at_ms`."""

    at_ms: int
    exact: bool


@dataclasses.dataclass(frozen=True)
class Look:
    status: ClusterStatus
    ended_ms: int
    since: Since


def after_look(before: Look | None, status: ClusterStatus, *, began_ms: int, ended_ms: int) -> Look:
    """Return the look that follows `before`."""
    if before is None or abs(began_ms - before.ended_ms) > GAP_MS or _is_seen(before.status) != _is_seen(status):
        return Look(status, ended_ms, Since(began_ms, exact=False))
    return Look(status, ended_ms, before.since if before.status.health is status.health else Since(began_ms, True))


def _is_seen(status: ClusterStatus) -> bool:
    """If no member answers, the fault may be this machine's."""
    return any(row.via for row in status.members)


def since(look: Look, history: Sequence[HistoryEntry]) -> Since:
    if look.since.exact:
        return look.since
    status = look.status
    deciding = [one for one in status.issues if one.code.critical or status.health is not Health.CRITICAL]
    times = [at_ms for one in deciding if (at_ms := _began_ms(one, status, history)) is not None]
    return Since(min([look.since.at_ms, *times]), exact=False)


def _began_ms(issue: Issue, status: ClusterStatus, history: Sequence[HistoryEntry]) -> int | None:
    if issue.code is IssueCode.PAUSED and status.pause is not None:
        return status.pause.at_ms
    began = None
    for entry in history:
        lasts = _lasts_after(issue, entry)
        if lasts is not None:
            began = (began or entry.at_ms) if lasts else None
    return began


def _lasts_after(issue: Issue, entry: HistoryEntry) -> bool | None:
    """Whether the cluster had the issue after this entry. None if the entry does not tell."""
    if issue.code is IssueCode.NO_PRIMARY:
        return not entry.after
    if issue.code is not IssueCode.NOT_IN_SYNC_SET:
        return None
    if entry.kind == Event.PROMOTE and "sync_set" in entry.detail:
        return issue.member not in entry.detail["sync_set"]
    if issue.member in entry.member.split(",") and entry.kind in (Event.SHRINK_SYNC_SET, Event.GROW_SYNC_SET):
        return entry.kind == Event.SHRINK_SYNC_SET
    return None
