"""Rule R16: what ends the doubts about a primary, and what does not."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.rules.losses import FLAG
from raftctl.cluster.state import Engine
from raftctl.planner.evidence.high_water import Held, HighWater, committed, would_lose
from raftctl.planner.evidence.reports import ReportBook
from raftctl.planner.refusal import Reason
from raftctl.planner.semi_sync.failover import consider_failover
from tests.support.builders.apply_builders import flooded
from tests.support.builders.planner_builders import a_promote, a_report, a_source, a_state, a_view, applied, gtids


def cancelled(state):
    begin = c.BeginSwitchover(based_on=state.version, target="db2")
    return applied(state, begin, c.AbortSwitchover(based_on=state.version + 1, why="too slow"))


def promoted(state):
    everybody = {"sync_set": state.sync_set, "reporters": state.sync_set, "locked": ()}
    promote = a_promote(state, target="db1", target_gtids=gtids(LESS), proof=c.Proof.PRIMARY_FENCED, **everybody)
    return applied(state, promote, c.CompletePromotion(based_on=state.version + 1))


ALL, LESS, LOST = "A:1-100", "A:1-90", gtids("A:91-100")
STEADY = a_state()
FAILOVER = applied(STEADY, c.BeginFailover(based_on=10, cause=c.Cause.REQUESTED))
PROMOTED = promoted(FAILOVER)
FORCE = c.ForceMembers(incarnation=2, survivors=("db1",), learners=(), target="db1", target_gtids=gtids(LESS))
ELECTIONS = [c.FollowGroup(based_on=10 + i, primary=name, why="") for i, name in enumerate(("db2", "db1"))]
NO_PROMOTION = {
    "the same epoch": STEADY,
    "a cancelled switchover": cancelled(STEADY),
    "two of them": cancelled(applied(cancelled(STEADY), c.CompletePromotion(based_on=12))),
    "an election in a group": applied(a_state(engine=Engine.GROUP), *ELECTIONS),
}
PROMOTION = {
    "a promotion": PROMOTED,
    "an accepted loss": promoted(applied(FAILOVER, c.AcceptLoss(epoch=2, by="dba"))),
    "force-members": applied(STEADY, FORCE),
    "a promotion, then a cancelled switchover": cancelled(PROMOTED),
    "a promotion that has left the history": flooded(PROMOTED),
}
LATER = NO_PROMOTION | PROMOTION


def lost_after(*looks):
    """Each look is that of a new process, which has only the stored mark."""
    held = Held()
    for state, executed in looks:
        water = HighWater(held)
        water.note(state, "db1", 1, a_source(executed=executed), 0.0)
        held = water.held
    return held.lost


def committed_after(*reports):
    book = ReportBook(0.0)
    for state, executed in reports:
        book.add(a_report("db1", state=state, seen=a_source(executed=executed)), state, 0.0)
    return committed(reports[-1][0], book.view(now=0.0, version_since=0.0, failover_since=0.0, hung_up={}))


@pytest.mark.parametrize("before", [ALL, LESS], ids=["lost just then", "lost earlier"])
@pytest.mark.parametrize("event", LATER)
def test_only_a_promotion_ends_the_mark_of_the_primary(event, before):
    lost = lost_after((STEADY, ALL), (STEADY, before), (LATER[event], LESS))
    assert lost == (gtids("") if event in PROMOTION else LOST)


@pytest.mark.parametrize("event", PROMOTION)
def test_a_promotion_ends_the_mark_only_once(event):
    assert lost_after((PROMOTION[event], ALL), (STEADY, ALL), (PROMOTION[event], LESS)) == LOST


def test_a_look_during_the_failover_does_not_hide_its_promotion():
    assert not lost_after((STEADY, ALL), (FAILOVER, LESS), (PROMOTED, LESS))


def test_a_replay_of_the_log_does_not_end_the_mark_of_a_former_primary():
    assert lost_after((a_state(epoch=3, primary="db2"), ALL), (PROMOTED, LESS)) == LOST


@pytest.mark.parametrize("event", LATER)
def test_only_a_promotion_ends_what_the_leader_has_heard(event):
    reports = ((STEADY, "A:1-99"), (STEADY, ALL), (LATER[event], "A:1-89"))
    assert committed_after(*reports) == gtids("" if event in PROMOTION else ALL)
    assert committed_after(*reports, (LATER[event], LESS)) == gtids(LESS if event in PROMOTION else ALL)


@pytest.mark.parametrize(
    ("lost", "waits"), [("A:101", True), ("A:100", False), ("B:1", False)], ids=["gone", "still there", "errant"]
)
def test_a_group_waits_for_what_any_member_has_lost(lost, waits):
    state = replace(FAILOVER, engine=Engine.GROUP)
    reports = [a_report("db1", state=state), a_report("db2", state=state, lost=gtids(lost))]
    assert bool(would_lose(state, a_view(state, reports=reports), reports)) == waits


@pytest.mark.parametrize(("left", "command"), [(LESS, FLAG), ("A:1-40", "raftctl force-members")])
def test_the_leader_names_a_way_out_if_nobody_can_replace_a_primary_that_has_lost_writes(left, command):
    report = a_report("db1", state=STEADY, seen=a_source(executed=left), lost=gtids(ALL) - gtids(left))
    refusal = consider_failover(STEADY, a_view(STEADY, reports=[report], missing=["db2"]))
    assert refusal.reason is Reason.TOO_FEW_REPLICAS
    assert command in refusal.text
