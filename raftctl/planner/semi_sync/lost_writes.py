"""Detect whether the primary has lost committed transactions.

One cause is a power failure, if the disk confirms writes too early. Another is a restore of older data.
Some acknowledged writes may then exist only on replicas. So never rebuild a replica from such a primary,
and do not assume that this primary has every acknowledged write."""

from __future__ import annotations

from collections.abc import Mapping

from raftctl.cluster.facts import MemberReport
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState
from raftctl.planner.semi_sync.replica import holdings


def lost_writes(state: ClusterState, reports: Mapping[str, MemberReport], primary: str) -> GTIDSet:
    """Return the transactions that the primary is known to have lost.

    The primary lacks what it had (rule R16) or what the Raft log requires. Or a replica has transactions that this
    primary wrote but no longer has. `reports` come from members whose mysqlds answer."""
    seen = reports[primary].observation if primary in reports else None
    if seen is None:
        return GTIDSet()
    lost = (state.required_gtids - seen.holds) | reports[primary].lost
    for member, report in reports.items():
        # A newer report alone can make a replica seem ahead. But not if the replica itself has compared its GTIDs
        # (`needs_rebuild`), and the primary is read-only.
        if member in state.sync_set and member != primary and report.needs_rebuild and not seen.writable:
            lost |= report.on_disk.restrict(seen.server_uuid) - holdings(seen)
    return lost
