"""Rule R13: acknowledging from memory, and what follows when that memory is lost."""

from __future__ import annotations

import msgspec
import pytest

from raftctl.cluster.commands import BeginFailover, Promote, Proof, ShrinkSyncSet
from raftctl.cluster.state import Phase
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import Memory
from raftctl.planner.prediction.fault_tolerance import predict_tolerance
from raftctl.planner.refusal import Reason
from raftctl.planner.semi_sync.diagnosis import cannot_apply
from raftctl.planner.semi_sync.failover import choose, consider_failover
from raftctl.planner.semi_sync.forced import continues_by_itself
from raftctl.planner.semi_sync.leader import reconsider_target
from raftctl.planner.semi_sync.local import decide_local
from raftctl.planner.semi_sync.switchover import advance_switchover, request_failover, request_switchover
from raftctl.planner.semi_sync.sync_set import maintain
from raftctl.reports.facts import MySQLState
from tests.support.builders.planner_builders import (
    a_change,
    a_channel,
    a_context,
    a_replica,
    a_report,
    a_semi_sync,
    a_source,
    a_state,
    a_view,
    gtids,
)
from tests.support.builders.settings import some_settings

replace = msgspec.structs.replace
IN_MEMORY = some_settings(acknowledge_from="memory")
MEMORY, DISK = a_state(settings=IN_MEMORY), a_state()
FAILOVER = a_change(Phase.FAILOVER, settings=IN_MEMORY)
SWITCHOVER = a_change(Phase.SWITCHOVER, settings=IN_MEMORY, target="db2")
OFF = a_channel(receiver="OFF")
TORN = a_channel(receiver="OFF", applier_running=False, applier_error_code=13121)
FORGOT = {"unsynced": True, "forgot": True}
CLOSED = a_source(read_only=True, super_read_only=True)
LOWER, RAISE = do.SyncRelayLog(each_event=False), do.SyncRelayLog(each_event=True)


def answered(executed: str, **more) -> dict:
    return {"asked_epoch": 1, "primary_executed": gtids(executed), **FORGOT, **more}


def actions(state, seen, me="db2", **context):
    return decide_local(state, me, seen, a_context(**context)).actions


# --- a replica ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("state", "synced", "marked", "expected"),
    [
        (MEMORY, True, False, (LOWER,)),
        (MEMORY, True, True, (LOWER,)),  # mysqld has restarted
        (MEMORY, False, False, (LOWER,)),  # somebody has changed the variable, so the mark is missing
        (MEMORY, False, True, ()),
        (DISK, False, True, (RAISE,)),
        (DISK, True, True, (RAISE,)),  # what it acknowledged earlier is not known to be synced
        (DISK, True, False, ()),
    ],
)
def test_a_replica_follows_the_setting(state, synced, marked, expected):
    assert actions(state, a_replica(relay_log_synced=synced), unsynced=marked) == expected


def test_a_replica_begins_to_receive_before_it_stops_syncing():
    assert actions(MEMORY, a_replica(channel=OFF)) == (do.StartReceiver(),)


def test_a_member_that_no_longer_acknowledges_removes_its_mark():
    state, seen = replace(MEMORY, sync_set=("db1", "db3")), a_replica(semi_sync=a_semi_sync(replica_enabled=False))
    assert actions(state, seen, unsynced=True, asked_epoch=1, primary_executed=gtids("A:1-100")) == (RAISE,)


@pytest.mark.parametrize("sync_set", [("db1", "db2", "db3"), ("db1", "db3")])
def test_what_is_readable_is_applied_before_a_relay_log_is_discarded(sync_set):
    seen = a_replica(received="A:1-110", channel=a_channel(receiver="OFF", applier_running=False))
    planned = actions(replace(MEMORY, sync_set=sync_set), seen, **answered("A:1-110"))
    assert planned == (do.StartApplier(), do.WaitApplied())


def test_a_relay_log_is_discarded_only_after_the_primary_has_answered():
    seen = a_replica(received="A:1-110", channel=TORN)
    assert actions(MEMORY, a_replica(), **FORGOT) == (do.StopReceiver(),)
    assert actions(MEMORY, seen, **FORGOT) == (do.AskPrimary("db1"),)
    assert actions(MEMORY, seen, **answered("A:1-110", receiver_epoch=1)) == (do.AskPrimary("db1"),)
    assert actions(MEMORY, seen, **answered("A:1-110")) == (do.DiscardRelayLog(),)
    assert do.DiscardRelayLog() not in actions(FAILOVER, seen, **answered("A:1-110"))


