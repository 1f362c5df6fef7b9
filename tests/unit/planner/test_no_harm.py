"""Rule R23: raftctl takes something from a working server only if that is needed now, and can succeed."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import remember
from raftctl.cluster.request_bodies import RebuildRequest
from raftctl.cluster.state import Drain, HistoryEntry, MemberRole, Pause, Phase
from raftctl.planner.backup_duties import last_rebuild
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.errant_repair import Findings
from raftctl.planner.local.failsafe import Agreement
from raftctl.planner.local.memory import Memory
from raftctl.planner.local.stalls import HANGING_SECONDS
from raftctl.planner.local.step import LocalStep
from raftctl.planner.members.absences import Absence, Kind, announcement, under_way
from raftctl.planner.primary.failsafe import Look, Quorum, Terms
from raftctl.planner.primary.lease import Lease
from raftctl.planner.refusal import Reason
from raftctl.planner.requests import plan_request
from raftctl.planner.semi_sync.failover import consider_failover
from raftctl.planner.semi_sync.leader import decide, membership_rules
from raftctl.planner.semi_sync.local import decide_local
from raftctl.planner.view import ANNOUNCED_SECONDS, Seen
from raftctl.reports.facts import MySQLState
from raftctl.reports.observation import ReceiverState, SourceChannel
from raftctl.status.command_warnings import failovers_after
from tests.support.builders.apply_builders import a_forced_membership, flooded
from tests.support.builders.planner_builders import (
    UUIDS,
    a_channel,
    a_context,
    a_member,
    a_promote,
    a_replica,
    a_report,
    a_semi_sync,
    a_state,
    a_view,
    an_init,
    applied,
    gtids,
)
from tests.support.builders.settings import some_settings

STEADY = a_state()
REQUESTED = applied(
    STEADY, c.BeginRebuild(based_on=STEADY.version, member="db2", server_uuid=UUIDS["B"], is_accepted=True)
)
CANCEL = RebuildRequest(name="db2", cancel=True, by="ann")


def with_db2(state, seen=None, **facts):
    report = a_report("db2", state=state, seen=seen)
    return a_view(state, reports=[replace(report, mysql=replace(report.mysql, **facts))])


# --- rebuilds ---


def test_no_rebuild_between_two_series():
    view = with_db2(STEADY, a_replica(version="9.7.4"))
    assert [one.reason for one in plan_request(STEADY, view, RebuildRequest(name="db2"))] == [Reason.CANNOT_CLONE]


def test_a_cancelled_rebuild_ends_and_can_be_requested_again():
    assert membership_rules.advance(REQUESTED, a_view(REQUESTED)) is None
    preparing = with_db2(REQUESTED, incomplete=True, prepares_rebuild=True)
    cancelled = applied(REQUESTED, plan_request(REQUESTED, preparing, CANCEL).command)
    assert (REQUESTED.accepted_rebuilds, cancelled.accepted_rebuilds) == (("db2",), ())
    silent = a_view(cancelled, missing=["db2"])
    assert [one.reason for one in plan_request(REQUESTED, silent, CANCEL)] == [Reason.NOT_REPORTING]
    assert membership_rules.advance(cancelled, silent) is None
    assert membership_rules.advance(cancelled, preparing) is None, "that attempt may still erase"
    ended = applied(cancelled, membership_rules.advance(cancelled, a_view(cancelled)))
    assert (ended.rebuilds, last_rebuild(ended)) == ({}, ("", 0.0))
    assert plan_request(ended, a_view(ended), CANCEL).command is None
    again = applied(ended, plan_request(ended, a_view(ended), RebuildRequest(name="db2")).command)
    assert membership_rules.advance(again, a_view(again)) is None


@pytest.mark.parametrize(
    ("state", "facts", "reason"),
    [
        (REQUESTED, {"incomplete": True}, Reason.ALREADY_UNDER_WAY),
        (REQUESTED, {"damage": "a corrupt page"}, Reason.DAMAGED_DATA),
        (STEADY, {"prepares_rebuild": True}, Reason.NOT_REPLICATING),
    ],
)
def test_a_rebuild_that_the_member_needs_stays(state, facts, reason):
    assert [one.reason for one in plan_request(state, with_db2(state, **facts), CANCEL)] == [reason]


# Each step is a command, and the primary after it.
BEGAN = (an_init(), "db1")
LED = (
    (a_promote(STEADY, sync_set=("db1", "db2", "db3")), "db2"),
    (c.BeginFailover(based_on=0, cause=c.Cause.REQUESTED), ""),
)
DEPOSED = (*LED, (a_promote(STEADY, target="db1", sync_set=("db1", "db3")), "db1"))


@pytest.mark.parametrize(
    ("steps", "errant", "is_rebuilt"),
    [
        ((BEGAN,), "B:1", False),
        (((c.Lockout(based_on=0, member="db2", why=""), "db1"),), "B:1", False),
        ((BEGAN, *DEPOSED, (c.GrowSyncSet(based_on=0, member="db2"), "db1")), "B:1", False),
        ((*LED, (a_promote(STEADY, target="db1", sync_set=("db1", "db2")), "db1")), "B:1", False),
        ((BEGAN, *DEPOSED, (c.Admit(based_on=0, member="db2"), "db1")), "B:1", True),
        ((BEGAN, (a_forced_membership(target="db1"), "db1")), "B:1", True),
        ((BEGAN,), "B:1,C:1", True),
        ((), "B:1", True),
    ],
)
def test_only_what_somebody_wrote_to_a_replica_waits_for_a_person(steps, errant, is_rebuilt):
    state = a_state(sync_set=("db1", "db3"))
    for command, primary in steps:
        state = remember(replace(state, primary=primary), command, was_primary=state.primary, index=0)
    off = a_semi_sync(replica_enabled=False, replica_status=False)
    seen = a_replica(executed=f"A:1-100,{errant}", channel=None, semi_sync=off)
    plan = decide_local(state, "db2", seen, a_context(primary_executed=gtids("A:1-100")))
    assert (plan.rebuilds, plan.keeps_errant, plan.errant) == (is_rebuilt, not is_rebuilt, gtids(errant))
    assert do.StartReceiver() not in plan.actions, "it could join the sync set before anybody knows"


OUTSIDE = a_state(sync_set=("db1", "db3"))
PAUSED, DRAINED = {"paused": Pause("work", "ann", 0)}, {"drains": {"db2": Drain("work", "ann", 0)}}
WITH_A_READER = [a_member("db1"), a_member("db2", role=MemberRole.ASYNC), a_member("db3")]
AVAILABLE = some_settings(durability_policy="available")
CANCELLATION = (
    c.BeginRebuild(based_on=10, member="db2", server_uuid=UUIDS["B"]),
    c.CancelRebuild(member="db2", by="ann"),
    c.CompleteRebuild(based_on=11, member="db2", is_cancelled=True),
)
CANCELLED = applied(OUTSIDE, *CANCELLATION)


def errant_replica(state, name="db2", *, receiver="ON", error=1062, errant="B:1", harmless="", version="8.4.6"):
    """Return the plan and the report of a member that has executed B:1. It is in line with its role in all else."""
    acknowledges = name in state.sync_set
    semi_sync = a_semi_sync(replica_enabled=acknowledges, replica_status=acknowledges and receiver == "ON")
    channel = a_channel(receiver=receiver, applier_running=False, applier_error_code=error)
    seen = a_replica(
        executed="A:1-100,B:1", channel=channel, semi_sync=semi_sync, relay_log_synced=acknowledges, version=version
    )
    known = Circumstances(confirmed=True, errant=gtids(errant), findings=Findings(harmless=gtids(harmless)))
    memory = Memory(name, 0.0)
    return memory.observed(state, ProbeResult(1, seen), known, 0.0), memory.report


def rebuild_by_the_leader(state, *others, missing=(), **facts):
    """Return the leader's request beside an errant db2, None if it makes none."""
    view = a_view(state, reports=[errant_replica(state, **facts)[1], *others], missing=missing)
    command = decide(state, view).command
    return command if isinstance(command, c.BeginRebuild) else None


