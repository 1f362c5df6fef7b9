"""Events about a node's disk and connections. For elections, see `RaftEvent`."""

from __future__ import annotations

import enum
from typing import Any

import msgspec


class NodeEventKind(enum.StrEnum):
    """The kinds of events. Their names are stable, because the daemon logs them."""

    TORN_TAIL_CUT = "torn-tail-cut"  # the log ended in a write that was never synced; nothing depended on it
    LOG_COMPACTED = "log-compacted"
    SNAPSHOT_TOO_LARGE = "snapshot-too-large"  # the log was not compacted
    PEER_CONNECTED = "peer-connected"
    PEER_DISCONNECTED = "peer-disconnected"
    CONNECTION_REFUSED = "connection-refused"  # this node refused; `wire.PeerRefusal` lists the reasons
    REFUSED_BY_PEER = "refused-by-peer"
    ACCEPT_FAILED = "accept-failed"


class NodeEvent(msgspec.Struct, frozen=True):
    """Something worth logging. `detail` holds plain values."""

    kind: NodeEventKind
    detail: dict[str, Any]
