"""The cluster version: what the log may hold.

It rises only when a setting or a command needs it, and every member knows it (`planner/requests.py`). So
members of two releases keep one log, and an upgrade alone leaves the way back open.

To add a command or a value, or to change what `apply` makes of a command: raise CLUSTER_VERSION, and let
`Command.needs_version` return it. A new setting only names its version in `state.SETTING_VERSIONS`."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from raftctl import __version__
from raftctl.cluster.codec import pack, unpack
from raftctl.cluster.state import FIRST_CLUSTER_VERSION, ClusterState
from raftctl.errors import LaterFormatError

CLUSTER_VERSION: Final = 5  # the highest that this program knows
FIRST_RELEASE: Final = "1.0.0"  # it knows only the first cluster version, and does not look for a later one
_TOO_OLD: Final = "this cluster needs raftctl 1.1.0 or later"


class Versioned(msgspec.Struct):
    """The part of the cluster state that every release can read."""

    cluster_version: int = FIRST_CLUSTER_VERSION
    raised_by: str = ""


class _Envelope(Versioned):
    """Holds a log entry or a snapshot of a later cluster version than the first.

    1.0.0 would skip the fields that it does not know, and then act on other settings than the other members. It cannot
    skip an invalid `command` or `phase`: it stops, and its error quotes the value."""

    content: bytes = b""
    command: Any = _TOO_OLD
    phase: Any = _TOO_OLD


def require_known(state: ClusterState | Versioned) -> None:
    """Raise LaterFormatError if this program is too old for the cluster."""
    if state.cluster_version > CLUSTER_VERSION:
        raise LaterFormatError("the cluster's Raft log", written_by=state.raised_by, number=state.cluster_version)


def wrap(value: object, version: int) -> bytes:
    """Encode a command or a state so that only a program that knows `version` can read it."""
    data = pack(value)
    return data if version == FIRST_CLUSTER_VERSION else pack(_Envelope(version, __version__, data))


def unwrap(data: bytes) -> bytes:
    """Return the encoded value. Raises LaterFormatError, msgspec.DecodeError."""
    envelope: _Envelope = unpack(data, _Envelope)
    require_known(envelope)
    return envelope.content or data


def read_snapshot(data: bytes) -> ClusterState:
    """Decode a snapshot. Raises LaterFormatError, msgspec.DecodeError."""
    return unpack(unwrap(data), ClusterState)
