"""Run one Raft node on asyncio: the Raft algorithm, its log and its connections.

Raft runs on the event loop. A separate thread writes the log. `_drain` carries out Raft's output in this order: send
messages, queue the log write, apply committed entries. Messages that depend on a write wait until it is on disk.

After a pause (SIGSTOP, a suspended virtual machine), a node finds old messages in its sockets:
- A leader checks its timeouts before it reads them. Otherwise old replies could make it believe it has a majority.
- Any other node reads them before it checks its timeouts. They include heartbeats that show that the leader is alive.
"""

from __future__ import annotations

import asyncio
import dataclasses
import math
import random
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NoReturn

import msgspec

from raftctl.consensus.raft import Raft
from raftctl.consensus.types import (
    Config,
    Entry,
    EntryKind,
    NotLeader,
    RaftEvent,
    ReadResult,
    Ready,
    Role,
    Snapshot,
)
from raftctl.errors import RaftctlError
from raftctl.raftnode.addresses import AddressBook
from raftctl.raftnode.events import NodeEvent, NodeEventKind
from raftctl.raftnode.side_connection import AcceptedSide
from raftctl.raftnode.transport import RENEWED, REPLACED, Address, PeerTransport, TLSContexts
from raftctl.raftnode.waiting import ProposalLost, Proposals, Reads
from raftctl.raftnode.wal import Wal
from raftctl.raftnode.wal_writer import WalWriter, Write, end_process
from raftctl.raftnode.wire import AppMessage, PeerMessage, ReadIndexReply, ReadIndexRequest

__all__ = ["COMPACT_AFTER_BYTES", "MAX_COMMAND_BYTES", "NodeStopped", "ProposalLost", "RaftNode", "RaftStatus"]

MAX_COMMAND_BYTES: Final = 1 << 20
MAX_SNAPSHOT_BYTES: Final = 14 << 20  # a snapshot travels in one message, of at most MAX_MESSAGE_BYTES
COMPACT_AFTER_BYTES: Final = 512 << 10  # small, because a restarted controller applies the whole log at once
INQUIRY_SECONDS: Final = 1.5  # a little longer than one connection attempt


class NodeStopped(RaftctlError):
    """The node was stopped during the call. A waiting proposal may still take effect."""


class RaftStatus(msgspec.Struct, frozen=True):
    """What a node knows about its Raft group.

    `quorum_contact_age`: seconds since this leader's last contact with a majority. None if this node is not the leader.
    `hung_up`: for each peer that closed the connection from its side, the seconds since it did so."""

    node_id: str
    term: int
    role: Role
    leader: str
    commit_index: int
    applied_index: int
    last_index: int
    voters: tuple[str, ...]
    learners: tuple[str, ...]
    connected: tuple[str, ...]
    hung_up: dict[str, float]
    quorum_contact_age: float | None


