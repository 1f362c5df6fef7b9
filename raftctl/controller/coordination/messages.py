"""The messages between controllers that are not part of Raft. Encoded as MessagePack."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.cluster.codec import pack, unpack
from raftctl.cluster.commands import (
    CancelRebuild,
    CompareSoon,
    LearnFindings,
    PinSource,
    Record,
    RecordComparison,
    Rejection,
)
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Member, ServerCertificate
from raftctl.cluster.versions import NEEDS_RISE, RAISE_IT
from raftctl.migrations.log import edge, previous_release
from raftctl.migrations.log.filtered_rows import with_only_filtered
from raftctl.migrations.log.quotes import without_quotes
from raftctl.planner.refusal import Refusal
from raftctl.reports import table_files
from raftctl.reports.clients import ClientSession
from raftctl.reports.facts import MemberFacts, MemberReport
from raftctl.reports.scheduled_events import EventList

NOT_LEADER: Final = "not-leader"  # nothing was done: another controller is the leader
NO_QUORUM: Final = "no-quorum"  # nothing was done: there is no leader
OUTCOME_UNKNOWN: Final = "outcome-unknown"  # the request may still take effect


class OperationResult(msgspec.Struct, frozen=True):
    """The result of a request. `applied` is True if the change is committed and in effect.

    If it is False, `reason` says why: NO_QUORUM, OUTCOME_UNKNOWN, or a value of `Reason` or `Rejection`."""

    applied: bool
    reason: str = ""
    text: str = ""
    hint: str = ""
    plan: tuple[str, ...] = ()
    index: int = 0  # the index of the Raft log entry
    target: str = ""
    hook_seconds: float = 0.0  # of a plan: how long the request may wait for the hook `before_switchover`
    grace_seconds: float = 0.0  # the same for open transactions
    causes: tuple[str, ...] = ()  # of a refusal: the parts of `text`


def refused(refusals: list[Refusal]) -> OperationResult:
    first, causes = refusals[0], tuple(refusal.text for refusal in refusals)
    return OperationResult(
        applied=False, reason=first.reason.value, text="; ".join(causes), hint=first.hint, causes=causes
    )


_EXPLAINED: Final = {
    Rejection.NEEDS_UPGRADE: (NEEDS_RISE, RAISE_IT),
    Rejection.SOURCES_TOO_LARGE: (
        "the cluster has no space for this source's certificates and names of databases; nothing has changed",
        "put only the source's own authority into the file of ssl-ca, or cut over from another source first",
    ),
}


def rejected(rejection: Rejection) -> OperationResult:
    reason = rejection.value
    text, hint = _EXPLAINED.get(rejection, (f"the cluster rejected the change: {reason}", ""))
    return OperationResult(applied=False, reason=reason, text=text, hint=hint)


def no_quorum(text: str) -> OperationResult:
    hint = "run `raftctl status` to see which members are missing"
    return OperationResult(applied=False, reason=NO_QUORUM, text=text, hint=hint)


def outcome_unknown(text: str) -> OperationResult:
    hint = "it may still take effect: check `raftctl history` before you try again"
    return OperationResult(applied=False, reason=OUTCOME_UNKNOWN, text=text, hint=hint)


class ReportMessage(msgspec.Struct, frozen=True, tag="report"):
    """A member's regular report about its state. It goes to the leader, sometimes to all members.

    `member_list` is the version of the sender's member list (`MemberList.number`)."""

    report: MemberReport
    member_list: int


class MemberListMessage(msgspec.Struct, frozen=True, tag="member-list"):
    """The current member list, sent to a peer that uses an older one.

    The peer may need it to accept the log from a leader that it does not know yet."""

    number: int
    members: dict[str, Member]


class LeaseGrant(msgspec.Struct, frozen=True, tag="lease"):
    """The leader's permission for the primary to stay writable for `ttl` seconds.

    The grant answers the primary's report number `seq`. Lease time runs from when the primary *sent* that report."""

    epoch: int
    seq: int
    ttl: float


class WriteHistory(msgspec.Struct, frozen=True, tag="write-history"):
    """Write an action of this member to the history, such as fencing or a rebuild."""

    record: Record


class Propose(msgspec.Struct, frozen=True, tag="propose"):
    """Commit a command in this member's name. For a CancelRebuild, send `request_for(state, command)`."""

    command: CancelRebuild | CompareSoon | LearnFindings | PinSource | RecordComparison


class PreStop(msgspec.Struct, frozen=True, tag="pre-stop"):
    """The encoding of the three requests below. Send and match them by their names.

    They share one tag, because a leader of the last release drops a message with a tag that it does not know."""

    asks_for_turn: bool = False
    is_controller: bool = False


