"""What the leader does: send heartbeats and entries, commit, step down.

A heartbeat is an AppendEntries without entries, so a follower with a slow disk can answer it at once.
New entries are sent in batches, at the next call of `Raft.ready`.
See the Raft paper, 5.3 and 5.4, and Ongaro's Raft thesis, 6.2 and 10.2.1."""

from __future__ import annotations

import math

from raftctl.consensus import reads
from raftctl.consensus.progress import Progress
from raftctl.consensus.state import Leadership, State
from raftctl.consensus.types import (
    AppendEntries,
    AppendEntriesReply,
    Entry,
    EntryKind,
    EventKind,
    InstallSnapshot,
    TimeoutNow,
)

# --- start and end of a leadership ----------------------------------------------------------------


def take_leadership(state: State) -> None:
    """Become the leader and append a no-op entry (Raft thesis 6.4).

    Exception: if the log has no configuration (list of voters) yet, append the configuration instead.
    All nodes then take the voters from the log, even if they were started with different settings."""
    first = state.log.last_index + 1
    progress = {node: Progress(next_index=first) for node in state.membership.nodes if node != state.id}
    state.become_leader(Leadership(now=state.now, progress=progress, first_index=first))
    state.outbox.report(EventKind.BECAME_LEADER, term=state.term, last_index=first)
    if state.log.configurations.current_index > 0:
        append(state, EntryKind.NOOP, b"")
    else:
        append(state, EntryKind.CONFIG, state.membership.encode())


def append(state: State, kind: EntryKind, data: bytes) -> int:
    """Append an entry to the leader's log in memory, and return its index."""
    entry = Entry(index=state.log.last_index + 1, term=state.term, kind=kind, data=data)
    state.log.append(entry)
    return entry.index


def follow_membership(state: State) -> None:
    """Update the leader's list of followers after a membership change."""
    leadership = _leadership(state)
    leadership.quorum_deadline = -math.inf  # the old value counted the old voters
    known = leadership.progress
    leadership.progress = {
        node: known.get(node) or Progress(next_index=state.log.last_index)
        for node in state.membership.nodes
        if node != state.id
    }
    state.report_membership()


def quorum_contact(state: State) -> float:
    """Return when the leader sent the latest heartbeat that a majority has answered."""
    leadership = _leadership(state)

    def contact(node: str) -> float:
        return state.now if node == state.id else leadership.progress[node].contact_at

    return state.membership.agreed(contact)


def check_quorum_deadline(state: State) -> float:
    """Return the time at which the leader steps down, unless a majority answers before then.

    A new leader gets one whole election timeout. See Raft thesis 6.2."""
    return max(quorum_contact(state), _leadership(state).since) + state.config.election_timeout


def deadline(state: State, leadership: Leadership) -> float:
    """When to call `tick` next."""
    soonest = min(leadership.heartbeat_deadline, leadership.notice_deadline, state.disk_deadline)
    # `quorum_deadline` only moves to later times. So recalculate it only if its stored value is the earliest deadline.
    if leadership.quorum_deadline < soonest:
        leadership.quorum_deadline = check_quorum_deadline(state)
    return min(soonest, leadership.quorum_deadline)


def tick(state: State) -> None:
    leadership = _leadership(state)
    if state.now >= check_quorum_deadline(state):
        state.become_follower(term=state.term, leader="", reason="no-contact-with-a-majority")
        return
    if state.now >= state.disk_deadline:
        state.become_follower(term=state.term, leader="", reason="own-disk-hangs")
        return
    if state.now >= leadership.heartbeat_deadline:
        leadership.round_wanted = True


# --- sending --------------------------------------------------------------------------------------


def flush(state: State) -> None:
    """Send each follower the entries that it lacks, and heartbeats that are due."""
    leadership = _leadership(state)
    if leadership.round_wanted:
        _start_round(state, leadership)
    for node, progress in leadership.progress.items():
        while progress.can_send and progress.next_index <= state.log.last_index:
            if progress.next_index <= state.log.start_index:
                _send_snapshot(state, node, progress)
            else:
                _send_entries(state, node, progress)
    if state.now >= leadership.notice_deadline:
        _announce_commit(state, leadership)


def _announce_commit_soon(state: State, leadership: Leadership) -> None:
    leadership.notice_deadline = min(leadership.notice_deadline, state.now + state.config.commit_notice_delay)


def _announce_commit(state: State, leadership: Leadership) -> None:
    """Send the commit index to followers that do not know it yet."""
    leadership.notice_deadline = math.inf
    for node, progress in leadership.progress.items():
        if progress.commit_sent < state.log.commit_index and not progress.probing:
            _send(state, node, progress, entries=())