@dataclasses.dataclass(kw_only=True)
class RaftNode:
    """One member of the Raft group. It calls these functions of its owner:

    - `apply` gets each committed command in log order. It runs on the event loop and must be deterministic.
      After a restart, `apply` gets the commands again, except those in the newest snapshot.
    - `take_snapshot` returns the owner's state (up to MAX_SNAPSHOT_BYTES). `load_snapshot` restores it.
      If both are given, the node compacts its log whenever the log has grown by `compact_after_bytes`.
    - `on_role_change(role, term, leader)` runs after one of these three values has changed.
    - `on_fatal` runs if Raft, a disk write or `apply` raises an exception. It must end the process.
    - `on_superseded` runs if `raftctl force-members` has replaced the group. This node then stops taking part in Raft.

    `incarnation` is a number that grows each time `raftctl force-members` replaces the group (rule R10).
    When a node starts, it asks each peer for this number. If a peer has a higher number, the node stops.
    This prevents the replaced group from coming back."""

    config: Config
    cluster_id: str
    incarnation: int
    directory: Path
    listen: Address
    tls: dataclasses.InitVar[TLSContexts]
    peers: dataclasses.InitVar[Mapping[str, Address]]
    apply: Callable[[Entry], Any]
    take_snapshot: Callable[[], bytes] | None = None
    load_snapshot: Callable[[bytes], None] | None = None
    compact_after_bytes: int = COMPACT_AFTER_BYTES
    on_event: Callable[[RaftEvent | NodeEvent], None] = lambda _event: None
    on_app_message: Callable[[str, bytes], None] = lambda _peer, _body: None
    on_role_change: Callable[[Role, int, str], None] = lambda _role, _term, _leader: None
    on_superseded: Callable[[int, str], None] = lambda _incarnation, _branch: None
    on_side: Callable[[AcceptedSide], None] = AcceptedSide.close  # see `PeerTransport`
    clock: Callable[[], float] = time.monotonic
    rng: random.Random = dataclasses.field(default_factory=random.Random)  # for timeouts and back-off, not secrets
    uids: dataclasses.InitVar[Mapping[str, str] | None] = None
    branch: str = ""
    addresses: AddressBook | None = None
    on_fatal: Callable[[BaseException], NoReturn] = end_process

    def __post_init__(self, tls: TLSContexts, peers: Mapping[str, Address], uids: Mapping[str, str] | None) -> None:
        assert (self.take_snapshot is None) == (self.load_snapshot is None)
        self._takes_part = False  # while False, incoming messages are ignored; Raft sends them again
        self._is_superseded = False
        self._transport = PeerTransport(
            node_id=self.config.node_id,
            cluster_id=self.cluster_id,
            incarnation=self.incarnation,
            listen=self.listen,
            tls=tls,
            peers=peers,
            uids=uids,
            branch=self.branch,
            on_connected=lambda peer: self.on_event(NodeEvent(NodeEventKind.PEER_CONNECTED, {"peer": peer})),
            on_disconnected=self._peer_disconnected,
            on_messages=self._received,
            on_event=self.on_event,
            on_superseded=self._superseded,
            on_side=self.on_side,
            settled=self._settled,
            addresses=self.addresses,
            rng=self.rng,
        )
        self.side_route = self._transport.side_route
        self._proposals = Proposals()
        self._reads = Reads(self._transport.send)
        self._raft: Raft
        self._writer: WalWriter
        self._running = False
        self._applied_index = 0
        self._compacting = False
        self._snapshot_wanted = False
        self._compacted_bytes = 0  # size of the log after the last compaction
        self._seen: tuple[Role, int, str] = (Role.FOLLOWER, 0, "")
        self._drain_handle: asyncio.Handle | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf

    # --- start and stop -------------------------------------------------------------------------------

    async def start(self) -> None:
        """Read the log, listen, try once to reach every peer, and then take part in Raft.

        Raises the errors of `Wal.open`, and OSError if it cannot listen."""
        wal, recovered = await asyncio.to_thread(
            Wal.open, self.directory, cluster_id=self.cluster_id, node_id=self.config.node_id
        )
        if recovered.torn_bytes:
            detail = {"path": str(wal.path), "offset": recovered.torn_at, "bytes": recovered.torn_bytes}
            self.on_event(NodeEvent(NodeEventKind.TORN_TAIL_CUT, detail))
        if recovered.snapshot is not None:
            self._restore(recovered.snapshot)
        self._raft = Raft(
            self.config,
            recovered.hard_state,
            recovered.entries,
            self.rng,
            self.clock(),
            recovered.snapshot,
        )
        self._writer = WalWriter(wal, on_written=self._written, on_compacted=self._compacted, on_fatal=self.on_fatal)
        self._running = True
        try:
            await self._transport.start()
            await self._transport.asked_everybody(INQUIRY_SECONDS)
        except BaseException:
            await self.stop()
            raise
        self._takes_part = not self._is_superseded
        self._drain()

    async def stop(self) -> None:
        """Stop cleanly. All waiting callers get NodeStopped."""
        if not self._running:
            return
        self._running = False
        await self._transport.stop()
        for handle in (self._timer, self._drain_handle):
            if handle is not None:
                handle.cancel()
        await self._writer.stop()
        self._proposals.fail(NodeStopped("this node was stopped"))
        self._reads.fail(NodeStopped("this node was stopped"))

    # --- use ------------------------------------------------------------------------------------------

    def propose(self, data: bytes, timeout: float) -> asyncio.Future[Any]:
        """Propose a command for the log. Return a future for the result of `apply`.

        The call itself raises NotLeader, or ValueError if `data` is larger than MAX_COMMAND_BYTES.
        The future raises ProposalLost if the command will never take effect.
        The future raises TimeoutError after `timeout` seconds; the command may still take effect later."""
        # Not a coroutine: a plain future saves one iteration of the event loop.
        if len(data) > MAX_COMMAND_BYTES:
            raise ValueError(f"a command of {len(data)} bytes is larger than {MAX_COMMAND_BYTES}")
        self._require_running()
        self._let_a_stale_leader_step_down()
        return self._committed(self._raft.propose(data, self.clock()), timeout)

    async def change_membership(self, voters: Sequence[str], learners: Sequence[str], timeout: float) -> None:
        """Add or remove at most one voter (Raft thesis 4.1) and wait until that is committed.

        Call `set_peers` first to connect a new node. Raises ChangeRefused, and the errors of `propose`."""
        self._require_running()
        self._let_a_stale_leader_step_down()
        await self._committed(self._raft.change_membership(voters, learners, self.clock()), timeout)

    def transfer_leadership(self, successors: Sequence[str]) -> None:
        """Ask one of these voters to lead instead of this node. Raises NotLeader."""
        self._raft.transfer_leadership(successors, self.clock())
        self._schedule_drain()

    def _committed(self, index: int, timeout: float) -> asyncio.Future[Any]:
        """Return a future for the result of the entry that was just appended at `index`."""
        self._schedule_drain()
        return self._proposals.wait(index, self._raft.term, timeout)

    async def read_index(self, timeout: float) -> int:
        """Wait until this node has applied everything committed before the call.

        A read of this node's state is then up to date (linearizable). Returns the commit index that was awaited.
        Retries while there is no leader. Raises TimeoutError and NodeStopped."""
        async with asyncio.timeout(timeout):
            while True:
                index = await self._ask_read_index()
                if index is not None:
                    break
                await asyncio.sleep(self.config.heartbeat_interval)
            if index > self._applied_index:
                await self._reads.wait_until_applied(index)
        return index

    def send_app(self, peer: str, body: bytes) -> bool:
        """Send bytes to a peer's `on_app_message`.

        Returns False if the peer is not connected. True does not guarantee delivery."""
        return self._transport.send(peer, AppMessage(body))

    def heartbeat(self) -> None:
        """If this node is the leader and its heartbeats are due soon, send them now.

        They then travel together with the messages that `send_app` has queued, so each peer wakes up only once."""
        if self._raft.role is Role.LEADER:
            self._input(self._raft.heartbeat, self.clock())
            self._disarm_timer()  # `_drain` sets the timer again for the next heartbeat
            self._drain()

    def retime(self, election_timeout: float, heartbeat_interval: float) -> None:
        """Use other timers from now on. `apply` and `load_snapshot` may call this."""
        if (election_timeout, heartbeat_interval) == (self.config.election_timeout, self.config.heartbeat_interval):
            return
        self.config = msgspec.structs.replace(
            self.config, election_timeout=election_timeout, heartbeat_interval=heartbeat_interval
        )
        if self._running:
            self._input(self._raft.retime, election_timeout, heartbeat_interval, self.clock())
            self._schedule_drain()

    def snapshot_soon(self) -> None:
        """Save the state after the entries that are being applied, so that a restart has it before any election."""
        self._snapshot_wanted = True

    def set_peers(self, peers: Mapping[str, Address], uids: Mapping[str, str] | None = None) -> None:
        """Connect to exactly these nodes. `uids` maps their names to the unique ids of their hosts."""
        self._transport.set_peers(peers, uids)

    def set_tls(self, contexts: TLSContexts) -> None:
        """Replace the certificates without an interruption: see PeerTransport."""
        self._transport.set_tls(contexts)

    async def connections_renewed(self) -> None:
        """Wait until all connections from before the last `set_tls` are closed."""
        await self._transport.renewed()

    def quorum_contact(self) -> float:
        """Return the time (on `clock`) of this leader's last contact with a majority.

        This is the send time of the latest heartbeat that a majority answered, or -inf if there is none yet.
        The primary may accept writes only for a limited time after this contact (rule R7). Raises NotLeader."""
        self._let_a_stale_leader_step_down()
        return self._raft.quorum_contact(self.clock())

    @property
    def copies(self) -> dict[str, tuple[str, ...]]:
        return self._transport.copies

    @property
    def is_copy(self) -> bool:
        return self._transport.is_copy

    def status(self) -> RaftStatus:
        """Return what this node knows now.

        A leader that has lost its majority steps down first, so it is not reported as the leader."""
        self._let_a_stale_leader_step_down()
        raft = self._raft
        age = None
        if raft.role is Role.LEADER:
            now = self.clock()
            age = now - raft.quorum_contact(now)
        return RaftStatus(
            node_id=self.config.node_id,
            term=raft.term,
            role=raft.role,
            leader=raft.heard_leader(self.clock()),
            commit_index=raft.commit_index,
            applied_index=self._applied_index,
            last_index=raft.last_index,
            voters=raft.voters,
            learners=raft.learners,
            connected=tuple(sorted(self._transport.connected)),
            hung_up=self._transport.hung_up,
            quorum_contact_age=age,
        )

    # --- inputs: each one ends with a drain -----------------------------------------------------------

    def _superseded(self, incarnation: int, branch: str) -> None:
        if not self._is_superseded:
            self._is_superseded, self._takes_part = True, False
            self.on_superseded(incarnation, branch)

    def _received(self, peer: str, messages: list[PeerMessage]) -> None:
        if not self._takes_part:
            return
        self._let_a_stale_leader_step_down()
        now = self.clock()
        bodies = []
        for message in messages:
            if isinstance(message, AppMessage):
                bodies.append(message.body)
            elif isinstance(message, ReadIndexRequest):
                self._forwarded_read(peer, message.request_id)
            elif isinstance(message, ReadIndexReply):
                self._reads.leader_answered(peer, message)
            elif message.sender == peer:
                self._input(self._raft.step, message, now)
            else:
                self._transport.drop(peer, "speaks-for-another-node")
                return
        if len(bodies) < len(messages):  # at least one message was for Raft; an AppMessage changes nothing there
            self._drain()
        for body in bodies:
            self._deliver(peer, body)

    def _deliver(self, peer: str, body: bytes) -> None:
        try:
            self.on_app_message(peer, body)
        except Exception as error:  # noqa: BLE001 (an error in the controller's handler must not reach Raft)
            context = {"message": f"cannot handle a message from {peer}", "exception": error}
            asyncio.get_running_loop().call_exception_handler(context)

    def _peer_disconnected(self, peer: str, reason: str) -> None:
        self.on_event(NodeEvent(NodeEventKind.PEER_DISCONNECTED, {"peer": peer, "reason": reason}))
        if not self._running:
            return
        self._reads.peer_lost(peer)
        self._input(partial(self._raft.peer_lost, renewed=reason in (RENEWED, REPLACED)), peer, self.clock())
        self._drain()

    async def _settled(self, peer: str) -> None:
        since = self.clock()
        while self._running and not self._raft.has_settled(peer, since, self.clock()):  # noqa: ASYNC110 (no event)
            await asyncio.sleep(self.config.heartbeat_interval / 4)

    def _written(self, ticket: int) -> None:
        if self._running:
            self._input(self._raft.persisted, ticket, self.clock())
            self._drain()

    def _timer_fired(self) -> None:
        self._timer, self._timer_at = None, math.inf
        self._input(self._raft.tick, self.clock())
        self._drain()

    def _let_a_stale_leader_step_down(self) -> None:
        now = self.clock()
        # Usually the first comparison is enough: the timer is never set later than the deadline.
        if now >= self._timer_at and self._raft.role is Role.LEADER and now >= self._raft.deadline:
            self._input(self._raft.tick, now)
            self._schedule_drain()

    def _input(self, method: Callable[..., None], *arguments: Any) -> None:
        try:
            method(*arguments)
        except Exception as error:  # noqa: BLE001 (an invariant is broken, so it is unsafe to continue)
            self.on_fatal(error)

    # --- output ---------------------------------------------------------------------------------------

    def _schedule_drain(self) -> None:
        """Call `_drain` at the end of this iteration of the event loop.

        The delay lets all proposals of one iteration leave together."""
        if self._drain_handle is None:
            self._drain_handle = asyncio.get_running_loop().call_soon(self._drain)

    def _drain(self) -> None:
        if self._drain_handle is not None:
            self._drain_handle.cancel()
            self._drain_handle = None
        if not self._takes_part:
            return
        try:
            self._obey(self._raft.ready())
        except Exception as error:  # noqa: BLE001 (as in _input; `apply` must not fail either)
            self.on_fatal(error)
        self._arm_timer()
        seen = (self._raft.role, self._raft.term, self._raft.leader)
        if seen != self._seen:
            self._seen = seen
            self.on_role_change(*seen)

    def _obey(self, ready: Ready) -> None:
        if ready.messages:
            for message in ready.messages:
                self._transport.queue(message.to, message)
            self._transport.flush(first=self._raft.voters)  # no commit waits for a learner
        if ready.ticket:
            self._writer.submit(Write(ready.ticket, ready.hard_state, ready.entries, ready.snapshot))
        if ready.restore is not None:
            self._restore(ready.restore)
        for entry in ready.committed:
            self._apply_entry(entry)
        if ready.committed or self._snapshot_wanted:
            self._compact_if_due()
        for read in ready.reads:
            self._reads.core_answered(read)
        for event in ready.events:
            self.on_event(event)

    def _arm_timer(self) -> None:
        """Make sure that a timer fires no later than Raft's next deadline.

        If the current timer fires early enough, keep it. Replacing the timer after every heartbeat would be costly."""
        deadline = self._raft.deadline
        if self._timer_at <= deadline or deadline == math.inf or not self._running:
            return
        self._disarm_timer()
        delay = max(0.0, deadline - self.clock())
        self._timer = asyncio.get_running_loop().call_later(delay, self._timer_fired)
        self._timer_at = deadline

    def _disarm_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._timer_at = None, math.inf

    def _apply_entry(self, entry: Entry) -> None:
        result = self.apply(entry) if entry.kind is EntryKind.COMMAND else None
        self._applied_index = entry.index
        self._proposals.applied(entry, result)
        self._reads.applied(entry.index)

    # --- snapshots ------------------------------------------------------------------------------------

    def _restore(self, snapshot: Snapshot) -> None:
        assert self.load_snapshot is not None, "this state machine cannot load snapshots"
        self.load_snapshot(snapshot.data)
        self._snapshot_wanted = False
        self._applied_index = snapshot.index
        self._proposals.restored(snapshot.index)
        self._reads.applied(snapshot.index)

    def _compact_if_due(self) -> None:
        grown = self._writer.log_bytes - self._compacted_bytes
        is_due = self._snapshot_wanted or grown >= self.compact_after_bytes
        if self.take_snapshot is None or self._compacting or not is_due:
            return
        self._snapshot_wanted = False
        data = self.take_snapshot()
        if len(data) > MAX_SNAPSHOT_BYTES:
            # Other members could not receive it. So the log keeps growing, which only makes restarts slower.
            self._compacted_bytes = self._writer.log_bytes
            self.on_event(NodeEvent(NodeEventKind.SNAPSHOT_TOO_LARGE, {"bytes": len(data)}))
            return
        self._compacting = True
        self._writer.compact(self._raft.snapshot(data))

    def _compacted(self, snapshot: Snapshot) -> None:
        self._compacting = False
        self._compacted_bytes = self._writer.log_bytes
        self.on_event(NodeEvent(NodeEventKind.LOG_COMPACTED, {"index": snapshot.index, "bytes": self._compacted_bytes}))
        if self._running:
            self._input(self._raft.compacted, snapshot, self.clock())
            self._drain()

    # --- reads ----------------------------------------------------------------------------------------

    def _require_running(self) -> None:
        if not self._running:
            raise NodeStopped("this node was stopped")

    async def _ask_read_index(self) -> int | None:
        """Ask the leader for a read index. Return None if there is no leader to answer."""
        self._require_running()
        self._let_a_stale_leader_step_down()
        if self._raft.role is not Role.LEADER:
            asked = self._reads.ask_leader(self._raft.leader)
            return None if asked is None else await asked
        request_id, future = self._reads.ask_core()
        self._raft.read_index(request_id, self.clock())
        self._schedule_drain()
        return await future

    def _forwarded_read(self, peer: str, peers_request_id: int) -> None:
        request_id = self._reads.ask_core_for(peer, peers_request_id)
        try:
            self._raft.read_index(request_id, self.clock())
        except NotLeader:
            self._reads.core_answered(ReadResult(request_id, None))
