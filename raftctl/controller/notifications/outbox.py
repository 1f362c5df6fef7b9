"""The messages that one receiver has not accepted yet. They are sent in order, and again after a failure."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
from collections.abc import Callable
from typing import Final

from raftctl.controller.notifications.receivers import Receiver
from raftctl.controller.process.tasks import wait_for
from raftctl.notifications.model import Bookmark, Message

logger = logging.getLogger(__name__)

MESSAGES_MAX: Final = 200  # the oldest are dropped
KEEP_SECONDS: Final = 86_400.0
PAUSE_SECONDS_MIN: Final = 2.0
PAUSE_SECONDS_MAX: Final = 300.0
FAILURES_IN_ORDER: Final = 3  # after so many, later messages may overtake: the receiver may refuse only this one


@dataclasses.dataclass(eq=False)
class _Waiting:
    message: Message
    before: Bookmark | None
    since: float
    failures: int = 0


@dataclasses.dataclass(kw_only=True)
class Outbox:
    """`delivered` is called for each message of the leader. `failing` gets the error, once until a delivery works."""

    receiver: Receiver
    delivered: Callable[[Message], None]
    failing: Callable[[str], None]
    clock: Callable[[], float]

    def __post_init__(self) -> None:
        self._waiting: list[_Waiting] = []
        self._added = asyncio.Event()
        self._is_failing = False

    def add(self, message: Message, before: Bookmark | None = None) -> None:
        """`before`: the receiver's mark without this message. None if it is not from the leader."""
        parts = [Message((one,), message.situation) for one in message.events] if self.receiver.takes_one else [message]
        self._waiting += [_Waiting(part, before, self.clock()) for part in parts]
        self._drop(self._waiting[:-MESSAGES_MAX])
        self._added.set()

    def leave_to_the_leader(self) -> None:
        """Forget the messages that a new leader finds from the stored mark."""
        self._waiting = [one for one in self._waiting if one.before is None]

    @property
    def mark(self) -> Bookmark | None:
        """The mark before the oldest message of the leader that still waits."""
        return next((one.before for one in self._waiting if one.before is not None), None)

    @property
    def is_trying(self) -> bool:
        """Whether the first attempt to send a message has not ended."""
        return bool(self._waiting) and not self._waiting[0].failures

    async def run(self) -> None:
        while True:
            self._added.clear()
            await self.send_all()
            waited = self.clock() - self._waiting[0].since if self._waiting else None
            pause = None if waited is None else min(max(waited / 2, PAUSE_SECONDS_MIN), PAUSE_SECONDS_MAX)
            await wait_for(self._added, pause)

    async def send_all(self) -> None:
        self._drop([one for one in self._waiting if self.clock() - one.since >= KEEP_SECONDS])
        has_failed = False
        for one in list(self._waiting):
            if one not in self._waiting or (has_failed and one.failures >= FAILURES_IN_ORDER):
                continue
            if not await self._send(one):
                has_failed = True
                if one.failures < FAILURES_IN_ORDER:
                    return

    async def _send(self, one: _Waiting) -> bool:
        name = self.receiver.name
        if (error := await self.receiver.send(one.message)) is not None:
            one.failures += 1
            logger.warning("notification %s did not reach %s: %s", one.message.id, name, error)
            if one.failures == FAILURES_IN_ORDER and not self._is_failing:
                self._is_failing = True
                self.failing(f"{name}: {error}")
            return False
        logger.info("notification %s has reached %s", one.message.id, name)
        if one not in self._waiting:  # another leader has taken over meanwhile
            return True
        self._waiting.remove(one)
        self._is_failing = self._is_failing and any(other.failures for other in self._waiting)
        if one.before is not None:
            self.delivered(one.message)
        return True

    def _drop(self, old: list[_Waiting]) -> None:
        for one in old:
            logger.error("notification %s for %s is given up", one.message.id, self.receiver.name)
            self._waiting.remove(one)
