"""Has a person accepted a loss of data? The answer is in the history, which every release can read and write."""

from __future__ import annotations

from typing import Final

from raftctl.cluster.commands import Record
from raftctl.cluster.events import Event
from raftctl.cluster.state import ClusterState

FLAG: Final = "raftctl failover --accept-data-loss"
_AUTOMATIC: Final = "raftctl"


def failover_acceptance(primary: str, epoch: int, *, by: str, why: str) -> Record:
    """Return the entry that lets the failover of `epoch` promote a member that may lack writes of `primary`."""
    return Record(kind=Event.LOSS_ACCEPTED, member=primary, epoch=epoch, why=why, detail={"failover": epoch}, by=by)


def accepts_failover(state: ClusterState) -> bool:
    """Whether the present failover may lose acknowledged writes."""
    for entry in reversed(state.history):
        if entry.epoch != state.epoch:
            break
        if entry.kind == Event.LOSS_ACCEPTED and entry.detail.get("failover") == state.epoch:
            return True
    return False


def rebuild_acceptance(state: ClusterState, member: str, *, by: str) -> Record:
    """Return the entry that lets a rebuild go on that raftctl has begun by itself."""
    why = f"{by} has requested the rebuild, also if it erases data that only {member} has"
    return Record(kind=Event.LOSS_ACCEPTED, member=member, epoch=state.epoch, why=why, by=by)


def accepts_rebuild(state: ClusterState, member: str) -> bool:
    """Whether a person has asked for the CLONE into `member`, by `member rebuild` or `member add`."""
    if member not in (*state.rebuilds, *state.joining):
        return False
    requests = (Event.BEGIN_REBUILD, Event.LOSS_ACCEPTED, Event.ADD_MEMBER)
    ends = (Event.COMPLETE_REBUILD, Event.REBUILD_CANCELLED, Event.COMPLETE_JOIN)
    about_it = (e for e in reversed(state.history) if e.member == member and "failover" not in e.detail)
    last = next((entry for entry in about_it if entry.kind in (*requests, *ends)), None)
    return last is not None and last.kind in requests and last.by != _AUTOMATIC
