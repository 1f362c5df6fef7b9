"""The cluster version: which rules the log follows. Each entry and each snapshot names it.

This program writes CLUSTER_VERSION. An upgraded cluster keeps its lower version until `bootstrap` has it raised, and
`raftctl.migrations.log` serves it meanwhile. A program ends at a higher version than it knows: if it skipped the entry,
it would have another state than its peers.

A release that adds a command or a field, or changes what `apply` makes of one, needs a new CLUSTER_VERSION."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl import __version__
from raftctl.cluster.codec import pack, unpack
from raftctl.cluster.state import CLUSTER_VERSION, ClusterState
from raftctl.errors import LaterFormatError

NEEDS_RISE: Final = "this change must wait for the end of the upgrade: the cluster version has not risen yet"
RAISE_IT: Final = "run `raftctl bootstrap`, without --keep-way-back. Every member must answer"


class Versioned(msgspec.Struct):
    """The part of the cluster state that every release can read."""

    cluster_version: int = 0
    raised_by: str = ""


class Envelope(Versioned):
    """Holds a log entry or a snapshot."""

    content: bytes = b""


def require_known(state: ClusterState | Versioned) -> None:
    """Raise LaterFormatError if this program is too old for the cluster."""
    if state.cluster_version > CLUSTER_VERSION:
        raise LaterFormatError("the cluster's Raft log", written_by=state.raised_by, number=state.cluster_version)


def wrap(value: object, version: int = CLUSTER_VERSION) -> bytes:
    """Encode a command or a state so that only a program that knows `version` reads it."""
    return pack(Envelope(version, __version__, pack(value)))


def unwrap(data: bytes) -> Envelope:
    """Raises LaterFormatError, msgspec.DecodeError."""
    envelope: Envelope = unpack(data, Envelope)
    require_known(envelope)
    return envelope
