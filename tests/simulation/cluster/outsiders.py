"""Semi-sync replicas that are not members. They come, go and hang, and no partition cuts them off.

One moment is not modelled, because nothing can make it safe: an outsider acknowledges only after the primary's
controller has seen it, and has done what it wants to do about the number of acknowledgements."""

from __future__ import annotations

import itertools
import random
from typing import TYPE_CHECKING

from raftctl.planner.local import actions as do
from raftctl.reports.observation import Reader

if TYPE_CHECKING:
    from tests.simulation.cluster.controller import Controller
    from tests.simulation.cluster.world import World


class Outsiders:
    def __init__(self, world: World, seed: int) -> None:
        self._world = world
        self._rng = random.Random(seed)
        self._sessions = itertools.count(1)
        self._noticed: set[int] = set()
        self._hanging: set[int] = set()
        self.acknowledgements = 0

    def looked(self, controller: Controller, actions: list[do.Action]) -> None:
        """Record that a controller has observed its mysqld, and planned `actions`."""
        state, mysqld = controller.state, controller.mysqld
        is_settled = not any(isinstance(action, do.RaiseAcks | do.BecomeSource) for action in actions)
        is_in_charge = state.primary == controller.name and controller.confirmed and mysqld.writable
        if is_settled and is_in_charge and self._world.now < controller.lease_until:
            self._noticed |= {reader.session for reader in mysqld.readers.values()}

    def work(self) -> None:
        for number in range(self._world.config.outsiders):
            self._work(f"outsider{number}")

    def _work(self, name: str) -> None:
        world, chance = self._world, self._rng.random()
        source = next((m for m in world.mysqlds.values() if m.alive and name in m.readers), None)
        if source is None:
            source = world.mysqlds.get(world.state.primary)
            if source is not None and source.answers and chance < 0.1:
                source.readers[name] = Reader(next(self._sessions), "repl", name, name, acknowledges=True)
                world.trace(lambda: f"{name} connects to {source.name}")
            return
        session = source.readers[name].session
        if chance < 0.03:
            del source.readers[name]
            world.trace(lambda: f"{name} leaves {source.name}")
        elif chance < 0.04:
            self._hanging.add(session)
        elif source.answers and session in self._noticed and session not in self._hanging:
            self.acknowledgements += len(source.waiting)
            source.acknowledge(name, len(source.binlog))
