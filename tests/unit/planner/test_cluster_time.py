"""The members find the wrong clock among them, and no other."""

from __future__ import annotations

import itertools
import random

import pytest

from raftctl.planner.evidence.cluster_time import SETTLE_SECONDS, PeerClocks


class Hosts:
    def __init__(self, **ahead):
        self.now, self.ahead = 1000.0, ahead
        self.boots = {name: 100.0 * number for number, name in enumerate(ahead)}
        self.peers = {name: PeerClocks(name) for name in ahead}

    def read(self, name):
        return self.now - self.boots[name], self.boots[name] + self.ahead[name]

    def exchange(self, delay=lambda: 0.001):
        for sender, receiver in list(itertools.permutations(self.peers, 2)) * 2:
            stamp = self.peers[sender].stamp(*self.read(sender))
            self.now += delay()
            self.peers[receiver].heard(sender, stamp, self.read(receiver)[0])

    def assert_all_find(self, **wrong):
        for name, peers in self.peers.items():
            found = peers.compare(self.peers, *self.read(name))
            assert found.wrong == pytest.approx(wrong, abs=0.01)
            assert found.booted == pytest.approx(self.boots[name], abs=0.01)


@pytest.mark.parametrize("ahead", [-86400, -1.1, 1.1, 90])
def test_one_wrong_clock_is_named_and_does_not_move_the_time(ahead):
    hosts = Hosts(db1=ahead, db2=0, db3=0)
    hosts.exchange()
    hosts.assert_all_find(db1=ahead)


@pytest.mark.parametrize("seed", range(20))
def test_no_delay_makes_a_clock_wrong(seed):
    hosts, draw = Hosts(db1=0, db2=0, db3=0), random.Random(seed)
    for _ in range(20):
        hosts.exchange(lambda: draw.choice([0.001, 0.5, 3, 60]))
        hosts.assert_all_find()


def test_of_two_clocks_the_one_that_has_stepped_is_wrong():
    hosts = Hosts(db1=0, db2=0)
    hosts.exchange()
    hosts.assert_all_find()
    hosts.ahead["db2"] = -90
    hosts.exchange()
    hosts.assert_all_find(db2=-90)


def test_a_reboot_is_no_step():
    hosts = Hosts(db1=0, db2=0, db3=0)
    hosts.exchange()
    hosts.boots["db3"], hosts.peers["db3"] = hosts.now, PeerClocks("db3")
    hosts.exchange()
    hosts.assert_all_find()


def test_without_reports_the_own_clock_counts_after_a_moment():
    peers, members = PeerClocks("db1"), ("db1", "db2")
    assert not peers.is_settled(members, 100.0)
    peers.begin_to_settle(100.0)
    assert [peers.is_settled(members, 100.0 + later) for later in (0, SETTLE_SECONDS)] == [False, True]
    assert peers.compare(members, 200.0, 7.0) == (7.0, {}, 1)
