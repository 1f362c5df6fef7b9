"""A call to another controller ends with its answer, or when the connection ends."""

from __future__ import annotations

import asyncio
from functools import partial

from raftctl.controller.coordination.calls import Calls
from raftctl.controller.coordination.messages import AskMember, Holdings, MemberAnswer

QUESTION = partial(AskMember, question=Holdings())


async def test_a_lost_connection_ends_the_call() -> None:
    sent: list[str] = []

    def send(peer: str, _: bytes) -> bool:
        sent.append(peer)
        return True

    calls = Calls[MemberAnswer](send)
    asked = [asyncio.create_task(calls.ask(peer, QUESTION)) for peer in ("db1", "db2")]
    await asyncio.sleep(0)
    assert sent == ["db1", "db2"]
    calls.lost("db1")
    assert await asked[0] is None
    assert not asked[1].done()
    asked[1].cancel()


async def test_request_ids_differ_between_processes() -> None:
    asked: list[int] = []

    def question(request_id: int) -> AskMember:
        asked.append(request_id)
        return AskMember(request_id, Holdings())

    for _ in range(2):
        assert await Calls[MemberAnswer](lambda *_: False).ask("db1", question) is None
    assert len(set(asked)) == len(asked)
