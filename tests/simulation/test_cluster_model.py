"""Production decisions (`decide`, `decide_local`, `apply`) under faults.

Every step is checked. Each safety rule is also broken once on purpose, to prove that a check notices.

Checks:
- `lost-write`: an acknowledged transaction is missing on a new primary, or in the end
- `old-primary`: a replaced primary acknowledges a transaction that its successor does not have
- `ack-set`: an acknowledged transaction is neither in the required GTIDs nor on k members of S besides the primary (R6)
  (a member that has forgotten counts, and so does the memory of one with a mark on disk: R13)
- `two-disks`: with `acknowledge_from: disk`, an acknowledged transaction is on one disk only (R13)
- `promise`: a member that reported itself fenced receives from the previous primary, or writes (R3)
- `R5`: received transactions were thrown away
- `liveness`: the healed cluster does not recover by itself, or a member has still forgotten
- `divergence`: the same GTID means different transactions
- `hasty`: a primary with a healthy mysqld is failed over because its controller restarts

`assert_invariants` runs in every apply.

    broken on purpose         rule  seen by
    ------------------------  ----  -----------------------------------
    OneReporterTooFew         R3    ack-set, old-primary, lost-write
    NotStopped                R3    promise
    NotQuiet                  R3    promise, ack-set, lost-write
    StrayStatements           R3    promise, R5
    TrustsWhatIsLeft          R3    ack-set, lost-write
    LacksRequired             R4    lost-write
    OpenBeforeApplied         R4    lost-write
    RepointBeforeApplied      R5    R5
    NoAcknowledgements        R2    ack-set
    ShrinkWithoutHolders      R6    ack-set
    ShrinkWithoutOwned        R6    ack-set
    OutsidersAcknowledge      R6    ack-set
    OutsidersCount            R6    ack-set
    ForgetsOutsiders          R6    ack-set
    RaiseAtOnce               R6    ack-set
    RaiseWithoutHolders       R6    ack-set
    UnsyncedHolders           R2    ack-set
    LowerBeforeCommit         R6    ack-set
    AloneIsAsync              R7    lost-write
    LocksNobody               R6    ack-set
    ReopenUnconfirmed         R8    promise, ack-set
    ReadOnlyBySuperAlone      R8    old-primary, ack-set
    OpenUnverified            R8    ack-set
    NeverNudges               live  liveness
    StaleDecision             log   lost-write
    HungUpIsLost              time  hasty
    SilenceIsEnough           time  hasty
    UnheardSilence            time  hasty
    SameUuidAfterRebuild      R9    divergence
    NoComparison              R9    liveness
    TrustsWhoForgot           R13   lost-write
    TrustsWhoForgotLate       R13   lost-write
    NoMark                    R13   ack-set
    UnmarksUnsynced           R13   ack-set
    CaughtUpUnasked           R13   ack-set
    CaughtUpByOldAnswer       R13   ack-set
    CaughtUpWithoutWaiting    R13   ack-set
    DiscardsInSyncSet         R13   ack-set
    SwitchoverUnsynced        R13   liveness
    FencedUnsynced            R13   liveness
    RepliesUnsynced           R13   two-disks
    DirectWithoutSyncs        R13   two-disks
    TakesReceivedForSynced    R13   ack-set
    LeavesTheFlusherConnected R14   promise
    KeepsTheTear              R13   two-disks
    OverlooksShorterRelayLog  R16   lost-write
    StoresNothing             R16   lost-write
    OverlooksReset            R16   lost-write
    OverlooksOlderData        R16   lost-write
    ForgetsCommits            R16   lost-write
    OverlooksUnreplicated     R16   lost-write
    OpensWithLess             R16   lost-write
    ProvesWithLess            R16   lost-write
    EveryEpochPromotes        R16   lost-write
    NoEpochPromotes           R16   liveness

RAFTCTL_MODEL_SEEDS=5000-20000 runs more seeds.
`python -m tests.simulation.cluster.replay SEED` replays one seed with its trace.
"""

from __future__ import annotations

import itertools
import os

import pytest

from tests.simulation.cluster import power_schedules as power
from tests.simulation.cluster.faults import STEADY_POWER, only
from tests.simulation.cluster.mysqld import Violation
from tests.simulation.cluster.replay import replay
from tests.simulation.cluster.schedules import DISK, MUTATIONS, Mutation
from tests.simulation.cluster.world import World

