"""The decisions of `raftctl restart`."""

from __future__ import annotations

from typing import Any

import pytest

from raftctl.cluster.state import Drain, Engine, MemberRole
from raftctl.errors import RefusedError, UsageError
from raftctl.operations import restart_plan as planning
from raftctl.operations.restart_plan import Plan, plan_restart
from raftctl.reports.facts import MemberFacts, MySQLState
from raftctl.status.model import ClusterStatus, Issue, IssueCode
from tests.support.builders.member_facts import (
    cluster_state,
    gtids,
    healthy,
    member,
    replace,
    replica_mysqld,
    status_of,
    with_mysql,
    with_mysql_state,
)

PAIR: dict[str, Any] = {"data": ("db1", "db2"), "witnesses": ("w1",)}


def status(answers: dict[str, MemberFacts] | None = None, **state: Any) -> ClusterStatus:
    answers = answers or healthy(state=cluster_state(**state), leader="db1")
    return status_of(members=answers["db1"].state.members, answers=answers)


def with_down(name: str) -> ClusterStatus:
    answers = healthy()
    return status(answers | {name: with_mysql_state(answers[name], MySQLState.DOWN)})


@pytest.mark.parametrize("names", [(), ("db2",), ("db1",), ("db2", "db3")])
def test_a_drain_allows_only_the_restart_of_the_drained_member(names: tuple[str, ...]) -> None:
    drained = status(drains={"db3": Drain("backup", "ann", 0)})
    assert plan_restart(drained, ("db3",)).names == ("db3",)
    with pytest.raises(RefusedError) as refusal:
        plan_restart(drained, names)
    assert refusal.value.reason == "drained"


def test_a_replica_that_is_down_starts_although_another_is_drained() -> None:
    answers = healthy(state=cluster_state(drains={"db3": Drain("backup", "ann", 0)}))
    now = status(answers | {"db2": with_mysql_state(answers["db2"], MySQLState.DOWN)})
    assert plan_restart(now, ["db2"]) == Plan(("db2",), "db1", down=("db2",))


def with_issue(code: IssueCode, name: str | None) -> ClusterStatus:
    return replace(status(), issues=(Issue(code, name, ""),))


@pytest.mark.parametrize(
    ("names", "order", "switches_over"),
    [
        ((), ("db2", "db3", "db1"), True),
        (("db1", "db3", "db2"), ("db3", "db2", "db1"), True),
        (("db3", "db2", "db3"), ("db3", "db2"), False),
        (("db1",), ("db1",), True),
    ],
)
def test_the_primary_comes_last_and_nobody_twice(names, order, switches_over):
    plan = plan_restart(status(), names)
    assert (plan.names, plan.switches_over) == (order, switches_over)


def test_witnesses_are_skipped():
    assert plan_restart(status(**PAIR), ()).names == ("db2", "db1")


@pytest.mark.parametrize("name", ["w1", "db9"])
def test_only_members_with_a_mysqld_can_be_named(name):
    with pytest.raises(UsageError, match=name):
        plan_restart(status(**PAIR), ["db2", name])


def test_a_host_that_is_only_in_the_inventory_is_ignored():
    answers = healthy()
    members = {**answers["db1"].state.members, "db4": member("db4")}
    now = status_of(members=members, answers={**answers, "db4": "connection refused"})
    assert now.issues
    assert (plan_restart(now, ()).names, planning.obstacles(now, ())) == (("db2", "db3", "db1"), [])


def test_a_replica_that_is_down_comes_first_but_only_if_it_is_named():
    assert plan_restart(with_down("db3"), ["db1", "db2", "db3"]) == Plan(("db3", "db2", "db1"), "db1", down=("db3",))
    assert plan_restart(with_down("db3"), ()).down == ()
    assert plan_restart(with_down("db1"), ["db1"]).down == ()


def test_a_mysqld_that_is_down_is_an_obstacle():
    assert [(one.code, one.member) for one in planning.obstacles(with_down("db3"), ["db2", "db3"])] == [
        (IssueCode.MYSQLD_DOWN, "db3")
    ]


