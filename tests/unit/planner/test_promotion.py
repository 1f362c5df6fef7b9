"""Rule R18: a new primary that cannot get ready gives way to a member that loses nothing."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.state import Pause, Phase
from raftctl.planner.evidence.reports import ReportBook
from raftctl.planner.semi_sync.leader import APPLY_SECONDS, FAILING_SECONDS, decide, reconsider_target
from raftctl.planner.semi_sync.local import decide_local, promised_epoch
from raftctl.planner.semi_sync.switchover import request_failover, request_switchover
from raftctl.reports.facts import Fitness, LongStatement, MySQLState, Stall
from tests.support.builders.planner_builders import (
    a_channel,
    a_context,
    a_replica,
    a_report,
    a_source,
    a_state,
    a_view,
    applied,
    gtids,
)

# db2 is promoted. db3 lags, so only db1, the old primary, could take over.
PROMOTING = a_state(
    phase=Phase.PROMOTING,
    epoch=2,
    primary="db2",
    previous_primary="db1",
    sync_set=("db2", "db3"),
    locked=("db1",),
    required_gtids=gtids("A:1-100"),
)
READY = a_replica(channel=None, semi_sync=a_source(acks=0).semi_sync)
BEHIND = a_replica(executed="A:1-90", received="A:1-100")
AT_WORK = replace(BEHIND, gtid_owned=gtids("A:91"))


def view_of(state=PROMOTING, *, db1=READY, db2=BEHIND, db3=BEHIND, closed=60.0, lost="", **facts):
    """`lost`: by db1. `closed`, `facts`: about db2."""
    old, new, other = (
        a_report(name, state=state, seen=seen, mysql=MySQLState.JOINING, fenced=not state.primary)
        for name, seen in (("db1", db1), ("db2", db2), ("db3", db3))
    )
    view = a_view(
        state, reports=[replace(old, lost=gtids(lost)), replace(new, mysql=replace(new.mysql, **facts)), other]
    )
    return replace(view, members=view.members | {"db2": replace(view.members["db2"], closed_seconds=closed)})


def gives_way(state=PROMOTING, **facts):
    return reconsider_target(state, view_of(state, **facts)) is not None


@pytest.mark.parametrize(
    ("facts", "successor", "kept"),
    [
        ({"db3": READY}, "db3", "A:1-100"),
        ({"db1": replace(READY, gtid_executed=gtids("A:1-102"))}, "db1", "A:1-102"),
        ({"db2": AT_WORK, "db3": a_replica(executed="A:1-99"), "backlog_seconds": 120.0}, "db1", "A:1-100"),
    ],
    ids=["to a replica", "to the old primary", "one that is only slow"],
)
def test_a_stuck_promotion_gives_way_and_loses_nothing(facts, successor, kept):
    state = PROMOTING
    for _ in range(5):
        if state.primary in ("db2", ""):
            state = applied(state, decide(state, view_of(state, **facts)).command)
    assert (state.primary, state.required_gtids) == (successor, gtids(kept))


@pytest.mark.parametrize(
    ("facts", "is_stuck"),
    [
        pytest.param({"closed": APPLY_SECONDS}, True, id="an idle applier"),
        pytest.param({"closed": APPLY_SECONDS - 1}, False, id="a short pause"),
        pytest.param({"db2": AT_WORK, "closed": 3600.0}, False, id="a long transaction"),
        pytest.param({"db2": AT_WORK, "backlog_seconds": 9.0}, False, id="a short backlog"),
        pytest.param({"db2": AT_WORK, "stall": Stall("innodb", 9, "")}, True, id="a stalled transaction"),
        pytest.param({"db2": AT_WORK, "stall": Stall("innodb", 1, "")}, False, id="one slow test write"),
        pytest.param({"db2": replace(AT_WORK, channel=a_channel(applier_running=False))}, True, id="a stopped applier"),
        pytest.param({"db2": READY, "keeps_failing": True}, True, id="it fails to open"),
        pytest.param({"db2": READY, "keeps_failing": True, "closed": FAILING_SECONDS - 1}, False, id="not for long"),
        pytest.param({"db2": READY}, False, id="it waits for replicas"),
    ],
)
def test_a_promotion_is_stuck_only_without_progress(facts, is_stuck):
    assert gives_way(**facts) == is_stuck


@pytest.mark.parametrize(
    "facts",
    [
        {"db1": a_replica(executed="A:1-99")},
        {"lost": "A:101"},
        {"db1": a_replica(executed="A:1-102"), "db2": a_replica(executed="A:1-90,B:1", received="A:1-100")},
    ],
    ids=["it lacks a write", "it has gone backwards", "each has what the other lacks"],
)
def test_the_old_primary_does_not_return_if_that_could_lose_a_write(facts):
    assert not gives_way(**facts)


def test_a_slow_primary_gives_way_only_to_a_flawless_member_and_not_twice_in_a_row():
    slow = {"db2": AT_WORK, "closed": 0.0, "backlog_seconds": 120.0}
    view = view_of(**slow)
    assert reconsider_target(PROMOTING, view)
    assert not gives_way(db1=replace(READY, gtid_executed=gtids("A:1-102")), **slow)
    old = view.members["db1"]
    flawed = replace(old, report=replace(old.report, fitness=Fitness(missing_rows="of a MyISAM table")))
    assert reconsider_target(PROMOTING, replace(view, members=view.members | {"db1": flawed})) is None
    joined = replace(PROMOTING, phase=Phase.STEADY, sync_set=("db1", "db2", "db3"), locked=())
    second = replace(joined, failover_cause=c.Cause.PROMOTION_STUCK.value)
    assert reconsider_target(second, view).target == "db1"
    assert reconsider_target(second, replace(view, failover_seconds=1.0)) is None


IN_ALTER = replace(AT_WORK, channel=a_channel(receiver="OFF", apply_lag_seconds=40.0))


@pytest.mark.parametrize(("closed", "is_replaced"), [(APPLY_SECONDS - 1, False), (APPLY_SECONDS, True)])
def test_a_primary_in_one_statement_of_unknown_length_gives_way(closed, is_replaced):
    assert gives_way(db2=IN_ALTER, closed=closed) == is_replaced


def test_in_a_pause_the_ready_member_joins_and_a_person_can_name_it():
    state = replace(PROMOTING, paused=Pause(by="ann", reason="", at_ms=0))
    while command := decide(state, view_of(state, db2=IN_ALTER)).command:
        state = applied(state, command)
    assert (state.primary, "db1" in state.sync_set) == ("db2", True)
    assert request_failover(state, view_of(state, db2=IN_ALTER), target="db1", by="ann").target == "db1"


def test_the_second_failover_waits_for_a_late_replica_before_it_promotes_the_slow_primary_again():
    steady = replace(PROMOTING, phase=Phase.STEADY, sync_set=("db1", "db2", "db3"), locked=())
    state = applied(steady, c.BeginFailover(based_on=steady.version, cause=c.Cause.PROMOTION_STUCK, target="db1"))
    view = replace(view_of(state, db2=replace(IN_ALTER, gtid_received=gtids("A:1-105"))), version_seconds=0.1)
    late = replace(view.members["db3"], report=replace(view.members["db3"].report, fenced_epoch=0))
    assert decide(state, replace(view, members=view.members | {"db3": late})).command is None
    assert decide(state, view).command.target == "db1"


def test_no_member_joins_in_a_pause_if_that_would_end_a_fast_catch_up():
    state = replace(PROMOTING, paused=Pause(by="ann", reason="", at_ms=0))
    view = view_of(state, db2=AT_WORK, backlog_seconds=120.0)
    relaxed = replace(view.members["db2"], report=replace(view.members["db2"].report, relaxed=True))
    assert reconsider_target(state, replace(view, members=view.members | {"db2": relaxed})) is None


@pytest.mark.parametrize(
    ("seen", "is_fenced"),
    [
        pytest.param(IN_ALTER, True, id="it has yet to apply what it was promoted with"),
        pytest.param(replace(IN_ALTER, gtid_executed=gtids("A:1-100")), False, id="it may have been opened"),
        pytest.param(replace(IN_ALTER, gtid_owned=gtids("A:91,B:1")), False, id="it commits something of its own"),
        pytest.param(replace(IN_ALTER, channel=a_channel()), False, id="it still receives"),
    ],
)
def test_a_primary_that_has_never_opened_proves_its_end_while_it_applies(seen, is_fenced):
    state = applied(PROMOTING, c.BeginFailover(based_on=PROMOTING.version, cause=c.Cause.PROMOTION_STUCK))
    context = a_context(stopped_epoch=state.epoch, epoch_seconds=60.0)
    assert bool(promised_epoch(state, "db2", seen, context)) == is_fenced
    assert not (is_fenced and decide_local(state, "db2", seen, context).actions)


@pytest.mark.parametrize(("kind", "is_refused"), [("ALTER TABLE", True), ("", False)])
def test_no_switchover_goes_to_a_member_that_has_just_begun_a_schema_change(kind, is_refused):
    state = a_state()
    report = a_report("db2", state=state)
    report = replace(report, mysql=replace(report.mysql, long_statement=LongStatement("shop.orders", kind)))
    decided = request_switchover(state, a_view(state, reports=[report]), target="db2", by="ann")
    assert isinstance(decided, list) == is_refused


def test_the_last_report_of_the_dead_primary_does_not_end_a_promotion():
    """Only during its promotion may the new primary apply without fsyncs (rule R21)."""
    view = view_of(db2=AT_WORK, closed=0.0, backlog_seconds=120.0)
    assert isinstance(reconsider_target(PROMOTING, view), c.CompletePromotion)
    old = view.members["db1"]
    before_the_failover = replace(old, report=replace(old.report, epoch=PROMOTING.epoch - 1))
    assert reconsider_target(PROMOTING, replace(view, members=view.members | {"db1": before_the_failover})) is None


def test_members_that_all_fail_to_open_do_not_take_turns_faster_than_the_cooldown():
    state = replace(PROMOTING, failover_cause=c.Cause.PROMOTION_STUCK.value)
    view = view_of(state, db2=READY, db3=READY, keeps_failing=True)
    assert reconsider_target(state, view).target == "db3"
    assert reconsider_target(state, replace(view, failover_seconds=1.0)) is None


@pytest.mark.parametrize(("applied_each_second", "closed"), [(0, 8.0), (1, 0.0)])
def test_each_applied_transaction_renews_the_deadline(applied_each_second, closed):
    book = ReportBook(0.0)
    for now in range(10):
        seen = replace(BEHIND, gtid_executed=gtids(f"A:1-{80 + applied_each_second * now}"))
        book.add(a_report("db2", state=PROMOTING, seen=seen, mysql=MySQLState.JOINING), PROMOTING, now)
    assert book.view(now=9, version_since=0, failover_since=0, hung_up={}).members["db2"].closed_seconds == closed