SEEDS = os.environ.get("RAFTCTL_MODEL_SEEDS", "0-120")
BATCHES = 10


def _seeds() -> range:
    first, last = map(int, SEEDS.split("-"))
    return range(first, last)


@pytest.mark.parametrize("batch", [pytest.param(n, marks=[pytest.mark.search] * (n >= 3)) for n in range(BATCHES)])
def test_no_seed_breaks_a_rule(batch: int) -> None:
    for seed in _seeds()[batch::BATCHES]:
        try:
            World(seed).run()
        except AssertionError as error:
            pytest.fail(replay(seed, error=error), pytrace=False)


@pytest.mark.parametrize("outsiders", [1, 2])
@pytest.mark.search
def test_no_seed_breaks_a_rule_beside_outsiders(outsiders: int) -> None:
    counted = 0
    for seed in _seeds()[outsiders::6]:
        world = World(seed, focus={"outsiders": outsiders})
        world.run()
        counted += world.outsiders.acknowledgements
    assert counted > 100


def _by_name(mutation: Mutation) -> str:
    return mutation.name


# Several mutations share a schedule.
SCHEDULES = list({(m.script, repr(sorted(m.focus.items()))): m for m in reversed(MUTATIONS)}.values())[::-1]


@pytest.mark.parametrize("mutation", SCHEDULES, ids=_by_name)
@pytest.mark.search
def test_each_schedule_passes_without_its_mutation(mutation: Mutation) -> None:
    is_fixed = mutation.script is not None and mutation.script.__module__ == power.__name__  # seeds change little there
    for seed in range(3 if is_fixed else 10):
        try:
            World(seed, focus=mutation.focus).run(mutation.script)
        except AssertionError as error:
            pytest.fail(replay(seed, schedule=mutation.name, error=error), pytrace=False)


@pytest.mark.parametrize("mutation", MUTATIONS, ids=_by_name)
@pytest.mark.search
def test_a_broken_rule_is_noticed(mutation: Mutation) -> None:
    for seed in range(200):
        try:
            World(seed, rules=mutation.rules(), focus=mutation.focus).run(mutation.script)
        except Violation as violation:
            if violation.check in mutation.checks:
                return
    pytest.fail(f"no check noticed {mutation.name}: {mutation.rules.__doc__}")


@pytest.mark.parametrize("acks", [1, 0])
def test_a_member_that_is_promoted_with_a_torn_relay_log_is_replaced(acks: int) -> None:
    world = World(0, focus=DISK | STEADY_POWER | {"acks": acks})
    world.run(power.promoted_with_a_tear)
    causes = [entry.detail["cause"] for entry in world.state.history if entry.kind == "begin-failover"]
    assert "promotion-stuck" in causes


def test_the_same_seed_gives_the_same_run() -> None:
    first, second = World(7), World(7)
    first.lines, second.lines = [], []
    first.run()
    second.run()
    assert first.lines == second.lines


@pytest.mark.search
def test_the_seeds_produce_all_kinds_of_decisions() -> None:
    """The first hundred runs must contain all kinds of decisions, and some more without acknowledgements."""
    missing = {
        "begin-failover",
        "begin-switchover",
        "promote",
        "abort-switchover",
        "complete-promotion",
        "lockout",
        "shrink-sync-set",
        "admit",
        "grow-sync-set",
        "replicas-fenced",
        "primary-fenced",
        "async-majority",
        "mysqld-dead",
        "mysqld-unresponsive",
        "host-silent",
        "requested",
        "change-settings",
        "SyncRelayLog",
        "DiscardRelayLog",
        "CaughtUp",
    }
    acknowledged = epochs = 0
    without_acknowledgements = {"members": 3, "acks": 0, "weights": only(freeze_host=4, kill_host=4)}
    worlds = itertools.chain(
        (World(seed, focus=without_acknowledgements) for seed in range(20)), map(World, range(100))
    )
    while missing or acknowledged < 1000 or epochs < 200:
        world = next(worlds, None)
        assert world, (missing, acknowledged, epochs)
        world.run()
        missing -= {entry.kind for entry in world.state.history} | world.actions_seen
        missing -= {str(entry.detail["proof"]) for entry in world.state.history if entry.kind == "promote"}
        missing -= {str(entry.detail["cause"]) for entry in world.state.history if entry.kind == "begin-failover"}
        acknowledged += len(world.acknowledged)
        epochs += world.state.epoch
