"""The cluster state on this node. Commands in the Raft log change it."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

import msgspec

from raftctl.cluster.apply import Outcome, apply, apply_entry
from raftctl.cluster.commands import AnyCommand
from raftctl.cluster.events import Event
from raftctl.cluster.state import ClusterState, Engine, HistoryEntry, Phase
from raftctl.cluster.timers import Timers, in_force, newest, unchanged
from raftctl.cluster.versions import read_snapshot, wrap
from raftctl.consensus.types import Entry
from raftctl.raftnode.raft_node import RaftNode

PROPOSE_TIMEOUT = 5.0


class ClusterLog:
    """Applies the commands in the Raft log. `state` is the result.

    `stored` is the same before a change of the Raft timers is laid over it (`cluster/timers.py`).
    `version_since`: when `state.version` last changed. `failover_since`: when the last failover began.
    A restart resets both times, which only makes waits longer."""

    def __init__(self, engine: Engine = Engine.SEMI_SYNC, *, clock: Callable[[], float] = time.monotonic) -> None:
        # Start with the configured engine. Otherwise a Group Replication primary, which has no lease, would be fenced.
        self.state = ClusterState(engine=engine)
        self._stored = self.state
        self._timers: tuple[Timers, HistoryEntry] | None = None
        self.applied_index = 0
        self._clock = clock
        self.version_since = self.failover_since = clock()
        self._listeners: list[Callable[[ClusterState, ClusterState], None]] = []
        self._raft: RaftNode | None = None

    @property
    def stored(self) -> ClusterState:
        return self._stored if self._timers else self.state

    @property
    def timers(self) -> Timers:
        return self._timers[0] if self._timers else unchanged(self.state.settings)

    @property
    def timers_entry(self) -> HistoryEntry | None:
        return self._timers[1] if self._timers else None

    def attach(self, raft: RaftNode) -> None:
        self._raft = raft

    def apply(self, entry: Entry) -> Outcome:
        """Apply a committed entry. Called by RaftNode.

        Raises LaterFormatError, which ends the process: this node must not disagree with the others."""
        state, outcome = apply_entry(self.stored, entry.data, entry.index)
        self.applied_index = entry.index
        if outcome.applied:
            is_forgotten = self.timers_entry is not None and self.timers_entry.index < state.history[0].index
            if is_forgotten or state.history[-1].kind == Event.CHANGE_TIMERS:
                self._timers = newest(state.history)
            self._become(state)
        return outcome

    def take_snapshot(self) -> bytes:
        return wrap(self.stored, self.stored.cluster_version)

    def load_snapshot(self, data: bytes) -> None:
        """Replace the state by a snapshot: at the start, or if this node is far behind."""
        state = read_snapshot(data)
        self._timers = newest(state.history)
        self._become(state)

    def _become(self, stored: ClusterState) -> None:
        after = in_force(stored, self._timers[0]) if self._timers else stored
        before, self.state, self._stored = self.state, after, stored
        if after.version != before.version:
            self.version_since = self._clock()
        if after.epoch != before.epoch and after.phase is Phase.FAILOVER:
            self.failover_since = self._clock()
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

    async def propose(self, command: AnyCommand) -> Outcome:
        """Write `command` with the current time to the log. Return when it is applied.

        Raises NotLeader, ProposalLost or TimeoutError. After a TimeoutError, the command may still take effect."""
        assert self._raft is not None
        # Even a rejected entry stays in the log, where a program of the present cluster version would stop at it.
        if (
            command.needs_version > self.state.cluster_version
            and not (trial := apply(self.state, command, 0)[1]).applied
        ):
            return trial
        stamped = msgspec.structs.replace(command, at_ms=int(time.time() * 1000))
        outcome: Outcome = await self._raft.propose(wrap(stamped, command.needs_version), PROPOSE_TIMEOUT)
        return outcome
