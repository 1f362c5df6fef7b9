"""The run without failures notices a warning that outlasts its task, and a message that nobody needed."""

from __future__ import annotations

import pytest

from raftctl.status.model import Issue, IssueCode
from tests.chaos.administrator.routine import DELIVERY_SECONDS, Done, Sighting, lasting_warnings, needless_messages

LAGS = Issue(IssueCode.REPLICA_LAGGING, "db2", "is behind")
NO_QUORUM = Issue(IssueCode.NO_QUORUM, None, "no leader")
TASKS = (Done("restart", 100, 120, frozenset({"db2"})), Done("switchover", 120, 160, frozenset()))


def test_a_warning_may_end_shortly_after_its_task():
    assert lasting_warnings([Sighting(0, [LAGS]), Sighting(2.9, [LAGS]), Sighting(9, [])], 3) == []


def test_each_warning_that_stays_longer_is_named_once():
    sightings = [Sighting(0, [LAGS]), Sighting(4, [LAGS, NO_QUORUM]), Sighting(7, [LAGS]), Sighting(8, [])]
    assert lasting_warnings(sightings, 3) == [
        "replica-lagging of db2 is still there after 7 s: is behind",
        "no-quorum of the cluster is still there after 4 s: no leader",
    ]


def message(arrived, kind, member, *, resolved=False):
    return {"arrived": arrived, "events": [{"kind": kind, "member": member, "resolved": resolved, "text": "text"}]}


@pytest.mark.parametrize(
    "told",
    [
        pytest.param(message(110, "member-unreachable", "db2"), id="the stopped member"),
        pytest.param(message(120 + DELIVERY_SECONDS, "mysqld-down", "db2"), id="a late delivery"),
        pytest.param(message(110, "single-point-of-failure", "db1"), id="a consequence of the stop"),
        pytest.param(message(150, "member-unreachable", "db2", resolved=True), id="the end of a problem"),
        pytest.param(message(150, "switchover", "db3"), id="no problem of status"),
    ],
)
def test_a_message_that_the_task_explains_is_no_harm(told):
    assert needless_messages([told], TASKS) == []


@pytest.mark.parametrize(
    ("told", "task"),
    [
        pytest.param(message(110, "member-unreachable", "db3"), "restart", id="another member"),
        pytest.param(message(110, "no-quorum", None), "restart", id="the whole cluster"),
        pytest.param(message(150, "member-unreachable", "db2"), "switchover", id="long after the stop"),
        pytest.param(message(150, "single-point-of-failure", "db1"), "switchover", id="a consequence of nothing"),
        pytest.param(message(50, "member-unreachable", "db2"), "the start", id="before the stop"),
    ],
)
def test_any_other_problem_is_harm(told, task):
    (found,) = needless_messages([told], TASKS)
    assert found.startswith(f"{task}: a message reports {told['events'][0]['kind']} ")


@pytest.mark.parametrize(
    ("beside", "about", "needless"),
    [("primary-unreachable", "db2", 0), ("primary-unreachable", "db3", 1), ("mysqld-down", "db2", 1)],
)
def test_a_held_back_failover_is_excused_only_beside_its_stopped_primary(beside, about, needless):
    told = message(110, beside, "db2")
    told["events"].append({"kind": "held-back", "member": None, "resolved": False, "text": f"{about} is silent"})
    assert len(needless_messages([told], TASKS)) == needless
