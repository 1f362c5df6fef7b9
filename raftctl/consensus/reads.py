"""Linearizable reads without log entries: ReadIndex (Raft thesis 6.4).

The leader answers a read when both conditions hold:
- An entry of the leader's own term is committed. So the leader knows all earlier commits.
- A majority answered a heartbeat sent after the read arrived. So no newer leader existed when the read arrived.
"""

from __future__ import annotations

from raftctl.consensus.state import PendingRead, State
from raftctl.consensus.types import ReadResult


def request(state: State, request_id: int) -> None:
    """Queue a read until a majority answers the leader's next round of heartbeats.

    All reads that arrive before the next `Raft.ready` call share that round."""
    leadership = state.leadership
    assert leadership is not None
    leadership.reads.append(PendingRead(request_id, leadership.round + 1))
    leadership.round_wanted = True
    if not state.other_voters:
        leadership.round_wanted = False
        leadership.reads[-1].round = leadership.round
        release(state)


def release(state: State) -> None:
    """Answer the read requests for which a majority has confirmed that this node still leads."""
    leadership = state.leadership
    assert leadership is not None
    if not leadership.reads or state.log.commit_index < leadership.first_index:
        return

    def confirmed(node: str) -> int:
        return leadership.round if node == state.id else leadership.progress[node].acked_round

    newest = state.membership.agreed(confirmed)
    answered = [read for read in leadership.reads if read.round <= newest]
    leadership.reads = [read for read in leadership.reads if read.round > newest]
    state.outbox.reads.extend(ReadResult(read.request_id, state.log.commit_index) for read in answered)