def test_a_relay_log_with_writes_that_the_primary_lost_is_kept():
    plan = decide_local(MEMORY, "db2", a_replica(received="A:1-110", channel=TORN), a_context(**answered("A:1-105")))
    assert (plan.actions, bool(plan.needs_rebuild)) == ((), True)


@pytest.mark.parametrize(("received", "expected"), [("A:1-109", ()), ("A:1-110", (do.CaughtUp(),))])
def test_it_has_caught_up_when_it_holds_what_the_primary_had(received, expected):
    seen = a_replica(received=received, relay_log_synced=False)
    assert actions(MEMORY, seen, **answered("A:1-110", relay_log_replaced=True)) == expected


def test_it_is_not_rebuilt_for_what_it_has_discarded():
    state = replace(MEMORY, required_gtids=gtids("A:1-110"), held={"db2": gtids("A:1-110")})
    assert actions(state, a_replica(channel=OFF), **answered("A:1-110", relay_log_replaced=True)) == (
        do.StartReceiver(),
    )


def test_it_begins_again_if_a_sync_has_failed_while_it_caught_up():
    memory, probe = Memory("db2", 0.0), ProbeResult(1, a_replica(relay_log_synced=False))
    known = Circumstances(confirmed=True, **FORGOT)
    memory.observed(MEMORY, probe, known, 0.0)
    for now in (1.0, 3.0):
        memory.done(do.AskPrimary("db1"), 1, now, gtids("A:1-100"))
        memory.done(do.DiscardRelayLog(), 1, now)
        assert do.CaughtUp() in memory.observed(MEMORY, probe, known, now).actions
        memory.done(do.CaughtUp(), 1, now)
        assert memory.observed(MEMORY, probe, known, now + 1).actions == (do.StopReceiver(),)


def test_a_failed_sync_makes_it_replace_its_relay_log_again():
    memory, probe = Memory("db2", 0.0), ProbeResult(1, a_replica(relay_log_synced=False))
    memory.observed(MEMORY, probe, Circumstances(confirmed=True, unsynced=True), 0.0)
    memory.done(do.AskPrimary("db1"), 1, 0.0, gtids("A:1-100"))
    memory.done(do.DiscardRelayLog(), 1, 0.0)
    plan = memory.observed(MEMORY, probe, Circumstances(confirmed=True, **FORGOT), 1.0)
    assert (plan.actions, memory.report.forgot) == ((do.StopReceiver(),), True)


@pytest.mark.parametrize(
    ("in_sync_set", "received", "discards"),
    [(True, "A:1-110", False), (True, "A:1-100", False), (False, "A:1-110", True)],
)
def test_an_unreadable_relay_log_is_discarded_when_no_failover_counts_on_it(in_sync_set, received, discards):
    state = DISK if in_sync_set else a_state(sync_set=("db1", "db3"))
    seen = a_replica(received=received, channel=TORN, semi_sync=a_semi_sync(replica_enabled=in_sync_set))
    plan = decide_local(state, "db2", seen, a_context())
    assert (plan.actions, bool(plan.needs_rebuild)) == ((do.DiscardRelayLog(),) * discards, not discards)


@pytest.mark.parametrize("received", ["", "A:1-110"])
def test_if_replication_cannot_start_the_relay_log_is_discarded_only_outside_the_sync_set(received):
    stopped, failed = a_channel(receiver="OFF", applier_running=False), a_context(start_failed=True)
    silent = a_replica(received=received, channel=stopped, semi_sync=a_semi_sync(replica_enabled=False))
    for seen, retry in (
        (a_replica(received=received, channel=stopped), do.StartReceiver()),
        (silent, do.SetAcknowledging(on=True)),
    ):
        plan = decide_local(DISK, "db2", seen, failed)
        assert (plan.actions[0], bool(plan.needs_rebuild)) == (retry, True)
    assert decide_local(a_state(sync_set=("db1", "db3")), "db2", silent, failed).actions == (do.DiscardRelayLog(),)


