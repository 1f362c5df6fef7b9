"""The entries by which a person accepts a loss of data. `history_questions.py` reads them."""

from __future__ import annotations

from typing import Final

from raftctl.cluster.commands import Record
from raftctl.cluster.events import Event
from raftctl.cluster.state import ClusterState

FLAG: Final = "raftctl failover --accept-data-loss"


def failover_acceptance(primary: str, epoch: int, *, by: str, why: str) -> Record:
    """Return the entry that lets the failover of `epoch` promote a member that may lack writes of `primary`."""
    return Record(kind=Event.LOSS_ACCEPTED, member=primary, epoch=epoch, why=why, detail={"failover": epoch}, by=by)


def rebuild_acceptance(state: ClusterState, member: str, *, by: str) -> Record:
    """Return the entry that lets a rebuild go on that raftctl has begun by itself."""
    why = f"{by} has requested the rebuild, also if it erases data that only {member} has"
    return Record(kind=Event.LOSS_ACCEPTED, member=member, epoch=state.epoch, why=why, by=by)
