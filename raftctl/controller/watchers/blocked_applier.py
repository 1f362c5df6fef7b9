"""Find the client sessions whose locks hold up the applier, so that `status` can name them."""

from __future__ import annotations

import logging
from typing import Final

import msgspec

from raftctl.cluster.facts import Blocker
from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.mysql import blockers
from raftctl.mysql.connection.client import connect_aside
from raftctl.planner.local.memory import Circumstances, ProbeResult
from raftctl.planner.local.stalls import APPLIER_SECONDS

SESSIONS_MAX: Final = 3  # they are in each report


class BlockedApplierWatch(Watcher):
    """It asks mysqld only while the applier has had work, and has finished none, since the last look."""

    what = "looking for what blocks the applier"
    pause_seconds = APPLIER_SECONDS
    expected, log_level = (MySQLError,), logging.DEBUG

    def set_up(self) -> None:
        self._session = Session(self._context, dial=connect_aside)
        self._stands_at: GTIDSet | None = None
        self._blockers: tuple[Blocker, ...] = ()

    def add_facts(self, known: Circumstances, probe: ProbeResult) -> Circumstances:
        stands = probe.observation is not None and probe.observation.gtid_executed == self._stands_at
        return msgspec.structs.replace(known, blockers=self._blockers) if stands and self._blockers else known

    async def check(self) -> None:
        seen, before = self._mysqld.last_probe.observation, self._stands_at
        self._stands_at = seen.gtid_executed if seen is not None and seen.backlog else None
        if self._stands_at is None or self._stands_at != before:
            self._blockers = ()
        else:
            self._blockers = await self._in_thread(self._find)

    def _find(self) -> tuple[Blocker, ...]:
        found = sorted(blockers.of_applier(self._session.open()).items())
        return tuple(Blocker(session, account) for session, account in found[:SESSIONS_MAX])
