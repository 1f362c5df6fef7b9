"""The moment in which the Raft leadership moves is no lost quorum."""

import itertools
import json

import pytest

from raftctl.client import cluster as under_test
from raftctl.client.cluster import open_cluster
from raftctl.client.selection import Selection, Via
from raftctl.status.model import Health
from tests.support.builders.member_facts import healthy, leaderless, status_of

MEMBER = "GET /v1/member"
SECONDS = 60.0


def serve_an_election(orders):
    """Each controller knows no leader in its first answer. Return those answers."""
    orders.serve(healthy())
    settled = {name: controller.replies[MEMBER][1] for name, controller in orders.controllers.items()}
    electing = leaderless(settled)
    for name, controller in orders.controllers.items():
        answers = itertools.chain([electing[name]], itertools.repeat(settled[name]))
        controller.replies[MEMBER] = lambda _, answers=answers: (200, next(answers))
    return electing


def cluster(orders):
    return open_cluster(Selection(inventory=orders.inventory, via=Via.API))


def rounds(orders):
    return len(orders.controllers["db1"].requests)


def test_check_raises_no_alarm(orders, raftctl):
    serve_an_election(orders)
    done = raftctl("check")
    assert done.returncode == 0, done.stdout


def test_status_shows_the_new_leader(orders, raftctl):
    serve_an_election(orders)
    shown = json.loads(raftctl("status", "-o", "json").stdout)
    assert (shown["health"], shown["quorum"]["ok"]) == ("ok", True)


def test_the_overview_does_not_believe_one_controllers_view_of_an_election(orders):
    electing = serve_an_election(orders)
    seen = status_of(members=electing["db1"].state.members, answers=electing)
    orders.controllers["db1"].replies["GET /v1/status"] = (200, seen)
    assert cluster(orders).overview(SECONDS).health is Health.OK


def test_a_lasting_lack_of_a_leader_is_critical(orders, raftctl):
    orders.serve(leaderless(healthy()))
    assert raftctl("check").returncode == 2


def test_members_that_miss_only_the_later_questions_do_not_count_as_lost(orders):
    for name, facts in serve_an_election(orders).items():
        replies = itertools.chain([(200, facts)], itertools.repeat((500, b"")))
        orders.controllers[name].replies[MEMBER] = lambda _, replies=replies: next(replies)
    assert cluster(orders).status(SECONDS).quorum.reachable == 3


def test_the_timeout_ends_the_wait_for_a_leader(orders, monkeypatch):
    monkeypatch.setattr(under_test, "POLL_SECONDS", SECONDS / 2)
    serve_an_election(orders)
    assert cluster(orders).status(SECONDS).quorum.lacks_only_a_leader
    assert rounds(orders) == 1


@pytest.mark.parametrize("lost", [(), ("db2", "db3")], ids=["healthy", "a minority"])
def test_nobody_is_asked_twice_if_there_is_no_election_to_wait_for(orders, lost):
    orders.serve(leaderless(healthy()) if lost else healthy())
    for name in lost:
        orders.controllers[name].replies[MEMBER] = (500, b"")
    assert cluster(orders).status(SECONDS).quorum.ok == (not lost)
    assert rounds(orders) == 1
