"""The watchers and the executor keep to what the planner assumes of them behind the flusher (rules R13, R14)."""

from __future__ import annotations

import dataclasses
from unittest import mock

import pytest

from raftctl.cluster.state import CLUSTER_VERSION
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.flusher import link
from raftctl.controller.flusher.protocol import Question
from raftctl.controller.mysqld import executor
from raftctl.controller.watchers.data import high_water
from raftctl.controller.watchers.data.unsynced import RelayLogWatch, UnsyncedRelayLog
from raftctl.controller.watchers.health.progress import ProgressWatch
from raftctl.controller.watchers.replication.flusher import FlusherWatch
from raftctl.errors import MySQLError
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.stalls import Sessions
from raftctl.planner.primary.lease import Lease
from tests.support.builders.planner_builders import a_replica, a_report, a_source, a_state, gtids
from tests.unit.controller.test_fencing_retries import reconciler_of

KNOWN = Circumstances(confirmed=True)


def a_reconciler(directory, state=None):
    log = ClusterLog()
    log.state = state or a_state()
    return reconciler_of(directory, History("db1", log), log, Lease(0.0))


@pytest.mark.parametrize("version", [CLUSTER_VERSION - 1, CLUSTER_VERSION])
def test_the_flusher_is_allowed_only_when_no_controller_of_an_earlier_release_can_lead(tmp_path, version):
    watch = a_reconciler(tmp_path, a_state(cluster_version=version)).watcher(FlusherWatch)
    assert watch.add_facts(KNOWN, ProbeResult(1)).flusher.is_allowed == (version == CLUSTER_VERSION)


async def test_what_a_power_cut_may_take_is_not_stored_as_held(tmp_path):
    mysqld = a_reconciler(tmp_path)
    watch, seen = mysqld.watcher(high_water.HighWaterWatch), a_replica(received="A:1-110", in_memory=gtids("A:106-110"))
    mysqld.memory.high_water.note(a_state(), "db2", 1, seen, 0.0)
    await watch.check()
    assert high_water.FILE.load(tmp_path).received == gtids("A:101-105")


@pytest.mark.parametrize("in_memory", ["", "A:101"])
async def test_a_commit_that_waits_for_a_replicas_disk_is_no_stall_of_the_primary(tmp_path, in_memory):
    watch = a_reconciler(tmp_path).watcher(ProgressWatch)
    report = a_report("db2", state=a_state(), seen=a_replica(received="A:1-101", in_memory=gtids(in_memory)))
    watch._read = lambda: (Sessions(committing=2, tests=1, hanging_tests=1), 0)
    for now in range(20):
        watch._context = dataclasses.replace(
            watch._context, reports=lambda: {"db2": report}, hears=lambda _: True, clock=lambda at=now: at
        )
        await watch._look(a_source(waiting=1, owned="A:101"))
    assert (watch.judge.stall is None) == bool(in_memory)


def test_mysqld_goes_on_syncing_if_the_channel_is_direct(tmp_path):
    acting = a_reconciler(tmp_path)._executor
    with (
        mock.patch.object(acting, "_open"),
        mock.patch.object(link, "flusher_in_use", return_value=None),
        mock.patch.object(UnsyncedRelayLog, "begin") as lower,
        pytest.raises(MySQLError),
    ):
        acting.carry_out(do.SyncRelayLog(each_event=False, flushed=True))
    lower.assert_not_called()


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_fenced_replica_has_no_connection_left_and_knows_of_a_failed_sync(tmp_path, has_failed):
    mysqld = a_reconciler(tmp_path)
    with (
        mock.patch.object(mysqld._executor, "_open"),
        mock.patch.object(executor.replica, "stop_receiver"),
        mock.patch.object(link, "ask", return_value=mock.Mock(has_failed=has_failed)) as ask,
    ):
        mysqld._executor.carry_out(do.StopReceiver())
    assert (ask.call_args.args[1], mysqld.watcher(RelayLogWatch).unsynced.forgot) == (Question.HANG_UP, has_failed)