def errant_replica_is_rebuilt(state, **facts):
    plan, _ = errant_replica(state, receiver="OFF", **facts)
    return bool(plan.rebuilds or plan.needs_rebuild or rebuild_by_the_leader(state, **facts))


@pytest.mark.parametrize("state", [STEADY, OUTSIDE], ids=["in the sync set", "outside"])
def test_an_errant_replica_is_rebuilt_once_a_conflict_has_stopped_it(state):
    state = applied(state, rebuild_by_the_leader(state))
    assert not state.accepted_rebuilds, "what only db2 has must be kept"
    assert under_way(state, a_view(state)) == [Absence("db2", Kind.REBUILD)]
    if "db2" in state.sync_set:
        plan, report = errant_replica(state)
        assert do.StopReceiver() not in plan.actions, "it acknowledges until it is locked out"
        assert isinstance(decide(state, a_view(state, reports=[report])).command, c.Lockout)
    assert errant_replica(replace(state, sync_set=OUTSIDE.sync_set), receiver="OFF")[0].rebuilds


@pytest.mark.parametrize(
    ("state", "facts"),
    [
        pytest.param(OUTSIDE, {"error": 0}, id="no conflict"),
        pytest.param(OUTSIDE, {"error": 1205}, id="an error that a retry ends"),
        pytest.param(OUTSIDE, {"errant": ""}, id="nothing errant"),
        pytest.param(OUTSIDE, {"errant": "B:2"}, id="errant before its last rebuild"),
        pytest.param(OUTSIDE, {"errant": "", "harmless": "B:1"}, id="only harmless ones"),
        pytest.param(STEADY, {"errant": "", "harmless": "B:1"}, id="only harmless ones, in the sync set"),
        pytest.param(OUTSIDE, {"version": "9.7.4"}, id="another series"),
        pytest.param(a_state(data=2), {}, id="commits need it"),
        pytest.param(a_state(data=2, settings=AVAILABLE), {}, id="it has the only second copy"),
        pytest.param(replace(OUTSIDE, **PAUSED), {}, id="paused"),
        pytest.param(replace(OUTSIDE, **DRAINED), {}, id="drained"),
        pytest.param(CANCELLED, {}, id="cancelled"),
        pytest.param(flooded(CANCELLED), {}, id="cancelled, and no longer in the history"),
        pytest.param(replace(OUTSIDE, leaving="db2"), {}, id="being removed"),
        pytest.param(replace(OUTSIDE, phase=Phase.PREPARING, target="db3"), {}, id="in a switchover"),
        pytest.param(a_state(members=WITH_A_READER), {}, id="async"),
    ],
)
def test_an_errant_replica_is_spared_otherwise(state, facts):
    assert not errant_replica_is_rebuilt(state, **facts)


