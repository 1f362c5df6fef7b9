"""The interface of the Raft core: messages, log entries, durable state, `Ready`.

The core is deterministic: the same inputs give the same outputs. The caller (`raftnode.raft_node`) does all work with
disk, network and clock, in the order that `Ready` describes.

Field names follow figure 2 of the Raft paper (Ongaro, Ousterhout 2014) and the thesis (Ongaro 2014).
"""

from __future__ import annotations

import enum
from typing import Any

import msgspec

from raftctl.consensus.membership import Membership
from raftctl.errors import RaftctlError


class NotLeader(RaftctlError):
    """This node is not the leader.

    `leader_hint` is the node to ask instead, or "" if unknown."""

    def __init__(self, leader_hint: str = "") -> None:
        super().__init__(f"not the leader (ask {leader_hint})" if leader_hint else "not the leader")
        self.leader_hint = leader_hint


class ChangeRefusal(enum.StrEnum):
    CHANGE_IN_PROGRESS = "change-in-progress"  # the newest configuration is not committed yet
    TERM_NOT_COMMITTED = "term-not-committed"  # no entry of this leader's term is committed yet
    MORE_THAN_ONE_VOTER = "more-than-one-voter"  # the old and the new majority might have no node in common
    NO_VOTERS = "no-voters"
    NOT_A_LEARNER = "not-a-learner"  # a new voter must be a learner first, or it could block commits
    NOT_CAUGHT_UP = "not-caught-up"  # the learner lacks more entries than fit into one message
    WOULD_LOSE_QUORUM = "would-lose-quorum"  # too few of the new voters answered within the election timeout


class ChangeRefused(RaftctlError):
    """The leader refused a membership change. Nothing was changed."""

    def __init__(self, reason: ChangeRefusal, detail: str = "") -> None:
        super().__init__(f"membership change refused: {reason}" + (f" ({detail})" if detail else ""))
        self.reason = reason


class Role(enum.StrEnum):
    """A node's role in Raft. It is independent of its MySQL role (primary or replica)."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class EntryKind(enum.IntEnum):
    NOOP = 0  # a new leader appends it: committing it commits all older entries (thesis 6.4)
    COMMAND = 1  # data is a command for the cluster state machine
    CONFIG = 2  # data is an encoded Membership, in force as soon as it is appended (thesis 4.1)


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """One log entry. Indexes start at 1; index 0 with term 0 means an empty log."""

    index: int
    term: int
    kind: EntryKind
    data: bytes


class HardState(msgspec.Struct, frozen=True, array_like=True):
    """State to persist before sending messages that rely on it (Raft paper, figure 2)."""

    term: int = 0
    voted_for: str = ""  # node id; "" if this node has not voted in this term
    catch_up_index: int = 0  # a new node takes part in elections only once its log reaches this index


class Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """The state after applying entry `index` of `term`.

    The snapshot replaces the log up to `index` (Raft thesis 5.1)."""

    index: int
    term: int
    membership: Membership  # the membership at entry `index`
    data: bytes  # state of the cluster state machine: a few kilobytes, so one message holds it


# --- messages -------------------------------------------------------------------------------------
# Every message carries the sender's term. `to` and `sender` are node ids. The transport adds cluster id and incarnation
# to the connection's handshake, and refuses a peer if they differ.


class Message(msgspec.Struct, frozen=True, array_like=True, tag_field="type"):
    sender: str
    to: str
    term: int


class PreVote(Message, frozen=True, array_like=True, tag=1):
    """Ask whether the receiver would vote for the sender in `term` (Raft thesis 9.6).

    `term` is the candidate's term + 1. Neither side changes its state."""

    last_log_index: int
    last_log_term: int


class PreVoteReply(Message, frozen=True, array_like=True, tag=2):
    granted: bool


class RequestVote(Message, frozen=True, array_like=True, tag=3):
    last_log_index: int
    last_log_term: int
    transfer: bool = False  # the leader asked for this election: vote even if the leader is still in contact


class RequestVoteReply(Message, frozen=True, array_like=True, tag=4):
    granted: bool


class AppendEntries(Message, frozen=True, array_like=True, tag=5):
    """Replicate entries, or send a heartbeat if there are none.

    `round` is the leader's heartbeat round. The reply repeats it, which proves when the follower last heard this leader
    (for check-quorum, leases and ReadIndex)."""

    prev_log_index: int
    prev_log_term: int
    entries: tuple[Entry, ...]
    commit_index: int
    round: int
    config_index: int = 0  # a new node may vote once its log reaches this index (see `replication._votes_from`)


