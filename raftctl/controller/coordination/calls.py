"""Ask the leader or another member over the Raft connections, and handle the messages that arrive there."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import itertools
import logging
import random
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import msgspec

from raftctl import waiting
from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.coordination import messages
from raftctl.controller.coordination.known_members import KnownMembers, MemberList
from raftctl.controller.coordination.messages import (
    Ask,
    AskMember,
    Facts,
    FenceLost,
    Holdings,
    LeaderAnswer,
    MemberAnswer,
    MemberMessage,
    MemberQuestion,
    MemberRequest,
    OperationResult,
    PlannedSwitchover,
    SourcePassword,
    TableFiles,
    no_quorum,
    outcome_unknown,
)
from raftctl.controller.coordination.reporting import Reporter
from raftctl.controller.process.tasks import start_task
from raftctl.errors import MySQLError
from raftctl.raftnode.raft_node import RaftNode
from raftctl.reports import table_files
from raftctl.reports.clients import ClientSession
from raftctl.reports.facts import MemberFacts, MemberReport
from raftctl.reports.scheduled_events import EventList
from raftctl.secret import Secret

PEER_SECONDS: Final = 5.0
TRANSACTIONS_SECONDS: Final = 2.0

logger = logging.getLogger(__name__)


class Calls[Result]:
    """Tracks requests to other controllers until the answers arrive."""

    def __init__(self, send: Callable[[str, bytes], bool]) -> None:
        self._send = send
        self._ids = itertools.count(random.getrandbits(48))  # random, so answers to an earlier process do not match
        self._waiting: dict[int, tuple[str, asyncio.Future[Result | None]]] = {}

    async def ask(self, peer: str, message: Callable[[int], MemberMessage]) -> Result | None:
        """Send a question to `peer` and return the answer. `message(request_id)` creates the question.

        Return None if the question could not be sent, or if the connection to `peer` ended."""
        request_id = next(self._ids)
        future: asyncio.Future[Result | None] = asyncio.get_running_loop().create_future()
        self._waiting[request_id] = peer, future
        try:
            if not self._send(peer, messages.encode(message(request_id))):
                return None
            return await future
        finally:
            del self._waiting[request_id]

    def answered(self, peer: str, request_id: int, result: Result) -> None:
        """Accept an answer if it comes from the member that was asked."""
        asked, future = self._waiting.get(request_id, ("", None))
        if future is not None and asked == peer and not future.done():
            future.set_result(result)

    def lost(self, peer: str) -> None:
        """Stop waiting for answers from `peer`, because its connection has ended."""
        for asked, future in self._waiting.values():
            if asked == peer and not future.done():
                future.set_result(None)


@dataclasses.dataclass(kw_only=True)
class LeaderRequests:
    """Sends requests to the leader.

    If this node is the leader, it calls `serve(member, request)` instead, which never raises."""

    me: str
    raft: RaftNode
    serve: Callable[[str, MemberRequest], Awaitable[OperationResult]]
    interval: float  # seconds between two checks for a leader

    def __post_init__(self) -> None:
        self._calls = Calls[OperationResult](self.raft.send_app)

    async def ask(self, request: MemberRequest, timeout: float = PEER_SECONDS) -> OperationResult:
        """Ask the leader to carry out `request`, and return the result.

        The request is sent only once. Never raises. If no leader answers, the result describes that failure."""
        sent = False
        try:
            async with asyncio.timeout(timeout):
                while True:
                    leader = self.raft.status().leader
                    if leader == self.me:
                        return await self.serve(self.me, request)
                    if leader:
                        sent = True
                        if (result := await self._calls.ask(leader, partial(Ask, request=request))) is not None:
                            return result
                        sent = False
                    await asyncio.sleep(self.interval)
        except TimeoutError:
            text = f"no answer from a leader within {timeout:g} s"
            return outcome_unknown(text) if sent else no_quorum(text)

    def answered(self, peer: str, answer: LeaderAnswer) -> None:
        self._calls.answered(peer, answer.request_id, answer.result)


@dataclasses.dataclass(kw_only=True)
class MemberQuestions:
    """Asks other members, and answers their questions.

    Callbacks give the answers: `holdings` returns the GTIDs of this host's mysqld or raises MySQLError, `fence`
    fences the old primary, `facts` returns the content of `GET /v1/member`.
    `events` is `ScheduledEventsWatch.answer`, and `switchover` is `SwitchoverHook.serve`."""

    send: Callable[[str, bytes], bool]
    fence: Callable[[int], Awaitable[tuple[str, bool]]]
    facts: Callable[[], MemberFacts]
    holdings: Callable[[str, bool], Awaitable[GTIDSet]] | None = None
    events: Callable[[], EventList | None] = lambda: None
    password: Callable[[str, str], Secret | None] = lambda _member, _channel: None
    transactions: Callable[[], Awaitable[list[ClientSession] | None]] | None = None
    switchover: Callable[[str, PlannedSwitchover], Awaitable[tuple[bool, str] | None]] | None = None
    clone_mismatch: Callable[[], Awaitable[str]] | None = None
    files: Callable[[str, table_files.Question], Awaitable[table_files.Answer]] | None = None

    def __post_init__(self) -> None:
        self._calls = Calls[MemberAnswer](self.send)
        self.answered = self._calls.answered
        self.lost = self._calls.lost

    async def held_by(self, member: str, for_clone: bool = False) -> GTIDSet:
        """Ask `member` which transactions its mysqld has now, see `Holdings`. Raises MySQLError."""
        answer = await self._ask(member, Holdings(for_clone))
        if not answer.done:
            raise MySQLError(f"{member}: {answer.text}")
        return answer.held

    async def fence_lost(self, member: str, epoch: int) -> tuple[str, bool]:
        """Ask `member` to fence the old primary. Return (message, whether fencing succeeded)."""
        answer = await self._ask(member, FenceLost(epoch))
        return answer.text, answer.done

    async def facts_of(self, member: str, timeout: float) -> MemberFacts | str:
        """Return what `member` answers to `GET /v1/member`, or an error text if it does not answer."""
        answer = await self._ask(member, messages.MEMBER_STATE, timeout)
        return answer.facts or "it does not answer the controller that was asked"

    async def events_of(self, primary: str) -> EventList | None:
        """Return the primary's scheduled events, None if it does not tell them."""
        return (await self._ask(primary, messages.SCHEDULED_EVENTS)).events

    async def password_of(self, member: str, channel: str) -> Secret:
        answer = await self._ask(member, SourcePassword(channel))
        return Secret(answer.text if answer.done else "")

    async def transactions_of(self, primary: str) -> list[ClientSession] | None:
        return (await self._ask(primary, messages.OPEN_TRANSACTIONS, TRANSACTIONS_SECONDS)).transactions

    async def clone_mismatch_of(self, member: str) -> str:
        """Return why MySQL could not rebuild `member`, "" if it could or the member does not tell."""
        answer = await self._ask(member, messages.CLONE_MISMATCH, waiting.ANSWER_SECONDS)
        return answer.text if answer.done else ""

    async def table_files_of(self, primary: str, question: table_files.Question) -> table_files.Answer:
        """Raises MySQLError."""
        answer = await self._ask(primary, TableFiles(question), 3 * waiting.ANSWER_SECONDS)
        if answer.files is None:
            raise MySQLError(f"{primary}: {answer.text}")
        return answer.files

    async def before_switchover(
        self, member: str, planned: PlannedSwitchover, timeout: float
    ) -> tuple[bool, str] | None:
        """Return whether the hook of `member` agrees, and how it ended. None if it has no such hook."""
        answer = await self._ask(member, messages.run_before_switchover(planned), timeout)
        has_no_hook = answer.facts is not None
        return None if has_no_hook else (answer.done, answer.text)

    async def _ask(self, member: str, question: MemberQuestion, timeout: float = PEER_SECONDS) -> MemberAnswer:
        answer = None
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                answer = await self._calls.ask(member, partial(AskMember, question=question))
        return answer or MemberAnswer(0, done=False, text="its controller does not answer")

    async def serve(self, member: str, ask: AskMember) -> MemberAnswer:
        """Answer the question of `member`. Never raises."""
        match ask.question:
            case Holdings(for_clone):
                if self.holdings is None:
                    return MemberAnswer(ask.request_id, done=False, text="a witness has no mysqld")
                try:
                    return MemberAnswer(ask.request_id, done=True, held=await self.holdings(member, for_clone))
                except MySQLError as error:
                    return MemberAnswer(ask.request_id, done=False, text=str(error))
            case TableFiles(question):
                return await self._serve_files(member, ask.request_id, question)
            case SourcePassword(channel):
                found = self.password(member, channel)
                return MemberAnswer(ask.request_id, done=bool(found), text=found.reveal() if found else "")
            case FenceLost(epoch):
                text, done = await self.fence(epoch)
                return MemberAnswer(ask.request_id, done=done, text=text)
            case messages.OPEN_TRANSACTIONS if self.transactions:
                return MemberAnswer(ask.request_id, done=True, transactions=await self.transactions())
            case messages.CLONE_MISMATCH if self.clone_mismatch:
                return MemberAnswer(ask.request_id, done=True, text=await self.clone_mismatch())
            case messages.SCHEDULED_EVENTS:
                return MemberAnswer(ask.request_id, done=True, events=self.events())
            case Facts(switchover=planned):  # MEMBER_STATE, unless there is a hook to run
                if planned and self.switchover and (verdict := await self.switchover(member, planned)):
                    return MemberAnswer(ask.request_id, done=verdict[0], text=verdict[1])
                return MemberAnswer(ask.request_id, done=True, facts=self.facts())

    async def _serve_files(self, member: str, request_id: int, question: table_files.Question) -> MemberAnswer:
        if self.files is None:
            return MemberAnswer(request_id, done=False, text="a witness has no mysqld")
        try:
            return MemberAnswer(request_id, done=True, files=await self.files(member, question))
        except (MySQLError, OSError) as error:
            return MemberAnswer(request_id, done=False, text=str(error))