@pytest.mark.parametrize("code", [code for code in IssueCode if code.is_outage or code in planning.CATCHING_UP])
def test_critical_issues_and_members_that_catch_up_are_obstacles(code):
    assert planning.obstacles(with_issue(code, "db2"), ["db2"])


def test_a_switchover_must_not_lose_what_only_the_primary_has():
    assert planning.obstacles(with_issue(IssueCode.WRITES_UNPROTECTED, "db1"), ["db1"])


@pytest.mark.parametrize("code", [IssueCode.PAUSED, IssueCode.OUTSIDER_ACKNOWLEDGES, IssueCode.CERTIFICATE_EXPIRES])
def test_harmless_issues_are_no_obstacles(code):
    assert planning.obstacles(with_issue(code, None), ()) == []


@pytest.mark.parametrize(
    ("name", "pending", "blocks"), [("db2", ["db2"], False), ("db2", ["db3"], True), ("db1", ["db1"], True)]
)
def test_what_a_restart_cures_is_accepted_on_a_replica_until_its_restart(name, pending, blocks):
    assert bool(planning.obstacles(with_issue(IssueCode.CONNECTIONS_USED_UP, name), pending)) == blocks


@pytest.mark.parametrize(
    ("state", "reason"),
    [
        (PAIR, "would-lose-durability"),
        (PAIR | {"engine": Engine.GROUP}, "would-lose-durability"),
        ({"required_acks": 2}, "would-lose-durability"),
        ({"data": ("db1",), "required_acks": 0, "policy": "available"}, "last-member"),
    ],
)
def test_a_restart_that_would_stop_writes_is_refused(state, reason):
    with pytest.raises(RefusedError) as refused:
        planning.require_writes_go_on(status(**state), "db1")
    assert refused.value.reason == reason


@pytest.mark.parametrize(
    ("state", "warns"),
    [
        ({}, None),
        ({"engine": Engine.GROUP}, None),
        ({"policy": "available"}, None),
        (PAIR | {"required_acks": 0}, None),
        (PAIR | {"policy": "available"}, "only on the primary"),
        (PAIR | {"policy": "available", "engine": Engine.GROUP}, "only on the primary"),
        ({"required_acks": 2, "policy": "available"}, "2 copies instead of 3"),
    ],
)
def test_the_plan_says_if_writes_have_fewer_copies(state, warns):
    now = status(**state)
    plan = plan_restart(now, ())
    for name in plan.names:
        planning.require_writes_go_on(now, name)
    extra = planning.describe(now, plan, "db2")[len(plan.names) + 1 :]
    assert [warns in line for line in extra] == ([True] if warns else [])


def test_a_pair_restarts_with_all_its_copies_if_its_witness_can_stand_in():
    now = status(**PAIR)
    planning.require_writes_go_on(now, "db2", {"w1": ""})
    assert planning.warning(now, plan_restart(now, ())) is None
    with pytest.raises(RefusedError) as refused:
        planning.require_writes_go_on(now, "db2", {"w1": "its disk is full"})
    assert list(refused.value.causes) == ["its disk is full"]


def test_with_durability_zone_the_witness_must_be_in_another_zone():
    def zoned(zones):
        now = status(**PAIR)
        rows = tuple(replace(row, zone=zone) for row, zone in zip(now.members, zones, strict=True))
        return replace(now, members=rows, durability=replace(now.durability, mode="zone"))

    planning.require_writes_go_on(zoned("abc"), "db2", {"w1": ""})
    with pytest.raises(RefusedError):
        planning.require_writes_go_on(zoned("aba"), "db2", {"w1": ""})


def test_writes_do_not_need_an_async_member():
    members = {**cluster_state(**PAIR).members, "db3": member("db3", role=MemberRole.ASYNC)}
    now = status(healthy(state=replace(cluster_state(**PAIR), members=members)))
    planning.require_writes_go_on(now, "db3")
    assert plan_restart(now, ()).names == ("db2", "db3", "db1")
    assert planning.warning(now, plan_restart(now, ["db3"])) is None


