"""What a DBA sees of a witness that stands in for a replica, or could not."""

from __future__ import annotations

from typing import Any

import pytest

from raftctl.cli.views import incident
from raftctl.cli.views.nagios import Level, Topic, judge
from raftctl.client.wording import acknowledgers_text
from raftctl.cluster.events import Event
from raftctl.cluster.names import ADMIN_USER, FEED_USER, SHIPPER_UUID
from raftctl.cluster.state import ClusterState, HistoryEntry, Phase, StandIn
from raftctl.notifications import occurrences
from raftctl.planner.semi_sync.explain import explain_losses
from raftctl.planner.view import ClusterView, Seen
from raftctl.reports.facts import MemberFacts, MySQLState
from raftctl.reports.observation import Reader, ReceiverState
from raftctl.reports.witness_log import WitnessLog
from raftctl.status.advice import FAILING_OVER, problems
from raftctl.status.headline import Writes, headline
from raftctl.status.history import entry_why
from raftctl.status.model import ClusterStatus, Health, IssueCode, WitnessLogRow
from raftctl.web.summary import figures
from tests.support.builders.member_facts import (
    cluster_state,
    commands_in,
    gtids,
    healthy,
    primary_mysqld,
    replace,
    replica_mysqld,
    with_mysql,
    with_mysql_state,
)
from tests.support.builders.scrapes import sample_of, series_of
from tests.support.builders.settings import some_settings
from tests.support.builders.zoned_facts import answers_in, status_without, zoned

GIB = 1 << 30
ONE_COPY = "config set durability_policy=available"
PAIR = cluster_state(data=("db1", "db2"), witnesses=("w1",))
ALONE = replace(PAIR, sync_set=("db1",), locked=("db2",), stand_in=StandIn("w1", log=6))
SHIPPER = Reader(9, ADMIN_USER, "localhost", SHIPPER_UUID, acknowledges=True)
LOG = WitnessLog(
    log=6, start=gtids(60), logged=gtids(100) - gtids(60), is_receiving=True, size_bytes=GIB, room_bytes=20 * GIB
)
FULL: dict[str, Any] = {"is_full": True, "room_bytes": 0, "trouble": "it has reached its limit", "is_receiving": False}


def reporting(answer: MemberFacts, **report: Any) -> MemberFacts:
    return replace(answer, report=replace(answer.report, **report))


def observing(answer: MemberFacts, **changes: Any) -> MemberFacts:
    mysql = answer.report.mysql
    return with_mysql(answer, replace(mysql, observation=replace(mysql.observation, **changes)))


def standing_in(*, ships: bool = True, state: ClusterState = ALONE, **log: Any) -> dict[str, MemberFacts]:
    """The mysqld of db2 has stopped after transaction 60."""
    answers = healthy(state=state, leader="db1")
    primary = with_mysql(answers["db1"], primary_mysqld(clients=int(ships)))
    replica = with_mysql(answers["db2"], replica_mysqld(name="db2", executed=60))
    return {
        "db1": observing(primary, readers=(SHIPPER,) if ships else ()),
        "db2": with_mysql_state(replica, MySQLState.DOWN),
        "w1": reporting(answers["w1"], witness_log=replace(LOG, **log)),
    }


def idle(*, max_log: int = 0, **log: Any) -> ClusterStatus:
    answers = healthy(state=replace(PAIR, settings=some_settings(witness_max_log=max_log)))
    return status_without(answers | {"w1": reporting(answers["w1"], witness_log=WitnessLog(**log))})


def texts(status: ClusterStatus, code: IssueCode) -> dict[str | None, str]:
    return {issue.member: issue.text for issue in status.issues if issue.code is code}


def codes(status: ClusterStatus) -> set[IssueCode]:
    return {issue.code for issue in status.issues}


def test_a_whole_pair_can_lose_any_member():
    found = idle(room_bytes=20 * GIB)
    assert (found.health, found.failures_tolerated, found.at_risk.transactions) == (Health.OK, 1, 0)
    assert found.witness_log == WitnessLogRow("w1", size_bytes=0, room_bytes=20 * GIB)


