"""Bound what GTID sets add to the history.

Each promotion's entry has the new primary's whole GTID set, about 50 bytes for each server UUID. With thousands of
UUIDs, some dozens of promotions would make the state too large for a snapshot."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.cluster.commands import RaiseVersion
from raftctl.cluster.state import FIRST_CLUSTER_VERSION, ClusterState, HistoryEntry

GTID_BYTES_MAX: Final = 2 << 20
_RAISED: Final = RaiseVersion.__struct_config__.tag


def history_with(state: ClusterState, entry: HistoryEntry) -> tuple[HistoryEntry, ...]:
    """Return the history and `entry`. Beyond GTID_BYTES_MAX, the oldest entries lose their GTID set.

    In the first cluster version they keep it, because all members must have the same state as release 1.0.0."""
    entries = [*state.history, entry]
    if state.cluster_version > FIRST_CLUSTER_VERSION and (_gtid_bytes(entry) or entry.kind == _RAISED):
        excess = sum(map(_gtid_bytes, entries)) - GTID_BYTES_MAX
        for at, old in enumerate(state.history):
            if excess > 0 and (size := _gtid_bytes(old)):
                excess -= size
                detail = old.detail | {"certificate": "", "certificate_omitted": True}
                entries[at] = msgspec.structs.replace(old, detail=detail)
    return tuple(entries)


def _gtid_bytes(entry: HistoryEntry) -> int:
    gtids = entry.detail.get("certificate")
    return len(gtids) if isinstance(gtids, str) else 0
