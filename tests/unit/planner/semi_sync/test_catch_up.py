"""Who may apply a backlog without fsyncs (rule R21), and who is promoted beside a backlog (rule R4)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster.commands import AcceptLoss
from raftctl.cluster.names import RELAXED
from raftctl.cluster.state import Phase
from raftctl.controller.api.role import RoleAnswer, replica_verdict
from raftctl.planner.local import actions as do
from raftctl.planner.local.proofs import Proofs
from raftctl.planner.plans import CatchUp, Data
from raftctl.planner.refusal import Refusal
from raftctl.planner.semi_sync.catch_up import TURN_SECONDS, Limits, Relaxation
from raftctl.planner.semi_sync.failover import choose, consider_failover
from raftctl.planner.semi_sync.local import decide_local, promised_epoch
from raftctl.reports.facts import Fitness, MySQLState, Shared
from tests.support.builders.planner_builders import (
    a_change,
    a_channel,
    a_context,
    a_member,
    a_replica,
    a_report,
    a_state,
    a_view,
    applied,
    gtids,
)
from tests.support.builders.settings import some_settings

ALL = "A:1-5000"
SETTINGS = some_settings(acknowledge_from="memory")
STEADY = a_state(settings=SETTINGS)
PROMOTING = replace(STEADY, phase=Phase.PROMOTING, primary="db3", sync_set=("db2", "db3"), required_gtids=gtids(ALL))
CURRENT = a_replica(executed=ALL)


def behind(left=4000, lag=60.0, **changes):
    return a_replica(executed=f"A:1-{5000 - left}", received=ALL, channel=a_channel(apply_lag_seconds=lag), **changes)


def part(state=STEADY, seen=None, own=(), db1=(), db2=(), after=0.0):
    """Return db3's part, `after` some seconds in this situation."""
    usual = {"state": state, "seen": CURRENT}
    told = {"db1": db1, "db2": db2}
    others = {name: a_report(name, **usual | dict(changes)) for name, changes in told.items() if changes is not None}
    situation = (state, a_report("db3", state=state, **dict(own)), seen or behind(), others)
    relaxation = Relaxation(Limits())
    relaxation.decide(*situation, 0.0)
    return relaxation.decide(*situation, after)


def test_a_replica_or_a_new_primary_far_behind_relaxes():
    assert part() is part(PROMOTING, behind(100, lag=0.1), db1=None) is CatchUp.BEGIN


@pytest.mark.parametrize(
    "situation",
    [
        {"state": replace(STEADY, settings=replace(SETTINGS, fast_catch_up=False))},
        {"state": replace(STEADY, settings=replace(SETTINGS, acknowledge_from="disk"))},
        {"state": replace(STEADY, settings=replace(SETTINGS, durability="async"), required_acks=0, source_acks=0)},
        {"state": replace(STEADY, required_acks=2, source_acks=2)},
        {"own": {"errant": "B:1"}},
        {"own": {"fitness": Fitness(shared=Shared("8.4.6", uncopied_tables=("shop.old",)))}},
        {"db1": None},
        {"db1": {"mysql": MySQLState.DOWN}},
        {"db1": {"seen": replace(CURRENT, version="8.0.40")}},
        {"db2": None},
        {"db2": {"forgot": True}},
        {"db2": {"relaxed": True}},
        {"db2": {"seen": a_replica(executed="A:1-4999")}},
        {"state": PROMOTING, "db2": None},
        {"state": PROMOTING, "db2": {"unsynced": True}},
        {"state": PROMOTING, "db2": {"epoch": 0}},
        {"state": PROMOTING, "db2": {"seen": a_replica(executed="A:1-4999")}},
    ],
)
def test_a_member_that_the_cluster_cannot_lose_keeps_its_fsyncs_or_gets_them_back(situation):
    assert part(**situation, after=60.0) is CatchUp.DURABLE
    relaxed = {"own": situation.get("own", {}) | {"relaxed": True}, "seen": behind(changed_settings=RELAXED)}
    assert part(**situation | relaxed) is CatchUp.END


@pytest.mark.parametrize(
    ("flusher", "in_memory", "wanted"),
    [(True, "", CatchUp.BEGIN), (True, "A:5000", CatchUp.DURABLE), (False, "", CatchUp.DURABLE)],
)
def test_a_new_primary_relaxes_only_when_its_reserve_has_everything_on_disk(flusher, in_memory, wanted):
    reserve = replace(behind(), channel=a_channel(flusher=flusher), in_memory=gtids(in_memory), relay_log_synced=False)
    assert part(PROMOTING, db1=None, db2={"seen": reserve}) is wanted


