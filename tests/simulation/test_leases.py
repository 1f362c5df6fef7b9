"""Rule R7 without acknowledgements: never two writable mysqlds.

An election starts at once if a connection ends, so a new leader may exist long before the old lease ends. It must wait
for that end before it promotes (`lease_is_over`). The tests break each part of the rule once to prove that it is
needed. With acknowledgements nobody waits: fence reports are the proof (rule R3, tested by the cluster model).

RAFTCTL_LEASE_SEEDS=0-1000 runs more seeds.
"""

from __future__ import annotations

import os

import pytest

from raftctl.cluster.state import ClusterState
from raftctl.planner.view import ClusterView
from tests.simulation.raft.checks import SafetyViolation
from tests.simulation.raft.lease_world import Rules, live

FIRST, END = (int(part) for part in os.environ.get("RAFTCTL_LEASE_SEEDS", "0-8").split("-"))


class NobodyWaits(Rules):
    """A promotion does not wait for the old lease."""

    def may_promote(self, state: ClusterState, view: ClusterView) -> bool:
        return True


class RestartForgotten(Rules):
    """A promotion waits for the lease, but not longer if a controller restarts."""

    def may_promote(self, state: ClusterState, view: ClusterView) -> bool:
        return view.version_seconds >= state.settings.lease_ttl + state.settings.election_timeout


class CountedFromReceipt(Rules):
    """Lease time runs from when the grant arrived."""

    def counts_from(self, *, sent: float, received: float) -> float:
        return received


@pytest.mark.parametrize("seed", range(FIRST, END))
def test_two_mysqlds_are_never_writable_at_once(seed: int) -> None:
    assert live(seed, seconds=60.0).writable_until, "without a writable mysqld, the seed proves nothing"


def test_the_primary_does_change() -> None:
    assert sum(live(seed, seconds=60.0).promotions for seed in range(3)) > 5


@pytest.mark.parametrize("rules", [NobodyWaits, RestartForgotten, CountedFromReceipt])
@pytest.mark.search
def test_a_broken_rule_is_noticed(rules: type[Rules]) -> None:
    for seed in range(200):  # few lives notice the last one
        try:
            live(seed, rules=rules())
        except SafetyViolation:
            return
    pytest.fail(f"no check noticed: {rules.__doc__}")
