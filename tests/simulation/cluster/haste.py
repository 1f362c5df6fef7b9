"""Check for needless failovers.

A healthy primary must stay primary while its controller restarts.

With semi-sync a needless failover loses no acknowledged write, but with `async` it loses the last writes. The checker
compares the leader's view with the real situation.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftctl.cluster.commands import AnyCommand, BeginFailover, Cause
from tests.simulation.cluster.mysqld import Violation

if TYPE_CHECKING:
    from tests.simulation.cluster.controller import Controller
    from tests.simulation.cluster.world import World

UNDISTURBED_SECONDS = 10.0  # longer than the age of any report


class Haste:
    """Records since when each replica could reach the primary's mysqld.

    It also records since when each has been connected. A restart of mysqld interrupts both, however short it is: a
    failover that follows is not needless. So does a flusher that passes nothing, because it is part of the way."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._primary = ""
        self._starts = 0
        self._reaches: dict[str, float] = {}
        self._receives: dict[str, float] = {}

    def tick(self) -> None:
        world = self._world
        primary = world.state.primary
        source = world.mysqlds.get(primary)
        starts = source.starts if source is not None else 0
        if (primary, starts) != (self._primary, self._starts):
            self._primary, self._starts, self._reaches, self._receives = primary, starts, {}, {}
        for name, mysqld in world.mysqlds.items():
            reaches = source is not None and source.answers and mysqld.answers and world.reachable(name, primary)
            reaches = reaches and (mysqld.flusher.passes or not mysqld.uses_flusher)
            receives = reaches and mysqld.dump is not None and mysqld.dump.source is source
            for since, holds in ((self._reaches, reaches), (self._receives, receives)):
                if holds:
                    since.setdefault(name, world.now)
                else:
                    since.pop(name, None)

    def check(self, leader: Controller, command: AnyCommand | None) -> None:
        """Check a decision of the leader."""
        state, now = leader.state, self._world.now
        if not isinstance(command, BeginFailover) or command.cause is not Cause.HOST_SILENT:
            return
        if not state.primary or state.primary != self._primary:
            return
        view = leader.view()
        seen = view.members.get(state.primary)
        silence = min(seen.age if seen else now, view.listening_seconds)
        replicas = [m for m in state.acknowledgers if view.up(state, m)]
        if any(self._for_long(self._receives, m) for m in replicas):
            patience = state.settings.lease_ttl
        elif all(self._for_long(self._reaches, m) for m in replicas):
            patience = state.settings.silence_deadline
        else:
            return
        if silence < patience:
            raise Violation("hasty", f"{state.primary}'s mysqld is healthy, and the silence lasted only {silence:g} s")

    def _for_long(self, since: dict[str, float], member: str) -> bool:
        return self._world.now - since.get(member, self._world.now) >= UNDISTURBED_SECONDS
