"""A controller sends a request to the leader once. Only the leader can answer it."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast

from raftctl.controller.coordination import messages
from raftctl.controller.coordination.calls import LeaderRequests
from raftctl.controller.coordination.messages import (
    NO_QUORUM,
    OUTCOME_UNKNOWN,
    Ask,
    LeaderAnswer,
    MemberRequest,
    OperationResult,
    PreStop,
)
from raftctl.raftnode.raft_node import RaftNode

DONE = OperationResult(applied=True)


class Raft:
    """The Raft node of db1. `connected`: whether messages are sent."""

    def __init__(self, leader: str, *, connected: bool = True) -> None:
        self.leader = leader
        self.connected = connected
        self.sent: asyncio.Queue[tuple[str, Ask]] = asyncio.Queue()

    def status(self) -> Any:
        return SimpleNamespace(leader=self.leader)

    def send_app(self, peer: str, body: bytes) -> bool:
        message = messages.decode(body)
        assert isinstance(message, Ask)
        if self.connected:
            self.sent.put_nowait((peer, message))
        return self.connected


def requests_of(raft: Raft) -> LeaderRequests:
    async def serve(member: str, request: MemberRequest) -> OperationResult:
        return OperationResult(applied=True, text=f"by {member} itself")

    return LeaderRequests(me="db1", raft=cast(RaftNode, raft), serve=serve, interval=0.001)


async def test_only_the_asked_member_can_answer() -> None:
    raft = Raft("db2")
    requests = requests_of(raft)
    asking = asyncio.create_task(requests.ask(PreStop(), timeout=30.0))
    peer, ask = await raft.sent.get()
    assert peer == "db2"
    requests.answered("db3", LeaderAnswer(ask.request_id, OperationResult(applied=False, reason="forged")))
    requests.answered("db2", LeaderAnswer(ask.request_id, DONE))
    assert await asking == DONE


async def test_a_request_is_not_sent_twice() -> None:
    raft = Raft("db2")
    assert (await requests_of(raft).ask(PreStop(), timeout=0.1)).reason == OUTCOME_UNKNOWN
    assert raft.sent.qsize() == 1


async def test_without_a_connection_nothing_is_done() -> None:
    raft = Raft("db2", connected=False)
    assert (await requests_of(raft).ask(PreStop(), timeout=0.1)).reason == NO_QUORUM


async def test_the_leader_serves_itself() -> None:
    assert (await requests_of(Raft("db1")).ask(PreStop(), timeout=30.0)).text == "by db1 itself"
