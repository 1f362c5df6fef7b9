"""How far a member fills its role."""

from __future__ import annotations

import pytest

from raftctl.cluster.state import MemberRole
from raftctl.planner.evidence.standing import Standing, standing
from raftctl.reports.facts import Fitness, MemberReport, MySQLState
from tests.support.builders.planner_builders import a_channel, a_member, a_replica, a_report, a_semi_sync, a_state

STATE = a_state(members=(*a_state().members.values(), a_member("w1", role=MemberRole.WITNESS)))


def db2(**facts):
    return a_report("db2", state=STATE, **facts)


@pytest.mark.parametrize(
    ("report", "expected"),
    [
        (None, Standing.AWAY),
        (MemberReport("db2", 1, 0, 0), Standing.AWAY),
        (db2(mysql=MySQLState.DOWN), Standing.AWAY),
        (db2(fitness=Fitness(unfit="it has a filter")), Standing.UNFIT),
        (db2(seen=a_replica(channel=a_channel(source="db3"))), Standing.UP),
        (db2(seen=a_replica(channel=a_channel(applier_running=False))), Standing.ATTACHED),
        (db2(seen=a_replica(semi_sync=a_semi_sync(replica_status=False))), Standing.ATTACHED),
        (a_report("db1", state=STATE, mysql=MySQLState.JOINING), Standing.ATTACHED),
        (db2(), Standing.WORKING),
        (a_report("db1", state=STATE), Standing.WORKING),
        (MemberReport("w1", 1, 0, 0), Standing.WORKING),
    ],
)
def test_each_standing(report, expected):
    assert standing(STATE, report) is expected
