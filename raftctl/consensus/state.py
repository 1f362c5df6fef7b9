"""The state of one node (Raft paper, figure 2), and all changes of role and term.

`term` and `voted_for` change only here. The next `Ready` object tells the caller to save them to disk."""

from __future__ import annotations

import math
import random
from collections import deque

import msgspec

from raftctl.consensus.log import RaftLog
from raftctl.consensus.membership import Membership
from raftctl.consensus.outbox import Outbox
from raftctl.consensus.progress import Progress
from raftctl.consensus.types import AnyMessage, Config, EventKind, HardState, ReadResult, Role


class PendingRead(msgspec.Struct):
    """A read request that waits until a majority has answered heartbeat round `round`.

    It also waits until an entry of this term is committed."""

    request_id: int
    round: int


class Leadership:
    """State that exists only while this node leads."""

    def __init__(self, *, now: float, progress: dict[str, Progress], first_index: int) -> None:
        self.since = now
        self.progress = progress
        self.first_index = first_index  # this leader's first entry: committing it commits all earlier entries
        self.round = 0  # the newest heartbeat round
        self.round_began: deque[tuple[int, float]] = deque()
        self.round_wanted = True  # start a heartbeat round with the next Ready
        self.heartbeat_deadline = now
        self.quorum_deadline = -math.inf  # before this time, the leader does not step down for lack of a majority
        self.notice_deadline = math.inf  # when to send the commit index, unless an AppendEntries sends it earlier
        self.reads: list[PendingRead] = []

    def began(self, round_number: int) -> float | None:
        """Return the start time of a heartbeat round, or None if that time is no longer stored."""
        if not self.round_began or round_number < self.round_began[0][0]:
            return None
        return self.round_began[round_number - self.round_began[0][0]][1]


