"""The cluster version: which commands the log may hold.

It rises only when every member runs a program that knows the new version (`planner/versions.py`). Until then, no
command that needs it is proposed, so members of two releases keep one log. To add a command, a field or a value, or to
change what `apply` makes of a command: raise CLUSTER_VERSION, and let `Command.needs_version` return it."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.cluster.codec import unpack
from raftctl.cluster.state import FIRST_CLUSTER_VERSION, ClusterState
from raftctl.errors import LaterFormatError

CLUSTER_VERSION: Final = 2  # the highest that this program knows


class Versioned(msgspec.Struct):
    """The part of the cluster state that every release can read."""

    cluster_version: int = FIRST_CLUSTER_VERSION
    raised_by: str = ""


def require_known(state: ClusterState | Versioned) -> None:
    """Raise LaterFormatError if this program is too old for the cluster."""
    if state.cluster_version > CLUSTER_VERSION:
        raise LaterFormatError("the cluster's Raft log", written_by=state.raised_by, number=state.cluster_version)


def read_snapshot(data: bytes) -> ClusterState:
    """Decode a snapshot. Raises LaterFormatError, msgspec.DecodeError."""
    require_known(unpack(data, Versioned))
    return unpack(data, ClusterState)
