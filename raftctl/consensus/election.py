"""Elections: pre-vote, vote, and how candidates avoid a split vote.

A node sends PreVote when its election timeout ends, or at once when its connection to the leader breaks. PreVote asks
"would you vote for me?" and starts no new term (Raft paper 5.2 and 5.4.1; Ongaro's thesis 4.2.3 and 9.6).

Two nodes could ask at the same time and split the votes. If their logs are equal, the node with the greater id wins
(`_outranks` has the exceptions). The loser tries again after a short random pause.
The pause doubles with each attempt, up to the election timeout.
"""

from __future__ import annotations

from raftctl.backoff import doubled
from raftctl.consensus import replication
from raftctl.consensus.state import State
from raftctl.consensus.types import (
    EventKind,
    PreVote,
    PreVoteReply,
    RequestVote,
    RequestVoteReply,
    Role,
    TimeoutNow,
)

INSISTING_CAMPAIGNS = 2

# --- campaigning ----------------------------------------------------------------------------------


def tick(state: State) -> None:
    if state.now < state.election_deadline:
        return
    if state.now >= state.disk_deadline or not state.may_campaign:
        state.restart_election_timer()
    else:
        start_pre_vote(state, reason="election-timeout" if state.role is Role.FOLLOWER else "again")


def start_pre_vote(state: State, *, reason: str) -> None:
    """Ask every voter whether it would vote for this node in the next term."""
    assert state.may_campaign
    state.become_pre_candidate()
    state.campaigns += 1
    state.restart_election_timer()
    state.outbox.report(EventKind.PRE_VOTE_STARTED, term=state.term + 1, reason=reason)
    for voter in state.other_voters:
        state.outbox.send(
            PreVote(
                sender=state.id,
                to=voter,
                term=state.term + 1,
                last_log_index=state.log.last_index,
                last_log_term=state.log.last_term,
            )
        )
    _count_pre_votes(state)


def start_election(state: State, *, transfer: bool = False) -> None:
    """Enter the next term, vote for this node and ask the others for their votes.

    The requests leave once this node's own vote is on disk."""

    state.become_candidate()
    state.restart_election_timer()
    state.outbox.report(EventKind.ELECTION_STARTED, term=state.term, transfer=transfer)
    # This node's own vote is a message to itself, so it counts only once it is durable, like any other vote.
    state.send_when_durable(RequestVoteReply(sender=state.id, to=state.id, term=state.term, granted=True))
    for voter in state.other_voters:
        state.send_when_durable(
            RequestVote(
                sender=state.id,
                to=voter,
                term=state.term,
                last_log_index=state.log.last_index,
                last_log_term=state.log.last_term,
                transfer=transfer,
            )
        )


def handle_pre_vote_reply(state: State, message: PreVoteReply) -> None:
    if state.role is not Role.PRE_CANDIDATE:
        return
    if message.granted and message.term != state.term + 1:
        return  # it answers a pre-vote of another term
    state.votes[message.sender] = message.granted
    _count_pre_votes(state)
    if not message.granted:
        _retry_soon(state)


def handle_request_vote_reply(state: State, message: RequestVoteReply) -> None:
    if state.role is not Role.CANDIDATE:
        return
    state.votes[message.sender] = message.granted
    if state.membership.is_quorum(_granted(state)):
        replication.take_leadership(state)
    elif message.sender == state.id:
        # This node's vote is on disk, and the others now write theirs. After a failed attempt, wait twice as long.
        # Otherwise, if their disks are slow, each new term would begin before their votes arrive.
        state.restart_election_timer(1 if state.campaigns <= 1 else 2)
    elif not message.granted:
        _retry_soon(state)


def handle_timeout_now(state: State, message: TimeoutNow) -> None:
    """Start an election without pre-vote: the leader itself asks for it (Raft thesis 3.10)."""
    if message.sender != state.leader or not state.may_campaign:
        state.outbox.report(EventKind.MESSAGE_IGNORED, type="TimeoutNow", sender=message.sender, reason="not-my-leader")
        return
    start_election(state, transfer=True)


def _count_pre_votes(state: State) -> None:
    if state.role is Role.PRE_CANDIDATE and state.membership.is_quorum(_granted(state)):
        start_election(state)


def _granted(state: State) -> set[str]:
    return {voter for voter, granted in state.votes.items() if granted}


def _retry_soon(state: State) -> None:
    """Ask for votes again soon, but with a longer pause each time.

    Another candidate may be ahead, or the others may not have noticed yet that the leader is gone."""
    config = state.config
    longest = doubled(config.heartbeat_interval / 2, state.campaigns, most=config.election_timeout)
    retry = state.now + longest * state.rng.uniform(0.5, 1.5)
    state.election_deadline = min(state.election_deadline, retry)


# --- voting ---------------------------------------------------------------------------------------


def handle_pre_vote(state: State, message: PreVote) -> None:
    refusal = _pre_vote_refusal(state, message)
    if refusal:
        state.outbox.report(EventKind.PRE_VOTE_REFUSED, candidate=message.sender, term=message.term, reason=refusal)
    # A grant carries the requested term. A refusal carries this node's term, so that an outdated sender learns it.
    term = state.term if refusal else message.term
    reply = PreVoteReply(sender=state.id, to=message.sender, term=term, granted=not refusal)
    if refusal:
        state.send_when_durable(reply)
    else:
        state.outbox.send(reply)


def handle_request_vote(state: State, message: RequestVote) -> None:
    refusal = _vote_refusal(state, message)
    if refusal:
        state.outbox.report(EventKind.VOTE_REFUSED, candidate=message.sender, term=state.term, reason=refusal)
    else:
        state.vote_for(message.sender)
        state.restart_election_timer()
        state.outbox.report(EventKind.VOTE_GRANTED, candidate=message.sender, term=state.term)
    state.send_when_durable(RequestVoteReply(sender=state.id, to=message.sender, term=state.term, granted=not refusal))


def _pre_vote_refusal(state: State, message: PreVote) -> str:
    if state.hears_leader:
        return "hears-leader"
    refusal = _vote_refusal(state, message)
    if not refusal and _outranks(state, message):
        return "outranked"
    return refusal


def _vote_refusal(state: State, message: PreVote | RequestVote) -> str:
    """Why this node does not vote for the sender in the message's term; "" if it does."""
    assert message.term >= state.term
    if state.joining:
        return "joining"
    if message.term == state.term and state.voted_for not in ("", message.sender):
        return "voted-for-another"
    if not state.log.is_up_to_date(last_index=message.last_log_index, last_term=message.last_log_term):
        return "log-behind"
    return ""


def _outranks(state: State, message: PreVote) -> bool:
    """Whether this node wins against another candidate with an equal log. The greater id wins.

    There are two exceptions, because the other candidate may be the only one that can reach a majority:
    - This node loses if the other candidate has refused to vote for this node.
    - This node loses if it has already lost INSISTING_CAMPAIGNS elections in a row."""
    if state.role not in (Role.PRE_CANDIDATE, Role.CANDIDATE) or state.campaigns > INSISTING_CAMPAIGNS:
        return False
    equal_logs = (message.last_log_index, message.last_log_term) == (state.log.last_index, state.log.last_term)
    return equal_logs and state.id > message.sender and state.votes.get(message.sender) is not False
