"""How members with damaged InnoDB data are repaired."""

from __future__ import annotations

import msgspec

from raftctl.cluster.commands import BeginRebuild, BeginSwitchover, Promote
from raftctl.cluster.state import ClusterState, Pause, Phase
from raftctl.planner.refusal import Reason
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.semi_sync.switchover import unfit
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import MySQLObservation
from tests.support.builders.planner_builders import UUIDS, a_change, a_replica, a_report, a_state, a_view
from tests.support.builders.settings import some_settings

SAID = "MY-011971: Page log sequence number is in the future"


def damaged(
    member: str, *, state: ClusterState, seen: MySQLObservation | None = None, fenced: bool = False
) -> MemberReport:
    report = a_report(member, state=state, seen=seen, fenced=fenced)
    assert report.mysql is not None
    return msgspec.structs.replace(report, mysql=msgspec.structs.replace(report.mysql, damage=SAID))


def test_a_damaged_replica_is_rebuilt_automatically() -> None:
    state = a_state()
    command = decide(state, a_view(state, reports=[damaged("db2", state=state)])).command
    assert isinstance(command, BeginRebuild)
    assert (command.member, command.server_uuid) == ("db2", UUIDS["B"])
    assert SAID in command.why
    assert not command.is_accepted, "nobody has permitted erasing what only this member has"


def test_a_running_rebuild_is_not_started_again() -> None:
    state = a_state(rebuilds={"db2": UUIDS["B"]}, sync_set=("db1", "db3"))
    assert decide(state, a_view(state, reports=[damaged("db2", state=state)])).command is None


def test_strict_keeps_a_damaged_replica_that_is_needed_for_acknowledgements() -> None:
    state = a_state(data=2)
    verdict = decide(state, a_view(state, reports=[damaged("db2", state=state)]))
    assert verdict.command is None
    assert [r.reason for r in verdict.refusals] == [Reason.WOULD_LOSE_DURABILITY]


def test_available_rebuilds_a_damaged_replica_that_is_needed() -> None:
    state = a_state(data=2, settings=some_settings(durability_policy="available"))
    command = decide(state, a_view(state, reports=[damaged("db2", state=state)])).command
    assert isinstance(command, BeginRebuild)


def test_a_damaged_member_does_not_join_the_sync_set() -> None:
    state = a_state(sync_set=("db1", "db3"), rebuilds={"db2": UUIDS["B"]})
    assert decide(state, a_view(state, reports=[damaged("db2", state=state)])).command is None


def test_a_damaged_primary_switches_over() -> None:
    state = a_state()
    command = decide(state, a_view(state, reports=[damaged("db1", state=state)])).command
    assert isinstance(command, BeginSwitchover)
    assert SAID in command.why


def test_a_damaged_primary_switches_over_only_to_a_sound_replica() -> None:
    state = a_state()
    reports = [damaged(m, state=state) for m in ("db1", "db2")]
    assert unfit(state, a_view(state, reports=reports), "db2").reason is Reason.DAMAGED_DATA
    command = decide(state, a_view(state, reports=reports)).command
    assert isinstance(command, BeginSwitchover)
    assert command.target == "db3"


def test_no_replica_is_rebuilt_from_a_damaged_primary() -> None:
    state = a_state()
    verdict = decide(state, a_view(state, reports=[damaged(m, state=state) for m in ("db1", "db2", "db3")]))
    assert verdict.command is None
    assert verdict.refusals[0].reason is Reason.DAMAGED_DATA


def test_a_failed_switchover_is_not_retried_at_once() -> None:
    state = a_state()
    verdict = decide(state, a_view(state, reports=[damaged("db1", state=state)], version_seconds=1.0))
    assert verdict.command is None
    assert [r.reason for r in verdict.refusals] == [Reason.COOLDOWN]


def test_without_automatic_failover_the_switchover_is_only_recommended() -> None:
    by_people = a_state(settings=some_settings(failover_automatic=False))
    paused = a_state(paused=Pause(reason="upgrade", by="dba", at_ms=0))
    for state, reason in ((by_people, Reason.AUTOMATIC_OFF), (paused, Reason.PAUSED)):
        verdict = decide(state, a_view(state, reports=[damaged("db1", state=state)]))
        assert verdict.command is None
        assert [r.reason for r in verdict.refusals] == [reason]


def test_a_sound_member_is_promoted_before_a_damaged_one() -> None:
    state = a_change(Phase.FAILOVER)
    reports = [damaged("db2", state=state, fenced=True), a_report("db3", state=state, fenced=True)]
    command = decide(state, a_view(state, reports=reports, missing=["db1"])).command
    assert isinstance(command, Promote)
    assert command.target == "db3"


def test_a_damaged_member_is_promoted_if_only_it_has_all_acknowledged_writes() -> None:
    state = a_change(Phase.FAILOVER)
    reports = [
        damaged("db2", state=state, fenced=True),
        a_report("db3", state=state, seen=a_replica(executed="A:1-99"), fenced=True),
    ]
    command = decide(state, a_view(state, reports=reports, missing=["db1"])).command
    assert isinstance(command, Promote)
    assert command.target == "db2"
