"""Start fencing this host's mysqld, and add the result to the history."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from typing import Final

from raftctl.cluster.events import Event
from raftctl.controller.coordination.history import History
from raftctl.controller.fencing import FencingEscalation, belongs_in_history
from raftctl.errors import HostError
from raftctl.hosts.held_process import StillExiting

logger = logging.getLogger(__name__)

RETRY_SECONDS: Final = 1.0


class Fencer:
    """Fences this host's mysqld. Calls `ended` after each attempt, with its reason and its error, if any."""

    def __init__(
        self, escalation: FencingEscalation, history: History, *, ended: Callable[[str, str | None], None]
    ) -> None:
        self._escalation = escalation
        self._history = history
        self._ended = ended
        self._running: asyncio.Task[bool] | None = None
        self._failures = 0  # in a row

    @property
    def is_busy(self) -> bool:
        return self._running is not None

    def fence(self, why: str) -> asyncio.Task[bool]:
        """Fence mysqld, unless an attempt is running already.

        The task returns whether mysqld is fenced. If fencing failed, call `fence` again after the task ends."""
        if self._running is None:
            logger.warning("fencing mysqld: %s", why)
            self._running = asyncio.get_running_loop().create_task(self._run(why))
        return self._running

    async def kill(self, why: str) -> None:
        """Kill mysqld without trying anything gentler. This also works while an action hangs."""
        escalation = self._escalation
        try:
            with contextlib.suppress(StillExiting):  # it is dead, and Linux frees its memory
                await asyncio.get_running_loop().run_in_executor(escalation.executor, escalation.killer.kill)
        except HostError as error:
            logger.warning("cannot kill mysqld: %s", error)
            self._history.add(Event.FENCING_FAILED, f"{why}; mysqld has not ended: {error}")
        else:
            self._history.add(Event.MYSQLD_KILLED, why)

    async def prepare(self) -> None:
        """Connect to mysqld in advance, so that fencing does not have to connect first."""
        await asyncio.get_running_loop().run_in_executor(self._escalation.executor, self._escalation.prepare)

    async def _run(self, why: str) -> bool:
        error = None
        try:
            result = await asyncio.get_running_loop().run_in_executor(self._escalation.executor, self._escalation.run)
            logger.warning("%s", result)
            error = result.error
            self._failures = 0 if result.fenced else self._failures + 1
            if belongs_in_history(self._failures):
                text = f"{why}; {self._failures} attempts failed" if self._failures > 1 else why
                self._history.add(result.kind, text, detail=result.detail(by="controller"))
            if not result.fenced:
                await asyncio.sleep(RETRY_SECONDS)
            return result.fenced
        finally:
            self._running = None
            self._ended(why, error)
