"""Scripts and configurations for corner cases that random faults reach too rarely."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

from raftctl.cluster.commands import AbortSwitchover, BeginSwitchover, Promote, Proof
from raftctl.cluster.state import Phase
from tests.simulation.cluster import mutations as m
from tests.simulation.cluster import power_mutations as r13
from tests.simulation.cluster import power_schedules as power
from tests.simulation.cluster import setback_mutations as r16
from tests.simulation.cluster import setback_schedules as setback
from tests.simulation.cluster.faults import STEADY_POWER, only
from tests.simulation.cluster.waiting import steady, ticks, until
from tests.simulation.cluster.world import Rules, Script, World

LONG = 1e9


def sole_acker_falls_silent(others_rate: float) -> Script:
    """Stop the controller of the fastest replica.

    Its mysqld continues, and the other replicas are behind."""

    def script(world: World) -> Iterator[None]:
        yield from steady(world)
        yield from ticks(12)
        for name in world.mysqlds:
            world.receive_rate[name] = others_rate
        world.receive_rate["db2"] = 1.0
        world.controllers["db2"].paused_until = LONG
        yield from ticks(80)

    return script


def removed_numbers_come_back(world: World) -> Iterator[None]:
    """Let db5 return with transactions that db1 lost.

    No other member has them, and db1 is primary again. Nobody else writes meanwhile: db1's CLONE data are in no binary
    log, so db5 would have to be rebuilt."""
    yield from steady(world)
    yield from ticks(12)
    world.receive_rate |= dict.fromkeys(("db2", "db3", "db4"), 0.0)
    world.receive_rate["db5"] = 1.0
    yield from ticks(12)
    world.cut |= {frozenset((n, "db5")) for n in world.mysqlds if n != "db5"}
    world.mysqlds["db1"].kill()
    world.writes = False
    yield from until(world, lambda: world.state.primary not in ("", "db1") and world.state.phase is Phase.STEADY)
    world.receive_rate |= dict.fromkeys(world.mysqlds, 0.9)
    world.mysqlds["db1"].start()
    yield from until(world, lambda: "db1" in world.state.sync_set)
    yield from ticks(4)
    while world.state.primary != "db1":
        if world.state.phase is Phase.STEADY:
            world.propose(BeginSwitchover(based_on=world.state.version, target="db1"))
        yield from ticks(20)
    world.writes = True
    yield from ticks(40)
    world.cut.clear()


def _stalled_failover(world: World) -> Iterator[None]:
    """Lose the primary's controller but not its mysqld.

    Two of five members report fenced, and a third cannot."""
    yield from steady(world)
    yield from ticks(8)
    world.controllers["db1"].paused_until = LONG
    while world.state.phase is not Phase.FAILOVER:
        world.mysqlds["db2"].stop_receiver()
        world.mysqlds["db5"].stop_receiver()
        yield
    world.controllers["db3"].paused_until = LONG
    world.mysqlds["db4"].frozen = True


def statement_lands_after_the_promise(world: World) -> Iterator[None]:
    """Tell replicas to receive again exactly when the failover begins."""
    yield from _stalled_failover(world)
    yield from ticks(40)


def controller_restarts_after_the_promise(world: World) -> Iterator[None]:
    """Restart a controller: it replays states in which its replica had to receive."""
    yield from _stalled_failover(world)
    for _ in range(10):
        yield from ticks(8)
        for name in ("db2", "db5"):
            world.controllers[name].kill()
            world.controllers[name].start()


def replica_lacks_required_gtids(world: World) -> Iterator[None]:
    """Promote db2 with transactions that db3 lacks, and kill it before db3 has them."""
    yield from steady(world)
    world.receive_rate["db3"] = 0.0
    yield from ticks(20)
    world.mysqlds["db1"].kill()
    yield from until(world, lambda: world.state.primary == "db2" and world.mysqlds["db2"].writable)
    world.mysqlds["db2"].kill()
    yield from ticks(60)


def the_acker_is_cut_off(world: World) -> Iterator[None]:
    """Isolate db2, which alone has what db1 acknowledged, and kill db1's mysqld."""
    yield from steady(world)
    world.receive_rate["db3"] = 0.0
    yield from ticks(20)
    world.cut |= {frozenset(("db1", "db2")), frozenset(("db2", "db3"))}
    world.mysqlds["db1"].kill()
    yield from ticks(60)


