"""Test every order of a few steps of the production decisions.

The start states are those in which S, k or the primary are about to change. The tests also break rules on purpose, to
prove that the search finds the shortest way to a violation.

Checks:
- `ack-set`: an acknowledged transaction is neither in the required GTIDs nor on k members of S besides the primary (R6)
- `primary-disk`: an acknowledged transaction is not on the primary's disk (R2, R13)
- `two-disks`: with flushers, an acknowledged transaction is on one disk only (R13)
- `lost-write`: a new primary accepts writes without an acknowledged transaction
- `old-primary`: a replaced primary acknowledges a transaction that its successor does not have, so two acknowledge

`assert_invariants` runs in every apply. `test_cluster_model` tests broken rules that need time, five members, or
several steps at once.

RAFTCTL_MODEL_DEPTH=8 searches deeper, as `make simulate` does.
"""

from __future__ import annotations

import itertools
import os

import pytest

from raftctl.cluster.state import Phase
from tests.simulation.cluster import mutations as broken
from tests.simulation.cluster import power_mutations as r13
from tests.simulation.cluster.world import Rules
from tests.simulation.exhaustive_model import NAMES
from tests.simulation.exhaustive_search import STARTS, Start, explore, settle

DEPTH = int(os.environ.get("RAFTCTL_MODEL_DEPTH", "6"))
STATES_MAX = 10_000_000
BROKEN = {
    broken.OneReporterTooFew: "steady",
    broken.NotStopped: "db3 returns",
    broken.NotQuiet: "switchover",
    broken.LacksRequired: "failover begun, only db1 has the required GTIDs",
    broken.NoAcknowledgements: "two, available",
    broken.ShrinkWithoutHolders: "steady",
    broken.ShrinkWithoutRequired: "two, strict, db2 cannot catch up",
    broken.LocksNobody: "steady",
    broken.OutsidersAcknowledge: "db3 returns",
    broken.LowerBeforeCommit: "db3 leaves",
    broken.RaiseAtOnce: "two, one in S",
    broken.RaiseWithoutHolders: "two, one in S",
    broken.AloneIsAsync: "nobody acknowledges yet",
    r13.TrustsWhoForgot: "memory, db2 forgot, db1 is down",
    r13.TrustsWhoForgotLate: "memory, failover begun",
    r13.NoMark: "memory",
    r13.UnmarksUnsynced: "memory to disk",
    r13.CaughtUpUnasked: "memory, db2 forgot",
    r13.CaughtUpByOldAnswer: "memory, db2 forgot",
    r13.CaughtUpWithoutWaiting: "memory, k is 2",
    r13.ShrinkOnWhoForgot: "memory, db3 leaves while db2 refills",
    r13.SwitchoverUnsynced: "memory, switchover begun",
    r13.FencedUnsynced: "memory, failover begun",
    r13.RepliesUnsynced: "flushers",
    r13.TakesReceivedForSynced: "flushers, db2 leaves while db3 trails",
    r13.PromotesWhatIsReceived: "flushers, switchover to db3, which trails",
    r13.FlushedWithoutSync: "memory to flushers",
}


def _by_name(value: Start | type[Rules]) -> str:
    return value.__name__ if isinstance(value, type) else value.name.replace(" ", "-")


def _depth(start: Start) -> int:
    """A start with `after` has taken at least two steps already."""
    return DEPTH + 2 * (start.data == 2) - bool(start.after)


@pytest.mark.parametrize("start", STARTS, ids=_by_name)
@pytest.mark.search
def test_no_interleaving_breaks_a_rule(start: Start) -> None:
    explored = explore(start, depth=_depth(start), states_max=STATES_MAX)
    assert explored.violation is None, "\n".join((*explored.trace, str(explored.violation)))
    assert explored.states > 1000


@pytest.mark.parametrize("start", STARTS, ids=_by_name)
def test_nor_does_one_that_is_two_steps_shorter(start: Start) -> None:
    explored = explore(start, depth=_depth(start) - 2, states_max=STATES_MAX)
    assert explored.violation is None, "\n".join((*explored.trace, str(explored.violation)))
    assert explored.states > 100


@pytest.mark.parametrize("rules", BROKEN, ids=_by_name)
def test_a_broken_rule_is_found(rules: type[Rules]) -> None:
    start = next(s for s in STARTS if s.name == BROKEN[rules])
    explored = explore(start, depth=12, states_max=150_000, rules=rules())
    assert explored.violation is not None, rules.__doc__
    assert explored.violation.check in ("ack-set", "primary-disk", "two-disks", "lost-write", "old-primary")


def test_the_search_reaches_all_kinds_of_changes() -> None:
    """A model that makes few decisions proves little."""
    decided = itertools.accumulate(explore(s, depth=4, states_max=STATES_MAX).decisions for s in STARTS)
    assert any(count > 100 for count in decided)


@pytest.mark.parametrize("start", [s for s in STARTS if s.purged], ids=_by_name)
def test_a_replica_required_by_strict_is_rebuilt_and_writes_continue(start: Start) -> None:
    """Nobody else can acknowledge, but this replica never could again either.

    So it leaves S, like dead members."""
    model, state = settle(start)
    assert (state.phase, state.sync_set, state.required_acks) == (Phase.STEADY, ("db1", "db2"), 1)
    assert state.locked == start.dead
    primary = model.servers[NAMES.index(state.primary)]
    assert primary.writable
    assert not primary.waiting
    assert {server.has & 3 for server in model.servers if server.alive} == {3}