class State:
    def __init__(self, config: Config, hard_state: HardState, log: RaftLog, rng: random.Random, now: float) -> None:
        self.config = config
        self.id = config.node_id
        self.rng = rng
        self.now = now
        self.log = log
        self.outbox = Outbox()

        self.term = hard_state.term
        self.voted_for = hard_state.voted_for
        self.catch_up_index = hard_state.catch_up_index
        self.role = Role.FOLLOWER
        self.leader = ""
        self.leadership: Leadership | None = None  # not None exactly when the role is LEADER

        self.heard_leader_at = -math.inf
        self.leader_lost = False  # this node lost its own connection to its leader
        self.votes: dict[str, bool] = {}  # answers to this node's own pre-vote or election, by node
        self.campaigns = 0  # election attempts since this node last knew a leader; each lengthens the retry pause
        self.election_deadline = math.inf
        self.restart_election_timer()

    # --- time -------------------------------------------------------------------------------------

    def advance(self, now: float) -> None:
        """Set the clock to `now`, but never back: calls may come in the wrong order."""
        self.now = max(self.now, now)

    def restart_election_timer(self, factor: int = 1) -> None:
        """Choose a random deadline, so that nodes rarely campaign at the same time.

        See the Raft paper, 5.2. A small random part is enough, because the pre-vote breaks ties (see `election`)."""
        if self.may_campaign:
            self.election_deadline = self.now + factor * self.config.election_timeout * self.rng.uniform(1.0, 1.2)
        else:
            self.election_deadline = math.inf

    @property
    def disk_deadline(self) -> float:
        """Return the time by which the oldest unfinished disk write must finish.

        A write may take one election timeout. After that, the node assumes that its disk hangs.
        It cannot save its vote or apply commits, so it steps down as leader and starts no election."""
        return self.outbox.writing_since + self.config.election_timeout

    @property
    def hears_leader(self) -> bool:
        """Whether this node is the leader or is in contact with the leader.

        If so, this node refuses to vote, except in a leadership transfer (Raft thesis 4.2.3, 9.6)."""
        if self.role is Role.LEADER:
            return True  # a leader that loses contact with the majority steps down by itself
        return not self.leader_lost and self.now - self.heard_leader_at < self.config.election_timeout

    # --- membership -------------------------------------------------------------------------------

    @property
    def membership(self) -> Membership:
        return self.log.configurations.current

    def report_membership(self) -> None:
        """Emit MEMBERSHIP_CHANGED. Restart the election timer, unless this node is the leader."""
        self.outbox.report(
            EventKind.MEMBERSHIP_CHANGED,
            index=self.log.configurations.current_index,
            voters=self.membership.voters,
            learners=self.membership.learners,
        )
        if self.role is not Role.LEADER:
            self.restart_election_timer()

    @property
    def is_voter(self) -> bool:
        return self.id in self.membership.voters

    @property
    def may_campaign(self) -> bool:
        """Whether this node may start an election.

        A node that is being removed may still do so until its removal is committed. The reason: after a leader crash,
        it may be the only node with all entries, so no other node could be elected (Raft thesis 4.2.2)."""
        return not self.joining and self.log.configurations.may_vote(self.id, commit_index=self.log.commit_index)

    @property
    def joining(self) -> bool:
        """Whether this node is new and has not yet received the leader's current list of voters.

        Such a node neither votes nor starts elections. While it catches up, its log contains old lists of voters.
        If it has the name of a removed node, it may find itself in one of these lists. Several such nodes could form
        a majority of that old list, and elect a leader that lacks committed entries."""
        return self.log.last_index < self.catch_up_index or (not self.config.voters and self.log.last_index == 0)

    def join_up_to(self, config_index: int) -> None:
        """If this node is joining, let it vote only once its log reaches `config_index`."""
        if self.joining and self.catch_up_index != config_index:
            self.catch_up_index = config_index
            self.outbox.write_hard_state()

    @property
    def other_voters(self) -> list[str]:
        return [voter for voter in self.membership.voters if voter != self.id]

    # --- output -----------------------------------------------------------------------------------

    def send_when_durable(self, message: AnyMessage) -> None:
        self.outbox.send_when_durable(message, unstaged=self.log.has_unstaged)

    # --- roles and terms --------------------------------------------------------------------------

    def become_follower(self, *, term: int, leader: str, reason: str) -> None:
        """Become a follower in `term`. `leader` is "" if the leader is unknown."""
        assert term >= self.term, "terms never decrease"
        if term > self.term:
            self._enter_term(term, voted_for="")
        self._end_leadership(reason)
        self.role = Role.FOLLOWER
        self.votes = {}
        if leader and leader != self.leader:
            self.outbox.report(EventKind.FOLLOWING, leader=leader, term=term)
        self.leader = leader
        self.restart_election_timer()

    def become_pre_candidate(self) -> None:
        """Begin a pre-vote, without changing the term (Raft thesis 9.6)."""
        assert self.role is not Role.LEADER
        self.role = Role.PRE_CANDIDATE
        self.leader = ""
        self.votes = {self.id: True}

    def become_candidate(self) -> None:
        """Enter the next term and vote for this node itself."""
        assert self.role is not Role.LEADER
        assert self.may_campaign
        self._enter_term(self.term + 1, voted_for=self.id)
        self.role = Role.CANDIDATE
        self.leader = ""
        self.votes = {}

    def become_leader(self, leadership: Leadership) -> None:
        assert self.role is Role.CANDIDATE
        assert self.voted_for == self.id
        assert self.outbox.hard_state_durable, "an election was won with a vote that is not on disk"
        self.role = Role.LEADER
        self.leader = self.id
        self.leadership = leadership
        self.votes = {}
        self.campaigns = 0
        self.election_deadline = math.inf

    def vote_for(self, node: str) -> None:
        assert self.voted_for in ("", node), "one vote per term"
        if self.voted_for != node:
            self.voted_for = node
            self.outbox.change_hard_state()

    def _enter_term(self, term: int, *, voted_for: str) -> None:
        assert term > self.term
        self.term = term
        self.voted_for = voted_for
        self.heard_leader_at = -math.inf  # any leader heard so far belongs to an earlier term
        self.leader_lost = False
        self.outbox.change_hard_state()

    def _end_leadership(self, reason: str) -> None:
        if self.leadership is None:
            return
        self.outbox.report(EventKind.STEPPED_DOWN, term=self.term, reason=reason)
        self.outbox.reads.extend(ReadResult(read.request_id, None) for read in self.leadership.reads)
        self.leadership = None
        self.heard_leader_at = -math.inf

    def check_invariants(self) -> None:
        log = self.log
        assert (self.role is Role.LEADER) == (self.leadership is not None)
        assert log.applied_index <= min(log.commit_index, log.durable_index)
        assert log.start_index <= log.commit_index <= log.last_index
        assert log.last_term <= self.term, "the last log entry has a higher term than this node"
