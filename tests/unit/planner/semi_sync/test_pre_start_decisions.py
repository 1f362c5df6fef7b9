"""Whether mysqld may start: who waits for what, and for how long."""

from __future__ import annotations

from typing import Any

import pytest

from raftctl.cluster.state import ClusterState, Pause, Phase
from raftctl.planner.plans import Compare, Start, Wait
from raftctl.planner.semi_sync.local import CHANGE_SECONDS, GRACE_SECONDS, STUCK_SECONDS, decide_start
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MySQLState
from tests.support.builders.member_facts import cluster_state
from tests.support.builders.planner_builders import a_change, a_report, a_state, a_view
from tests.support.builders.settings import some_settings

NOTHING_HEARD = ClusterView({}, 0.0, 0.0)
FAILOVER: dict[str, Any] = {"phase": Phase.FAILOVER, "epoch": 5, "primary": "", "previous_primary": "db1"}


def state(**changes: Any) -> ClusterState:
    return cluster_state(**changes)


@pytest.mark.parametrize(
    ("me", "now", "waited", "kind"),
    [
        ("db1", ClusterState(), 0.0, Start),  # not bootstrapped
        # the primary: the leader fails over at once if it can
        ("db1", state(), 0.0, Wait),
        ("db1", state(), GRACE_SECONDS, Start),
        ("db1", state(sync_set=("db1",), required_acks=0), 0.0, Start),
        ("db1", state(settings=some_settings(failover_automatic=False)), 0.0, Start),
        ("db1", state(paused=Pause(reason="", by="", at_ms=0)), 0.0, Start),
        # a failover is under way: the previous primary waits for the next one, for as long as it may not be needed
        ("db1", state(**FAILOVER), 0.0, Wait),
        ("db1", state(**FAILOVER), CHANGE_SECONDS, Start),
        ("db2", state(**FAILOVER), 0.0, Start),
        ("db3", state(**FAILOVER, sync_set=("db1", "db2")), 100.0, Wait),
        # another primary
        ("db2", state(), 0.0, Start),
        ("db1", state(primary="db2", sync_set=("db2", "db3")), 0.0, Compare),
        ("db1", state(primary="db2", phase=Phase.PROMOTING, sync_set=("db2", "db3")), 0.0, Compare),
        ("db9", state(), 0.0, Compare),  # asynchronous, or no member any more
    ],
)
def test_who_may_start(me: str, now: ClusterState, waited: float, kind: type) -> None:
    assert isinstance(decide_start(now, me, NOTHING_HEARD, waited=waited), kind)


def test_compared_with_the_primary_of_now() -> None:
    now = state(primary="db2", previous_primary="db1", sync_set=("db2", "db3"))
    assert decide_start(now, "db1", NOTHING_HEARD, waited=0.0) == Compare("db2")


@pytest.mark.parametrize(
    ("db3", "waited", "kind"),
    [
        ({}, CHANGE_SECONDS, Wait),
        ({}, STUCK_SECONDS, Start),
        ({"forgot": True}, CHANGE_SECONDS, Start),
        ({"mysql": MySQLState.DOWN}, CHANGE_SECONDS, Start),
    ],
)
def test_a_slow_failover_starts_the_old_primary_only_if_it_needs_it(db3, waited, kind):
    now = a_change(Phase.FAILOVER)
    reports = [
        a_report("db1", state=now, mysql=MySQLState.DOWN),
        a_report("db2", state=now, fenced=True),
        a_report("db3", state=now, **db3),
    ]
    assert isinstance(decide_start(now, "db1", a_view(now, reports=reports), waited=waited), kind)


@pytest.mark.parametrize(
    ("missing", "waited", "kind"),
    [((), GRACE_SECONDS, Wait), ((), CHANGE_SECONDS, Start), (("db3",), GRACE_SECONDS, Start)],
)
def test_a_crashed_primary_waits_for_a_slow_leader_only_if_a_failover_is_due(missing, waited, kind):
    now = a_state()
    view = a_view(now, reports=[a_report("db1", state=now, mysql=MySQLState.DOWN)], missing=missing)
    assert isinstance(decide_start(now, "db1", view, waited=waited), kind)
