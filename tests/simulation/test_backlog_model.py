"""Rules R4, R5 and R21 with replicas that lag: random faults, the worst moments, and each rule broken on purpose."""

from __future__ import annotations

import os
from collections import Counter

import pytest
from msgspec.structs import replace

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Phase
from raftctl.planner.local import actions as do
from raftctl.planner.plans import CatchUp, LocalPlan
from raftctl.planner.semi_sync import catch_up
from tests.simulation.cluster.backlogs import BacklogRules, BacklogWorld
from tests.simulation.cluster.faults import STEADY_POWER
from tests.simulation.cluster.mysqld import Violation
from tests.simulation.cluster.replay import LINES_MAX
from tests.simulation.cluster.schedules import MEMORY
from tests.simulation.cluster.waiting import steady, ticks, until

SEEDS = range(*map(int, os.environ.get("RAFTCTL_MODEL_SEEDS", "0-120").split("-")))
LAGGING = {"apply_rate": 0.08, "statement_rate": 0.5, "receive_rate": 0.9, "fault_rate": 0.05, "tear_probability": 0.0}
CALM = MEMORY | STEADY_POWER | {"available": False}
SLOW = 0.15


def run(seed, focus, script=None):
    world = BacklogWorld(seed, focus=focus)
    world.lines = []
    try:
        world.run(script)
    except AssertionError as error:
        pytest.fail("\n".join([f"seed {seed}: {world.config}", *world.lines[-LINES_MAX:], repr(error)]), pytrace=False)
    return world


@pytest.mark.search
@pytest.mark.timeout(1800)  # all seeds in one test: a quarter of a core needs more than the usual limit
def test_no_seed_breaks_a_rule_with_backlogs():
    counted = sum((run(seed, LAGGING).counted for seed in SEEDS), Counter())
    assert set(counted) == {"backlog kept", "replica relaxed", "primary relaxed", "spoiled"}


# --- the worst moments -----------------------------------------------------------------------------------


def fall_behind(world, *names):
    yield from steady(world)
    yield from until(world, lambda: all(mysqld.executed for mysqld in world.mysqlds.values()))
    world.apply_rate |= dict.fromkeys(names, 0.0)
    yield from until(world, lambda: all(len(world.mysqlds[name].relay) > 20 for name in names))


def lose_the_primary(world, *, last_write_on=("db2", "db3")):
    world.receive_rate |= {name: 0.0 for name in ("db2", "db3") if name not in last_write_on}
    yield from expect_writes(world)
    db1, world.writes = world.mysqlds["db1"], False
    holders = [world.mysqlds[name] for name in last_write_on]
    yield from until(world, lambda: not db1.running and all(m.has(db1.binlog[-1], in_memory=True) for m in holders))
    world.cut_power("db1")
    yield from until(world, lambda: world.state.primary not in ("", "db1"))
    world.writes, world.receive_rate = True, dict.fromkeys(world.mysqlds, 0.9)


def expect(world, condition, what):
    try:
        yield from until(world, condition, ticks_max=300)
    except AssertionError:
        raise Violation("outage", what) from None


def expect_writes(world):
    before = len(world.acknowledged)
    yield from expect(world, lambda: len(world.acknowledged) > before + 1, "no write is acknowledged")


def black_out(world, *names):
    for name in names:
        world.cut_power(name)
    for name in names:
        world.boot(name)
    world.apply_rate |= dict.fromkeys(names, 1.0)


def one_replica_never_applies(world):
    yield from fall_behind(world, "db2")
    yield from lose_the_primary(world)
    yield from expect_writes(world)
    assert (world.state.primary, world.state.epoch) == ("db3", 2)


def a_backlog_has_writes_that_the_primary_lacks(world):
    """With five members, db5 does not testify. Only it has received db1's last writes."""
    yield from fall_behind(world, "db5")
    world.receive_rate |= dict.fromkeys(("db2", "db3", "db4"), 0.0)
    db5, others = world.mysqlds["db5"], [world.mysqlds[name] for name in ("db2", "db3", "db4")]
    yield from until(world, lambda: not any(one.has(db5.relay[-1], in_memory=True) for one in others))
    uuid = db5.uuid
    world.controllers["db5"].kill()
    world.cut_power("db1")
    yield from until(world, lambda: world.state.primary not in ("", "db1"))
    world.receive_rate = dict.fromkeys(world.mysqlds, 0.9)
    world.controllers["db5"].start()
    yield from until(world, lambda: "db5" in world.state.sync_set)
    assert db5.uuid == uuid, "it needs no rebuild"


