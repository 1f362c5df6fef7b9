"""Which zones can be lost, and when that is a problem."""

from __future__ import annotations

import itertools
from unittest.mock import Mock

import pytest

from raftctl.cli.views.nagios import Level, Topic, judge
from raftctl.cluster.apply import apply
from raftctl.cluster.commands import BeginFailover, Cause, ShrinkSyncSet
from raftctl.cluster.events import Severity
from raftctl.cluster.state import Pause, Phase
from raftctl.planner import semi_sync
from raftctl.planner.prediction.fault_tolerance import predict_tolerance
from raftctl.planner.prediction.zone_layout import healthy_view, helpful_settings, judge_layout
from raftctl.planner.semi_sync.explain import as_fenced
from raftctl.planner.semi_sync.failover import choose
from raftctl.planner.semi_sync.sync_set import maintain
from raftctl.reports.facts import FaultTolerance, Fitness
from raftctl.status.advice import problems
from raftctl.status.history import severities
from raftctl.status.model import Health, IssueCode
from tests.support.builders.member_facts import cut_off, gtids, healthy, leaderless, replace, with_mysql
from tests.support.builders.scrapes import sample_of, series_of
from tests.support.builders.zoned_facts import IN_ONE_ZONE, TWO_AND_TWO, answers_in, status_without, zoned

AVAILABLE, ZONE = {"durability_policy": "available"}, {"durability": "zone"}


def safe(zones) -> str:
    assert all(zone.can_be_lost == (zone.cause is None) for zone in zones)
    return "".join(zone.name for zone in zones if zone.can_be_lost)


def codes(status):
    return {issue.code for issue in status.issues}


def reporting(answers, name, *, seen=(), **report):
    mysql = answers[name].report.mysql
    mysql = mysql and replace(mysql, observation=replace(mysql.observation, **dict(seen)))
    return answers | {name: with_mysql(answers[name], mysql, **report)}


@pytest.mark.parametrize(
    ("state", "now", "always", "helps"),
    [
        (zoned("abc"), "abc", "abc", None),
        (zoned("abc", **ZONE), "abc", "abc", None),
        (zoned("aab"), "b", "b", {}),
        (zoned("ab", "c", **AVAILABLE), "abc", "abc", None),
        (zoned("ab", "c"), "abc", "abc", None),
        (zoned("aabb", "c"), "abc", "abc", None),
        (zoned("aabb", "c", **ZONE), "abc", "abc", None),
        (zoned("aabb", "c", durability="1"), "bc", "c", ZONE),
        (TWO_AND_TWO, "abc", "abc", None),
        (zoned("aabbc", **ZONE), "abc", "abc", None),
        (zoned("aabbc", durability="1"), "bc", "c", ZONE),
        (zoned("abc", durability="async"), "bc", "", ZONE),
        (zoned("abc", failover_automatic=False, **ZONE), "bc", "", {"failover_automatic": True}),
        (zoned("aaa", readers="ff"), "f", "f", {}),
        (zoned(["a", "", ""]), "a", "a", None),
        (zoned("abc", group=True), "abc", "abc", None),
        (zoned("aab", group=True), "b", "b", {}),
        (zoned("aabb", "c", group=True, **AVAILABLE), "c", "c", {}),
        (zoned("ab", "c", group=True), "c", "c", AVAILABLE),
        (zoned("aabbc", readers="f", group=True), "abcf", "abcf", None),
    ],
)
def test_layouts(state, now, always, helps):
    status = status_without(answers_in(state))
    assert (safe(status.zones), safe(judge_layout(state))) == (now, always)
    assert (status.issues, judge(status, Topic.ALL).level) == ((), Level.OK)
    assert helps is None or helpful_settings(state) == helps


