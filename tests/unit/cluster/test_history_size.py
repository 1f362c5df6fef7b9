"""The history of a cluster with many server UUIDs and many promotions."""

from __future__ import annotations

import msgspec

from raftctl.cluster.codec import pack
from raftctl.cluster.commands import RaiseVersion
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.history import GTID_BYTES_MAX
from raftctl.cluster.state import CLUSTER_VERSION, ClusterState
from raftctl.raftnode.raft_node import MAX_SNAPSHOT_BYTES
from tests.support.builders.apply_builders import FAILOVER
from tests.support.builders.planner_builders import a_promote, applied

replace = msgspec.structs.replace
PROMOTIONS = 45


def promoted_often() -> tuple[ClusterState, str]:
    old = ",".join(f"{number:08x}-71ca-11e1-9e33-c80aa9429562:1-123456" for number in range(5000))
    gtids, state = GTIDSet.parse(old) | a_promote(FAILOVER).target_gtids, FAILOVER
    for _ in range(PROMOTIONS):
        state = replace(FAILOVER, history=state.history)
        state = applied(state, replace(a_promote(state), target_gtids=gtids))
    return state, str(gtids)


def test_only_the_newest_promotions_keep_a_long_gtid_set_so_that_a_snapshot_stays_possible() -> None:
    state, gtids = promoted_often()
    kept = GTID_BYTES_MAX // len(gtids)
    details = [(entry.detail["certificate"], entry.detail.get("certificate_omitted")) for entry in state.history]
    assert details == [("", True)] * (PROMOTIONS - kept) + [(gtids, None)] * kept
    assert len(pack(state)) < MAX_SNAPSHOT_BYTES / 2


def test_raising_the_version_trims_a_history_that_is_too_large_already() -> None:
    state, gtids = promoted_often()
    state = replace(state, history=state.history[-1:] * PROMOTIONS, cluster_version=CLUSTER_VERSION - 1)
    state = applied(state, RaiseVersion(version=CLUSTER_VERSION, program="test"))
    assert sum(entry.detail.get("certificate") == gtids for entry in state.history) == GTID_BYTES_MAX // len(gtids)