def promotion_of_an_aborted_switchover(world: World) -> Iterator[None]:
    """Deliver the Promote of a cancelled switchover during the next switchover."""
    yield from steady(world)
    yield from ticks(8)
    yield from until(world, lambda: world.state.phase is Phase.STEADY)
    version = world.state.version
    promote = Promote(
        based_on=version + 1,
        target="db2",
        target_gtids=world.mysqlds["db2"].executed_set,
        sync_set=world.state.sync_set,
        required_acks=1,
        locked=(),
        proof=Proof.PRIMARY_FENCED,
        reporters=("db1", "db2"),
    )
    world.commit(BeginSwitchover(based_on=version, target="db2"))
    world.commit(AbortSwitchover(based_on=version + 1, why="taken back"))
    world.receive_rate |= {"db2": 0.0, "db3": 1.0}
    yield from steady(world)
    yield from ticks(12)
    world.commit(BeginSwitchover(based_on=world.state.version, target="db2"))
    world.commit(promote)
    yield from ticks(20)


def lowered_and_raised(world: World) -> Iterator[None]:
    """With `available`: kill both replicas' mysqlds, until S is only the primary.

    They return, one far behind."""
    yield from steady(world)
    replicas = [m for m in world.mysqlds if m != world.state.primary]
    for name in replicas:
        world.mysqlds[name].kill()
    yield from until(world, lambda: world.state.required_acks == 0)
    yield from ticks(20)
    for name in replicas:
        world.receive_rate[name] = 0.3
        world.mysqlds[name].start()
    yield from until(world, lambda: world.state.required_acks == 1)


def raised_on_what_is_unsynced(world: World) -> Iterator[None]:
    """With `available`: let a replica return that has received but not synced all.

    It has not applied it either. Its controller hangs before the replica starts to acknowledge, and so to sync."""
    yield from steady(world)
    replicas = [m for m in world.mysqlds if m != world.state.primary]
    for name in replicas:
        world.mysqlds[name].kill()
    yield from until(world, lambda: world.state.required_acks == 0)
    yield from ticks(20)
    back = replicas[0]
    world.mysqlds[back].start()
    yield from until(world, lambda: world.mysqlds[back].dump is not None)
    world.apply_rate[back] = 0.0
    yield from until(world, lambda: bool(world.mysqlds[back].unsynced))
    world.writes = False
    yield from until(world, lambda: world.state.source_acks == 1)
    world.controllers[back].paused_until = world.now + 5.0
    yield from ticks(24)
    world.apply_rate[back] = 1.0


def lone_primary_dies(world: World) -> Iterator[None]:
    """With `available`: kill the only member that holds everything.

    Other members are already back in S."""
    yield from steady(world)
    primary = world.state.primary
    replicas = [m for m in world.mysqlds if m != primary]
    for name in replicas:
        world.mysqlds[name].kill()
    yield from until(world, lambda: world.state.required_acks == 0)
    yield from ticks(20)
    for name in replicas:
        world.mysqlds[name].start()
    yield from until(world, lambda: len(world.state.sync_set) > 1)
    world.receive_rate |= dict.fromkeys(replicas, 0.0)
    yield from ticks(4)
    world.mysqlds[primary].kill()
    yield from ticks(60)


def primary_returns_without_its_last_writes(world: World) -> Iterator[None]:
    """Kill every mysqld. Only db3 has all that was acknowledged, and its controller is the last to report."""
    yield from steady(world)
    yield from ticks(12)
    db1, db2, db3 = world.mysqlds.values()
    yield from until(world, lambda: len(db2.executed) > 10)
    world.receive_rate["db2"] = 0.0
    yield from ticks(12)
    for mysqld in (db1, db2, db3):
        mysqld.kill()
    db1.lose_writes(len(db1.executed) - len(db2.executed) + 3)
    for mysqld in (db1, db2, db3):
        mysqld.start()
    yield from until(world, lambda: world.state.phase is Phase.FAILOVER)
    world.controllers["db3"].paused_until = world.now + 2.0
    yield from ticks(20)


def controller_restarts_beside_stopped_receivers(world: World) -> Iterator[None]:
    """Stop replication everywhere, and restart the primary's controller.

    The restart takes a second, as usual."""
    yield from steady(world)
    yield from ticks(44)
    primary = world.state.primary
    world.controllers[primary].kill()
    for _ in range(4):
        for name in world.mysqlds:
            world.mysqlds[name].stop_receiver()
        yield
    world.controllers[primary].start()
    yield from ticks(20)


def controller_restarts_slowly(world: World) -> Iterator[None]:
    """Restart the primary's controller. That takes longer than an election timeout."""
    yield from steady(world)
    yield from ticks(44)
    primary = world.state.primary
    world.controllers[primary].kill()
    yield from ticks(6)
    world.controllers[primary].start()
    yield from ticks(20)


def all_controllers_restart(world: World) -> Iterator[None]:
    """Restart all controllers. The primary's takes longest."""
    yield from steady(world)
    yield from ticks(44)
    primary = world.state.primary
    for controller in world.controllers.values():
        controller.kill()
    yield from ticks(4)
    for name, controller in world.controllers.items():
        if name != primary:
            controller.start()
    yield from ticks(12)
    world.controllers[primary].start()
    yield from ticks(20)