def _start_round(state: State, leadership: Leadership) -> None:
    leadership.round_wanted = False
    leadership.round += 1
    leadership.round_began.append((leadership.round, state.now))
    forgotten = state.now - 2 * state.config.election_timeout
    while leadership.round_began[0][1] < forgotten:
        leadership.round_began.popleft()
    leadership.heartbeat_deadline = state.now + state.config.heartbeat_interval
    for node, progress in leadership.progress.items():
        _send(state, node, progress, entries=())


def _send_entries(state: State, node: str, progress: Progress) -> None:
    config = state.config
    entries = state.log.batch(
        progress.next_index, max_entries=config.max_entries_per_append, max_bytes=config.max_bytes_per_append
    )
    _send(state, node, progress, entries=entries)
    progress.sent(entries[-1].index)


def _send_snapshot(state: State, node: str, progress: Progress) -> None:
    """Send the snapshot: the follower needs entries that are compacted (Raft thesis 5.3)."""
    snapshot = state.log.snapshot
    assert snapshot is not None
    state.outbox.send(
        InstallSnapshot(
            sender=state.id,
            to=node,
            term=state.term,
            snapshot=snapshot,
            round=_leadership(state).round,
            config_index=_votes_from(state, progress),
        )
    )
    state.outbox.report(EventKind.SNAPSHOT_SENT, to=node, index=snapshot.index)
    progress.sent_snapshot(snapshot.index)


def _send(state: State, node: str, progress: Progress, *, entries: tuple[Entry, ...]) -> None:
    # A follower that needs a snapshot lacks the entry `previous`. It then rejects this message, as it should.
    previous = max(progress.next_index - 1, state.log.start_index)
    previous_term = state.log.term_at(previous)
    assert previous_term is not None
    progress.commit_sent = state.log.commit_index
    state.outbox.send(
        AppendEntries(
            sender=state.id,
            to=node,
            term=state.term,
            prev_log_index=previous,
            prev_log_term=previous_term,
            entries=entries,
            commit_index=state.log.commit_index,
            round=_leadership(state).round,
            config_index=_votes_from(state, progress),
        )
    )


def _votes_from(state: State, progress: Progress) -> int:
    """Return the index that a new or reinstalled follower's log must reach before it may vote.

    A reinstalled follower must first get back every entry that it once acknowledged. Commits may depend on them."""
    return max(state.log.configurations.current_index, progress.confirmed_index)


# --- acknowledgements -----------------------------------------------------------------------------


def handle_append_entries_reply(state: State, message: AppendEntriesReply) -> None:
    """Record which entries the follower holds, and commit what a majority holds.

    Replies of earlier terms never get here."""
    leadership = state.leadership
    if leadership is None:
        return
    if message.match_index > state.log.last_index or message.round > leadership.round:
        state.outbox.report(
            EventKind.MESSAGE_IGNORED, type="AppendEntriesReply", sender=message.sender, reason="never-sent"
        )
        return
    progress = leadership.progress[message.sender]
    progress.heard(round_number=message.round, round_began=leadership.began(message.round))
    if not message.success:
        agreed, _ = state.log.agreement_hint(message.hint_index, message.hint_term)
        progress.rejected(agreed)
    else:
        if progress.acknowledged(message.match_index):
            advance_commit(state)
        if state.leadership is not None and progress.commit_sent < state.log.commit_index:
            _announce_commit_soon(state, leadership)  # `_announce_commit` skips a follower while it is probed
    if state.leadership is not None:
        reads.release(state)


def advance_commit(state: State) -> None:
    """Commit the entries that a majority has on disk.

    Entries of earlier terms are committed only together with an entry of this term (Raft paper 5.4.2, figure 8)."""
    leadership = _leadership(state)
    if state.log.commit_index == state.log.last_index:
        return

    def held(node: str) -> int:
        return state.log.durable_index if node == state.id else leadership.progress[node].match_index

    index = state.membership.agreed(held)
    if state.log.term_at(index) == state.term and state.log.commit_to(index):
        _announce_commit_soon(state, _leadership(state))
        reads.release(state)
        if not state.is_voter and state.log.commit_index >= state.log.configurations.current_index:
            _leave(state)


def _leave(state: State) -> None:
    """Step down once this leader's own removal is committed (Raft thesis 4.2.2).

    The most advanced voter is asked to take over at once, without waiting for a timeout."""
    leadership = _leadership(state)
    progress = leadership.progress
    leadership.notice_deadline = state.now
    flush(state)
    successor = max(state.membership.voters, key=lambda voter: progress[voter].match_index)
    state.outbox.send(TimeoutNow(sender=state.id, to=successor, term=state.term))
    state.become_follower(term=state.term, leader="", reason="removed")


def connection_lost(state: State, peer: str) -> None:
    progress = _leadership(state).progress.get(peer)
    if progress is not None:
        progress.connection_lost()


def _leadership(state: State) -> Leadership:
    assert state.leadership is not None, "only a leader does this"
    return state.leadership
