"""Asking many clusters at once: one deadline, and nobody waits for another."""

from __future__ import annotations

import threading
from collections.abc import Iterator

import pytest

from raftctl.cli.options import Options
from raftctl.client import overview
from raftctl.client.cluster import open_cluster
from raftctl.client.fleet_queries import BUSY_MAX, ClusterAnswer, TooLateError, ask_at_once
from raftctl.client.selection import Via
from raftctl.errors import UsageError
from raftctl.status.model import Health
from raftctl.waiting import in_background
from tests.support.builders.fake_controllers import FakeCluster
from tests.support.builders.member_facts import cut_off, healthy
from tests.support.waiting import wait_until

SECONDS = 60.0
LATE = ClusterAnswer(error=TooLateError("late"))


@pytest.fixture
def never() -> Iterator[threading.Event]:
    yield (event := threading.Event())
    event.set()


def test_clusters_that_wait_keep_no_other_from_being_asked() -> None:
    meeting = threading.Barrier(count := 5 * BUSY_MAX, timeout=SECONDS)
    outcomes = ask_at_once(range(count), lambda number: (meeting.wait(), number)[1], SECONDS)
    assert outcomes == [ClusterAnswer(number) for number in range(count)]


def test_the_deadline_ends_the_wait(never: threading.Event) -> None:
    outcomes = ask_at_once(range(3 * BUSY_MAX), lambda _: never.wait(), 0.1)
    assert [type(one.error) for one in outcomes] == [TooLateError] * 3 * BUSY_MAX


def test_an_error_and_a_bug_stay_with_their_cluster() -> None:
    def ask(number: int) -> int:
        if number == 1:
            raise UsageError("no")
        return 4 // number

    bug, error, answer = ask_at_once(range(3), ask, SECONDS)
    assert (bug.error.exit_code, error.error.exit_code, answer) == (1, 2, ClusterAnswer(2))


def test_a_late_cluster_shows_what_its_members_have_told(orders: FakeCluster, never: threading.Event) -> None:
    """db3 holds up the round, as a dead host does behind SSH."""
    orders.add("db3", {"GET /v1/member": lambda _: (500, never.wait())})
    orders.serve({name: answer for name, answer in cut_off(healthy(), "db3").items() if name != "db3"})
    cluster = open_cluster(Options(inventory=orders.inventory, via=Via.API))
    line = overview.Line(cluster.inventory, lambda: cluster)
    question = in_background(lambda: line.ask(10 * SECONDS))
    wait_until(lambda: line.status(LATE).quorum.reachable == 2, what="two answers", timeout=SECONDS)
    found = line.status(LATE)
    assert (found.health, found.primary, question.done()) == (Health.DEGRADED, "db1", False)


def test_a_question_that_is_still_open_is_not_asked_again(orders: FakeCluster, never: threading.Event) -> None:
    orders.serve(healthy())
    cluster, opened = open_cluster(Options(inventory=orders.inventory)), []
    line = overview.Line(cluster.inventory, lambda: opened.append(1) or (never.wait() and cluster))
    for _ in range(3):
        assert overview.overview_of([line], Options(timeout=0.2))[0].health is Health.CRITICAL
    assert wait_until(lambda: opened, what="the question") == [1]
