"""The line of one cluster among several: one controller's answer is enough if all members answered that controller."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Mapping

import pytest

from raftctl.cli.options import Options
from raftctl.client import fleet_queries
from raftctl.client import overview as under_test
from raftctl.client.cluster import Cluster, open_cluster
from raftctl.client.selection import Via
from raftctl.reports.facts import MemberFacts, MySQLState
from raftctl.status.model import ClusterStatus, Health
from tests.support.builders.fake_controllers import FakeCluster
from tests.support.builders.member_facts import cut_off, healthy, leaderless, status_of, with_mysql_state, with_state
from tests.support.waiting import wait_until

SECONDS = 60.0
Answers = dict[str, MemberFacts]


def serve(orders: FakeCluster, answers: Answers, *, reached: Mapping[str, MemberFacts] | None = None) -> Cluster:
    """Serve `answers`. db1 also serves the status that it builds from the members that it `reached`, or from all."""
    orders.serve(answers)
    known = {name: found.replies["GET /v1/member"][1] for name, found in orders.controllers.items()}
    heard = {name: known[name] if reached is None else reached.get(name, "no answer") for name in known}
    members = known["db1"].state.members
    orders.controllers["db1"].replies["GET /v1/status"] = (200, status_of(members=members, answers=heard))
    return open_cluster(Options(inventory=orders.inventory, via=Via.API))


def asked(orders: FakeCluster) -> dict[str, list[str]]:
    return {name: [key for key, _ in found.requests] for name, found in orders.controllers.items()}


@pytest.mark.parametrize(
    "change",
    [
        dict,
        lambda found: with_state(found, primary=""),
        lambda found: found | {"db3": with_mysql_state(found["db3"], MySQLState.DOWN)},
    ],
    ids=["healthy", "no primary", "mysqld down"],
)
def test_one_controller_that_reaches_all_members_is_enough(
    orders: FakeCluster, change: Callable[[Answers], Answers]
) -> None:
    cluster = serve(orders, change(healthy()))
    found = cluster.overview(SECONDS)
    assert asked(orders) == {"db1": ["GET /v1/status"], "db2": [], "db3": []}
    assert found == cluster.status(SECONDS), "asking all members shows the same"


def test_an_isolated_leader_does_not_hide_the_outage(orders: FakeCluster) -> None:
    """db1 still believes that it leads. The others have lost it, and their mysqlds are down."""
    before = healthy(leader="db1")
    lost = leaderless(before)
    now = {name: with_mysql_state(lost[name], MySQLState.DOWN) for name in ("db2", "db3")} | {"db1": before["db1"]}
    found = serve(orders, now, reached={"db1": before["db1"]}).overview(SECONDS)
    assert {row.name: row.mysql.state for row in found.members if row.mysql} == {
        "db1": "primary",
        "db2": "down",
        "db3": "down",
    }
    assert found.health is not Health.OK


def test_all_members_are_asked_if_the_first_does_not_answer(orders: FakeCluster) -> None:
    orders.add_down("db1")
    orders.serve({name: answer for name, answer in cut_off(healthy(), "db1").items() if name != "db1"})
    found = open_cluster(Options(inventory=orders.inventory, via=Via.API)).overview(SECONDS)
    assert (found.leader, found.quorum.reachable) == ("db2", 2)
    assert ("primary-unreachable", "db1") in [(issue.code, issue.member) for issue in found.issues]


def test_a_late_answer_of_the_first_still_counts(orders: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """It comes only after the other way has given up, as on a machine that is short of processor time."""
    cluster, has_given_up = serve(orders, healthy()), threading.Event()
    answer = orders.controllers["db1"].replies["GET /v1/status"]
    orders.controllers["db1"].replies["GET /v1/status"] = lambda _: has_given_up.wait(SECONDS) and answer

    def silence(_: float | None) -> ClusterStatus:
        has_given_up.set()
        return status_of(members=cluster.inventory.members(), answers={})

    monkeypatch.setattr("raftctl.client.cluster._LATE_SECONDS", SECONDS)
    monkeypatch.setattr(cluster, "status", silence)
    assert cluster.overview().health is Health.OK


def test_a_host_that_only_the_inventory_knows_is_not_forgotten(orders: FakeCluster) -> None:
    serve(orders, healthy())
    orders.add_down("db4")
    cluster = open_cluster(Options(inventory=orders.inventory, via=Via.API))
    assert "db4" in {row.name for row in cluster.overview(SECONDS).members}


def test_no_connection_stays_open(orders: FakeCluster) -> None:
    """Hundreds of clusters would use up the descriptors of this process."""
    cluster = serve(orders, healthy(), reached={})
    assert len(cluster.overview(SECONDS).members) == 3
    open_ones = [one for found in orders.controllers.values() for one in found.connections]
    assert len(open_ones) == 4
    wait_until(lambda: all(one.fileno() < 0 for one in open_ones), what="the client has closed them", timeout=SECONDS)


def test_memory_does_not_grow_with_the_number_of_clusters(orders: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """While this process computes, only some are asked at a time: one more than that never meet."""
    most = fleet_queries.BUSY_MAX
    inventory = serve(orders, healthy()).inventory
    meeting, met = threading.Barrier(most + 1, timeout=1.0), []

    def overview(cluster: Cluster, _: float | None) -> ClusterStatus:
        with contextlib.suppress(threading.BrokenBarrierError):
            met.append(meeting.wait())
        return status_of(members=cluster.inventory.members(), answers={})

    monkeypatch.setattr(under_test, "known_clusters", lambda _: [inventory] * (2 * most + 2))
    monkeypatch.setattr(time, "process_time", time.monotonic)
    monkeypatch.setattr(Cluster, "overview", overview)
    assert len(under_test.Statuses(Options(timeout=SECONDS)).ask()) == 2 * most + 2
    assert met == []
