"""Send this controller's requests to the Raft leader, and wait for its answers."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from raftctl.controller.coordination.calls import Calls
from raftctl.controller.coordination.messages import Ask, LeaderAnswer, MemberRequest
from raftctl.controller.coordination.operations import OperationResult, no_quorum, outcome_unknown
from raftctl.raftnode.raft_node import RaftNode

ANSWER_SECONDS: Final = 5.0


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

    async def ask(self, request: MemberRequest, timeout: float = ANSWER_SECONDS) -> OperationResult:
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
