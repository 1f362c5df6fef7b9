"""All hosts lose power under load, and one of them never returns, as if its disk were destroyed (rule R13)."""

from __future__ import annotations

from typing import Any

from raftctl.cluster.state import Phase
from tests.simulation.cluster.faults import only
from tests.simulation.cluster.mysqld import Violation
from tests.simulation.cluster.world import HEAL_TICKS_MAX, Rules, World

# Every member keeps a whole copy until the blackout: replicas lag, and flushers die and freeze.
FOCUS: dict[str, Any] = {
    "acknowledge_from": "disk",
    "flushers": True,
    "failed_syncs": False,
    "setting_rate": 0.0,
    "power_cut_rate": 0.0,
    "request_rate": 0.0,
    "statement_rate": 0.5,
    "weights": only(slow_applier=2, slow_receiver=2, stop_receiver=1),
}
SIZES = ((3, 1), (3, 1), (5, 2), (5, 1))


def a_world(seed: int, rules: Rules | None = None, **focus: Any) -> World:
    members, acks = SIZES[seed % len(SIZES)]
    return World(seed, rules=rules, focus=FOCUS | {"members": members, "acks": acks} | focus)


def survive(world: World) -> None:
    """Raise Violation unless the others take writes again without a person, and have every acknowledged one."""
    rng, faults = world.flusher_rng, world.faults()
    ticks = rng.randint(20, 80)
    while ticks > 0 or not _can_lose_any_member(world):
        if ticks > 0:
            faults.tick()
        elif ticks == -40:
            faults.heal()
        elif ticks < -HEAL_TICKS_MAX:
            raise Violation("liveness", f"before the blackout: {world.unhealed()}")
        ticks -= 1
        world.tick()
    lost = rng.choice((world.state.primary, rng.choice(list(world.mysqlds))))
    faults.heal()
    for name, mysqld in world.mysqlds.items():
        world.cut_power(name, keep=rng.randint(0, len(mysqld.unsynced)), tears=rng.random() < 0.5)
    world.trace(lambda: f"FAULT the disk of {lost} is destroyed")
    world.healing, before = True, len(world.acknowledged)
    for _ in range(HEAL_TICKS_MAX):
        for name in world.mysqlds:
            if name != lost:
                world.boot(name)
        world.tick()
        if len(world.acknowledged) > before:  # a primary that opens without an earlier write is a violation of its own
            return
    raise Violation("liveness", f"without {lost}: {world.unhealed()}")


def _can_lose_any_member(world: World) -> bool:
    state = world.state
    is_whole = len(state.sync_set) == len(world.mysqlds) and state.required_acks == world.config.acks
    return state.phase is Phase.STEADY and is_whole and not state.locked and bool(world.acknowledged)
