"""Keep `rebuild.max_bandwidth` in force on this mysqld.

It is set at all times, because a MySQL group starts a CLONE by itself."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

import msgspec

from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.process.tasks import Periodic
from raftctl.controller.watchers.base import Session
from raftctl.errors import MySQLError
from raftctl.member_files.state_file import StateFile
from raftctl.mysql.replication import clone
from raftctl.planner.local.circumstances import ProbeResult

RETRY_SECONDS: Final = 5.0


class Replaced(msgspec.Struct, frozen=True):
    """The value that mysqld had, and the values that raftctl may have put in its place. In MiB a second."""

    original: int
    limits: tuple[int, ...]


REPLACED: Final = StateFile("clone-bandwidth.json", Replaced, names_format=False)


class CloneBandwidth(Periodic):
    """Poke it when the settings may have changed, or mysqld may have restarted."""

    what = "limiting the bandwidth of CLONE"
    expected = (MySQLError, OSError)

    def __init__(self, context: MysqldContext, last_probe: Callable[[], ProbeResult]) -> None:
        super().__init__()
        self._context, self._last_probe = context, last_probe
        self._replaced = REPLACED.load(context.directory)
        self._applied: tuple[int, int] | None = None  # the limit, and the probe's session

    async def check(self) -> None:
        limit, probe = self._context.log.state.settings.rebuild_max_bandwidth, self._last_probe()
        self.pause_seconds = RETRY_SECONDS if limit or self._replaced else None
        if self.pause_seconds and probe.observation and self._applied != (limit, probe.session):
            self._applied = None
            await asyncio.to_thread(self._apply, min(limit, clone.BANDWIDTH_MAX))
            self._applied = limit, probe.session

    def _apply(self, limit: int) -> None:
        with Session(self._context).another() as conn:
            now, before = clone.bandwidth(conn), self._replaced
            original = before.original if before and now in before.limits else now
            if limit:
                self._replaced = Replaced(original, (now, limit))
                REPLACED.try_save(self._context.directory, self._replaced)
            clone.limit_bandwidth(conn, limit or original)
        if not limit:
            (self._context.directory / REPLACED.name).unlink(missing_ok=True)
            self._replaced = None
