"""Send questions to other controllers, and match each answer to its question."""

from __future__ import annotations

import asyncio
import itertools
import random
from collections.abc import Callable
from typing import Generic, TypeVar

from raftctl.controller.coordination import messages
from raftctl.controller.coordination.messages import MemberMessage

Result = TypeVar("Result")


class Calls(Generic[Result]):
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
