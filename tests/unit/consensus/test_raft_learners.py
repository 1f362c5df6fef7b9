"""Learners from the first configuration on."""

from __future__ import annotations

import random

from raftctl.consensus.raft import Raft
from raftctl.consensus.types import Config, HardState

VOTERS, LEARNERS = ("a", "b", "c"), tuple(f"r{number}" for number in range(30))
NOW = 2.0


def deliver(nodes, among):
    while readies := [(nodes[name], ready) for name in among if (ready := nodes[name].ready())]:
        for node, ready in readies:
            if ready.ticket:
                node.persisted(ready.ticket, NOW)
            for message in ready.messages:
                if message.to in among:
                    nodes[message.to].step(message, NOW)


def led_by_a():
    configs = [Config(name, VOTERS, learners=LEARNERS) for name in VOTERS + LEARNERS]
    nodes = {one.node_id: Raft(one, HardState(), (), random.Random(0), 0.0) for one in configs}
    nodes["a"].tick(NOW)
    deliver(nodes, nodes)
    return nodes


def test_learners_neither_delay_a_commit_nor_make_one():
    for among, commits in ((("a", "b"), True), (("a", *LEARNERS), False)):
        nodes = led_by_a()
        index = nodes["a"].propose(b"x", NOW)
        deliver(nodes, among)
        assert (nodes["a"].commit_index == index, nodes[among[-1]].last_index) == (commits, index)


def test_a_learner_that_is_cut_off_names_no_leader_and_starts_no_election():
    learner = led_by_a()["r1"]
    assert learner.heard_leader(NOW) == "a"
    learner.tick(NOW + 5)
    assert (learner.heard_leader(NOW + 5), learner.ready().messages) == ("", ())