def test_it_begins_late_and_goes_on_nearly_to_the_end():
    assert part(seen=behind(999)) is part(seen=behind(lag=4.0)) is CatchUp.DURABLE
    parts = [part(seen=behind(left, 0.1, changed_settings=RELAXED), own={"relaxed": True}) for left in (100, 99)]
    assert parts == [CatchUp.RELAXED, CatchUp.END]


def test_a_replica_syncs_for_a_new_primary_and_connects_when_that_is_nearly_ready():
    state, complete = replace(PROMOTING, primary="db2"), {"seen": CURRENT}
    parts = [part(state, own=complete, db2={"seen": behind(left)}) for left in (1000, 999, 99)]
    assert parts == [CatchUp.STAND_BY, CatchUp.GUARD, CatchUp.DURABLE]
    assert part(state, db2={"seen": behind()}) is CatchUp.GUARD, "it has more to receive"
    waiting = replace(CURRENT, channel=a_channel(source="db2", receiver="OFF"))
    plans = [decide_local(state, "db3", waiting, a_context(catch_up=one)).actions for one in parts[:2]]
    assert plans == [(), (do.StartReceiver(),)]


@pytest.mark.parametrize(
    ("left", "seconds", "wanted"),
    [(100, 0.1, CatchUp.STAND_BY), (99, 0.1, CatchUp.GUARD), (300, 150.0, CatchUp.GUARD)],
)
def test_a_replica_connects_later_if_the_new_primary_applies_quickly(left, seconds, wanted):
    state = replace(PROMOTING, primary="db2")
    primary = a_report("db2", state=state, seen=behind(left), relaxed=True)
    primary = replace(primary, mysql=replace(primary.mysql, backlog_seconds=seconds))
    own = a_report("db3", state=state, seen=CURRENT)
    assert Relaxation(Limits()).decide(state, own, CURRENT, {"db2": primary}, 0.0) is wanted


def test_replicas_that_fall_behind_together_take_turns():
    parts = [part(db2={"seen": behind()}, after=seconds) for seconds in (TURN_SECONDS / 2, TURN_SECONDS)]
    assert parts == [CatchUp.DURABLE, CatchUp.BEGIN]


@pytest.mark.parametrize(
    ("db2", "db3", "chosen"),
    [
        (behind(), CURRENT, "db3"),
        (behind(), behind(2000), "db3"),
        (behind(3, lag=0.1), CURRENT, "db2"),
        (behind(), a_replica(executed="A:1-4999"), "db2"),
    ],
)
def test_data_decide_first_then_the_backlog_then_priority(db2, db3, chosen):
    state = a_change(Phase.FAILOVER, members=[a_member("db1"), a_member("db2", priority=100), a_member("db3")])
    reports = [a_report(name, state=state, seen=seen, fenced=True) for name, seen in (("db2", db2), ("db3", db3))]
    assert choose(state, a_view(state, reports=reports)).target == chosen


def test_a_member_with_spoiled_data_counts_as_fenced_only_for_an_accepted_loss_and_gets_no_reads():
    state, seen = a_change(Phase.FAILOVER), a_replica(channel=a_channel(receiver="OFF"))
    accepted = applied(state, AcceptLoss(epoch=state.epoch, by="dba"))
    context = a_context(stopped_epoch=state.epoch, data=Data.INCOMPLETE)
    assert [promised_epoch(one, "db3", seen, context) for one in (state, accepted)] == [0, state.epoch]
    facts = replace(a_report("db3", state=STEADY).mysql, incomplete=True)
    assert replica_verdict(replace(a_report("db3", state=STEADY), mysql=facts), 60.0, confirmed=False) is RoleAnswer.NO


def test_an_answer_from_while_it_received_is_no_reason_for_a_rebuild():
    assert Proofs().done(do.AskPrimary("db1"), 1, gtids(ALL)).done(do.StopReceiver(), 1).primary_executed is None


@pytest.mark.parametrize(
    ("data", "seconds", "waits"), [(3, None, True), (3, 600.0, False), (2, 600.0, True), (2, 3.0, False)]
)
def test_a_crashed_primary_is_awaited_for_seconds_of_work_and_not_of_lag(data, seconds, waits):
    state = a_state(data=data)
    replicas = [a_report(name, state=state, seen=behind()) for name in state.acknowledgers]
    reports = [replace(one, mysql=replace(one.mysql, backlog_seconds=seconds)) for one in replicas]
    view = a_view(state, reports=[a_report("db1", state=state, mysql=MySQLState.DOWN), *reports])
    assert isinstance(consider_failover(state, view), Refusal) == waits