@pytest.mark.parametrize(
    ("changes", "zones"),
    [
        ({"paused": Pause("", "ann", 0)}, "bc"),
        ({"passive": ()}, "bc"),  # zone b is back, but db2 may still be the only replica with a write
        ({"passive": (), "locked": ("db2",)}, "bc"),
        ({"required_acks": 0}, "bc"),
        ({"settings": replace(TWO_AND_TWO.settings, durability="async")}, "bc"),
        ({"phase": Phase.PROMOTING}, ""),
    ],
    ids=str,
)
def test_what_the_log_takes_away(changes, zones):
    assert safe(status_without(answers_in(replace(TWO_AND_TWO, **changes))).zones) == zones


SOURCE = answers_in(TWO_AND_TWO)["db1"].report.observation.semi_sync


@pytest.mark.parametrize(
    ("name", "report", "zones"),
    [
        ("db3", {"forgot": True}, "bc"),
        ("db2", {"forgot": True}, "abc"),
        ("db1", {"seen": {"semi_sync": replace(SOURCE, source_status=False)}}, "bc"),
        ("db1", {"fitness": Fitness(unprotected="a filter")}, "bc"),
        ("db4", {"fitness": Fitness(missing_rows="lacks rows", only_filtered=True)}, "bc"),
        ("db4", {"fitness": Fitness(missing_rows="lacks rows")}, "abc"),  # it is not promoted
        ("db1", {"seen": {"read_only": True}}, ""),
        ("w1", {"unheard": ("db3", "db4")}, "bc"),
        ("w1", {"unheard": ("db3",)}, "abc"),
    ],
)
def test_what_a_report_takes_away(name, report, zones):
    assert safe(status_without(reporting(answers_in(TWO_AND_TWO), name, **report)).zones) == zones


def test_a_passive_replica_that_is_far_behind_cannot_replace_a_zone():
    answers = answers_in(TWO_AND_TWO)
    for name in ("db1", "db3", "db4"):
        answers = reporting(answers, name, seen={"gtid_executed": gtids(100)})
    answers["w1"] = replace(answers["w1"], primary_long_ago=gtids(50))
    assert safe(status_without(answers).zones) == "ac"


def test_without_a_leader_zones_are_listed_and_none_can_be_lost():
    zones = status_without(leaderless(answers_in(TWO_AND_TWO))).zones
    assert ([zone.members for zone in zones], safe(zones)) == ([("db1", "db2"), ("db3", "db4"), ("w1",)], "")


def test_an_older_leader_tells_no_zones():
    answers = answers_in(zoned("abc"))
    answers["db1"] = replace(answers["db1"], outlook=FaultTolerance(1, {}, 0))
    assert safe(status_without(answers).zones) == "abc"


@pytest.mark.parametrize("data", ["aabbc", "aaabc", "abbcc", "aaabbbc", "aabb", "abbbbbc"])
@pytest.mark.parametrize("policy", ["strict", "available"])
def test_the_number_of_failures_is_that_of_a_search_through_all_sets(data, policy):
    state = zoned(data, "dd", "f", durability_policy=policy, **ZONE)
    view = healthy_view(state)
    sets = (lost for size in itertools.count(1) for lost in itertools.combinations(state.members, size))
    smallest = next(lost for lost in sets if not semi_sync.explain_losses(state, view, lost).serving)
    assert predict_tolerance(state, view).failures_tolerated == len(smallest) - 1


def test_members_without_a_vote_add_no_work(monkeypatch):
    found, explain = set(), semi_sync.explain_losses
    for readers in (3, 30):
        monkeypatch.setattr(semi_sync, "explain_losses", asked := Mock(wraps=explain))
        state = zoned("aabbc", readers=[f"z{number}" for number in range(readers)])
        assert predict_tolerance(state, healthy_view(state)).failures_tolerated == 2
        found.add(asked.call_count)
    assert len(found) == 1


def test_a_lost_passive_replica_puts_nothing_at_risk():
    answers = reporting(answers_in(TWO_AND_TWO), "db1", seen={"gtid_executed": gtids(5)})
    status = status_without(answers, "db2")
    assert (status.at_risk.transactions, status.failures_tolerated) == (0, 1)


