"""The way back to the preferred zone, a group's weights, and the donor of a rebuild."""

from __future__ import annotations

import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.apply import remember
from raftctl.cluster.request_bodies import RebuildRequest
from raftctl.cluster.state import Drain, Pause
from raftctl.planner.engines import rules_for
from raftctl.planner.evidence.reports import ReportBook
from raftctl.planner.group.settings import member_weight
from raftctl.planner.members.donors import near_donor
from raftctl.planner.prediction.zone_layout import healthy_view
from raftctl.planner.primary.switch_back import is_overruled, renewal, wait_seconds
from raftctl.planner.requests import plan_request
from raftctl.reports.facts import Fitness, MySQLState, PathFailure, Shared
from raftctl.reports.observation import ReplicationOptions
from tests.support.builders.apply_builders import a_forced_membership, flooded
from tests.support.builders.member_facts import cluster_state, gtids, healthy, healthy_group, replace
from tests.support.builders.planner_builders import a_promote, applied
from tests.support.builders.settings import some_settings

PREFERS_A = some_settings(failover_prefer_zone="a", failover_cooldown=0.0)


def placed(state, zones, **changes):
    members = {name: replace(one, zone=zone) for (name, one), zone in zip(state.members.items(), zones, strict=True)}
    return replace(state, members=members, **changes)


def mysql(report, **changes):
    return replace(report, mysql=replace(report.mysql, **changes))


def seen(report, **changes):
    return mysql(report, observation=replace(report.observation, **changes))


def down(report):
    return mysql(report, state=MySQLState.DOWN)


AWAY = placed(cluster_state(), "bac", settings=PREFERS_A)  # db1 is the primary, db2 is in the preferred zone


def move(old, new, motive=c.Motive.AUTOMATIC):
    begin = c.BeginSwitchover(based_on=0, target=new, motive=motive)
    return (begin, old, ""), (a_promote(AWAY, target=new), "", new)


def failover(at_ms=0):
    begin = c.BeginFailover(based_on=0, at_ms=at_ms, cause=c.Cause.MYSQLD_DEAD)
    return (begin, "db2", ""), (a_promote(AWAY, target="db1"), "", "db1")


def after(steps):
    """Each step is a command, the primary before it and the primary after it."""
    state = AWAY
    for command, old, new in steps:
        state = remember(replace(state, primary=new), command, was_primary=old, index=0)
    return state


def changing(**changes):
    return c.ChangeSettings(replaces=0, settings=replace(PREFERS_A, **changes))


BACK, LEFT, FAILED = move("db1", "db2"), move("db2", "db1", c.Motive.REQUESTED), failover()
ABORT = c.AbortSwitchover(based_on=0, why="")
ABORTED = BACK[0], (ABORT, "", "db1")


def switches_at(answers, member="", fault=None, during=range(200), **changes):
    """Return the second in which the leader switches back, None if it does not."""
    state, book = placed(answers["db1"].state, "bac", **{"settings": PREFERS_A} | changes), ReportBook(0.0)
    for now in range(130):
        for name, facts in answers.items():
            report = replace(facts.report, seq=now + 1)
            if report := fault(report) if name == member and now in during else report:
                book.add(report, state, now)
        view = book.view(now=now, version_since=0.0, failover_since=0.0, hung_up={})
        if isinstance(command := rules_for(state.engine).decide(state, view).command, c.BeginSwitchover):
            assert command.target == "db2"
            return now
    return None


@pytest.mark.parametrize("answers", [healthy(), healthy_group()], ids=["semi-sync", "group"])
@pytest.mark.parametrize(
    ("case", "second"),
    [
        ({}, 10),
        ({"settings": replace(PREFERS_A, failover_cooldown=60.0)}, 60),
        ({"settings": replace(PREFERS_A, failover_automatic=False)}, None),
        ({"settings": some_settings()}, None),
        ({"paused": Pause("", "dba", 0)}, None),
        ({"drains": {"db2": Drain("", "dba", 0)}}, None),
        ({"switch_back": after(LEFT).switch_back}, None),
        ({"switch_back": after(ABORTED).switch_back}, 20),
        ({"switch_back": after((*BACK, *FAILED) * 2).switch_back}, 40),
        ({"member": "db2", "fault": down, "during": [8]}, 19),
        ({"member": "db2", "fault": lambda _: None, "during": range(4, 8)}, 18),
        ({"member": "db2", "fault": lambda r: replace(r, forgot=True)}, None),
        ({"member": "db2", "fault": lambda r: replace(r, unheard=("db3",))}, None),
        ({"member": "db2", "fault": lambda r: seen(r, version="9.7.5")}, None),
        ({"member": "db2", "fault": lambda r: seen(r, gtid_executed=gtids(9), gtid_received=gtids(9))}, None),
        ({"member": "db3", "fault": lambda r: replace(r, seq=1), "during": [8]}, 18),
        ({"member": "db3", "fault": down, "during": range(5, 40)}, 50),
        ({"member": "db3", "fault": down}, 100),
        ({"member": "db3", "fault": lambda r: seen(r, donates=True)}, None),
    ],
)
def test_when_the_primary_returns(answers, case, second):
    assert switches_at(answers, **case) == second


