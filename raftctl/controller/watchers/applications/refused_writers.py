"""With `publish`, a former primary closes each session that `read_only` has refused a write, between two transactions.

A pool never asks DNS again for a connection that is open. It may even open one after the change, from a cache. MySQL
cannot tell by which name a client came, so a refused write is the sign; readers, backups and CDC never show it."""

from __future__ import annotations

import logging
import math
from typing import Final

import msgspec

from raftctl.controller.mysqld.session_closer import SessionCloser
from raftctl.controller.watchers.base import Watcher
from raftctl.errors import MySQLError
from raftctl.member_files.state_file import StateFile

ALERT_SECONDS: Final = 30.0  # after a change of primary or a refusal, more refusals are likely
_ALERT_PAUSE_SECONDS, _PAUSE_SECONDS = 0.05, 0.5


class _Served(msgspec.Struct, frozen=True):
    """This member has been the primary of the cluster."""

    cluster_id: str


FILE: Final = StateFile("served.json", _Served)


class RefusedWriters(Watcher):
    what = "closing sessions that came by the primary's name"
    checks_at_start = True
    expected = (MySQLError,)
    log_level = logging.DEBUG

    def set_up(self) -> None:
        self._closer = SessionCloser(self._context)
        self._mark = _Served(self._context.cluster_id)
        self._has_served = self._is_saved = self._context.publishes and FILE.load(self._context.directory) == self._mark
        self._was_due = False
        self._alert_until = -math.inf

    def decided(self) -> None:
        if not self._context.publishes:
            return
        if not self._has_served and self._context.log.state.primary == self._context.me and self._mysqld.confirmed:
            self._has_served = True
            self.poke()
        if (is_due := self._is_due()) != self._was_due:
            self._was_due, self._alert_until = is_due, self._context.clock() + ALERT_SECONDS
            self.poke()

    def _is_due(self) -> bool:
        """A primary that is read-only for a moment keeps its sessions: the name would lead them back to it."""
        seen, state = self._report.observation, self._context.log.state
        if not self._has_served or seen is None or not seen.read_only:
            return False
        has_left_group = state.engine.traits.elects_primary and not (seen.group and seen.group.has_majority)
        return state.primary != self._context.me or has_left_group  # one that is cut off sees no new entry

    async def check(self) -> None:
        clock = self._context.clock
        self.pause_seconds = _PAUSE_SECONDS if self._is_due() else None
        if self._has_served and not self._is_saved:
            self._is_saved = await self._save(FILE, self._mark)
        if self._is_due():
            began = clock()
            if await self._in_thread(self._closer.close_refused, self._is_due):
                self._alert_until = clock() + ALERT_SECONDS
            usual = _ALERT_PAUSE_SECONDS if clock() < self._alert_until else _PAUSE_SECONDS
            self.pause_seconds = max(usual, clock() - began)  # with thousands of sessions, a look takes long