class Mutation(NamedTuple):
    """A broken rule.

    `checks`: the checkers that may notice it first. `focus`: `Config` values that reveal it soon."""

    rules: type[Rules]
    checks: frozenset[str]
    focus: dict[str, Any]
    script: Script | None

    @property
    def name(self) -> str:
        return self.rules.__name__


def _mutation(rules: type[Rules], *checks: str, script: Script | None = None, **focus: Any) -> Mutation:
    return Mutation(rules, frozenset(checks), STEADY_POWER | focus, script)


_THREE: dict[str, Any] = {"members": 3, "acks": 1}
_LOWERED: dict[str, Any] = {"members": 3, "acks": 1, "available": True}
_FIVE: dict[str, Any] = {"members": 5, "acks": 2}
_CALM: dict[str, Any] = {
    "request_rate": 0.0,
    "statement_rate": 0.5,
    "receive_rate": 0.9,
    "stray_probability": 0.0,
    "proposal_delay_max": 0.0,
    "controller_steps": 4,
}
MEMORY: dict[str, Any] = _THREE | _CALM | {"acknowledge_from": "memory"}
DISK: dict[str, Any] = _THREE | _CALM | {"acknowledge_from": "disk"}  # without flushers
FLUSHERS: dict[str, Any] = DISK | {"flushers": True, "sync_seconds": 20.0}