@pytest.mark.parametrize(
    ("state", "overruled", "wait"),
    [
        (after(FAILED), False, 10),
        (after(LEFT), True, 10),
        (after(move("db2", "db1")), False, 10),
        (after((LEFT[0], (ABORT, "", "db2"), *FAILED)), False, 10),
        (after((*LEFT, *ABORTED)), True, 20),
        (after((*LEFT, *move("db1", "db3", c.Motive.REQUESTED)[:1], (ABORT, "", "db1"))), True, 10),
        (after((*LEFT, (c.FollowGroup(based_on=0, primary="db2"), "db1", "db2"), *FAILED)), False, 10),
        (after((*move("db1", "db2", c.Motive.REQUESTED), *FAILED)), False, 10),
        (applied(after((*ABORTED, *LEFT)), c.PreferZone()), False, 10),
        (applied(replace(after(LEFT), settings=replace(PREFERS_A, failover_prefer_zone="c")), changing()), False, 10),
        (applied(after(LEFT), changing(durability="all")), True, 10),
        (after([(a_forced_membership(target="db1"), "db2", "db1")]), True, 10),
        (flooded(after(LEFT)), True, 10),
        (flooded(after(FAILED)), False, 10),
        (after(ABORTED * 100), False, 6 * 3600),
        (after((*ABORTED, *BACK, *failover(at_ms=90_000_000))), False, 10),
    ],
)
def test_what_any_leader_knows_of_earlier_changes(state, overruled, wait):
    assert (is_overruled(state), wait_seconds(state)) == (overruled, wait)
    assert (renewal(state, by="dba") is not None) == (overruled or wait > 10)


@pytest.mark.parametrize(
    ("zones", "preferred", "priority", "weights"),
    [
        (("", "", ""), "", 7, (57, 50)),
        ("abc", "", 7, (57, 50)),
        ("aba", "", 0, (50, 51)),
        ("aba", "", 7, (51, 50)),
        ("abc", "c", 1000, (51, 52)),
    ],
)
def test_a_group_elects_by_preferred_zone_then_priority_then_nearness(zones, preferred, priority, weights):
    state = placed(cluster_state(), zones, settings=some_settings(failover_prefer_zone=preferred))
    state = replace(state, members=state.members | {"db2": replace(state.members["db2"], priority=priority)})
    assert (member_weight(state, "db2"), member_weight(state, "db3")) == weights


SOUND = replace(healthy()["db2"].report, fitness=Fitness(shared=Shared("9.7.4", filters=())))


@pytest.mark.parametrize(("zones", "donor"), [("abb", "db2"), ("bbb", ""), ("abc", ""), (("a", "", ""), "")])
def test_a_replica_is_copied_only_if_it_is_nearer(zones, donor):
    assert near_donor(placed(cluster_state(), zones), "db3", {"db2": SOUND}, gtids(100)) == donor


@pytest.mark.parametrize(("from_primary", "donor"), [(False, "db2"), (True, "")])
def test_a_person_can_ask_for_a_copy_of_the_primary(from_primary, donor):
    state = placed(cluster_state(), "abb")
    plan = plan_request(state, healthy_view(state), RebuildRequest(name="db3", from_primary=from_primary))
    assert near_donor(applied(state, plan.command), "db3", {"db2": SOUND}, gtids(100)) == donor


@pytest.mark.parametrize(
    "report",
    [
        seen(SOUND, gtid_executed=gtids(99)),
        seen(SOUND, gtid_executed=gtids(100) | gtids(1, server="db2")),
        seen(SOUND, by_hand=ReplicationOptions(delay_seconds=5)),
        seen(SOUND, donates=True),
        mysql(SOUND, errant=gtids(1, server="db5")),
        mysql(SOUND, harmless=gtids(1, server="db5")),
        mysql(SOUND, damage="a page"),
        replace(SOUND, fitness=Fitness(shared=Shared("9.7.4", filters=("replicate-do-db = x",)))),
        replace(SOUND, failed_paths={"db2": PathFailure(0, "a schema is READ ONLY")}),
        replace(SOUND, forgot=True),
        replace(SOUND, epoch=3),
    ],
)
def test_a_doubtful_replica_is_not_copied(report):
    assert not near_donor(placed(cluster_state(), "abb"), "db3", {"db2": report}, gtids(100))