@pytest.mark.parametrize("obstacle", ["no room", None], ids=["it would wait", "not checked yet"])
def test_no_rebuild_is_requested_that_could_not_begin_unless_a_person_asks(obstacle):
    report = errant_replica(STEADY)[1]
    view = a_view(STEADY, reports=[replace(report, mysql=replace(report.mysql, rebuild_obstacle=obstacle))])
    assert decide(STEADY, view).command is None
    assert isinstance(plan_request(STEADY, view, RebuildRequest(name="db2")).command, c.BeginRebuild)


def test_an_errant_replica_is_not_taken_away_beside_another_member():
    assert not rebuild_by_the_leader(STEADY, missing=["db3"])
    assert not rebuild_by_the_leader(applied(STEADY, announcement("db3", by="ann", is_restart=True)))


def test_an_errant_replica_gets_no_copy_of_a_damaged_primary():
    state = replace(STEADY, settings=replace(STEADY.settings, failover_automatic=False))
    primary = a_report("db1", state=state)
    assert rebuild_by_the_leader(state, primary)
    assert not rebuild_by_the_leader(state, replace(primary, mysql=replace(primary.mysql, damage="a page")))


def test_two_errant_replicas_are_never_rebuilt_at_once():
    state = a_state(sync_set=("db1",), required_acks=0, source_acks=0, settings=AVAILABLE)
    state = applied(state, rebuild_by_the_leader(state, errant_replica(state, "db3")[1]))
    assert not rebuild_by_the_leader(state, errant_replica(state, "db3")[1])
    assert [errant_replica(state, name, receiver="OFF")[0].rebuilds for name in ("db2", "db3")] == [True, False]


@pytest.mark.parametrize("changes", [{}, PAUSED, DRAINED])
def test_an_errant_replica_that_cannot_apply_is_rebuilt_if_writes_wait_for_it(changes):
    assert errant_replica_is_rebuilt(a_state(sync_set=("db1",), **changes))


# --- the watchdog's proof (R14) ---

TERMS = Terms(4.0, *[Quorum((UUIDS["B"],), 1)] * 3)


@pytest.fixture
def step():
    made = LocalStep(Memory("db1", 0.0), Lease(0.0), 0.0, was_primary=True)
    made.confirmed, made.watchdog_until = True, 103.0
    return made


def test_the_watchdogs_proof_counts_until_it_ends_and_does_not_go_back_to_it(step):
    assert [step.failsafe_seconds(STEADY, now) for now in (100.0, 103.0)] == [3.0, 0.0]
    assert step.own_failsafe_seconds(STEADY, 100.0) == 0.0
    assert step.failsafe_seconds(a_state(primary="db2"), 100.0) == 0.0