def replica_loses_power(world, *, after=False):
    yield from fall_behind(world, "db2")
    world.apply_rate["db2"] = 0.5
    yield from until(world, lambda: world.mysqlds["db2"].unflushed)
    if after:
        yield from until(world, lambda: world.controllers["db2"].relaxed_boot is None)
    black_out(world, "db2")
    assert world.counted["spoiled"] == (not after)
    yield from expect_writes(world)


def replica_loses_power_just_after(world):
    yield from replica_loses_power(world, after=True)


def _promotion(world, **how):
    yield from fall_behind(world, "db2", "db3")
    yield from lose_the_primary(world, **how)
    world.apply_rate[world.state.primary] = SLOW
    return world.mysqlds[world.state.primary]


def blackout_in_a_promotion(world, **how):
    """The old primary stays away, and no person helps."""
    primary = yield from _promotion(world, **how)
    yield from until(world, lambda: primary.unflushed or len(primary.relay) < 3)
    black_out(world, "db2", "db3")
    yield from expect_writes(world)


def blackout_in_a_promotion_without_a_refill(world):
    """The replica's own relay log must allow a failover: it gets no chance to refill it from the spoiled primary."""
    primary = yield from _promotion(world)
    yield from until(world, lambda: primary.unflushed)
    epoch, replica = world.state.epoch, "db3" if primary.name == "db2" else "db2"
    black_out(world, "db2", "db3")
    world.apply_rate[replica] = 0.0  # it discards its relay log only after it has applied it
    yield from expect(world, lambda: world.state.epoch > epoch, "the spoiled primary stays")
    world.apply_rate[replica] = 1.0
    yield from expect_writes(world)


def blackout_while_only_the_new_primary_has_the_last_write(world):
    yield from blackout_in_a_promotion(world, last_write_on=("db2",))
    if world.counted["primary relaxed"]:
        raise Violation("R21", "the only copy of a write skipped its fsyncs")


def blackout_just_after_a_promotion(world):
    primary = yield from _promotion(world)
    yield from until(world, lambda: primary.writable)
    assert world.counted["primary relaxed"]
    black_out(world, "db2", "db3")
    yield from expect_writes(world)


def blackout_of_lagging_replicas(world):
    yield from fall_behind(world, "db2", "db3")
    world.apply_rate |= {"db2": SLOW, "db3": SLOW}
    yield from ticks(16)
    black_out(world, *world.mysqlds)
    if all(world.controllers[name].is_incomplete for name in ("db2", "db3")):
        raise Violation("R21", "only the primary has sound data")
    yield from expect_writes(world)


def blackout_without_the_primary(world):
    yield from fall_behind(world, "db2")
    world.apply_rate["db2"] = SLOW
    yield from ticks(16)
    world.cut_power("db1")
    black_out(world, "db2", "db3")
    yield from expect_writes(world)


def relaxed_replica_is_promoted_with_the_last_write(world):
    yield from fall_behind(world, "db2")
    world.apply_rate["db2"] = SLOW
    yield from until(world, lambda: world.mysqlds["db2"].unflushed)
    yield from lose_the_primary(world, last_write_on=("db2",))
    black_out(world, "db2")
    yield from expect_writes(world)


FIVE, DISK = {"members": 5, "acks": 2}, {"acknowledge_from": "disk"}
MOMENTS = [
    (one_replica_never_applies, {}),
    (a_backlog_has_writes_that_the_primary_lacks, FIVE),
    (replica_loses_power, {}),
    (replica_loses_power_just_after, {}),
    (blackout_in_a_promotion, {}),
    (blackout_in_a_promotion, DISK),
    (blackout_in_a_promotion_without_a_refill, {}),
    (blackout_while_only_the_new_primary_has_the_last_write, {}),
    (blackout_just_after_a_promotion, {}),
    (blackout_of_lagging_replicas, {}),
    (blackout_without_the_primary, DISK),
    (relaxed_replica_is_promoted_with_the_last_write, {}),
]


@pytest.mark.parametrize(("script", "focus"), MOMENTS)
def test_writes_go_on_and_no_row_is_lost(script, focus):
    assert run(0, CALM | focus, script).acknowledged


# --- rules broken on purpose -----------------------------------------------------------------------------


