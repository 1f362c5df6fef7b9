"""Add or remove one voter at a time (Raft thesis, 4.1 to 4.3).

If two configurations differ by one voter, their majorities overlap. So they cannot elect two leaders.
A change is safe only if the previous configuration is committed. The leader must also have committed
an entry of its own term (the thesis missed this; its author corrected it in 2015).
The leader also refuses a change that would leave no reachable majority."""

from __future__ import annotations

from raftctl.consensus import replication
from raftctl.consensus.membership import Membership
from raftctl.consensus.state import Leadership, State
from raftctl.consensus.types import ChangeRefusal, ChangeRefused, EntryKind


def propose(state: State, leadership: Leadership, new: Membership) -> int:
    """Append the new configuration, which is in force at once, and return its index.

    Raises ChangeRefused."""
    _require_settled(state, leadership)
    _require_one_step(state.membership, new)
    _require_quorum_after(state, leadership, new)
    index = replication.append(state, EntryKind.CONFIG, new.encode())
    replication.follow_membership(state)
    replication.advance_commit(state)
    return index


def _require_settled(state: State, leadership: Leadership) -> None:
    if state.log.commit_index < leadership.first_index:
        raise ChangeRefused(ChangeRefusal.TERM_NOT_COMMITTED)
    if state.log.commit_index < state.log.configurations.current_index:
        raise ChangeRefused(ChangeRefusal.CHANGE_IN_PROGRESS)


def _require_one_step(old: Membership, new: Membership) -> None:
    if not new.voters:
        raise ChangeRefused(ChangeRefusal.NO_VOTERS)
    different = set(old.voters) ^ set(new.voters)
    if len(different) > 1:
        raise ChangeRefused(ChangeRefusal.MORE_THAN_ONE_VOTER, ", ".join(sorted(different)))
    for node in set(new.voters) - set(old.voters) - set(old.learners):
        raise ChangeRefused(ChangeRefusal.NOT_A_LEARNER, node)


def _require_quorum_after(state: State, leadership: Leadership, new: Membership) -> None:
    """Raise ChangeRefused if the configuration `new` would have no working majority.

    A majority of its voters must be reachable. Each added voter must have nearly the whole log, including
    the current configuration entry. Without that entry, a new node refuses to vote (see `State.joining`)."""
    oldest = state.now - state.config.election_timeout
    answering = [
        node
        for node in new.voters
        if node == state.id or (node in leadership.progress and leadership.progress[node].contact_at >= oldest)
    ]
    if not new.is_quorum(answering):
        raise ChangeRefused(ChangeRefusal.WOULD_LOSE_QUORUM, f"only {', '.join(answering) or 'nobody'} would answer")
    for node in set(new.voters) - set(state.membership.voters):
        held = leadership.progress[node].match_index
        nearly_all = held + state.config.max_entries_per_append >= state.log.last_index
        if not nearly_all or held < state.log.configurations.current_index:
            raise ChangeRefused(ChangeRefusal.NOT_CAUGHT_UP, node)