def test_it_does_not_count_if_commits_wait_for_nobody(step):
    step.permit.saw(TERMS, Look(100.0, waits_for=0, receivers=()))
    assert step.failsafe_seconds(STEADY, 100.0) == 0.0
    step.watchdog_until = 105.0  # from a later look
    assert step.failsafe_seconds(STEADY, 102.0) == 3.0


def test_it_does_not_count_without_terms(step):
    step.terms.stored(Agreement(None))
    assert step.failsafe_seconds(STEADY, 100.0) == 0.0


def test_the_watchdog_spares_a_silent_primary_only_if_it_is_read_only_and_has_no_lease_to_open_it(step):
    assert step.may_be_or_become_writable(STEADY, 100.0), "nothing is known of mysqld"
    step.started_read_only = True
    assert not step.may_be_or_become_writable(STEADY, 100.0)
    step.lease.asked(1, 100.0)
    step.lease.granted(seq=1, epoch=STEADY.epoch, ttl=4.0)
    assert [step.may_be_or_become_writable(STEADY, now) for now in (103.0, 104.0)] == [True, False]


def see_read_only(step, **changes):
    seen = replace(a_report("db1", state=STEADY).observation, read_only=True, super_read_only=True, **changes)
    step.observed(STEADY, ProbeResult(1, observation=seen), Circumstances(confirmed=False), STEADY, 100.0)


@pytest.mark.parametrize("applies", [True, False])
def test_it_does_not_spare_one_on_which_a_source_may_still_write(step, applies):
    see_read_only(step, sources=(SourceChannel("old", ReceiverState.OFF, applies=applies),))
    assert step.may_be_or_become_writable(STEADY, 100.0) == applies


@pytest.mark.parametrize("starts_read_only", [True, False])
def test_what_was_seen_of_an_ended_mysqld_does_not_spare_the_next_one(step, starts_read_only):
    see_read_only(step)
    step.observed(STEADY, ProbeResult(2, state=MySQLState.DOWN), Circumstances(confirmed=False), STEADY, 101.0)
    step.started_read_only = starts_read_only
    assert step.may_be_or_become_writable(STEADY, 102.0) != starts_read_only


@pytest.mark.parametrize("has_restarted", [True, False])
@pytest.mark.parametrize("probed", [MySQLState.DOWN, MySQLState.UNRESPONSIVE, None], ids=["down", "silent", "late"])
def test_it_does_not_spare_one_that_was_not_seen_since_an_attempt_to_open_it(step, has_restarted, probed):
    see_read_only(step)
    step.started_read_only = has_restarted
    step.begins(do.EnableWrites(1), 100.0)
    step.observed(STEADY, ProbeResult(2, state=probed), Circumstances(confirmed=False), STEADY, 101.0)
    assert step.may_be_or_become_writable(STEADY, 101.0)


def test_it_does_not_spare_one_that_was_not_seen_since_an_attempt_to_start_a_source(step):
    see_read_only(step)
    assert not step.may_be_or_become_writable(STEADY, 100.0)
    step.begins(do.FollowSource("old"), 100.0)
    assert step.may_be_or_become_writable(STEADY, 101.0)


@pytest.mark.parametrize("probed", [MySQLState.UNKNOWN, None], ids=["refuses the login", "busy"])
def test_it_spares_one_that_a_person_may_have_opened_only_for_as_long_as_a_mysqld_may_hang(step, probed):
    see_read_only(step)
    step.observed(STEADY, ProbeResult(1, state=probed), Circumstances(confirmed=False), STEADY, 101.0)
    times = (99.0 + HANGING_SECONDS, 100.0 + HANGING_SECONDS)
    assert [step.may_be_or_become_writable(STEADY, now) for now in times] == [False, True]


def fail_to_open(step, *, is_unanswered):
    step.begins(do.EnableWrites(1), 100.0)
    step.failed(do.EnableWrites(1), "it has failed", is_unanswered=is_unanswered)
    see_read_only(step)


@pytest.mark.parametrize("is_unanswered", [True, False])
def test_it_does_not_spare_one_that_may_yet_carry_out_an_attempt_to_open_it(step, is_unanswered):
    fail_to_open(step, is_unanswered=is_unanswered)
    assert step.may_be_or_become_writable(STEADY, 101.0) == is_unanswered


@pytest.mark.parametrize(
    "end",
    [lambda step: step.done(do.StopWriting(), STEADY.epoch, 100.0), lambda step: step.mysqld_starts(read_only=True)],
    ids=["session", "process"],
)
def test_that_attempt_ends_with_its_session_or_its_process(step, end):
    fail_to_open(step, is_unanswered=True)
    end(step)
    assert not step.may_be_or_become_writable(STEADY, 101.0)


