"""Rule R27: what the cluster does with a member whose rows differ."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.comparisons import Occasion, Unlike
from raftctl.cluster.state import ClusterState, Drain, Pause, Phase
from raftctl.planner.evidence.trust import Use, distrust
from raftctl.planner.members.absences import refuse_absence
from raftctl.planner.members.comparisons import outdated, participants
from raftctl.planner.semi_sync.explain import explain_losses
from raftctl.planner.semi_sync.failover import choose
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.view import ClusterView
from raftctl.reports.differences import differs
from raftctl.reports.facts import Fitness, MemberReport, MySQLState, Shared
from raftctl.reports.observation import Reader, ReplicationOptions
from tests.support.builders.differences import TABLE, UUIDS, failed_over, found, proven, soon
from tests.support.builders.planner_builders import a_replica, a_report, a_source, a_state, a_view, applied

STEADY = proven(a_state())
OUTVOTED = found(STEADY, db2=Unlike.VALUES, equal=("db3",))
OLD_DRIFT = found(STEADY, db2=Unlike.VALUES, db3=Unlike.VALUES)
RENUMBERED = found(soon(STEADY, Occasion.REWRITTEN), db2=Unlike.VALUES, db3=Unlike.VALUES)
EACH_ITS_OWN = found(OUTVOTED, db3=Unlike.VALUES, equal=("db2",), table="shop.other")
DEFINED = found(STEADY, db2=Unlike.DEFINITION, equal=("db3",))
ALL_CHOICES = {Use.READS, Use.BACKUP, Use.DONOR, Use.SWITCHOVER}


def report_of(state: ClusterState, name: str, **more) -> MemberReport:
    readers = tuple(Reader(0, f"raftctl_repl_{m}", "", acknowledges=True) for m in state.unlocked_acknowledgers)
    seen = a_source(readers=readers) if name == state.primary else a_replica()
    report = a_report(name, state=state, seen=replace(seen, server_uuid=UUIDS[name]), **more)
    return replace(report, differs=differs(state, name, UUIDS[name]), fitness=Fitness(shared=Shared("9.7", ())))


def view_of(state: ClusterState, missing: tuple[str, ...] = (), **more) -> ClusterView:
    return a_view(state, reports=[report_of(state, name, **more) for name in state.data_members], missing=missing)


@pytest.mark.parametrize(
    ("state", "name", "barred"),
    [
        (OUTVOTED, "db2", ALL_CHOICES),
        (OUTVOTED, "db3", set()),
        (RENUMBERED, "db2", ALL_CHOICES),
        (OLD_DRIFT, "db2", {Use.DONOR}),
        (EACH_ITS_OWN, "db2", {Use.DONOR}),
        (found(STEADY, db2=Unlike.VALUES), "db2", {Use.DONOR}),
        (found(soon(a_state(data=2), Occasion.VERIFICATION), db2=Unlike.COUNT), "db2", ALL_CHOICES - {Use.SWITCHOVER}),
        (DEFINED, "db2", {Use.BACKUP, Use.DONOR}),
        (found(failed_over(OLD_DRIFT, "db2"), equal=("db3",)), "db1", {Use.READS, Use.BACKUP, Use.DONOR}),
    ],
)
def test_what_a_member_that_differs_is_not_used_for(state: ClusterState, name: str, barred: set[Use]) -> None:
    assert {use for use in Use if distrust(report_of(state, name), use)} == barred


def test_a_finding_is_about_the_data_that_were_compared() -> None:
    assert differs(OUTVOTED, "db2", "after a CLONE") is None
    reports = {name: report_of(OUTVOTED, name) for name in UUIDS}
    assert outdated(OUTVOTED, reports) == {}
    cloned = replace(reports["db2"].mysql, observation=replace(a_replica(), server_uuid="new"))
    assert outdated(OUTVOTED, reports | {"db2": replace(reports["db2"], mysql=cloned)}) == {"new": (TABLE,)}


def failing(state: ClusterState) -> ClusterState:
    state = applied(state, c.BeginFailover(based_on=state.version, cause=c.Cause.MYSQLD_DEAD))
    assert state.phase is Phase.FAILOVER
    return state


@pytest.mark.parametrize("state", [OUTVOTED, DEFINED, found(STEADY, db2=Unlike.VALUES)])
def test_a_failover_promotes_it_last(state: ClusterState) -> None:
    assert choose(failing(STEADY), view_of(failing(STEADY), ("db1",), fenced=True)).target == "db2"
    assert choose(failing(state), view_of(failing(state), ("db1",), fenced=True)).target == "db3"


def test_a_failover_waits_a_moment_for_a_trusted_replica() -> None:
    state = failing(replace(OUTVOTED, required_acks=2, source_acks=2))
    reports = [report_of(state, "db2", fenced=True), report_of(state, "db3")]
    assert isinstance(choose(state, a_view(state, reports=reports, missing=["db1"], version_seconds=0.01)), list)
    assert choose(state, a_view(state, reports=reports, missing=["db1"])).target == "db2"


@pytest.mark.parametrize("state", [OLD_DRIFT, RENUMBERED, EACH_ITS_OWN])
def test_a_failover_happens_if_all_replicas_differ_and_names_the_table(state: ClusterState) -> None:
    promote = choose(failing(state), view_of(failing(state), ("db1",), fenced=True))
    assert (promote.target, TABLE in promote.why) == ("db2", True)


@pytest.mark.parametrize("state", [OUTVOTED, RENUMBERED])
def test_the_odd_one_is_rebuilt_from_the_primary_and_keeps_its_data(state: ClusterState) -> None:
    command = decide(state, view_of(state)).command
    assert (type(command), command.member) == (c.BeginRebuild, "db2")
    assert (command.from_primary, command.is_accepted) == (True, False)
    state = applied(state, command)
    assert not isinstance(decide(state, view_of(state)).command, c.BeginRebuild)


@pytest.mark.parametrize(
    "state",
    [
        OLD_DRIFT,
        DEFINED,
        found(OUTVOTED, db2=Unlike.VALUES, table="shop.other"),
        replace(OUTVOTED, paused=Pause("", "", 0)),
        replace(OUTVOTED, drains={"db2": Drain("", "", 0)}),
        replace(OUTVOTED, cancelled_rebuilds=("db2",)),
    ],
)
def test_otherwise_a_person_decides(state: ClusterState) -> None:
    assert not isinstance(decide(state, view_of(state)).command, c.BeginRebuild)


def test_no_rebuild_begins_that_would_leave_writes_with_fewer_copies() -> None:
    state = replace(OUTVOTED, settings=replace(OUTVOTED.settings, durability_policy="available"))
    assert not isinstance(decide(state, view_of(state, ("db3",))).command, c.BeginRebuild)


def test_it_acknowledges_only_while_no_trusted_replica_can() -> None:
    state = replace(OUTVOTED, cancelled_rebuilds=("db2",))
    command = decide(state, view_of(state)).command
    assert (type(command), command.member) == (c.Lockout, "db2")
    outside = replace(state, sync_set=("db1", "db3"), held={})
    assert decide(outside, view_of(outside)).command is None
    assert [explain_losses(outside, view_of(outside), (lost,)).serving for lost in ("db1", "db3")] == [True, True]
    assert [refuse_absence(outside, view_of(outside), name) for name in ("db1", "db3")] == [None, None]
    command = decide(outside, view_of(outside, ("db3",))).command
    assert (type(command), command.member) == (c.GrowSyncSet, "db2")


@pytest.mark.parametrize("state", [OLD_DRIFT, DEFINED, replace(RENUMBERED, paused=Pause("", "", 0))])
def test_it_goes_on_acknowledging_if_no_better_one_exists_or_a_person_may_want_it(state: ClusterState) -> None:
    assert decide(state, view_of(state)).command is None


def test_who_is_compared() -> None:
    state = a_state(data=3)
    reports = {name: report_of(state, name) for name in UUIDS}
    assert list(participants(state, reports).filters) == ["db1", "db2", "db3"]
    delayed = replace(reports["db2"].mysql, observation=a_replica(by_hand=ReplicationOptions(delay_seconds=60)))
    for other in (report_of(state, "db3", errant="B:1"), report_of(state, "db3", mysql=MySQLState.DOWN)):
        who = participants(state, reports | {"db2": replace(reports["db2"], mysql=delayed), "db3": other})
        assert (list(who.filters), list(who.absent)) == (["db1"], ["db3"])
