"""Rule R18: MySQL's thread that reads acknowledgements can loop for ever. Only the end of that mysqld helps."""

from __future__ import annotations

import dataclasses

import pytest
from msgspec.structs import replace

from raftctl.cluster.commands import ChangeAcks, GrowSyncSet, Lockout
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.watchers.health.progress import ProgressWatch
from raftctl.planner.local import actions as do
from raftctl.planner.local.stalls import Sessions
from raftctl.planner.plans import Commits
from raftctl.planner.primary.lease import Lease
from raftctl.planner.semi_sync.local import decide_local
from raftctl.planner.semi_sync.primary import IGNORED_ACKS_SECONDS
from raftctl.planner.semi_sync.sync_set import maintain
from tests.support.builders.planner_builders import a_context, a_replica, a_report, a_source, a_state, a_view
from tests.support.builders.settings import some_settings
from tests.unit.controller.test_fencing_retries import reconciler_of
from tests.unit.planner.semi_sync.test_zone_decisions import zoned

SECONDS = int(IGNORED_ACKS_SECONDS) + 1
WAITING = a_source(waiting=1, owned="A:101")
AVAILABLE = {"settings": some_settings(durability_policy="available")}
CLUSTERS = {
    "available, two data hosts": (a_state(data=2, **AVAILABLE), ["db2"]),
    "available, one replica is locked out": (a_state(locked=("db3",), **AVAILABLE), ["db2"]),
    "zones, available": (zoned("available"), ["db2", "db3", "db4"]),
    "zones, strict": (zoned("strict"), ["db2", "db3", "db4"]),
}


def reports_of(state, holders):
    received = dict.fromkeys(holders, "A:1-101")
    return {m: a_report(m, state=state, seen=a_replica(received=received.get(m, ""))) for m in state.sync_set[1:]}


async def is_killed(directory, state, holders):
    """Let the primary look once a second at a commit that waits, although `holders` have received it."""
    log = ClusterLog()
    log.state = state
    watch = reconciler_of(directory, History("db1", log), log, Lease(0.0)).watcher(ProgressWatch)
    watch._read = lambda: (Sessions(committing=2, tests=1, hanging_tests=1), 0)
    for now in range(SECONDS):
        watch._context = dataclasses.replace(
            watch._context, reports=lambda: reports_of(state, holders), hears=lambda _: True, clock=lambda at=now: at
        )
        await watch._look(WAITING)
    context = a_context(stall=watch.judge.stall, commits=Commits.STALLED, commits_wait_seconds=SECONDS)
    return any(isinstance(action, do.Fence) for action in decide_local(state, "db1", WAITING, context).actions)


@pytest.mark.parametrize(("state", "holders"), CLUSTERS.values(), ids=CLUSTERS)
async def test_a_primary_is_killed_only_if_an_acknowledging_replica_has_the_commit(tmp_path, state, holders):
    assert await is_killed(tmp_path, state, holders)
    assert not await is_killed(tmp_path, state, [*state.passive, *state.locked])


@pytest.mark.parametrize(("state", "holders"), CLUSTERS.values(), ids=CLUSTERS)
def test_the_leader_does_not_blame_the_replicas_and_lower_the_durability(state, holders):
    primary = a_report("db1", state=state, seen=WAITING)
    primary = replace(primary, mysql=replace(primary.mysql, commits_wait_seconds=SECONDS))
    change = maintain(state, a_view(state, reports=[primary, *reports_of(state, holders).values()]))
    assert not isinstance(change, ChangeAcks | Lockout | GrowSyncSet)
