"""What a DNS name or Consul says of the primary, and whether a primary may replace that. Pure.

The promise: the name leads to the primary of the latest epoch, and never goes back to an earlier one. So each record
carries a stamp, and a writer names the stamp that it has read: the server refuses the write if that has changed."""

from __future__ import annotations

import enum
import re
from typing import Final, NamedTuple

import msgspec

from raftctl.cluster.state import ClusterState

DNS: Final = "dns"
CONSUL: Final = "consul"
PROGRAM: Final = "program"

STAMP_PREFIX: Final = "raftctl "
_STAMP: Final = re.compile(
    rf"{STAMP_PREFIX}cluster=([\w.-]+) id=([\w-]+) incarnation=([0-9]{{1,18}}) branch=([\w-]*) epoch=([0-9]{{1,18}})"
    r"(?: .*)?",  # a later release may add to it
    re.ASCII,
)


class Stamp(NamedTuple):
    """Who wrote a record. `cluster` is only for people: two clusters can have one name."""

    cluster: str
    cluster_id: str
    incarnation: int
    branch: str
    epoch: int

    @classmethod
    def of(cls, cluster: str, cluster_id: str, state: ClusterState) -> Stamp:
        return cls(cluster, cluster_id, state.incarnation, state.branch, state.epoch)

    @classmethod
    def parse(cls, text: str) -> Stamp | None:
        found = _STAMP.fullmatch(text)
        return cls(found[1], found[2], int(found[3]), found[4], int(found[5])) if found else None

    def __str__(self) -> str:
        who = f"cluster={self.cluster} id={self.cluster_id}"
        return f"{STAMP_PREFIX}{who} incarnation={self.incarnation} branch={self.branch} epoch={self.epoch}"

    @property
    def position(self) -> tuple[int, int]:
        """`force-members` and a restore may continue a log that has missed epochs, so the incarnation comes first."""
        return self.incarnation, self.epoch


class Primary(NamedTuple):
    """Where a record must lead. `host`: the member's name or address, as the log has it."""

    host: str
    ip: str
    port: int


class Standing(enum.Enum):
    """How a record stands to the cluster that reads it."""

    UNSTAMPED = enum.auto()  # there is none, or a person or another tool wrote it
    OURS = enum.auto()  # from this epoch or an earlier one
    LATER = enum.auto()  # the reader has been replaced, or its cluster was set up again with the same credentials
    FOREIGN = enum.auto()  # from another cluster, or from a rival run of `force-members`

    @property
    def may_be_replaced(self) -> bool:
        """By a controller. Only bootstrap takes over the others."""
        return self in (Standing.UNSTAMPED, Standing.OURS)


def standing_of(found: Stamp | None, own: Stamp) -> Standing:
    if found is None:
        return Standing.UNSTAMPED
    is_rival = found.incarnation == own.incarnation and found.branch != own.branch
    if found.cluster_id != own.cluster_id or is_rival:
        return Standing.FOREIGN
    return Standing.LATER if found.position > own.position else Standing.OURS


def owner_of(found: Stamp, own: Stamp) -> str:
    """Name the writer of a record that a controller may not replace."""
    if found.cluster_id != own.cluster_id:
        return f"another cluster ({found.cluster})"
    if found.incarnation > own.incarnation or found.branch != own.branch:
        return "another incarnation of this cluster"
    return f"a later epoch of this cluster ({found.epoch})"


class RecordState(enum.StrEnum):
    PENDING = "pending"  # this controller has started on a primary, and not looked yet
    WRITING = "writing"  # the member has just become the primary
    RIGHT = "right"
    UNREACHABLE = "unreachable"  # it was right in this epoch, but cannot be read now, or could not be written
    WRONG = "wrong"  # or never seen right in this epoch
    TAKEN = "taken"  # wrong, and only bootstrap may replace it

    @property
    def is_awaited(self) -> bool:
        return self in (RecordState.PENDING, RecordState.WRITING)


class Publication(msgspec.Struct, frozen=True):
    """What the primary's controller tells of one `target`: DNS, CONSUL or PROGRAM. `text` names it, and the error."""

    target: str
    outcome: RecordState
    text: str = ""
