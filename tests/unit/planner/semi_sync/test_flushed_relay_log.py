"""Rule R13 behind the flusher: when mysqld need not sync each event, and what follows a power cut."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import Phase
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import Memory
from raftctl.planner.semi_sync.local import decide_local
from tests.support.builders.planner_builders import (
    a_change,
    a_channel,
    a_context,
    a_replica,
    a_source,
    a_state,
    gtids,
)
from tests.support.builders.settings import some_settings

STEADY, MEMORY = a_state(), a_state(settings=some_settings(acknowledge_from="memory"))
RAISE, LOWER = do.SyncRelayLog(each_event=True), do.SyncRelayLog(each_event=False, flushed=True)
THROUGH = a_channel(flusher=True)
STOPPED = a_channel(flusher=True, receiver="OFF")
AT_TEAR = replace(STOPPED, applier_running=False, applier_error_code=13121)
FLUSHING = a_replica(channel=THROUGH, relay_log_synced=False)
TORN = {"flushed": True, "torn": True, "flusher": True}
ANSWERED = {"asked_epoch": 1, "primary_executed": gtids("A:1-110")}


def actions(seen, state=STEADY, me="db2", **context):
    return decide_local(state, me, seen, a_context(**context)).actions


# --- sync_relay_log -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("synced", "mark", "expected"),
    [
        (True, {}, (LOWER,)),
        (True, {"flushed": True}, (LOWER,)),  # mysqld has restarted
        (False, {}, (LOWER,)),  # somebody has changed the variable
        (False, {"unsynced": True}, (LOWER,)),  # the setting was `memory`
        (False, {"flushed": True}, ()),
    ],
)
def test_behind_the_flusher_mysqld_stops_syncing_and_has_the_mark(synced, mark, expected):
    assert actions(replace(FLUSHING, relay_log_synced=synced), flusher=True, **mark) == expected


def test_a_direct_channel_syncs_each_event_until_it_has_changed():
    entering = (do.PointTo("db1", keeps_relay_log=True, flusher=True), do.StartReceiver())
    assert actions(a_replica(), flusher=True) == entering
    assert actions(a_replica(relay_log_synced=False), flusher=True, flushed=True) == (RAISE,)


@pytest.mark.parametrize(
    ("seen", "state"),
    [
        (FLUSHING, STEADY),
        (replace(FLUSHING, channel=STOPPED), a_state(primary="db3", required_gtids=gtids("A:1-100"))),
        (replace(FLUSHING, channel=STOPPED), a_change(Phase.FAILOVER)),
    ],
    ids=["the same source", "a new primary", "the last writes"],
)
def test_mysqld_syncs_each_event_before_the_channel_becomes_direct(seen, state):
    planned = actions(seen, state, flushed=True, last_writes_from="db3", stopped_epoch=2)
    assert (planned[0], type(planned[1]), planned[1].flusher) == (RAISE, do.PointTo, False)


def test_for_memory_it_changes_its_mark_before_it_leaves_the_flusher():
    assert actions(FLUSHING, MEMORY, flushed=True) == (do.SyncRelayLog(each_event=False),)
    assert actions(FLUSHING, MEMORY, unsynced=True) == (do.PointTo("db1", keeps_relay_log=True), do.StartReceiver())


@pytest.mark.parametrize(("seconds", "expected"), [(0.1, do.WaitApplied()), (1.0, RAISE)])
def test_the_target_of_a_switchover_applies_or_syncs_what_is_in_memory(seconds, expected):
    state, seen = a_change(Phase.SWITCHOVER, target="db2"), replace(FLUSHING, gtid_received=gtids("A:1-110"))
    assert actions(seen, state, flushed=True, epoch_seconds=seconds) == ()
    assert actions(replace(seen, in_memory=gtids("A:110")), state, flushed=True, epoch_seconds=seconds) == (expected,)


@pytest.mark.parametrize(("in_memory", "expected"), [("A:110", ()), ("", (do.CaughtUp(),))])
def test_a_member_that_forgot_has_caught_up_only_with_everything_on_disk(in_memory, expected):
    seen = replace(FLUSHING, gtid_received=gtids("A:1-110"), in_memory=gtids(in_memory))
    assert actions(seen, flusher=True, flushed=True, forgot=True, relay_log_replaced=True, **ANSWERED) == expected


# --- after a power cut --------------------------------------------------------------------------------


def test_its_word_counts_and_it_replaces_its_relay_log_before_it_receives():
    memory, known = Memory("db2", 0.0), Circumstances(confirmed=True, flushed=True, torn=True)
    plan = memory.observed(STEADY, ProbeResult(1, a_replica(channel=STOPPED)), known, 0.0)
    assert (plan.actions, memory.report.forgot, memory.report.unsynced) == ((do.AskPrimary("db1"),), False, False)
    assert actions(a_replica(channel=STOPPED), **TORN, **ANSWERED) == (do.DiscardRelayLog(),)
    assert actions(a_replica(channel=STOPPED), **TORN, relay_log_replaced=True) == (do.StartReceiver(),)
    assert actions(FLUSHING, **TORN, relay_log_replaced=True) == (do.CaughtUp(),)


def test_a_member_that_also_forgot_must_catch_up():
    memory, known = Memory("db2", 0.0), Circumstances(confirmed=True, flushed=True, torn=True, forgot=True)
    memory.observed(STEADY, ProbeResult(1, FLUSHING), known, 0.0)
    memory.done(do.DiscardRelayLog(), 1, 0.0)
    planned = memory.observed(STEADY, ProbeResult(1, FLUSHING), known, 1.0).actions
    assert (do.AskPrimary("db1") in planned, do.CaughtUp() in planned) == (True, False)


def test_it_waits_for_the_workers_that_still_apply_what_lies_before_the_tear():
    seen = a_replica(received="A:1-110", channel=replace(AT_TEAR, applier_running=True))
    assert actions(seen, **TORN, **ANSWERED) == (do.WaitApplied(),)


@pytest.mark.parametrize(
    ("seen", "proofs"),
    [
        (a_replica(received="A:1-110", channel=AT_TEAR), {}),
        (a_replica(channel=replace(STOPPED, applier_running=False)), {"start_failed": True}),
        (a_replica(channel=None), {}),
    ],
    ids=["a backlog is left", "the relay log cannot be opened", "the channel is gone"],
)
def test_it_gives_up_its_word_before_it_discards_what_it_may_have_acknowledged(seen, proofs):
    assert actions(seen, **TORN, **ANSWERED, **proofs) == (do.MarkForgotten(),)
    assert actions(seen, flushed=True, forgot=True, **ANSWERED, **proofs) == (do.DiscardRelayLog(),)
    assert actions(seen, a_state(sync_set=("db1", "db3")), **TORN, **ANSWERED, **proofs) == (do.DiscardRelayLog(),)


def test_an_empty_backlog_counts_only_when_the_applier_has_started():
    seen = a_replica(channel=replace(STOPPED, applier_running=False))
    assert actions(seen, **TORN, **ANSWERED) == (do.StartApplier(), do.WaitApplied())


def test_a_primary_loses_the_mark_with_its_relay_log():
    seen = a_source(channel=STOPPED, semi_sync=replace(a_source().semi_sync, replica_enabled=True))
    assert actions(seen, me="db1", **TORN) == (do.ForgetSource(), do.SetAcknowledging(on=False), do.CaughtUp())
    assert actions(a_source(), me="db1", flushed=True) == (RAISE,)