MYSQLD_STOPS: Final = PreStop()
"""This member's mysqld stops: replace it as the primary (rule R8), or let commits do without it (rule R6)."""

TURN_TO_STOP: Final = PreStop(asks_for_turn=True)
"""Announce that this member's mysqld stops, unless it should wait for another member's return (rule R23)."""

CONTROLLER_STOPS: Final = PreStop(is_controller=True)
"""The primary's controller stops for good, and its mysqld keeps running: switch over (rule R23)."""


class ShowCertificate(msgspec.Struct, frozen=True, tag="show-certificate"):
    """Tell all members which certificate this member's mysqld shows now."""

    certificate: ServerCertificate


MemberRequest = WriteHistory | Propose | PreStop | ShowCertificate
"""All requests that a member may send to the leader.

Each request concerns its sender, whose name the leader reads from the connection's certificate. Any other change needs
the certificate of the administrator or an operator (controller/api/authority.py)."""


def request_for(state: ClusterState, command: CancelRebuild) -> MemberRequest:
    """The version may rise before the request arrives, which voids it. So ask again until the state has the result."""
    return Propose(command) if edge.has_risen(state) else WriteHistory(previous_release.as_record(state, command))


class Ask(msgspec.Struct, frozen=True, tag="ask"):
    """Ask the leader to carry out `request`."""

    request_id: int
    request: MemberRequest


class LeaderAnswer(msgspec.Struct, frozen=True, tag="answer"):
    request_id: int
    result: OperationResult


class Holdings(msgspec.Struct, frozen=True, tag="holdings"):
    """Ask a member for the GTID set of its mysqld.

    `for_clone`: the sender wants to clone that mysqld. The member then refuses until its mysqld has applied all
    received transactions, because a CLONE copies only applied transactions."""

    for_clone: bool = False


class FenceLost(msgspec.Struct, frozen=True, tag="fence-lost"):
    """Ask the member to fence the old primary. `epoch` identifies the failover.

    Only a leader that is a witness (a member without MySQL) sends this, because it has no MySQL password."""

    epoch: int


class PlannedSwitchover(msgspec.Struct, frozen=True):
    """A switchover that `by` has requested in `epoch`, and that has not begun."""

    epoch: int
    target: str
    by: str


class Facts(msgspec.Struct, frozen=True, tag="facts"):
    """The encoding of the five questions below. They share one tag for the same reason as those of `PreStop`.

    A member that lacks the hook answers with its state instead. So does a witness for transactions and a CLONE."""

    events: bool = False
    switchover: PlannedSwitchover | None = None
    transactions: bool = False
    clone: bool = False


MEMBER_STATE: Final = Facts()
"""Ask a member for what it answers to `GET /v1/member`. That comes as the answer's `facts`."""

SCHEDULED_EVENTS: Final = Facts(events=True)
"""A replica asks the primary for its scheduled `events`."""

OPEN_TRANSACTIONS: Final = Facts(transactions=True)
"""The leader asks the primary for the `transactions` that a switchover would break."""

CLONE_MISMATCH: Final = Facts(clone=True)
"""The leader asks whether MySQL could rebuild the member. If not, the answer's `text` says why."""


def run_before_switchover(planned: PlannedSwitchover) -> Facts:
    """The leader asks the member to run its hook `before_switchover`. The answer is `done` if the hook agrees."""
    return Facts(switchover=planned)


class SourcePassword(msgspec.Struct, frozen=True, tag="source-password"):
    """Ask a member for the password of an outside source. It comes as the answer's `text`."""

    channel: str


class TableFiles(msgspec.Struct, frozen=True, tag="table-files"):
    """Ask the primary about the files of its tables outside InnoDB."""

    question: table_files.Question


MemberQuestion = Holdings | FenceLost | Facts | SourcePassword | TableFiles
"""All questions that a member may ask another one, which need not be the leader."""


class AskMember(msgspec.Struct, frozen=True, tag="ask-member"):
    request_id: int
    question: MemberQuestion


class MemberAnswer(msgspec.Struct, frozen=True, tag="member-answer"):
    """The reply to AskMember. Holdings fills `held`, and TableFiles `files`. The other questions name their field."""

    request_id: int
    done: bool
    text: str = ""
    held: GTIDSet = GTIDSet()
    facts: MemberFacts | None = None
    events: EventList | None = None
    transactions: list[ClientSession] | None = None
    files: table_files.Answer | None = None


MemberMessage = ReportMessage | MemberListMessage | LeaseGrant | Ask | LeaderAnswer | AskMember | MemberAnswer


def encode(message: MemberMessage) -> bytes:
    return pack(message)


def decode(body: bytes) -> MemberMessage:
    """Decode a message. Raises msgspec.DecodeError if this version cannot read it."""
    return with_only_filtered(without_quotes(unpack(body, MemberMessage), body), body)
