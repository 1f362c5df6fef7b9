"""Behind the flusher, only what was observed and then synced proves a copy (rule R13)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster.commands import Promote, ShrinkSyncSet
from raftctl.cluster.state import Phase
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import Memory
from raftctl.planner.local.synced import SyncedBacklog
from raftctl.planner.semi_sync.switchover import advance_switchover
from raftctl.planner.semi_sync.sync_set import maintain
from tests.support.builders.planner_builders import (
    a_change,
    a_channel,
    a_replica,
    a_report,
    a_source,
    a_state,
    a_view,
    gtids,
)

STEADY = a_state()
NOTHING, BACKLOG = gtids(""), gtids("A:101-110")
RECEIVING = a_replica(received="A:1-110", channel=a_channel(flusher=True), relay_log_synced=False)
STOPPED = replace(RECEIVING, channel=a_channel(flusher=True, receiver="OFF"))
FLUSHED = Circumstances(confirmed=True, flushed=True)
REPLACING = [do.PointTo("db1"), do.DiscardRelayLog(), do.ForgetSource(), do.Rebuild("db1", "requested")]


def after_a_sync() -> SyncedBacklog:
    backlog = SyncedBacklog()
    assert backlog.note(1, RECEIVING) == BACKLOG
    backlog.sync_done(backlog.sync_begins())
    assert backlog.note(1, RECEIVING) == NOTHING
    return backlog


def test_a_sync_covers_only_what_was_observed_before_it_began():
    backlog, later = SyncedBacklog(), a_replica(executed="A:1-105", received="A:1-120")
    backlog.note(1, RECEIVING)
    sync = backlog.sync_begins()
    assert backlog.note(1, later) == gtids("A:106-120")
    backlog.sync_done(sync)
    assert backlog.note(1, later) == gtids("A:111-120")


@pytest.mark.parametrize("action", REPLACING, ids=repr)
def test_a_sync_proves_nothing_about_the_next_relay_log(action):
    backlog = after_a_sync()
    sync = backlog.sync_begins()
    backlog.begins(action)
    assert backlog.note(1, RECEIVING) == BACKLOG
    backlog.sync_done(sync)
    assert backlog.note(1, RECEIVING) == BACKLOG


def test_a_relay_log_that_is_kept_stays_synced():
    backlog = after_a_sync()
    backlog.begins(do.PointTo("db1", keeps_relay_log=True))
    assert backlog.note(1, RECEIVING) == NOTHING


def test_somebody_else_may_have_replaced_the_relay_log():
    assert after_a_sync().note(2, RECEIVING) == BACKLOG
    assert after_a_sync().note(1, a_replica(received="A:1-105")) == gtids("A:101-105")


def test_a_stop_of_the_receiver_covers_everything_until_the_next_start():
    backlog, more = SyncedBacklog(), replace(STOPPED, gtid_received=gtids("A:1-120"))
    backlog.note(1, a_replica(received="A:1-105"))
    backlog.done(do.StopReceiver())
    assert backlog.note(1, STOPPED) == NOTHING
    backlog.begins(do.StartReceiver())
    assert backlog.note(1, more) == gtids("A:111-120"), "the receiver may have stopped at an error"


def test_a_receiver_that_somebody_has_started_is_not_covered():
    backlog = SyncedBacklog()
    backlog.note(1, a_replica())
    backlog.done(do.StopReceiver())
    assert backlog.note(1, RECEIVING) == BACKLOG


@pytest.mark.parametrize(("flushed", "keeps"), [(True, "A:1-100"), (False, "A:1-110")])
def test_only_a_member_with_the_mark_of_the_flusher_reports_less_than_it_holds(flushed, keeps):
    memory = Memory("db2", 0.0)
    memory.observed(STEADY, ProbeResult(1, RECEIVING), replace(FLUSHED, flushed=flushed), 0.0)
    assert (memory.report.transactions, memory.report.kept_transactions) == (gtids("A:1-110"), gtids(keeps))


@pytest.mark.parametrize("was_synced", [False, True])
def test_after_a_power_cut_it_has_forgotten_only_if_it_lacks_what_was_synced(was_synced):
    memory = Memory("db2", 0.0)
    memory.observed(STEADY, ProbeResult(1, RECEIVING), FLUSHED, 0.0)
    if was_synced:
        memory.synced.sync_done(memory.synced.sync_begins())
    memory.observed(STEADY, ProbeResult(1, RECEIVING), FLUSHED, 1.0)
    rebooted = Memory("db2", 2.0, held=memory.high_water.to_store)
    rebooted.observed(STEADY, ProbeResult(1, a_replica()), replace(FLUSHED, torn=True), 2.0)
    assert rebooted.report.forgot == was_synced


def test_a_running_controller_misses_even_what_was_not_synced():
    memory = Memory("db2", 0.0)
    memory.observed(STEADY, ProbeResult(1, RECEIVING), FLUSHED, 0.0)
    memory.observed(STEADY, ProbeResult(2, a_replica()), FLUSHED, 1.0)
    assert memory.report.forgot


@pytest.mark.parametrize("in_memory", ["", "A:110"])
def test_a_member_leaves_the_sync_set_only_when_another_has_its_writes_on_disk(in_memory):
    state = a_state(locked=("db3",))
    primary = a_report("db1", state=state, seen=a_source(executed="A:1-110"))
    trailing = a_report("db2", state=state, seen=replace(RECEIVING, in_memory=gtids(in_memory)))
    made = maintain(state, a_view(state, reports=[primary, trailing], missing=("db3",)))
    assert isinstance(made, ShrinkSyncSet) == (not in_memory)


@pytest.mark.parametrize("in_memory", ["", "A:110"])
def test_the_target_of_a_switchover_is_promoted_only_with_everything_on_disk(in_memory):
    state = a_change(Phase.SWITCHOVER, target="db2")
    closed = a_source(executed="A:1-110", read_only=True, super_read_only=True)
    final = a_report("db1", state=state, seen=closed, fenced=True)
    target = a_report("db2", state=state, seen=replace(RECEIVING, in_memory=gtids(in_memory)))
    step = advance_switchover(state, a_view(state, reports=[final, target], version_seconds=0.1))
    assert isinstance(step, Promote) == (not in_memory)