class AppliesBeforeItFollows(BacklogRules):
    def decide_local(self, state, me, seen, context):
        plan = super().decide_local(state, me, seen, context)
        keeps = do.PointTo(state.primary, keeps_relay_log=True) in plan.actions
        return LocalPlan((do.WaitApplied(),)) if keeps else plan


class ComparesOnlyWhatIsApplied(BacklogRules):
    def decide_local(self, state, me, seen, context):
        if (held := context.proofs.primary_executed) is not None:
            context = replace(context, proofs=replace(context.proofs, primary_executed=held | seen.backlog))
        return super().decide_local(state, me, seen, context)


class IgnoresTheMark(BacklogRules):
    marks_relaxed = False


class UnmarksUnsynced(BacklogRules):
    syncs_commits = False


class OpensRelaxed(BacklogRules):
    def decide_local(self, state, me, seen, context):
        plan = super().decide_local(state, me, seen, context)
        return replace(plan, actions=tuple(a for a in plan.actions if a != do.ResumeFsyncs() or state.primary != me))


class FencedWhileRelaxed(BacklogRules):
    def decide_local(self, state, me, seen, context):
        stays = state.phase is Phase.FAILOVER and context.catch_up.is_marked
        return super().decide_local(state, me, seen, replace(context, catch_up=CatchUp.RELAXED) if stays else context)

    def promised_epoch(self, state, me, seen, context):
        return super().promised_epoch(state, me, seen, replace(context, catch_up=CatchUp.DURABLE))


class ReliesOnAnUnsyncedReplica(BacklogRules):
    def decide_local(self, state, me, seen, context):
        if state.phase is Phase.PROMOTING and me != state.primary:
            state, context = replace(state, phase=Phase.STEADY), replace(context, catch_up=CatchUp.DURABLE)
        elif state.phase is Phase.PROMOTING and seen.backlog:
            context = replace(context, catch_up=CatchUp.RELAXED if context.catch_up.is_marked else CatchUp.BEGIN)
        return super().decide_local(state, me, seen, context)


def told(change):
    """Return a `Relaxation.decide` that believes what `change` makes of the state and the other members' reports."""
    decide = catch_up.Relaxation.decide

    def misled(self, state, own, seen, others, now):
        state, others = change(state, others)
        return decide(self, state, own, seen, others, now)

    return misled


def relaxes_the_last_copy(state, others):
    return replace(state, required_gtids=GTIDSet()), others


def relaxes_several(state, others):
    return state, {name: replace(report, relaxed=False) for name, report in others.items()}


def relaxes_despite_disk(state, others):
    return replace(state, settings=replace(state.settings, acknowledge_from="memory")), others


@pytest.mark.search
@pytest.mark.parametrize(
    ("mutant", "script", "focus", "checks"),
    [
        (AppliesBeforeItFollows, one_replica_never_applies, {}, {"outage"}),
        (ComparesOnlyWhatIsApplied, a_backlog_has_writes_that_the_primary_lacks, FIVE, {"liveness"}),
        (IgnoresTheMark, replica_loses_power, {}, {"divergence", "ack-set"}),
        (IgnoresTheMark, blackout_in_a_promotion, {}, {"lost-write"}),
        (UnmarksUnsynced, replica_loses_power_just_after, {}, {"divergence", "ack-set"}),
        (UnmarksUnsynced, blackout_just_after_a_promotion, {}, {"lost-write"}),
        (OpensRelaxed, blackout_just_after_a_promotion, {}, {"R21"}),
        (FencedWhileRelaxed, relaxed_replica_is_promoted_with_the_last_write, {}, {"outage"}),
        (relaxes_the_last_copy, blackout_while_only_the_new_primary_has_the_last_write, {}, {"outage"}),
        (ReliesOnAnUnsyncedReplica, blackout_in_a_promotion_without_a_refill, {}, {"outage"}),
        (relaxes_several, blackout_of_lagging_replicas, {}, {"R21"}),
        (relaxes_despite_disk, blackout_without_the_primary, DISK, {"outage", "ack-set"}),
    ],
)
def test_a_broken_rule_of_backlogs_is_noticed(mutant, script, focus, checks, monkeypatch):
    if not isinstance(mutant, type):
        monkeypatch.setattr(catch_up.Relaxation, "decide", told(mutant))
    for seed in range(20):
        try:
            BacklogWorld(seed, rules=mutant() if isinstance(mutant, type) else None, focus=CALM | focus).run(script)
        except Violation as violation:
            if violation.check in checks:
                return
    pytest.fail("no check noticed it")