def test_a_start_that_only_timed_out_is_no_failure():
    memory, probe = Memory("db2", 0.0), ProbeResult(1, a_replica())
    memory.observed(DISK, probe, Circumstances(confirmed=True), 0.0)
    memory.failed(do.StartApplier(), "timeout")
    assert not memory.observed(DISK, probe, Circumstances(confirmed=True), 1.0).needs_rebuild


@pytest.mark.parametrize(("error", "is_torn"), [("Error initializing relay log position", True), ("no memory", False)])
def test_a_fatal_error_of_the_applier_is_a_tear_only_if_it_names_the_relay_log(error, is_torn):
    assert a_channel(applier_error_code=13117, applier_error=error).is_torn == is_torn


def test_a_relay_log_that_cannot_be_synced_does_not_block_its_repair():
    seen = a_replica(channel=TORN, semi_sync=a_semi_sync(replica_enabled=False))
    assert actions(replace(MEMORY, sync_set=("db1", "db3")), seen, unsynced=True) == (do.DiscardRelayLog(),)


@pytest.mark.parametrize(("owned", "expected"), [("", do.DiscardRelayLog()), ("A:101", do.FreeApplier())])
def test_it_does_not_wait_for_transactions_that_only_a_header_names(owned, expected):
    seen = a_replica(received="A:1-110", owned=owned, channel=OFF)
    assert actions(MEMORY, seen, **answered("A:1-110", held_up=True))[0] == expected


@pytest.mark.parametrize(("seconds", "expected"), [(0.1, ()), (2.0, (RAISE,))])
def test_a_fenced_replica_removes_its_mark_if_the_failover_lasts(seconds, expected):
    assert actions(FAILOVER, a_replica(channel=OFF), unsynced=True, stopped_epoch=2, epoch_seconds=seconds) == expected


def test_it_asks_a_primary_that_is_slow_to_return_without_long_pauses():
    memory, probe, ask = Memory("db2", 0.0), ProbeResult(1, a_replica(channel=OFF)), do.AskPrimary("db1")
    for now in range(60):
        assert memory.observed(MEMORY, probe, Circumstances(confirmed=True, **FORGOT), now).actions == (ask,)
        assert memory.is_due(ask, MEMORY, now)
        memory.begins(ask, now)
        memory.failed(ask, "no answer")


# --- the leader ---------------------------------------------------------------------------------------


def dead_primary(state, *forgetful):
    reports = [a_report(m, state=state, **FORGOT) for m in forgetful]
    return a_view(state, reports=[a_report("db1", state=state, mysql=MySQLState.DOWN), *reports])


def test_no_failover_begins_without_enough_members_that_remember():
    assert isinstance(consider_failover(MEMORY, dead_primary(MEMORY)), BeginFailover)
    view = dead_primary(MEMORY, "db3")
    refusal = consider_failover(MEMORY, view)
    assert refusal.reason is Reason.PRIMARY_ALONE
    assert "`raftctl force-members db2 db3`" in refusal.text
    assert [refusal.reason for refusal in request_failover(MEMORY, view, by="ann")] == [Reason.PRIMARY_ALONE]
    assert not continues_by_itself(MEMORY, {m: view.members[m].report for m in ("db2", "db3")})


def fenced(state, forgetful, *, missing=("db1",), seen=None):
    reports = [
        a_report(m, state=state, fenced=True, seen=CLOSED if m == "db1" else seen, **(FORGOT if m in forgetful else {}))
        for m in state.sync_set
    ]
    return a_view(state, reports=reports, missing=missing)


def test_a_failover_that_has_begun_waits_for_the_old_primary():
    assert isinstance(choose(FAILOVER, fenced(FAILOVER, ())), Promote)
    assert isinstance(choose(FAILOVER, fenced(FAILOVER, ("db3",))), list)
    unapplied = a_replica(executed="A:1-90", received="A:1-100", channel=OFF)
    made = choose(FAILOVER, fenced(FAILOVER, ("db1", "db2", "db3"), missing=(), seen=unapplied))
    assert (made.target, made.proof, made.sync_set) == ("db1", Proof.PRIMARY_FENCED, ("db1", "db2", "db3"))


