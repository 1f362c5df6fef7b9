"""Simulated clusters that begin at an earlier cluster version, which rises while the faults happen.

Each command goes through the bytes of the log, and now and then the state goes through those of a snapshot."""

from __future__ import annotations

import random
from typing import Any

from raftctl.cluster import commands as c
from raftctl.cluster.codec import pack, unpack
from raftctl.cluster.request_bodies import RaiseRequest
from raftctl.cluster.state import CLUSTER_VERSION, ClusterState, Phase
from raftctl.cluster.versions import wrap
from raftctl.migrations.log import edge, seeding
from raftctl.migrations.log.version5 import commands as old
from raftctl.migrations.log.version5.state import FIRST_CLUSTER_VERSION
from raftctl.planner.requests import RequestPlan, plan_request
from tests.simulation.cluster.forced import ForcedWorld
from tests.simulation.cluster.mysqld import Violation
from tests.simulation.cluster.world import TICK, Rules, World
from tests.simulation.cluster.zones import ZoneWorld


def _entry(state: ClusterState, command: c.AnyCommand) -> bytes | c.Rejection:
    """The release before this one has founded the cluster, and has raised it to each earlier version."""
    if state.phase is Phase.UNINITIALIZED or (
        isinstance(command, c.RaiseVersion) and command.version < CLUSTER_VERSION
    ):
        known: old.AnyCommand = unpack(pack(command), old.AnyCommand)
        return wrap(known, known.needs_version)
    return edge.write_entry(state, command)


class ThroughTheLog(Rules):
    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        state = edge.initial_state() if state.phase is Phase.UNINITIALIZED else state
        entry = _entry(state, command)
        if isinstance(entry, c.Rejection):
            return state
        after, outcome = edge.apply_entry(state, entry, index)
        return edge.read_snapshot(edge.write_snapshot(after)) if outcome.applied and index % 5 == 0 else after


class Rising(World):
    """`lowest_version`: what the world's own changes need."""

    lowest_version = FIRST_CLUSTER_VERSION

    def __init__(self, seed: int, **options: Any) -> None:
        self._rise_rng = rng = random.Random(f"rise {seed}")
        super().__init__(seed, rules=ThroughTheLog(), **options)
        self.commit(c.RaiseVersion(version=rng.randrange(self.lowest_version, CLUSTER_VERSION), program="earlier"))
        assert not edge.has_risen(self.state)
        self._rises_at = rng.uniform(0.2, 0.9) * self.config.ticks * TICK

    def commit(self, command: c.AnyCommand) -> None:
        for step in edge.steps_of(self.state, command):
            before = self.state
            super().commit(step)
            if self.state is before:
                break

    def tick(self) -> None:
        super().tick()
        if self.now >= self._rises_at and self.leader and not edge.has_risen(self.state):
            plan = plan_request(self.state, self.controllers[self.leader].view(), RaiseRequest(by="somebody"))
            if isinstance(plan, RequestPlan) and plan.command:
                self.commit(plan.command)

    def unhealed(self) -> str:
        return super().unhealed() or ("" if edge.has_risen(self.state) else "the version has not risen")

    def _check_same_data(self) -> None:
        super()._check_same_data()
        for name in self.state.members:
            if self._replayed() != self.state:
                raise Violation("divergence", f"{name} has another cluster state after the rise")

    def _replayed(self) -> ClusterState:
        """Return the state of a member that restarts from a snapshot, perhaps one of the release before this one.

        Such a snapshot lacks today's fields."""
        state, rng = edge.initial_state(), self._rise_rng
        for index, command in enumerate(self.log, 1):
            if not isinstance(entry := _entry(self.state_at(index - 1), command), c.Rejection):
                state, _ = edge.apply_entry(state, entry, index)
            if rng.random() < 0.1:
                is_old = not edge.has_risen(state) and rng.random() < 0.5
                stored = wrap(seeding.as_old(state), state.cluster_version) if is_old else edge.write_snapshot(state)
                state = edge.read_snapshot(stored)
        return state


class RisingForcedWorld(Rising, ForcedWorld):
    """Its members also change. `force-members` may go back to a log from before the rise."""


class RisingZoneWorld(Rising, ZoneWorld):
    lowest_version = old.ZONES_VERSION