@pytest.mark.parametrize(
    ("state", "uptime", "is_new"),
    [(MySQLState.JOINING, 4, True), (MySQLState.REPLICA, 600, False), (MySQLState.DOWN, 4, False)],
)
def test_a_report_about_the_old_process_does_not_count(state, uptime, is_new):
    mysql = replica_mysqld(name="db2")
    mysql = replace(mysql, state=state, observation=replace(mysql.observation, uptime_seconds=uptime))
    assert planning.has_restarted(with_mysql(healthy()["db2"], mysql), 5.0) == is_new


@pytest.mark.parametrize(("delay", "backlog"), [(0, 10), (3600, 2)])
def test_a_member_must_apply_its_backlog_unless_it_is_delayed(delay, backlog):
    answers, mysql = healthy(), replica_mysqld(name="db2", executed=90, received=98)
    seen = replace(mysql.observation, by_hand=replace(mysql.observation.by_hand, delay_seconds=delay))
    now = status(answers | {"db2": with_mysql(answers["db2"], replace(mysql, observation=seen))})
    assert planning.written(now) == gtids(100)
    assert planning.backlog(now, "db2", gtids(100)) == backlog


def test_a_lost_member_without_a_vote_is_left_out_and_stops_nobody_else():
    state = cluster_state()
    state = replace(state, members=state.members | {"a4": replace(member("a4", role=MemberRole.ASYNC), vote=False)})
    answers = {
        m: replace(one, raft=replace(one.raft, voters=state.sync_set)) for m, one in healthy(state=state).items()
    }
    now = status(answers | {"a4": "no route"})
    assert plan_restart(now, ()) == Plan(("db2", "db3", "db1"), "db1", skipped=("a4",))
    assert plan_restart(now, ["a4"]).names == ("a4",)
    assert planning.obstacles(now, ()) == []
    assert {issue.member for issue in planning.obstacles(now, (), turn="a4")} == {"a4"}


def test_with_durability_zone_writes_need_the_only_member_of_the_second_zone():
    now = status()
    rows = tuple(replace(row, zone=zone) for row, zone in zip(now.members, "aab", strict=True))
    now = replace(now, members=rows, durability=replace(now.durability, mode="zone"))
    planning.require_writes_go_on(now, "db2")
    with pytest.raises(RefusedError) as refusal:
        planning.require_writes_go_on(now, "db3")
    assert refusal.value.reason == "would-lose-durability"
    now = replace(now, durability=replace(now.durability, policy="available"))
    assert [bool(planning.warning(now, plan_restart(now, [name]))) for name in ("db2", "db3")] == [False, True]


def test_a_named_replica_that_nobody_can_follow_restarts_first_and_alone() -> None:
    moved = with_issue(IssueCode.PATH_FAILS, "db3")
    plan = plan_restart(moved, ["db2", "db3"])
    assert (plan.names, plan.ailing) == (("db3", "db2"), "db3")
    assert planning.obstacles(moved, plan.names, ailing=plan.ailing) == []
    assert planning.obstacles(moved, ["db2"], ailing=plan.ailing), "its restart has not helped"
    assert not plan_restart(moved, []).ailing


def test_a_copy_that_stands_still_is_not_ended_by_a_restart() -> None:
    issues = Issue(IssueCode.REBUILDING, "db3", ""), Issue(IssueCode.NO_PROGRESS, "db3", "")
    assert not plan_restart(replace(status(), issues=issues), ["db3"]).ailing


def test_the_changes_of_a_restart_are_those_of_options_and_hold_no_secret() -> None:
    before = {"port": "3306", "gtid_executed": "1", "report_password": "old", "tmpdir": "/a"}
    after = {"port": "3307", "gtid_executed": "2", "report_password": "new", "tmpdir": "/a"}
    assert planning.changed_variables(before, after, ["port", "report_password", "tmpdir"]) == ["port: 3306 -> 3307"]