def test_five_members_fail_over_without_the_one_that_forgot():
    state = a_change(Phase.FAILOVER, data=5, settings=IN_MEMORY, required_acks=2, source_acks=2)
    made = choose(state, fenced(state, ("db2",)))
    assert (made.target, made.sync_set) == ("db3", ("db3", "db4", "db5"))
    assert isinstance(choose(state, fenced(state, ("db2", "db3"))), list)


@pytest.mark.parametrize(("durability", "acks"), [("async", 0), ("1", 1)])
def test_a_new_primary_with_a_torn_relay_log_is_replaced_without_a_quorum_of_replicas(durability, acks):
    sync_set = ("db1", "db2") if durability == "async" else ("db1", "db2", "db3")
    state = a_state(
        settings=some_settings(durability=durability),
        phase=Phase.PROMOTING,
        primary="db2",
        sync_set=sync_set,
        required_acks=acks,
        source_acks=acks,
        required_gtids=gtids("A:1-100"),
    )
    torn = a_channel(receiver="OFF", applier_running=False, applier_error_code=13121)
    stuck = a_report("db2", state=state, seen=a_replica(executed="A:1-90", received="A:1-100", channel=torn))
    view = a_view(state, reports=[a_report("db1", state=state, seen=a_replica()), stuck], missing=("db3",))
    assert reconsider_target(state, view).target == "db1"


def test_async_durability_waits_for_nobody():
    state = a_state(settings=replace(IN_MEMORY, durability="async"), required_acks=0, source_acks=0)
    assert isinstance(consider_failover(state, dead_primary(state, "db2", "db3")), BeginFailover)


def test_status_tolerates_no_failure_meanwhile():
    assert predict_tolerance(MEMORY, a_view(MEMORY)).failures_tolerated == 1
    found = predict_tolerance(MEMORY, a_view(MEMORY, reports=[a_report("db3", state=MEMORY, **FORGOT)]))
    assert (found.failures_tolerated, list(found.single_points)) == (0, ["db1"])


def test_a_member_leaves_the_sync_set_only_if_one_that_remembers_has_its_writes():
    state = replace(MEMORY, locked=("db3",))
    primary = a_report("db1", state=state, locked=("db3",))
    assert isinstance(maintain(state, a_view(state, reports=[primary], missing=("db3",))), ShrinkSyncSet)
    forgetful = a_report("db2", state=state, **FORGOT)
    assert maintain(state, a_view(state, reports=[primary, forgetful], missing=("db3",))) is None


def test_a_switchover_passes_over_a_member_that_forgot():
    view = a_view(MEMORY, reports=[a_report("db2", state=MEMORY, **FORGOT)])
    assert request_switchover(MEMORY, view, by="ann").target == "db3"


def test_the_target_of_a_switchover_has_everything_on_disk():
    seen = a_replica(executed="A:1-90", received="A:1-100", relay_log_synced=False)
    assert actions(SWITCHOVER, seen, unsynced=True) == (do.WaitApplied(),)
    assert actions(SWITCHOVER, seen, unsynced=True, epoch_seconds=1.0) == (RAISE,)
    assert actions(SWITCHOVER, seen, "db3", unsynced=True) == ()
    final = a_report("db1", state=SWITCHOVER, seen=CLOSED, fenced=True)
    for unsynced in (True, False):
        target = a_report("db2", state=SWITCHOVER, seen=seen, unsynced=unsynced)
        step = advance_switchover(SWITCHOVER, a_view(SWITCHOVER, reports=[final, target], version_seconds=0.1))
        assert isinstance(step, Promote) != unsynced


@pytest.mark.parametrize("is_running", [True, False])
def test_an_error_at_a_tear_counts_only_when_the_workers_have_finished(is_running):
    seen = a_replica(executed="A:1-8", received="A:1-10", channel=replace(TORN, applier_running=is_running))
    planned = actions(DISK, seen, flushed=True, torn=True, asked_epoch=1, primary_executed=gtids("A:1-10"))
    assert planned == ((do.WaitApplied(),) if is_running else (do.MarkForgotten(),))
    assert cannot_apply(a_report("db2", state=DISK, seen=seen)) is not is_running