@pytest.mark.parametrize(
    "state", [cluster_state(), replace(PAIR, settings=some_settings(durability_policy="available"))]
)
def test_nothing_is_said_where_no_witness_may_stand_in(state: ClusterState):
    assert status_without(healthy(state=state)).witness_log is None


@pytest.mark.parametrize("lost", [(), ("db2",)])
def test_writes_work_and_none_is_at_risk_while_the_witness_acknowledges(lost: tuple[str, ...]):
    found = status_without(standing_in(), *lost)
    assert (found.health, headline(found).writes, found.at_risk.transactions) == (Health.DEGRADED, Writes.WORK, 0)
    assert texts(found, IssueCode.WITNESS_LOG) == {"w1": "stands in for db2: it keeps 1.0 GiB of binary log"}
    (problem,) = problems(found)
    assert problem.members == "db2"
    assert {issue.code for issue in problem.consequences} == {
        IssueCode.WITNESS_LOG,
        IssueCode.NOT_IN_SYNC_SET,
        IssueCode.SINGLE_POINT_OF_FAILURE,
    }
    assert ONE_COPY not in commands_in(problem.advice)


def test_the_shipper_is_neither_a_replica_nor_an_outsider():
    found = status_without(standing_in())
    assert (found.members[0].mysql.acknowledging_replicas, found.outsiders) == (0, ())
    assert acknowledgers_text(found) == "commits wait for 1 of w1"


@pytest.mark.parametrize(
    ("log", "warns"),
    [
        ({"bytes_per_second": 20 * GIB / (13 * 3600)}, False),
        ({"bytes_per_second": 20 * GIB / (11 * 3600)}, True),
        ({"size_bytes": 7 * GIB, "room_bytes": 3 * GIB}, False),
        ({"size_bytes": 8 * GIB, "room_bytes": 2 * GIB}, True),
    ],
)
def test_it_warns_long_before_the_log_is_full(log: dict[str, Any], warns: bool):
    found = status_without(standing_in(**log))
    assert (IssueCode.WITNESS_LOG_FILLING in codes(found), found.health) == (warns, Health.DEGRADED)


def test_the_warning_has_the_hours_left_and_both_ways_out():
    found = status_without(standing_in(bytes_per_second=20 * GIB / (5 * 3600)))
    (problem,) = (one for one in problems(found) if one.causes[0].code is IssueCode.WITNESS_LOG_FILLING)
    assert "about 5.0 hours" in problem.causes[0].text
    assert "about 5.0 hours" in texts(found, IssueCode.WITNESS_LOG)["w1"]
    assert (commands_in(problem.advice), "witness.max_log" in problem.advice) == ({ONE_COPY}, True)


def test_a_full_log_is_the_first_problem_and_critical():
    answers = standing_in(ships=False, **FULL)
    found = status_without(answers | {"db1": reporting(answers["db1"], log_trouble="the witness refuses")})
    first = problems(found)[0]
    assert [issue.code for issue in first.issues] == [IssueCode.WITNESS_LOG_FILLING, IssueCode.ACKS_SHORT]
    assert (found.health, headline(found).writes, commands_in(first.advice)) == (
        Health.CRITICAL,
        Writes.WAIT,
        {ONE_COPY},
    )
    assert judge(found, Topic.REPLICATION).level is Level.CRITICAL
    assert IssueCode.WITNESS_LOG_FAILING not in codes(found)


def test_writes_wait_without_the_witness_although_the_shipper_is_still_connected():
    found = status_without(standing_in(), "w1")
    assert (headline(found).writes, found.witness_log.size_bytes) == (Writes.WAIT, None)
    assert ONE_COPY in commands_in(problems(found)[0].advice)


def test_a_witness_that_only_this_machine_cannot_reach_still_acknowledges():
    found = status_without(standing_in() | {"w1": "timed out"})
    assert headline(found).writes is Writes.WORK