MUTATIONS = (
    _mutation(
        m.OneReporterTooFew,
        *("ack-set", "old-primary", "lost-write"),
        script=the_acker_is_cut_off,
        **_THREE,
        **_CALM,
    ),
    _mutation(m.LacksRequired, "lost-write", script=replica_lacks_required_gtids, **_THREE, **_CALM),
    _mutation(m.OpenBeforeApplied, "lost-write", **_THREE, weights=only(kill_primary=4, slow_applier=4)),
    _mutation(m.RepointBeforeApplied, "R5", **_THREE, weights=only(kill_primary=4, slow_applier=4)),
    _mutation(m.NoAcknowledgements, "ack-set", "lost-write", "old-primary", **_THREE),
    _mutation(m.ShrinkWithoutHolders, "ack-set", script=sole_acker_falls_silent(0.03), **_THREE, **_CALM),
    _mutation(m.ShrinkWithoutOwned, "ack-set", script=sole_acker_falls_silent(0.15), **_FIVE, **_CALM),
    _mutation(
        m.OutsidersAcknowledge,
        "ack-set",
        **_THREE,
        weights=only(kill_primary=4, slow_receiver=2, partition=2),
    ),
    _mutation(m.OutsidersCount, "ack-set", **_THREE, outsiders=1, weights=only(partition=4, slow_receiver=2)),
    _mutation(m.ForgetsOutsiders, "ack-set", **_THREE, outsiders=1, weights=only(partition=4, slow_receiver=2)),
    _mutation(m.RaiseAtOnce, "ack-set", script=lowered_and_raised, **_LOWERED, **_CALM),
    _mutation(m.RaiseWithoutHolders, "ack-set", script=lowered_and_raised, **_LOWERED, **_CALM),
    _mutation(m.UnsyncedHolders, "ack-set", script=raised_on_what_is_unsynced, **_LOWERED, **_CALM),
    _mutation(m.LowerBeforeCommit, "ack-set", script=lowered_and_raised, **_LOWERED, **_CALM),
    _mutation(m.AloneIsAsync, "lost-write", script=lone_primary_dies, **_LOWERED, **_CALM),
    _mutation(m.LocksNobody, "ack-set", script=sole_acker_falls_silent(0.3), **_THREE, **_CALM),
    _mutation(
        m.NotQuiet, "promise", "ack-set", "old-primary", "lost-write", **_THREE, request_rate=0.2, statement_rate=0.05
    ),
    _mutation(
        m.NotStopped, "promise", "ack-set", "old-primary", **_FIVE, weights=only(pause_controller=4, freeze_host=4)
    ),
    _mutation(
        m.ReadOnlyBySuperAlone,
        *("old-primary", "ack-set", "promise"),
        **_THREE,
        request_rate=0.2,
        statement_rate=0.05,
        weights=only(pause_controller=4, partition=2),
    ),
    _mutation(
        m.ReopenUnconfirmed,
        *("promise", "ack-set"),
        script=controller_restarts_after_the_promise,
        **_FIVE,
        **_CALM,
    ),
    _mutation(m.OpenUnverified, "ack-set", **_THREE, weights=only(bounce_mysqld=4, pause_controller=1)),
    _mutation(
        m.StrayStatements,
        *("promise", "R5"),
        script=statement_lands_after_the_promise,
        **_FIVE,
        **(_CALM | {"stray_probability": 0.3}),
    ),
    _mutation(
        m.StaleDecision,
        *("ack-set", "old-primary", "lost-write"),
        script=promotion_of_an_aborted_switchover,
        **_THREE,
        **_CALM,
    ),
    _mutation(
        m.TrustsWhatIsLeft, "ack-set", "lost-write", script=primary_returns_without_its_last_writes, **_THREE, **_CALM
    ),
    _mutation(m.HungUpIsLost, "hasty", script=controller_restarts_beside_stopped_receivers, members=3, acks=0, **_CALM),
    _mutation(m.SilenceIsEnough, "hasty", script=controller_restarts_slowly, **_THREE, **_CALM),
    _mutation(m.UnheardSilence, "hasty", script=all_controllers_restart, **_THREE, **_CALM),
    _mutation(m.SameUuidAfterRebuild, "divergence", "lost-write", script=removed_numbers_come_back, **_FIVE, **_CALM),
    _mutation(m.NoComparison, "liveness", "divergence", **_THREE, receive_rate=0.1, weights=only(kill_primary=4)),
    _mutation(m.NeverNudges, "liveness", **_THREE, ack_delay_rate=0.8, weights=only(stop_receiver=4)),
    _mutation(r13.TrustsWhoForgot, "lost-write", script=power.acker_and_primary_lose_power, **MEMORY),
    _mutation(r13.TrustsWhoForgotLate, "lost-write", script=power.acker_loses_power_in_a_failover, **MEMORY),
    _mutation(r13.NoMark, "ack-set", script=power.acker_and_primary_lose_power, **MEMORY),
    _mutation(r13.UnmarksUnsynced, "ack-set", script=power.power_fails_after_a_change_to_disk, **MEMORY),
    _mutation(r13.CaughtUpUnasked, "ack-set", script=power.acker_refills_twice, **MEMORY),
    _mutation(r13.CaughtUpByOldAnswer, "ack-set", script=power.acker_refills_twice, **MEMORY),
    _mutation(r13.CaughtUpWithoutWaiting, "ack-set", script=power.acker_refills_slowly, **(MEMORY | {"acks": 2})),
    _mutation(r13.DiscardsInSyncSet, "ack-set", script=power.applier_reaches_the_tear, **DISK),
    _mutation(r13.SwitchoverUnsynced, "liveness", script=power.blackout_after_a_switchover, **MEMORY),
    _mutation(r13.FencedUnsynced, "liveness", script=power.blackout_after_a_failover, **MEMORY),
    _mutation(r13.RepliesUnsynced, "two-disks", script=power.flusher_cannot_start, **FLUSHERS),
    _mutation(r13.DirectWithoutSyncs, "two-disks", script=power.flusher_cannot_start, **FLUSHERS),
    _mutation(r13.TakesReceivedForSynced, "ack-set", script=power.acker_leaves_while_the_other_trails, **FLUSHERS),
    _mutation(r13.LeavesTheFlusherConnected, "promise", script=power.flusher_freezes_before_a_failover, **FLUSHERS),
    _mutation(r13.KeepsTheTear, "two-disks", script=power.flushed_relay_log_is_torn, **FLUSHERS),
    _mutation(r16.OverlooksShorterRelayLog, "lost-write", script=setback.relay_log_is_reset, **MEMORY),
    _mutation(r16.StoresNothing, "lost-write", script=setback.relay_log_is_reset, **MEMORY),
    _mutation(r16.OverlooksReset, "lost-write", script=setback.relay_log_is_reset_between_two_looks, **MEMORY),
    _mutation(r16.OverlooksOlderData, "lost-write", script=setback.replica_is_restored, **MEMORY),
    _mutation(r16.ForgetsCommits, "lost-write", script=setback.relay_log_is_reset_without_a_controller, **MEMORY),
    _mutation(r16.OverlooksUnreplicated, "lost-write", script=setback.primary_dies_with_a_dump, **MEMORY),
    _mutation(r16.OpensWithLess, "lost-write", script=setback.primary_is_restored, **MEMORY),
    _mutation(r16.ProvesWithLess, "lost-write", script=setback.primary_is_restored_in_a_failover, **MEMORY),
    _mutation(
        r16.EveryEpochPromotes, "lost-write", script=setback.primary_is_restored_as_a_switchover_is_cancelled, **MEMORY
    ),
    _mutation(
        r16.DonatesWithLess,
        "divergence",
        script=setback.reset_primary_is_asked_for_a_copy,
        **MEMORY,
        available=True,
        has_operator=True,
    ),
    _mutation(
        r16.NoEpochPromotes,
        "liveness",
        script=setback.lone_primary_is_restored,
        **MEMORY,
        available=True,
        has_operator=True,
    ),
)
