"""`GET /throttle` holds a job for the replicas that it could leave behind, and whenever it cannot tell."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import Drain, MemberRole, Phase
from raftctl.controller.api.throttle import Cause, Throttled, throttled
from raftctl.reports.facts import MySQLFacts, MySQLState
from raftctl.reports.observation import ReplicationOptions
from tests.support.builders.api_server import asking, serving
from tests.support.builders.lone_leader import lone_leader
from tests.support.builders.planner_builders import a_change, a_channel, a_member, a_replica, a_report, a_state, a_view

STATE = a_state(members=[*map(a_member, ("db1", "db2", "db3")), a_member("w1", role=MemberRole.WITNESS)])
BEHIND, UNKNOWN = Throttled(Cause.LAG, "db3", 9.0), Throttled(Cause.LAG_UNKNOWN, "db3")


def db3(lag=9.0, *, mysql=MySQLState.REPLICA, delay=0, **changes):
    seen = a_replica(channel=a_channel(apply_lag_seconds=lag), by_hand=ReplicationOptions(delay_seconds=delay))
    return a_report("db3", state=STATE, seen=seen, mysql=mysql, **changes)


def verdict(report, state=STATE, **view):
    others = a_report("db2", state=state, seen=a_replica(channel=a_channel(apply_lag_seconds=0.5)))
    return throttled(state, a_view(state, reports=[others, report], **view), 2.0, has_leader=True)


@pytest.mark.parametrize(
    ("report", "expected"),
    [
        (db3(2.0), None),
        (db3(), BEHIND),
        (replace(db3(), mysql=MySQLFacts(MySQLState.REPLICA, db3(0.0).observation, behind_seconds=9.0)), BEHIND),
        (db3(mysql=MySQLState.JOINING), BEHIND),
        (db3(None), UNKNOWN),
        (db3(0.0, mysql=MySQLState.UNRESPONSIVE, unanswered_seconds=2.0), UNKNOWN),
        (db3(mysql=MySQLState.UNRESPONSIVE, unanswered_seconds=60.0), None),
        (db3(mysql=MySQLState.DOWN), None),
        (db3(mysql=MySQLState.REBUILDING), None),
        (db3(delay=3600), None),
    ],
)
def test_which_replicas_count(report, expected) -> None:
    assert verdict(report) == expected


def test_an_async_replica_counts_and_a_drained_one_does_not() -> None:
    members = STATE.members | {"db3": a_member("db3", role=MemberRole.ASYNC)}
    assert verdict(db3(), replace(STATE, members=members)) == BEHIND
    assert verdict(db3(), replace(STATE, drains={"db3": Drain("a dump", "dba", 0)})) is None


def test_a_late_report_is_no_death_and_neither_is_the_start_of_this_controller() -> None:
    assert [verdict(db3(), ages={"db3": age}) for age in (3.0, 60.0)] == [UNKNOWN, None]
    assert [verdict(db3(), missing=["db3"], listening=seconds) for seconds in (1.0, 60.0)] == [UNKNOWN, None]


@pytest.mark.parametrize("phase", [Phase.SWITCHOVER, Phase.FAILOVER, Phase.PROMOTING])
def test_a_change_of_primary_holds_jobs(phase: Phase) -> None:
    assert verdict(db3(0.0), a_change(phase)) == Throttled(Cause.NO_PRIMARY)


def test_a_controller_without_a_leader_holds_jobs() -> None:
    assert throttled(STATE, a_view(STATE), 2.0, has_leader=False) == Throttled(Cause.NO_LEADER)


async def test_a_witness_answers_strangers_and_refuses_a_wrong_limit(tmp_path) -> None:
    """Its cluster's first primary has not opened yet."""
    expected = {"": 503, "lag=2s": 503, "lag=soon": 400, "lag=-1s": 400, "lag=nan": 400, "lag=": 400, "lags=2s": 400}
    async with lone_leader(tmp_path) as node, serving(node) as server, asking(server, node, tmp_path, None) as ask:
        for query, status in expected.items():
            for method in ("GET", "HEAD"):
                async with ask(method, f"/throttle?{query}") as answer:
                    assert answer.status == status, (method, query)
        async with ask("GET", "/throttle") as answer:
            assert (await answer.text()).strip() == Cause.NO_PRIMARY