def test_commits_that_hang_are_told_although_the_witness_is_connected():
    answers = standing_in()
    waiting = replace(answers["db1"].report.mysql, commits_wait_seconds=6.0)
    found = status_without(answers | {"db1": with_mysql(answers["db1"], waiting)})
    assert "the witness w1" in texts(found, IssueCode.ACKS_SHORT)["db1"]


def test_a_shipper_that_fails_is_named():
    answers = standing_in(ships=False, is_receiving=False)
    found = status_without(answers | {"db1": reporting(answers["db1"], log_trouble="cannot send: refused")})
    assert texts(found, IssueCode.WITNESS_LOG_FAILING) == {"db1": "cannot send: refused"}
    assert headline(found).writes is Writes.WAIT


def test_a_damaged_log_protects_nothing_until_it_is_filled_again():
    found = status_without(standing_in(forgot=True))
    assert "db1 fills it again" in texts(found, IssueCode.WITNESS_LOG_FAILING)["w1"]
    assert (found.at_risk.transactions, found.witness_log.is_damaged) == (40, True)


def test_a_log_is_no_copy():
    answers = standing_in()
    found = status_without(answers | {"db2": with_mysql_state(answers["db2"], MySQLState.REBUILDING)})
    assert "one copy until db2 is rebuilt" in texts(found, IssueCode.WITNESS_LOG)["w1"]
    assert (found.at_risk.transactions, len(problems(found))) == (100, 1)


@pytest.mark.parametrize(("executed", "at_risk"), [(50, 10), (60, 0), (70, 0)])
def test_what_a_returning_member_lacks_from_before_the_log_is_at_risk(executed: int, at_risk: int):
    answers = standing_in()
    back = with_mysql(answers["db2"], replica_mysqld(name="db2", executed=executed, acknowledges=False))
    assert status_without(answers | {"db2": back}).at_risk.transactions == at_risk


def test_a_log_that_has_ended_is_not_filling():
    ending = replace(PAIR, stand_in=StandIn("w1", log=6, is_ending=True))
    answers = healthy(state=ending)
    found = status_without(answers | {"w1": reporting(answers["w1"], witness_log=replace(LOG, **FULL))})
    assert (texts(found, IssueCode.WITNESS_LOG_FILLING), headline(found).writes) == ({}, Writes.WORK)
    assert "no longer stands in" in texts(found, IssueCode.WITNESS_LOG)["w1"]


def test_a_broken_witness_is_the_cause_of_two_single_points():
    (problem,) = problems(found := idle(trouble="it cannot write to its disk", room_bytes=GIB))
    assert [issue.code for issue in problem.causes] == [IssueCode.WITNESS_NOT_READY]
    assert (set(texts(found, IssueCode.SINGLE_POINT_OF_FAILURE)), found.failures_tolerated) == ({"db1", "db2"}, 0)


@pytest.mark.parametrize(("room", "max_log", "warns"), [(0, 0, True), (1 << 20, 0, True), (1 << 20, 1 << 20, False)])
def test_a_witness_without_space_is_not_ready(room: int, max_log: int, warns: bool):
    assert (IssueCode.WITNESS_NOT_READY in codes(idle(room_bytes=room, max_log=max_log))) == warns


def recovering(**report: Any) -> ClusterStatus:
    state = replace(ALONE, phase=Phase.FAILOVER, primary="", previous_primary="db1", epoch=5)
    answers = healthy(state=state)
    mysql = replica_mysqld(name="db2", executed=70, acknowledges=False)
    fetching = with_mysql(answers["db2"], replace(mysql, state=MySQLState.FENCED), **report)
    fetching = observing(fetching, channel=replace(mysql.observation.channel, source_user=FEED_USER))
    answers |= {
        "db2": replace(fetching, held_back=("db2 has yet to get 30 of 40 transactions from the log on w1",)),
        "w1": reporting(answers["w1"], witness_log=LOG),
    }
    return status_without(answers, "db1")


