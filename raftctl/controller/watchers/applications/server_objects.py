"""Read what is installed in this member's mysqld. `status/server_objects.py` compares the members.

The result is no part of the member's report, so no decision can depend on it."""

from __future__ import annotations

import logging

from msgspec.structs import replace

from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.mysql.observe.server_objects import read_objects
from raftctl.reports.server_objects import CURRENT_SECONDS, READ_SECONDS, REPLICATED, ServerObjects


class ServerObjectsWatch(Watcher):
    what = "reading what is installed in mysqld"
    pause_seconds = READ_SECONDS
    expected, log_level = (MySQLError,), logging.DEBUG

    def set_up(self) -> None:
        self._session = Session(self._context)
        self._objects: ServerObjects | None = None
        self._probe_session: int | None = None
        self._read_at = self._changed_at = 0.0

    @property
    def objects(self) -> ServerObjects | None:
        """None if the last reading is old, or from before a restart of mysqld."""
        is_recent = self._context.clock() - self._read_at < CURRENT_SECONDS
        return self._objects if is_recent and self._probe_session == self._mysqld.last_probe.session else None

    async def check(self) -> None:
        probe, began_at = self._mysqld.last_probe, self._context.clock()
        if probe.observation is None or not self._is_calm:
            return
        found = await self._in_thread(lambda: read_objects(self._session.open()))
        before, now = self._objects, self._context.clock()
        if before is None or any(before.found.get(kind) != found.found.get(kind) for kind in REPLICATED):
            self._changed_at = now
        self._objects = replace(found, unchanged_seconds=now - self._changed_at)
        self._read_at, self._probe_session = began_at, probe.session
