"""How a script lets time pass. One tick passes at each yield."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from raftctl.cluster.state import Phase
from tests.simulation.cluster.world import World


def until(world: World, condition: Callable[[], bool], *, ticks_max: int = 400) -> Iterator[None]:
    for _ in range(ticks_max):
        if condition():
            return
        yield
    raise AssertionError(f"not reached at {world.now}: {world.unhealed()}")


def steady(world: World) -> Iterator[None]:
    yield from until(world, lambda: world.state.phase is Phase.STEADY and world.mysqlds[world.state.primary].writable)


def ticks(count: int) -> Iterator[None]:
    yield from iter([None] * count)