def test_a_recovery_shows_its_progress_and_needs_nobody():
    found = recovering()
    assert (found.witness_log.recovering, found.witness_log.transactions_left) == ("db2", 30)
    told = {one.label: one.text for one in incident.paragraphs(found, 20)}
    assert told["raftctl:"].startswith("Failover: db2 gets the log from w1. Transactions left: 30")
    assert told["next:"].startswith(FAILING_OVER)


def test_a_feed_that_fails_is_no_progress():
    found = recovering(log_trouble="this host lacks a key")
    assert texts(found, IssueCode.WITNESS_LOG_FAILING) == {"db2": "cannot get the log from w1: this host lacks a key"}
    assert not found.is_recovering


def view_of(answers: dict[str, MemberFacts]) -> ClusterView:
    seen = {name: Seen(report=one.report, age=0.0, receiving_age=0.0) for name, one in answers.items()}
    return ClusterView(seen, listening_seconds=float("inf"), version_seconds=float("inf"))


@pytest.mark.parametrize(("lost", "promoted"), [("db1", "db2"), ("db2", "")])
def test_explain_counts_on_the_witness_of_a_whole_pair(lost: str, promoted: str):
    found = explain_losses(PAIR, view_of(healthy(state=PAIR)), (lost,))
    assert (found.serving, found.promoted, "w1" in found.outcome[-1]) == (True, promoted, True)


@pytest.mark.parametrize("lost", ["db1", "w1"])
def test_explain_knows_that_both_are_needed_while_the_replica_is_away(lost: str):
    assert not explain_losses(ALONE, view_of(standing_in()), (lost,)).serving


def test_explain_does_not_count_on_a_witness_that_gets_nothing():
    assert not explain_losses(ALONE, view_of(standing_in(ships=False, **FULL)), ("db2",)).serving


@pytest.mark.parametrize(("executed", "forgot", "serving"), [(60, False, True), (50, False, False), (60, True, False)])
def test_explain_promotes_a_returning_member_only_with_a_whole_log(executed: int, forgot: bool, serving: bool):
    answers = standing_in(forgot=forgot)
    mysql = replica_mysqld(name="db2", executed=executed, acknowledges=False, receiver=ReceiverState.CONNECTING)
    found = explain_losses(ALONE, view_of(answers | {"db2": with_mysql(answers["db2"], mysql)}), ("db1",))
    assert (found.serving, found.promoted) == (serving, "db2" if serving else "")


def test_two_data_zones_and_a_witness_can_lose_any_zone_under_strict():
    found = status_without(answers_in(zoned("aabb", "c", durability="zone")))
    assert (found.health, [zone.can_be_lost for zone in found.zones]) == (Health.OK, [True] * 3)


def test_the_page_and_the_metrics_show_the_log():
    sample = sample_of("db1", standing_in())
    series = {one.name: (one.labels, one.value) for one in series_of(sample) if one.name.startswith("raftctl_witness")}
    assert series == {
        "raftctl_witness_stands_in": ({"member": "w1"}, 1),
        "raftctl_witness_log_bytes": ({"member": "w1"}, GIB),
        "raftctl_witness_log_room_bytes": ({"member": "w1"}, 20 * GIB),
    }
    assert ("Log on w1", "1.0 GiB") in [(one.label, one.value) for one in figures(sample.status)]


def test_the_issue_makes_the_message_and_the_history_has_the_steps():
    def entry(kind: Event, **fields: Any) -> HistoryEntry:
        return HistoryEntry(index=1, at_ms=0, kind=kind, epoch=4, by="db1", **fields)

    steps = [entry(kind, member="w1") for kind in (Event.BEGIN_STAND_IN, Event.STOP_STAND_IN, Event.END_STAND_IN)]
    assert occurrences.events_after(steps, 0, {}) == []
    assert ("witness-log", "w1") in occurrences.by_key(status_without(standing_in()))
    assert entry_why(entry(Event.PROMOTE, why="it has all", detail={"witness": "w1"})) == (
        "it has all; w1 stands in for a replica"
    )
