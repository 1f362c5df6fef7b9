"""This controller's history entries, which wait here until a leader accepts them."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from raftctl.cluster.commands import Record
from raftctl.cluster.events import Event
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.messages import MemberRequest, WriteHistory
from raftctl.controller.coordination.operations import NO_QUORUM, OperationResult

ENTRIES_MAX: Final = 200  # the oldest are dropped; they are in this host's log file too
RETRY_SECONDS: Final = 1.0
_NO_DETAIL: Final[Mapping[str, str | int | float | bool]] = {}


class History:
    """Sends entries for `raftctl history` to the leader. `waiting` is the queue of unsent entries."""

    def __init__(self, me: str, log: ClusterLog) -> None:
        self._me = me
        self._log = log
        self._added = asyncio.Event()
        self.waiting: deque[Record] = deque(maxlen=ENTRIES_MAX)

    def add(
        self,
        kind: Event,
        why: str,
        *,
        epoch: int | None = None,
        member: str = "",
        detail: Mapping[str, str | int | float | bool] = _NO_DETAIL,
    ) -> None:
        """Add an entry. By default it is about this member in the current epoch."""
        epoch = self._log.state.epoch if epoch is None else epoch
        self.waiting.append(Record(kind=kind, member=member or self._me, epoch=epoch, why=why, detail=dict(detail)))
        self._added.set()

    async def write(self, ask: Callable[[MemberRequest], Awaitable[OperationResult]]) -> None:
        """Send the entries to the leader with `ask`. Never returns."""
        while True:
            while self.waiting:
                request = WriteHistory(self.waiting.popleft())
                while (await ask(request)).reason == NO_QUORUM:  # noqa: ASYNC110 (no event to wait for)
                    await asyncio.sleep(RETRY_SECONDS)
            self._added.clear()
            await self._added.wait()