def probe(step, result, now=101.0):
    step.probes()
    return step.observed(STEADY, result, Circumstances(confirmed=True), STEADY, now)


DOWN, SILENT = ProbeResult(1, state=MySQLState.DOWN), ProbeResult(1, state=MySQLState.UNRESPONSIVE)
OPEN = ProbeResult(1, observation=a_report("db1", state=STEADY).observation)


def is_fenced_when_silent(step):
    """By the plan, at the end of the lease, and by the watchdog."""
    plan = probe(step, SILENT, 110.0)
    return bool(plan.actions), bool(step.overdue(STEADY, 110.0)), step.may_be_or_become_writable(STEADY, 110.0)


@pytest.mark.parametrize("late", [OPEN, DOWN, SILENT], ids=["answer", "down", "silent"])
def test_a_probe_from_before_a_read_only_start_does_not_get_the_new_mysqld_killed(step, late):
    step.watchdog_until = 0.0
    probe(step, OPEN)
    step.probes()
    step.mysqld_starts(read_only=True)
    step.observed(STEADY, late, Circumstances(confirmed=True), STEADY, 101.0)
    probe(step, DOWN)
    assert is_fenced_when_silent(step) == (False, False, False)


def test_nor_does_an_end_that_is_noticed_only_after_the_next_start(step):
    probe(step, OPEN)
    step.mysqld_starts(read_only=True)
    probe(step, DOWN)
    assert is_fenced_when_silent(step) == (False, False, False)


@pytest.mark.parametrize("since", [[OPEN], [SILENT, DOWN]], ids=["answered", "ended"])
def test_a_read_only_start_vouches_only_for_that_process_and_only_until_it_answers(step, since):
    step.mysqld_starts(read_only=True)
    for result in since:
        probe(step, result)
    assert is_fenced_when_silent(step) == (True, True, True)


# --- planned restarts ---

ASYNC = a_state(required_acks=0, settings=some_settings(durability="async"))


@pytest.mark.parametrize(
    ("state", "restarting", "silence", "heard", "waits"),
    [
        (STEADY, ("db1",), ANNOUNCED_SECONDS - 1, 0.0, True),
        (STEADY, ("db1",), ANNOUNCED_SECONDS, 0.0, False),
        (STEADY, ("db2",), 10.0, 0.0, False),
        (STEADY, ("db1",), 10.0, 5.0, False),
        (ASYNC, ("db1",), 10.0, 0.0, False),
    ],
)
def test_a_controller_that_has_taken_leave_is_awaited_while_writes_go_on(state, restarting, silence, heard, waits):
    seen = a_replica(channel=a_channel(heard_seconds=heard))
    view = a_view(state, reports=[a_report(m, state=state, seen=seen) for m in ("db2", "db3")], ages={"db1": silence})
    assert isinstance(consider_failover(state, replace(view, restarting=restarting)), c.BeginFailover) != waits


@pytest.mark.parametrize(
    ("leaving", "hung_up", "on_purpose"),
    [(True, None, True), (False, 1.0, False), (None, 1.0, False)],
)
def test_only_an_announced_stop_is_on_purpose(leaving, hung_up, on_purpose):
    seen = Seen(report=a_report("db1", state=STEADY, leaving=leaving), age=1.0, hung_up_seconds=hung_up)
    assert seen.has_left_on_purpose == on_purpose


def test_a_primary_that_was_stopped_with_its_replicas_is_awaited_while_its_host_lives():
    down = a_view(STEADY, reports=[a_report("db1", state=STEADY, mysql=MySQLState.DOWN)])
    assert isinstance(consider_failover(STEADY, down), c.BeginFailover)
    assert consider_failover(STEADY, replace(down, primary_restarts=True)).reason is Reason.RESTARTING
    gone = replace(a_view(STEADY, missing=["db1"]), primary_restarts=True)
    assert isinstance(consider_failover(STEADY, gone), c.BeginFailover)


def test_a_command_tells_only_of_the_failovers_in_its_time():
    kinds = [("begin-failover", "db1"), ("begin-switchover", "db2"), ("group-elected", "")]
    kinds += [("group-elected", "db1"), ("begin-failover", "db2")]
    history = [HistoryEntry(index, 0, kind, 1, "", before=before) for index, (kind, before) in enumerate(kinds)]
    assert [one.index for one in failovers_after(0, history)] == [3, 4]
