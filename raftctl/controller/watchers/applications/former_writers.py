"""A writer's session does not outlive the primary's role, however that ends.

A pool never asks DNS or a load balancer again for a connection that is open. Such a session would get error 1290 for
ever, or keep a lock that another client takes on the new primary. MySQL cannot tell by which name a client came, so the
sign of a writer is that it has written, was refused a write, or holds a named lock. Readers, backups and CDC show none.

This concerns the sessions that the member had as the primary, and those that a stale cache sends to it soon afterwards.
With `publish`, a session that is refused a write is closed whenever it came."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from typing import Final

import msgspec

from raftctl.cluster.state import Phase
from raftctl.controller.mysqld.writer_closer import Inherited, WriterCloser
from raftctl.controller.watchers.base import Watcher
from raftctl.errors import MySQLError
from raftctl.member_files.state_file import StateFile
from raftctl.planner.local.primary_role import has_role, lacks_role

STALE_SECONDS: Final = 60.0  # beyond the name's TTL. Java keeps an address for 30 s, whatever its TTL is
CHANGE_SECONDS: Final = 1.0  # the costly looks wait this long for the end of a change, so as not to lengthen its pause
ALERT_SECONDS: Final = 30.0  # after a change of primary or a closed session, more writers are likely
LEAVE_SECONDS: Final = 3.0
_ALERT_PAUSE_SECONDS, _PAUSE_SECONDS = 0.05, 0.5


class _Served(msgspec.Struct, frozen=True):
    """This member has been the primary of the cluster. `inherited` is None while new sessions still count."""

    cluster_id: str
    inherited: Inherited | None = {}


FILE: Final = StateFile("served.json", _Served)


class FormerWriters(Watcher):
    what = "closing the sessions of a former primary's writers"
    checks_at_start = True
    expected = (MySQLError,)
    log_level = logging.DEBUG

    def set_up(self) -> None:
        self._closer = WriterCloser(self._context)
        saved = FILE.load(self._context.directory)
        self._served = self._saved = saved if saved and saved.cluster_id == self._context.cluster_id else None
        self._ended_at: float | None = None
        self._was_due = False
        self._alert_until = -math.inf

    def decided(self) -> None:
        seen, state, now = self._report.observation, self._context.log.state, self._context.clock()
        if seen is not None and has_role(state, self._context.me, seen):
            self._served, self._ended_at = _Served(self._context.cluster_id, None), None
        is_due = self._is_due()
        if is_due and self._ended_at is None:
            self._ended_at, self._alert_until = now, now + ALERT_SECONDS
        if is_due != self._was_due or self._must_save():
            self._was_due = is_due
            self.poke()

    def _is_due(self) -> bool:
        seen, state = self._report.observation, self._context.log.state
        if self._served is None or seen is None or (self._served.inherited == {} and not self._context.publishes):
            return False
        is_over = self._mysqld.lease.is_over(self._context.clock(), ttl=state.settings.lease_ttl)
        return lacks_role(state, self._context.me, seen, lease_is_over=is_over)

    def _must_save(self) -> bool:
        """The fsync must not delay a new primary's first commit."""
        return self._served != self._saved and self._context.log.state.phase is Phase.STEADY

    async def check(self) -> None:
        clock = self._context.clock
        self.pause_seconds = _PAUSE_SECONDS if self._is_due() else None
        if self._must_save() and (served := self._served):
            self._saved = served
            await self._save(FILE, served)
        if self._is_due():
            began = clock()
            if await self._look():
                self._alert_until = clock() + ALERT_SECONDS
            usual = _ALERT_PAUSE_SECONDS if clock() < self._alert_until else _PAUSE_SECONDS
            self.pause_seconds = max(usual, clock() - began)  # with thousands of sessions, a look takes long

    async def leave(self) -> None:
        """A controller that is stopped hands the primary over, and would then end before its next look."""
        with contextlib.suppress(MySQLError, TimeoutError):
            async with asyncio.timeout(LEAVE_SECONDS):
                if self._is_due():
                    await self._look(is_last=True)

    async def _look(self, *, is_last: bool = False) -> bool:
        """Return whether a session was closed."""
        served, ended_at, closer = self._served, self._ended_at, self._closer
        if served is None or ended_at is None:
            return False
        seconds = self._context.clock() - ended_at
        closed = served.inherited != {} and await self._in_thread(
            closer.close_lock_holders, served.inherited, self._is_due
        )
        if is_last or seconds >= CHANGE_SECONDS or self._context.log.state.phase is Phase.STEADY:
            if served.inherited is None:
                await self._in_thread(closer.find_writers, ended_at)
            closed |= await self._in_thread(closer.close_writers, served.inherited, self._is_due, is_last)
        if served.inherited is not None or seconds >= STALE_SECONDS + self._context.name_ttl_seconds:
            left = await self._in_thread(closer.still_open, served.inherited)
            if self._served is served:  # else it has become the primary again meanwhile
                self._served = msgspec.structs.replace(served, inherited=left)
        return closed
