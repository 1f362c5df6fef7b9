"""What `status` claims about the next fault, and what it advises."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pytest

from raftctl.cli.views.nagios import Level, Topic, judge
from raftctl.cluster.state import Engine, Pause
from raftctl.planner.evidence.reports import ReportBook
from raftctl.planner.prediction import fault_tolerance
from raftctl.planner.semi_sync import explain
from raftctl.reports.facts import FaultTolerance, Fitness, Forecast, MemberFacts, MySQLFacts, MySQLState
from raftctl.reports.group_view import GroupMember, GroupState
from raftctl.reports.observation import ReceiverState
from raftctl.status.build import build_status
from raftctl.status.evidence import Answer
from raftctl.status.model import ClusterStatus, Health, IssueCode
from raftctl.status.steps import AWAY, advice
from tests.support.builders.member_facts import (
    UUIDS,
    cluster_state,
    commands_in,
    cut_off,
    facts,
    gtids,
    healthy,
    healthy_group,
    primary_mysqld,
    replace,
    replica_mysqld,
    status_of,
    with_mysql,
    with_state,
)
from tests.support.builders.settings import some_settings

FIVE = ("db1", "db2", "db3", "db4", "db5")


def status(answers: Mapping[str, Answer]) -> ClusterStatus:
    return status_of(members={}, answers=answers)


def single_points(found: ClusterStatus) -> dict[str | None, str]:
    return {one.member: one.text for one in found.issues if one.code is IssueCode.SINGLE_POINT_OF_FAILURE}


def with_replica(answers: dict[str, MemberFacts], name: str, facts: Any = (), **seen: Any) -> dict[str, MemberFacts]:
    return answers | {name: with_mysql(answers[name], replace(replica_mysqld(name=name, **seen), **dict(facts)))}


def observed(answer: MemberFacts, *, facts: Any = (), group: Any = (), **changes: Any) -> MemberFacts:
    mysql = answer.report.mysql
    seen = replace(mysql.observation, **changes)
    seen = replace(seen, group=replace(seen.group, **dict(group))) if group else seen
    return with_mysql(answer, replace(mysql, observation=seen, **dict(facts)))


@pytest.mark.parametrize("name", ["db2", "db3"])
@pytest.mark.parametrize(
    ("trouble", "also_needed"),
    [
        ({"facts": {"errant": gtids(1, server="db5")}}, False),
        ({"executed": 90, "received": 100, "applier_error": "Duplicate entry"}, False),
        ({"executed": 90, "received": 100, "applier_running": False}, False),
        ({"acknowledges": False}, True),
        ({"receiver": ReceiverState.CONNECTING, "receiver_error": "Access denied"}, True),
        ({"facts": {"disk_full": "/var/lib/mysql"}}, True),
        ({"facts": {"state": MySQLState.DOWN}}, True),
    ],
    ids=str,
)
def test_one_unfit_replica_of_two_makes_the_primary_a_single_point(name: str, trouble: Any, also_needed: bool):
    found = status(with_replica(healthy(), name, **trouble))
    other = ({"db2", "db3"} - {name}) if also_needed else set()
    assert (found.failures_tolerated, set(single_points(found))) == (0, {"db1", *other})
    assert all(name in text for text in single_points(found).values()), "it names the cause"
    assert judge(found, Topic.ALL).level is judge(found, Topic.REPLICATION).level is Level.WARNING


def test_a_member_that_only_this_command_cannot_reach_is_neither_counted_nor_called_lost():
    found = status(healthy() | {"db3": "timed out"})
    assert (found.failures_tolerated, single_points(found)) == (0, {})


def test_a_locked_out_replica_does_not_count():
    assert set(single_points(status(with_state(healthy(), locked=("db3",))))) == {"db1", "db2"}


@pytest.mark.parametrize(("lag", "error", "tolerated"), [(0.0, "", 2), (45.0, "", 2), (None, "Duplicate entry", 0)])
def test_five_members(lag: float | None, error: str, tolerated: int):
    """A replica that cannot apply may be the only one with the last write. A slow one is passed over."""
    answers = healthy(state=cluster_state(data=FIVE, required_acks=2))
    found = status(with_replica(answers, "db2", executed=90, received=100, lag=lag, applier_error=error))
    assert found.failures_tolerated == tolerated


def test_a_lost_witness_makes_both_data_members_single_points():
    answers = healthy(state=cluster_state(data=("db1", "db2"), witnesses=("w1",), policy="available"))
    assert set(single_points(status(cut_off(answers, "w1") | {"w1": "refused"}))) == {"db1", "db2"}


@pytest.mark.parametrize(
    "state",
    [
        cluster_state(data=("db1",), required_acks=0),
        cluster_state(data=("db1", "db2"), policy="available"),
        cluster_state(required_acks=2),
        cluster_state(settings=some_settings(failover_automatic=False)),
    ],
    ids=["one server", "two voters", "durability all", "no automatic failover"],
)
def test_what_the_configuration_does_not_promise_is_no_issue(state: Any):
    found = status(healthy(state=state, leader="db1"))
    assert (found.health, found.failures_tolerated) == (Health.OK, 0)


def test_a_pause_tolerates_nothing_and_hides_nothing():
    paused = with_state(healthy(), paused=Pause("", "ann", 0))
    assert (status(paused).failures_tolerated, single_points(status(paused))) == (0, {})
    stopped = with_replica(paused, "db3", executed=90, received=100, applier_error="Duplicate entry")
    assert set(single_points(status(stopped))) == {"db1"}


@pytest.mark.parametrize("read", [(100, 130, 160), (160, 100, 130), (130, 160, 100)])
def test_members_that_are_read_at_different_moments_cause_no_alarm(read: tuple[int, int, int]):
    answers = healthy()
    answers["db1"] = replace(with_mysql(answers["db1"], primary_mysqld(executed=read[0])), executed_earlier=gtids(80))
    for name, received in zip(("db2", "db3"), read[1:], strict=True):
        answers = with_replica(answers, name, executed=received - 9, received=received, lag=0.2)
    found = status(answers)
    assert (found.health, found.failures_tolerated, found.at_risk.transactions) == (Health.OK, 1, 0)


@pytest.mark.parametrize(("received", "at_risk"), [(40, 60), (85, 0)])
def test_an_acknowledgement_of_a_member_that_cannot_take_over_protects_nothing(received: int, at_risk: int):
    answers = with_replica(healthy(), "db3", facts={"errant": gtids(1, server="db5")})
    answers["db1"] = replace(answers["db1"], executed_earlier=gtids(80))
    assert status(with_replica(answers, "db2", executed=received)).at_risk.transactions == at_risk


@pytest.mark.parametrize(("acks", "remembered", "at_risk"), [(1, None, 0), (0, 15, 15), (0, None, None)])
def test_the_whole_history_is_not_at_risk_while_the_replica_of_a_pair_reboots(acks, remembered, at_risk):
    answers = healthy(state=cluster_state(data=("db1", "db2"), witnesses=("w1",), required_acks=acks), leader="w1")
    answers["db1"] = with_mysql(answers["db1"], primary_mysqld(executed=5015, required_acks=acks, clients=0))
    answers["w1"] = replace(answers["w1"], outlook=FaultTolerance(transactions_at_risk=remembered))
    assert status(answers | {"db2": "timed out"}).at_risk.transactions == at_risk


@pytest.mark.parametrize(
    ("acks", "clients", "doubt", "at_risk"),
    [(1, 1, {}, 0), (1, 2, {}, 1), (0, 1, {}, 1), (1, 1, {"errant": gtids(1, server="db5")}, 100)],
    ids=["each commit waits for it", "another reader acknowledges", "no commit waits", "its rows are in doubt"],
)
def test_what_a_replica_with_a_full_disk_has_acknowledged_is_not_at_risk(acks, clients, doubt, at_risk):
    answers = healthy(state=cluster_state(data=("db1", "db2"), witnesses=("w1",), required_acks=acks), leader="w1")
    answers["db1"] = with_mysql(answers["db1"], primary_mysqld(executed=100, required_acks=acks, clients=clients))
    full = with_replica(answers, "db2", facts={"disk_full": "/var/lib/mysql", **doubt}, executed=97, received=99)
    assert status(full).at_risk.transactions == at_risk


@pytest.mark.parametrize("last_report", ["running", "stopped"])
def test_the_leader_remembers_what_an_absent_replica_had(last_report: str):
    state = cluster_state(data=("db1", "db2"), witnesses=("w1",), required_acks=0)
    answers, book = healthy(state=state), ReportBook(0.0)
    book.add(with_mysql(answers["db2"], replica_mysqld(name="db2", executed=5000)).report, state, 0.0)
    if last_report == "stopped":
        book.add(with_mysql(answers["db2"], MySQLFacts(state=MySQLState.DOWN)).report, state, 1.0)
    book.add(with_mysql(answers["db1"], primary_mysqld(executed=5015, required_acks=0, clients=0)).report, state, 60.0)
    view = book.view(now=60.0, version_since=0.0, failover_since=0.0, hung_up={})
    assert fault_tolerance.predict_tolerance(state, view).transactions_at_risk == 15


def test_the_planner_is_not_loaded_if_the_leader_says_that_all_is_well():
    asked = []
    answers = healthy()
    answers["db2"] = replace(answers["db2"], outlook=FaultTolerance(1, {}, 0, forecast=Forecast(1.2)))

    def tolerated(found: Mapping[str, Answer]) -> int:
        return build_status(
            members={}, answers=found, foresee=lambda *_: asked.append(1) or FaultTolerance()
        ).failures_tolerated

    assert (tolerated(answers), asked) == (1, [])
    assert (tolerated(answers | {"db3": "timed out"}), asked) == (0, [1]), "the leader may not have noticed yet"
    answers["db2"] = replace(answers["db2"], outlook=FaultTolerance(1, {}, 0))
    assert status(answers).failover_forecast_seconds == 1.2, "the leader had none a moment ago"


def test_an_unfit_replica_counts_for_nothing_before_its_lockout():
    answers = with_replica(healthy(), "db2", executed=40, receiver=ReceiverState.CONNECTING)
    answers = with_replica(answers, "db3", receiver=ReceiverState.CONNECTING)
    answers["db3"] = with_mysql(answers["db3"], answers["db3"].report.mysql, fitness=Fitness(unfit="has a filter"))
    assert status(answers).at_risk.transactions == 60
    answers = healthy() | {"db3": with_mysql(answers["db3"], replica_mysqld(name="db3"))}
    assert set(single_points(status(answers))) == {"db1", "db2"}


@pytest.mark.parametrize("name", ["db2", "db3"])
def test_harmless_transactions_and_outsiders_cost_no_tolerance(name: str):
    answers, own = healthy(), gtids(1, server=name)
    answers[name] = observed(answers[name], facts={"harmless": own}, gtid_executed=gtids(100) | own)
    answers["db1"] = with_mysql(answers["db1"], primary_mysqld(required_acks=2), has_outside_acks=True)
    found = status(answers)
    assert (found.failures_tolerated, found.at_risk.transactions) == (1, 0)


@pytest.mark.parametrize("state", [cluster_state(policy="available"), cluster_state(data=FIVE)], ids=["3", "5"])
def test_a_replica_that_cannot_apply_may_be_the_only_one_with_the_last_write(state: Any):
    """One that is only slow is no such risk."""
    slow = status(with_replica(healthy(state=state), "db3", executed=10, received=100, lag=3600.0))
    assert (slow.failures_tolerated, set(single_points(slow))) == (1, set())
    found = status(
        with_replica(healthy(state=state), "db3", executed=10, received=100, applier_error="Duplicate entry")
    )
    assert (found.failures_tolerated, set(single_points(found))) == (0, {"db1"})


@pytest.mark.parametrize("policy", ["strict", "available"])
@pytest.mark.parametrize(("long_ago", "weak"), [(40, set()), (41, {"db1", "db2"})])
def test_a_replica_that_is_behind_in_receiving(policy: str, long_ago: int, weak: set[str]):
    answers = with_replica(healthy(state=cluster_state(policy=policy)), "db3", executed=40)
    found = status(answers | {"db2": replace(answers["db2"], primary_long_ago=gtids(long_ago))})
    assert (found.failures_tolerated, set(single_points(found))) == (0 if weak else 1, weak)


def test_what_the_primary_had_long_ago():
    book, answer, had = ReportBook(0.0), healthy()["db1"], {}
    for second in range(100):
        book.add(with_mysql(answer, primary_mysqld(executed=second)).report, answer.state, float(second))
        had[second] = book.executed_long_ago("db1").count()
    assert (had[29], had[40], had[99]) == (0, 10, 69)


def test_a_primary_that_does_not_say_what_it_had_earlier():
    answers = with_replica(with_replica(healthy(), "db2", executed=40), "db3", executed=45)
    assert status(answers).at_risk.transactions == 0, "each commit has waited for one of the two"
    answers = with_replica(answers, "db3", facts={"errant": gtids(1, server="db5")})
    assert status(answers).at_risk.transactions == 60


@pytest.mark.parametrize(("slow", "tolerated"), [(0, 6), (1, 6), (4, 3)])
def test_a_large_cluster_takes_few_questions(monkeypatch: pytest.MonkeyPatch, slow: int, tolerated: int):
    state = cluster_state(data=tuple(f"db{number}" for number in range(1, 14)), required_acks=6)
    answers = {"db1": facts(name="db1", state=state, leader="db2", mysql=primary_mysqld(required_acks=6, clients=12))}
    for number, name in enumerate(state.sync_set[1:]):
        mysql = replica_mysqld(name="db2", executed=90, received=100, lag=45.0 * (number < slow))
        answers[name] = facts(name=name, state=state, leader="db2", mysql=mysql)
    asked, votes = [], explain.votes_without
    monkeypatch.setattr(explain, "votes_without", lambda *given: asked.append(1) or votes(*given))
    assert status(answers).failures_tolerated == tolerated
    assert 0 < len(asked) <= len(answers) + fault_tolerance.SETS_MAX + 1, "each member, the sets, and the forecast"


@pytest.mark.parametrize(("lasts", "codes"), [(False, []), (True, [IssueCode.ACTION_FAILING])])
def test_an_action_that_keeps_failing_on_the_primary(lasts: bool, codes: list[IssueCode]):
    answers = healthy()
    answers["db1"] = observed(answers["db1"], facts={"error": "cannot lock an account", "keeps_failing": lasts})
    assert [issue.code for issue in status(answers).issues] == codes


# --- a group ------------------------------------------------------------------------------------------


def test_a_group_whose_secondaries_cannot_apply():
    answers = healthy_group()
    listed = answers["db1"].report.observation.group.members
    members = (listed[0], *(replace(one, state=GroupState.RECOVERING) for one in listed[1:]))
    answers["db1"] = observed(answers["db1"], gtid_executed=gtids(865), group={"members": members})
    for name in ("db2", "db3"):
        group = {"members": members, "applier_errors": (1410,), "gtid_received": gtids(865)}
        answers[name] = observed(answers[name], facts={"state": MySQLState.JOINING}, group=group)
    found = status(answers)
    assert (found.failures_tolerated, found.at_risk.transactions) == (0, 765)
    assert "db1" in single_points(found)
    failed = next(issue for issue in found.issues if issue.code is IssueCode.REPLICA_NOT_REPLICATING)
    assert "1410" in failed.text
    assert commands_in(advice(failed, found)) == {"member rebuild db2"}


@pytest.mark.parametrize(("name", "tolerated"), [("db2", 0), ("db3", 1)])
def test_a_group_elects_without_regard_to_lag(name: str, tolerated: int):
    answers = healthy_group()
    answers[name] = observed(answers[name], group={"apply_lag_seconds": 90.0})
    assert status(answers).failures_tolerated == tolerated


def test_a_dead_member_that_the_group_still_lists():
    answers = healthy_group()
    answers["db3"] = observed(answers["db3"], facts={"state": MySQLState.DOWN})
    assert set(single_points(status(answers))) == {"db1", "db2"}


def test_a_group_with_a_server_that_is_no_member():
    answers = healthy_group()
    stranger = GroupMember(UUIDS["db5"], "192.0.2.99:3306", GroupState.ONLINE, is_primary=False)
    members = (*answers["db1"].report.observation.group.members, stranger)
    found = status({name: observed(one, group={"members": members}) for name, one in answers.items()})
    assert set(single_points(found)) == {"db1"}
    assert stranger.address in single_points(found)["db1"]


@pytest.mark.parametrize("silent_seconds", [None, 5.0, 60.0])
def test_a_group_member_without_its_controller_never_counts(silent_seconds: float | None):
    """The group lists it under an address that is not in the inventory."""
    answers, book = healthy_group(), ReportBook(0.0)
    state = answers["db1"].state
    for name, answer in answers.items():
        if name != "db3" or silent_seconds:
            book.add(answer.report, state, 100.0 - (silent_seconds if name == "db3" else 0.0))
    found = fault_tolerance.predict_tolerance(
        state, book.view(now=100.0, version_since=0.0, failover_since=0.0, hung_up={})
    )
    assert (found.failures_tolerated, set(found.single_points)) == (0, {"db1", "db2"})
    assert all("depend on db3" in cause for cause in found.single_points.values())


@pytest.mark.parametrize(("policy", "tolerated"), [("strict", 0), ("available", 1)])
def test_a_healthy_group_of_two(policy: str, tolerated: int):
    state = cluster_state(data=("db1", "db2"), witnesses=("w1",), policy=policy, engine=Engine.GROUP, source_acks=0)
    three, answers = healthy_group(), healthy(state=state)
    group = {"members": three["db1"].report.observation.group.members[:2], "was_whole": True}
    for name in state.data_members:
        answers[name] = with_mysql(answers[name], observed(three[name], group=group).report.mysql)
    found = status(answers)
    assert (found.health, found.failures_tolerated) == (Health.OK, tolerated)


@pytest.mark.parametrize(("policy", "weak"), [("strict", {"db1", "db2", "db3"}), ("available", set())])
def test_three_members_are_left_of_a_group_of_five(policy: str, weak: set[str]):
    state = cluster_state(data=FIVE, required_acks=2, policy=policy, engine=Engine.GROUP, source_acks=0)
    answers = healthy(state=replace(state, sync_set=FIVE[:3], locked=FIVE[3:]))
    for name, one in healthy_group().items():
        answers[name] = with_mysql(answers[name], observed(one, group={"was_whole": True}).report.mysql)
    assert set(single_points(status(answers))) == weak


def test_the_mode_of_a_group():
    assert status(healthy()).group_mode is None
    assert status(healthy_group()).group_mode == "single-primary"
    assert status(healthy_group(primaries=("db1", "db2", "db3"))).group_mode == "multi-primary"


# --- advice -------------------------------------------------------------------------------------------


def advised(answers: Mapping[str, Answer], code: IssueCode) -> tuple[str, str]:
    found = status(answers)
    issue = next(issue for issue in found.issues if issue.code is code)
    return issue.text, advice(issue, found)


def test_wait_only_for_a_member_that_makes_progress():
    joining = {"state": MySQLState.JOINING}
    assert advised(with_replica(healthy(), "db3", joining), IssueCode.JOINING)[1] == IssueCode.JOINING.entry.advice
    for trouble in ({"receiver": ReceiverState.CONNECTING, "receiver_error": "denied"}, {"applier_error": "denied"}):
        answers = with_replica(healthy(), "db3", joining, **trouble)
        answers["db3"] = replace(answers["db3"], report=replace(answers["db3"].report, note="follows db1"))
        text, what = advised(answers, IssueCode.REPLICA_NOT_REPLICATING)
        assert "denied" in text
        assert commands_in(what) == {"member rebuild db3" if "applier_error" in trouble else "logs db3"}


@pytest.mark.parametrize("code", [IssueCode.NOT_A_VOTER, IssueCode.NOT_IN_SYNC_SET])
def test_hosts_that_force_members_has_excluded(code: IssueCode):
    answers = with_state(cut_off(healthy(), "db3"), sync_set=("db1", "db2"))
    answers = {name: replace(one, raft=replace(one.raft, voters=("db1", "db2"))) for name, one in answers.items()}
    assert advised(answers | {"db3": "refused"}, code)[1] == AWAY.format(member="db3")