class AppendEntriesReply(Message, frozen=True, array_like=True, tag=6):
    """Tell the leader which entries this follower has, or where to continue sending.

    On success, `match_index` is the last entry that is durable here *and* known to match the leader's log.
    On failure, (`hint_index`, `hint_term`) is the last entry that might still match the leader's log.
    The leader continues after that entry."""

    success: bool
    match_index: int
    round: int
    hint_index: int = 0
    hint_term: int = 0


class TimeoutNow(Message, frozen=True, array_like=True, tag=7):
    """The leader asks the receiver to campaign at once (Raft thesis 3.10 and 4.2.2)."""


class InstallSnapshot(Message, frozen=True, array_like=True, tag=8):
    """Send a snapshot to a follower that needs compacted entries.

    The answer is an AppendEntriesReply."""

    snapshot: Snapshot
    round: int
    config_index: int = 0  # as in AppendEntries


AnyMessage = (
    PreVote
    | PreVoteReply
    | RequestVote
    | RequestVoteReply
    | AppendEntries
    | AppendEntriesReply
    | TimeoutNow
    | InstallSnapshot
)


# --- output ---------------------------------------------------------------------------------------


class EventKind(enum.StrEnum):
    """The kinds of Raft events. The daemon logs these names, so do not change them."""

    PRE_VOTE_STARTED = "pre-vote-started"
    PRE_VOTE_REFUSED = "pre-vote-refused"  # by this node
    ELECTION_STARTED = "election-started"
    VOTE_GRANTED = "vote-granted"
    VOTE_REFUSED = "vote-refused"  # by this node
    BECAME_LEADER = "became-leader"
    STEPPED_DOWN = "stepped-down"  # no longer the leader; `reason` says why
    FOLLOWING = "following"  # this node learned who leads
    LOG_TRUNCATED = "log-truncated"
    SNAPSHOT_SENT = "snapshot-sent"
    SNAPSHOT_RECEIVED = "snapshot-received"
    MEMBERSHIP_CHANGED = "membership-changed"  # applies at once; `index`: its log entry, 0 for the initial membership
    MESSAGE_IGNORED = "message-ignored"  # `reason`: stale-term, unknown-sender, wrong-recipient, ...


class RaftEvent(msgspec.Struct, frozen=True):
    """One event for the daemon's log file. `detail` holds plain values."""

    kind: EventKind
    detail: dict[str, Any]


class ReadResult(msgspec.Struct, frozen=True):
    """Answer to a `read_index` request (Raft thesis 6.4).

    A read is linearizable once the local state has applied `index`. None means that this node lost the leadership: ask
    again."""

    request_id: int
    index: int | None


class Ready(msgspec.Struct, frozen=True):
    """Everything the caller must do now, in this order:

    1. Send `messages` at once. None of them depends on step 2: Raft holds back votes and acknowledgements until their
       data is on disk. A leader counts its own copy of an entry only after the fsync (Raft thesis 10.2.1).
    2. Save `hard_state`, `snapshot` and `entries` in one durable write, in this order. Skip empty fields.
       After a crash, the end of this write may be missing, but never a part in the middle.
       `snapshot` replaces the whole log. `entries` overwrite the log, starting at their first index.
    3. After the fsync, call `Raft.persisted(ticket)`. `ticket` is the write's number (0: nothing to write).
       Report writes in order. If several writes share one fsync, you need to report only the last write.
       The next Ready then contains the votes and acknowledgements that waited for the write.
    4. If `restore` is set, load it into the state machine. Then apply the `committed` entries in order.
       `restore` and `committed` are already durable on this node."""

    ticket: int = 0
    hard_state: HardState | None = None
    snapshot: Snapshot | None = None
    entries: tuple[Entry, ...] = ()
    messages: tuple[AnyMessage, ...] = ()
    restore: Snapshot | None = None
    committed: tuple[Entry, ...] = ()
    reads: tuple[ReadResult, ...] = ()
    events: tuple[RaftEvent, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.ticket or self.messages or self.restore or self.committed or self.reads or self.events)


class Config(msgspec.Struct, frozen=True):
    """The settings of one node. Times are in seconds.

    The election timeout is random: 1 to 1.2 times `election_timeout` (Raft paper section 5.2).

    `voters` and `learners` apply until the log holds a configuration, which the first leader writes. A node that joins
    an existing group starts without voters and learns them from the leader.

    Followers learn of a commit from the next AppendEntries. If no AppendEntries is sent within `commit_notice_delay`,
    the leader sends an empty one. The delay lets the client get its answer first, and saves messages under load."""

    node_id: str
    voters: tuple[str, ...]
    election_timeout: float = 1.0
    heartbeat_interval: float = 0.1
    commit_notice_delay: float = 0.0005
    max_entries_per_append: int = 100
    max_bytes_per_append: int = 1 << 20
    learners: tuple[str, ...] = ()
