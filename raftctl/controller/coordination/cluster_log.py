"""The cluster state on this node. Commands in the Raft log change it."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

import msgspec

from raftctl.cluster.apply import Outcome
from raftctl.cluster.commands import AnyCommand, DrainMember, PauseFailover, Rejection
from raftctl.cluster.settings.timers import timers_of
from raftctl.cluster.state import DEFAULT_ENGINE, ClusterState, Engine, Phase, Timers
from raftctl.consensus.types import Entry
from raftctl.controller.coordination.cluster_clock import ClusterClock
from raftctl.controller.process.tasks import until
from raftctl.migrations.log import edge
from raftctl.planner.evidence.cluster_time import SETTLE_SECONDS
from raftctl.raftnode.raft_node import RaftNode

PROPOSE_TIMEOUT = 5.0


class ClusterLog:
    """Applies the commands in the Raft log. `state` is the result.

    `version_since`: when `state.version` last changed. `failover_since`: when the last failover began.
    A restart resets both times, which only makes waits longer. `wall` dates the commands."""

    def __init__(
        self,
        engine: Engine = DEFAULT_ENGINE,
        *,
        clock: Callable[[], float] = time.monotonic,
        wall: ClusterClock | None = None,
    ) -> None:
        # Start with the configured engine. Otherwise a Group Replication primary, which has no lease, would be fenced.
        self.state = edge.initial_state(engine)
        self.applied_index = 0
        self.wall = wall or ClusterClock()
        self._clock = clock
        self.version_since = self.failover_since = clock()
        self._listeners: list[Callable[[ClusterState, ClusterState], None]] = []
        self._raft: RaftNode | None = None

    @property
    def timers(self) -> Timers:
        return timers_of(self.state)

    def attach(self, raft: RaftNode) -> None:
        self._raft = raft

    def apply(self, entry: Entry) -> Outcome:
        """Apply a committed entry. Called by RaftNode.

        Raises LaterFormatError, which ends the process: this node must not disagree with the others."""
        state, outcome = edge.apply_entry(self.state, entry.data, entry.index)
        self.applied_index = entry.index
        if outcome.applied:
            self._become(state)
        return outcome

    def take_snapshot(self) -> bytes:
        return edge.write_snapshot(self.state)

    def load_snapshot(self, data: bytes) -> None:
        """Replace the state by a snapshot: at the start, or if this node is far behind."""
        self._become(edge.read_snapshot(data))

    def _become(self, after: ClusterState) -> None:
        before, self.state = self.state, after
        if after.version != before.version:
            self.version_since = self._clock()
        if after.epoch != before.epoch and after.phase is Phase.FAILOVER:
            self.failover_since = self._clock()
        if after.credentials != before.credentials and self._raft is not None:
            self._raft.snapshot_soon()  # after a restart without a quorum, a controller has only its snapshot
        if after is not before:
            for listener in self._listeners:
                listener(before, after)

    def watch(self) -> asyncio.Event:
        """Return an event that is set whenever the state changes. The caller clears it.

        Exception: a new entry for `raftctl history` does not set the event, because it needs no action."""
        event = asyncio.Event()

        def changed(before: ClusterState, after: ClusterState) -> None:
            if msgspec.structs.replace(before, history=after.history) != after:
                event.set()

        self.listen(changed)
        return event

    def listen(self, listener: Callable[[ClusterState, ClusterState], None]) -> None:
        """Call `listener(before, after)` on the event loop after every change."""
        self._listeners.append(listener)

    def now_ms(self) -> int:
        """Return the cluster's time, by which a pause, a drain and a credential end."""
        return int(self.wall.now() * 1000)

    async def propose(self, command: AnyCommand) -> Outcome:
        """Write `command` with the current time to the log. Return when it is applied.

        Raises NotLeader, ProposalLost or TimeoutError. After a TimeoutError, the command may still take effect."""
        if isinstance(command, PauseFailover | DrainMember) and command.seconds:  # its date decides when it ends
            await until(self.wall.is_settled, timeout=SETTLE_SECONDS, every=0.05)
        for step in edge.steps_of(self.state, msgspec.structs.replace(command, at_ms=self.now_ms())):
            version, outcome = self.state.cluster_version, await self._write(step)
            if outcome.rejection is Rejection.STALE and self.state.cluster_version != version:
                outcome = await self._write(step)  # it was encoded for the version before the rise
            if not outcome.applied:
                break
        return outcome

    async def _write(self, command: AnyCommand) -> Outcome:
        assert self._raft is not None
        if isinstance(data := edge.write_entry(self.state, command), Rejection):
            return Outcome(data)
        outcome: Outcome = await self._raft.propose(data, PROPOSE_TIMEOUT)
        return outcome
