"""The Raft state machine of one node, without clock, disk or network.

The caller passes in messages, proposals and the time. After each input, `ready` returns what the caller must do.

This module has the public methods, the checks for every message (addresses, terms) and the table of handlers. Each
topic has its own module: election, follower, replication, reads.

The algorithm follows figure 2 of the Raft paper (Ongaro, Ousterhout 2014), and the thesis (Ongaro 2014) for pre-vote
(9.6), check-quorum (6.2) and ReadIndex (6.4). `types.Ready` says what the caller must do in which order.
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from raftctl.consensus import election, follower, membership_change, reads, replication
from raftctl.consensus.log import RaftLog
from raftctl.consensus.membership import Membership
from raftctl.consensus.state import Leadership, State
from raftctl.consensus.types import (
    AnyMessage,
    AppendEntries,
    AppendEntriesReply,
    Config,
    Entry,
    EntryKind,
    EventKind,
    HardState,
    InstallSnapshot,
    Message,
    NotLeader,
    PreVote,
    PreVoteReply,
    Ready,
    RequestVote,
    RequestVoteReply,
    Role,
    Snapshot,
    TimeoutNow,
)

HANDLERS: dict[type[Message], Callable[[State, Any], None]] = {
    PreVote: election.handle_pre_vote,
    PreVoteReply: election.handle_pre_vote_reply,
    RequestVote: election.handle_request_vote,
    RequestVoteReply: election.handle_request_vote_reply,
    AppendEntries: follower.handle_append_entries,
    AppendEntriesReply: replication.handle_append_entries_reply,
    TimeoutNow: election.handle_timeout_now,
    InstallSnapshot: follower.handle_install_snapshot,
}

REPLIES = (PreVoteReply, RequestVoteReply, AppendEntriesReply)


class Raft:
    """One node. Every `now` is in seconds of the same monotonic clock."""

    def __init__(
        self,
        config: Config,
        hard_state: HardState,
        entries: Sequence[Entry],
        rng: random.Random,
        now: float,
        snapshot: Snapshot | None = None,
    ) -> None:
        """Start from what is on disk: `hard_state`, `snapshot` and later `entries`.

        The state machine must already have loaded the snapshot."""
        log = RaftLog(entries, initial=Membership.of(config.voters, config.learners), snapshot=snapshot)
        self._state = State(config, hard_state, log, rng, now)
        self._state.check_invariants()

    # --- properties -------------------------------------------------------------------------------

    @property
    def term(self) -> int:
        return self._state.term

    @property
    def role(self) -> Role:
        return self._state.role

    @property
    def leader(self) -> str:
        """The leader of this term, or "" if this node does not know it."""
        return self._state.leader

    @property
    def voters(self) -> tuple[str, ...]:
        return self._state.membership.voters

    @property
    def learners(self) -> tuple[str, ...]:
        return self._state.membership.learners

    @property
    def commit_index(self) -> int:
        return self._state.log.commit_index

    @property
    def last_index(self) -> int:
        return self._state.log.last_index

    @property
    def applied_index(self) -> int:
        """The last index returned in `Ready.committed`."""
        return self._state.log.applied_index

    @property
    def deadline(self) -> float:
        """When to call `tick` next; math.inf for a node that only waits for messages."""
        state = self._state
        if state.leadership is None:
            return state.election_deadline
        return replication.deadline(state, state.leadership)

    def quorum_contact(self, now: float) -> float:
        """Return when this leader last had contact with a majority, itself included.

        Contact counts from when a heartbeat was sent, not from when its answer arrived.
        Return -math.inf if no majority has answered yet. Raises NotLeader."""
        self._state.advance(now)
        self._require_leadership()
        return replication.quorum_contact(self._state)

    def heard_leader(self, now: float) -> str:
        """Return `leader`, but "" on a learner that no longer hears it. A voter forgets it when it campaigns."""
        state = self._state
        state.advance(now)
        return state.leader if state.is_voter or state.hears_leader else ""

    def has_settled(self, peer: str, since: float, now: float) -> bool:
        """Whether heartbeats work again after the reconnect to `peer` at time `since`.

        A leader needs `peer`'s answer to a heartbeat sent after `since`. A follower needs a recent message from
        its leader. If the result is True, the caller can reconnect to another peer without causing an election."""
        state = self._state
        state.advance(now)
        if state.leadership is None:
            return state.hears_leader
        progress = state.leadership.progress.get(peer)
        return progress is None or progress.contact_at >= since

    # --- inputs -----------------------------------------------------------------------------------

    def step(self, message: AnyMessage, now: float) -> None:
        """Handle a message from a peer.

        Messages that are not valid for this node are reported and ignored."""
        state = self._state
        state.advance(now)
        reason = self._not_acceptable(message)
        if reason:
            state.outbox.report(
                EventKind.MESSAGE_IGNORED, type=type(message).__name__, sender=message.sender, reason=reason
            )
            return
        self._take(message)
        state.check_invariants()

    def tick(self, now: float) -> None:
        """Handle timeouts. Does nothing before `deadline`."""
        state = self._state
        state.advance(now)
        if state.leadership is not None:
            replication.tick(state)
        else:
            election.tick(state)
        state.check_invariants()

    def heartbeat(self, now: float) -> None:
        """On a leader, send heartbeats early if half of the heartbeat interval has passed."""
        state, leadership = self._state, self._state.leadership
        if leadership is not None and now >= leadership.heartbeat_deadline - state.config.heartbeat_interval / 2:
            leadership.heartbeat_deadline = now
            self.tick(now)

    def retime(self, election_timeout: float, heartbeat_interval: float, now: float) -> None:
        """Use other timers from now on. A follower's election timeout begins anew."""
        state = self._state
        state.advance(now)
        state.config = msgspec.structs.replace(
            state.config, election_timeout=election_timeout, heartbeat_interval=heartbeat_interval
        )
        if state.leadership is None:
            state.restart_election_timer()
        else:
            state.leadership.round_wanted = True
            state.leadership.quorum_deadline = -math.inf  # the old value may be too late

    def propose(self, data: bytes, now: float) -> int:
        """Append a command to the log and return its index. It is not committed yet.

        Raises NotLeader."""
        state = self._state
        state.advance(now)
        self._require_leadership()
        return replication.append(state, EntryKind.COMMAND, data)

    def read_index(self, request_id: int, now: float) -> None:
        """Request the log index that this node must apply before a linearizable read.

        A later call of `ready` returns the answer as a ReadResult. Raises NotLeader."""
        state = self._state
        state.advance(now)
        self._require_leadership()
        reads.request(state, request_id)

    def change_membership(self, voters: Sequence[str], learners: Sequence[str], now: float) -> int:
        """Append a configuration that differs in at most one voter, and return its index.

        The configuration is in force at once, and final once it is committed. Raises NotLeader, ChangeRefused."""
        state = self._state
        state.advance(now)
        leadership = self._require_leadership()
        return membership_change.propose(state, leadership, Membership.of(voters, learners))

    def transfer_leadership(self, successors: Sequence[str], now: float) -> None:
        """Ask one of `successors` to become the leader at once (Raft thesis 3.10).

        Does nothing unless a successor has the complete log. This node does not step down yet. Raises NotLeader."""
        state = self._state
        state.advance(now)
        progress = self._require_leadership().progress
        ready = [v for v in successors if v in progress and progress[v].match_index == state.log.last_index]
        if ready:
            state.outbox.send(TimeoutNow(sender=state.id, to=ready[0], term=state.term))

    def snapshot(self, data: bytes) -> Snapshot:
        """Return a snapshot as of `applied_index`; `data` is the state machine's state.

        The log keeps its entries until `compacted` is called."""
        log = self._state.log
        term = log.term_at(log.applied_index)
        assert term is not None, "the state machine still waits for a snapshot from the leader"
        return Snapshot(log.applied_index, term, log.configurations.at(log.applied_index), data)

    def compacted(self, snapshot: Snapshot, now: float) -> None:
        """Drop the entries covered by `snapshot`, this node's own durable snapshot."""
        state = self._state
        state.advance(now)
        state.log.compact(snapshot)
        state.check_invariants()

    def peer_lost(self, peer: str, now: float, *, renewed: bool = False) -> None:
        """Handle a lost connection to `peer`. If `peer` is the leader, start an election at once.

        Exception: with `renewed=True`, start no election. Pass it if this node closed the connection on purpose, or if
        `peer` reconnected without a restart. This keeps two reconnecting followers from replacing a healthy leader."""
        state = self._state
        state.advance(now)
        if state.leadership is not None:
            replication.connection_lost(state, peer)
        elif peer == state.leader and state.may_campaign and not renewed:
            state.leader_lost = True
            election.start_pre_vote(state, reason="leader-connection-lost")
        state.check_invariants()

    def persisted(self, ticket: int, now: float) -> None:
        """Record that write number `ticket` and all earlier ones are durable."""
        state = self._state
        state.advance(now)
        state.log.written(ticket)
        for message in state.outbox.close_ticket(ticket):
            if message.to == state.id:
                self._take(message)
            else:
                state.outbox.send(message)
        if state.leadership is not None:
            replication.advance_commit(state)
        state.check_invariants()

    # --- output -----------------------------------------------------------------------------------

    def ready(self) -> Ready:
        """Return everything that the caller must do now.

        Call this once after every input. The result is false if there is nothing to do."""
        state = self._state
        if state.leadership is not None:
            replication.flush(state)
        outbox = state.outbox
        ticket = 0
        hard_state = None
        snapshot: Snapshot | None = None
        entries: tuple[Entry, ...] = ()
        if outbox.hard_state_changed or state.log.has_unstaged:
            if outbox.hard_state_changed:
                hard_state = HardState(term=state.term, voted_for=state.voted_for, catch_up_index=state.catch_up_index)
            ticket = outbox.open_ticket(state.now)
            snapshot, entries = state.log.stage(ticket)
        ready = Ready(
            ticket=ticket,
            hard_state=hard_state,
            snapshot=snapshot,
            entries=entries,
            messages=tuple(outbox.messages),
            restore=state.log.take_restore(),
            committed=state.log.take_committed(),
            reads=tuple(outbox.reads),
            events=tuple(outbox.events),
        )
        outbox.messages, outbox.reads, outbox.events = [], [], []
        state.check_invariants()
        return ready

    # --- rules for every message ------------------------------------------------------------------

    def _take(self, message: AnyMessage) -> None:
        """Compare terms (Raft paper, figure 2), then handle the message."""
        state = self._state
        if message.term < state.term:
            self._answer_stale_term(message)
            return
        if message.term > state.term and not _asks_only(message):
            state.become_follower(term=message.term, leader="", reason="higher-term")
        HANDLERS[type(message)](state, message)

    def _not_acceptable(self, message: AnyMessage) -> str:
        """Why this node ignores `message`; "" if it does not."""
        state = self._state
        if message.to != state.id:
            return "wrong-recipient"
        # Accept requests from unknown nodes: this node's configuration may be outdated (thesis 4.1). The transport
        # admits only nodes of this cluster. Replies count only from members.
        known = message.sender in state.membership.nodes or not isinstance(message, REPLIES)
        if message.sender == state.id or not known:
            return "unknown-sender"
        if isinstance(message, RequestVote) and message.term > state.term:
            # A node that lost contact must not force an election while this node hears the leader (thesis 4.2.3).
            return "hears-leader" if state.hears_leader and not message.transfer else ""
        return ""

    def _answer_stale_term(self, message: AnyMessage) -> None:
        """Refuse a request of an earlier term, and ignore a reply of an earlier term.

        The refusal carries the current term (Raft paper, figure 2)."""
        state = self._state
        match message:
            case PreVote():
                state.send_when_durable(
                    PreVoteReply(sender=state.id, to=message.sender, term=state.term, granted=False)
                )
            case RequestVote():
                state.send_when_durable(
                    RequestVoteReply(sender=state.id, to=message.sender, term=state.term, granted=False)
                )
            case AppendEntries() | InstallSnapshot():
                state.send_when_durable(
                    AppendEntriesReply(
                        sender=state.id,
                        to=message.sender,
                        term=state.term,
                        success=False,
                        match_index=0,
                        round=message.round,
                    )
                )
            case _:
                state.outbox.report(
                    EventKind.MESSAGE_IGNORED,
                    type=type(message).__name__,
                    sender=message.sender,
                    reason="stale-term",
                )

    def _require_leadership(self) -> Leadership:
        if self._state.leadership is None:
            raise NotLeader(self._state.leader)
        return self._state.leadership


def _asks_only(message: AnyMessage) -> bool:
    """Whether this is a PreVote or a granted PreVoteReply. Their `term` is only a proposal."""
    return isinstance(message, PreVote) or (isinstance(message, PreVoteReply) and message.granted)
