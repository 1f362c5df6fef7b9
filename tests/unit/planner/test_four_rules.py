"""The decisions of rules R16 to R18."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.state import Phase
from raftctl.mysql.connection.errors import KIND_BY_CODE, OfflineMode
from raftctl.planner.evidence.high_water import Held, HighWater, committed
from raftctl.planner.evidence.rehearsal import repair
from raftctl.planner.local import actions as do
from raftctl.planner.refusal import Reason
from raftctl.planner.semi_sync.failover import choose, consider_failover
from raftctl.planner.semi_sync.switchover import request_switchover
from raftctl.reports.facts import PathFailure, Stall
from tests.support.builders.planner_builders import a_change, a_replica, a_report, a_state, a_view, applied, gtids

STEADY, FAILOVER = a_state(), a_change(Phase.FAILOVER)
FIREWALL = {"db2": PathFailure(2003, "no answer", lasts=True)}
BEHIND = a_replica(executed="A:1-90", received="A:1-100")


def with_report(view, name, **changes):
    seen = view.members[name]
    return replace(view, members=view.members | {name: replace(seen, report=replace(seen.report, **changes))})


def fenced(*, db2="A:1-100", db3="A:1-100", committed="A:1-100"):
    held = {"db2": db2, "db3": db3}
    reports = [a_report(m, state=FAILOVER, seen=a_replica(executed=held[m]), fenced=True) for m in held]
    view = a_view(FAILOVER, reports=reports)
    old = replace(view.members["db1"], age=99.0, committed=gtids(committed), committed_in=(1, 1))
    return replace(view, members=view.members | {"db1": old})


@pytest.mark.parametrize(
    ("later", "on_purpose", "forgot"),
    [
        (a_replica(executed="A:1-100", received="A:1-100"), False, False),
        (a_replica(executed="A:1-90"), False, True),
        (a_replica(executed="A:1-100"), False, True),
        (a_replica(executed="A:1-90"), True, False),
        (a_replica(executed="A:1-80"), True, True),
    ],
    ids=["it applies", "relay log reset", "reset of what no look has shown", "raftctl discards it", "older data"],
)
def test_a_member_that_holds_less_has_forgotten(later, on_purpose, forgot):
    water = HighWater(Held())
    water.note(STEADY, "db2", 1, BEHIND, 0.0)
    if on_purpose:
        water.begins(do.DiscardRelayLog())
    water.note(STEADY, "db2", 1, later, 0.5)
    water.note(STEADY, "db2", 1, later, 1.0)
    assert water.held.forgot == forgot


def test_a_restarted_controller_knows_what_its_member_held():
    before = HighWater(Held())
    before.note(STEADY, "db2", 1, BEHIND, 0.0)
    after = HighWater(before.held)
    after.note(STEADY, "db2", 1, a_replica(executed="A:1-90"), 0.0)
    assert after.held.forgot


def test_nobody_is_promoted_without_what_the_primary_has_committed_unless_a_person_accepts_that():
    assert isinstance(choose(FAILOVER, fenced()), c.Promote)
    view = fenced(committed="A:1-101")
    assert [refusal.reason for refusal in choose(FAILOVER, view)] == [Reason.WOULD_LOSE_WRITES]
    for epoch, is_promoted in ((FAILOVER.epoch, True), (FAILOVER.epoch - 1, False)):
        accepted = replace(applied(replace(FAILOVER, epoch=epoch), c.AcceptLoss(epoch=epoch)), epoch=FAILOVER.epoch)
        assert isinstance(choose(accepted, view), c.Promote) == is_promoted


@pytest.mark.parametrize(("db2_was_primary_in", "counts"), [((0, 0), True), ((1, 2), False)])
def test_what_a_primary_has_committed_counts_until_a_later_primary_commits(db2_was_primary_in, counts):
    view = fenced(committed="A:1-101")
    db2 = replace(view.members["db2"], committed_in=db2_was_primary_in)
    found = committed(replace(FAILOVER, epoch=5), replace(view, members=view.members | {"db2": db2}))
    assert found == gtids("A:1-101" if counts else "")


def test_nobody_is_promoted_without_what_only_the_old_primary_has():
    view = with_report(fenced(), "db1", epoch=1)
    assert isinstance(choose(FAILOVER, view), c.Promote)
    mysql = replace(view.members["db1"].report.mysql, unreplicated=gtids("B:1-500"))
    refusals = choose(FAILOVER, with_report(view, "db1", mysql=mysql))
    assert [refusal.reason for refusal in refusals] == [Reason.WOULD_LOSE_WRITES]


def test_a_failed_rehearsal_ranks_a_candidate_last_and_forbids_no_failover():
    assert choose(FAILOVER, fenced()).target == "db2"
    assert choose(FAILOVER, with_report(fenced(), "db3", failed_paths=FIREWALL)).target == "db3"
    assert choose(FAILOVER, with_report(fenced(db2="A:1-101"), "db3", failed_paths=FIREWALL)).target == "db2"


def test_no_switchover_goes_to_a_member_that_nobody_could_follow():
    view = with_report(with_report(a_view(STEADY), "db3", failed_paths=FIREWALL), "db1", failed_paths=FIREWALL)
    assert request_switchover(STEADY, view, by="dba").target == "db3"
    assert [one.reason for one in request_switchover(STEADY, view, target="db2", by="dba")] == [Reason.PATH_FAILS]


OFFLINE = [code for code, kind in KIND_BY_CODE.items() if kind is OfflineMode]


@pytest.mark.parametrize(
    ("code", "locked", "repaired"),
    [(1045, (), True), (3118, (), True), (3118, ("db3",), False), *((code, (), False) for code in (2003, *OFFLINE))],
)
def test_a_refused_account_is_repaired_unless_it_is_locked_on_purpose(code, locked, repaired):
    report = replace(a_report("db3", state=STEADY), failed_paths={"db2": PathFailure(code, "refused")})
    found = repair(a_state(locked=locked), "db2", {}, {"db3": report})
    assert found == (do.RepairAccounts(("db3",), only_unlock=code == 3118) if repaired else None)


@pytest.mark.parametrize(
    ("where", "seconds", "fails_over"),
    [("innodb", 20, True), ("commit", 20, True), ("innodb", 9, False), ("lock", 99, False)],
)
def test_a_stall_causes_a_failover_unless_a_person_has_caused_it(where, seconds, fails_over):
    view = a_view(STEADY)
    mysql = replace(view.members["db1"].report.mysql, stall=Stall(where, seconds, ""))
    assert isinstance(consider_failover(STEADY, with_report(view, "db1", mysql=mysql)), c.BeginFailover) == fails_over


def test_accepting_a_loss_in_a_failover_does_not_allow_erasing_the_old_primary():
    state = applied(replace(FAILOVER, rebuilds={"db1": "uuid"}), c.AcceptLoss(epoch=2, by="dba"))
    assert state.accepted_rebuilds == ()
    assert applied(state, c.AcceptRebuild(member="db1", by="dba")).accepted_rebuilds == ("db1",)


@pytest.mark.parametrize(("is_cloned", "given_up"), [(False, "A:101-105"), (True, "")])
def test_only_data_from_before_an_accepted_loss_count_as_given_up(is_cloned, given_up):
    accepted = applied(FAILOVER, c.AcceptLoss(epoch=FAILOVER.epoch, by="dba"))
    after, water = applied(accepted, choose(accepted, fenced())), HighWater(Held(promoted=(1, 1)))
    if is_cloned:
        water.replaced(after)
    water.note(after, "db1", 1, a_replica(executed="A:1-105,B:1"), 0.0)
    assert water.held.given_up == gtids(given_up)
