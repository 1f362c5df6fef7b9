"""Send questions and answers between controllers, over the Raft connections."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from raftctl.cluster.facts import MemberFacts
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.scheduled_events import EventList
from raftctl.controller.coordination.calls import Calls
from raftctl.controller.coordination.messages import (
    AskMember,
    Facts,
    FenceLost,
    Holdings,
    MemberAnswer,
    MemberQuestion,
    PlannedSwitchover,
)
from raftctl.errors import MySQLError

ANSWER_SECONDS: Final = 5.0


@dataclasses.dataclass(kw_only=True)
class MemberQuestions:
    """Asks other members, and answers their questions.

    Four callbacks give the answers: `holdings` returns the GTIDs of this host's mysqld or raises MySQLError, `fence`
    fences the old primary, `facts` returns the content of `GET /v1/member`, and `events` is `EventKeeper.answer`.
    `switchover` is `SwitchoverHook.serve`."""

    send: Callable[[str, bytes], bool]
    holdings: Callable[[str, bool], Awaitable[GTIDSet]]
    fence: Callable[[int], Awaitable[tuple[str, bool]]]
    facts: Callable[[], MemberFacts]
    events: Callable[[], EventList | None] = lambda: None
    switchover: Callable[[str, PlannedSwitchover], Awaitable[tuple[bool, str] | None]] | None = None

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
        answer = await self._ask(member, Facts(), timeout)
        return answer.facts or "it does not answer the controller that was asked"

    async def events_of(self, primary: str) -> EventList | None:
        """Return the primary's scheduled events, None if it does not tell them. See `Facts`."""
        return (await self._ask(primary, Facts(events=True))).events

    async def before_switchover(
        self, member: str, planned: PlannedSwitchover, timeout: float
    ) -> tuple[bool, str] | None:
        """Return whether the hook of `member` agrees, and how it ended. None if it has no such hook."""
        answer = await self._ask(member, Facts(switchover=planned), timeout)
        return None if answer.facts else (answer.done, answer.text)

    async def _ask(self, member: str, question: MemberQuestion, timeout: float = ANSWER_SECONDS) -> MemberAnswer:
        answer = None
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                answer = await self._calls.ask(member, partial(AskMember, question=question))
        return answer or MemberAnswer(0, done=False, text="its controller does not answer")

    async def serve(self, member: str, ask: AskMember) -> MemberAnswer:
        """Answer the question of `member`. Never raises."""
        match ask.question:
            case Holdings(for_clone):
                try:
                    return MemberAnswer(ask.request_id, done=True, held=await self.holdings(member, for_clone))
                except MySQLError as error:
                    return MemberAnswer(ask.request_id, done=False, text=str(error))
            case FenceLost(epoch):
                text, done = await self.fence(epoch)
                return MemberAnswer(ask.request_id, done=done, text=text)
            case Facts(events, planned):
                if planned and self.switchover and (verdict := await self.switchover(member, planned)):
                    return MemberAnswer(ask.request_id, done=verdict[0], text=verdict[1])
                if events:
                    return MemberAnswer(ask.request_id, done=True, events=self.events())
                return MemberAnswer(ask.request_id, done=True, facts=self.facts())