@dataclasses.dataclass(kw_only=True)
class Dispatcher:
    """Passes each message from another controller to the part that handles it."""

    me: str
    raft: RaftNode
    known: KnownMembers
    reporter: Reporter
    requests: LeaderRequests
    questions: MemberQuestions
    heard: Callable[[MemberReport], None]

    def received(self, peer: str, body: bytes) -> None:
        if peer in self.known.guests:
            return  # it may be a removed host
        try:
            message = messages.decode(body)
        except (msgspec.DecodeError, ValueError) as error:
            logger.warning("cannot read a message from %s: %s", peer, error)
            return
        match message:
            case messages.ReportMessage(report, member_list):
                self.reporter.heard(peer, report)
                self.heard(report)
                newest = self.known.newest
                if member_list < newest.number:
                    newer = messages.MemberListMessage(newest.number, newest.members)
                    self.raft.send_app(peer, messages.encode(newer))
            case messages.MemberListMessage(number, members):
                status = self.raft.status()
                if status.leader not in (self.me, *status.connected):  # a leader's log would provide the members
                    self.known.use(MemberList(number, members))
            case messages.LeaseGrant():
                if peer == self.raft.status().leader:
                    self.reporter.granted(message)
            case messages.Ask() | messages.AskMember():
                start_task(self._answer(peer, message))
            case messages.LeaderAnswer():
                self.requests.answered(peer, message)
            case messages.MemberAnswer():
                self.questions.answered(peer, message.request_id, message)

    async def _answer(self, peer: str, ask: messages.Ask | messages.AskMember) -> None:
        if isinstance(ask, messages.Ask):
            answer: messages.MemberMessage = messages.LeaderAnswer(
                ask.request_id, await self.requests.serve(peer, ask.request)
            )
        else:
            answer = await self.questions.serve(peer, ask)
        self.raft.send_app(peer, messages.encode(answer))