@pytest.mark.parametrize("is_reached", [False, True])
def test_one_lost_zone_is_one_problem(is_reached):
    answers = cut_off(cut_off(answers_in(IN_ONE_ZONE), "db3"), "db4")
    status = status_without(answers, *(() if is_reached else ("db3", "db4")))
    (problem,) = problems(status)
    assert (problem.members, status.health, safe(status.zones)) == ("db3, db4", Health.DEGRADED, "")
    assert {IssueCode.WRITES_IN_ONE_ZONE, IssueCode.ZONE_CANNOT_BE_LOST} <= codes(status)
    assert "zone b" in problem.advice


def test_without_the_witness_no_other_zone_can_be_lost():
    (problem,) = problems(status_without(answers_in(TWO_AND_TWO), "w1"))
    assert [issue.code for issue in problem.consequences] == [IssueCode.ZONE_CANNOT_BE_LOST] * 2


@pytest.mark.parametrize("data", ["aaa", "aab"])
def test_a_layout_that_breaks_the_promise_warns_but_holds_up_no_operation(data):
    status = status_without(answers_in(zoned(data, **ZONE, **AVAILABLE)))
    assert (codes(status), status.availability_issues) == ({IssueCode.ZONE_CANNOT_BE_LOST}, ())


def test_lost_members_without_a_vote_cost_nothing():
    status = status_without(answers_in(zoned("abc", readers="ffff", **ZONE)), "r1", "r2", "r3", "r4")
    assert (status.quorum.reachable, status.quorum.voters, status.failures_tolerated) == (3, 3, 1)
    assert (codes(status), safe(status.zones)) == ({IssueCode.MEMBER_UNREACHABLE}, "abc")
    assert (judge(status, Topic.QUORUM).level, judge(status, Topic.ALL).level) == (Level.OK, Level.WARNING)


def test_a_region_that_is_left_alone_is_told_how_to_go_on():
    status = status_without(leaderless(answers_in(zoned("aaa", readers="ff"))), "db1", "db2", "db3")
    (problem,) = problems(status)
    assert (status.quorum.reachable, "`raftctl force-members r1 r2 --dry-run`" in problem.advice) == (0, True)


def test_the_metric_exists_only_with_zones():
    def values(answers):
        return {s.labels["zone"]: s.value for s in series_of(sample_of("db1", answers)) if "zone" in s.name}

    assert (values(answers_in(zoned("aab"))), values(healthy())) == ({"a": 0, "b": 1}, {})


def test_the_history_warns_of_one_zone_and_not_of_a_replica_that_becomes_passive():
    def without(*lost):
        view = healthy_view(replace(TWO_AND_TWO, sync_set=tuple(set(TWO_AND_TWO.sync_set) - set(lost))))
        return replace(view, members={name: seen for name, seen in view.members.items() if name not in lost})

    def after(state, command):
        return apply(state, command, 1)[0]

    def locked_out(view):
        state = replace(TWO_AND_TWO, passive=())
        state = after(state, maintain(state, view))
        return after(state, ShrinkSyncSet(based_on=state.version, members=("db2",), required_acks=1)).history

    assert severities(locked_out(without())) == [Severity.INFO] * 2
    assert severities(locked_out(without("db2"))) == [Severity.WARNING] * 2
    grown = after(TWO_AND_TWO, maintain(TWO_AND_TWO, without("db3", "db4")))
    assert (grown.passive, severities(grown.history)) == ((), [Severity.WARNING])
    failed = after(TWO_AND_TWO, BeginFailover(based_on=0, cause=Cause.HOST_SILENT))
    promoted = after(failed, choose(failed, as_fenced(failed, without("db1", "db2"))))
    assert severities(promoted.history) == [Severity.CRITICAL, Severity.WARNING]
