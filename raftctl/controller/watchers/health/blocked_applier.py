"""Find what holds up the applier: a long statement, clients' locks, or, on a group's new primary, another member."""

from __future__ import annotations

import logging
from typing import Final

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.mysql import blockers
from raftctl.mysql.connection.client import connect_aside
from raftctl.mysql.observe import long_statement
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.stalls import APPLIER_SECONDS
from raftctl.reports.facts import Blocker, LongStatement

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
        self._statement: LongStatement | None = None
        self._logged: int | None = None
        self._awaits_members = False

    def add_facts(self, known: Circumstances, probe: ProbeResult) -> Circumstances:
        stands = probe.observation is not None and probe.observation.gtid_executed == self._stands_at
        if not stands:
            return known
        return msgspec.structs.replace(
            known, blockers=self._blockers, long_statement=self._statement, applier_awaits_members=self._awaits_members
        )

    async def check(self) -> None:
        seen, before = self._mysqld.last_probe.observation, self._stands_at
        self._stands_at = seen.gtid_executed if seen is not None and seen.backlog else None
        if seen is None or self._stands_at is None or self._stands_at != before:
            self._blockers, self._statement, self._logged, self._awaits_members = (), None, None, False
            return
        self._blockers = await self._in_thread(self._find)
        is_only_primary = seen.group is not None and seen.group.is_primary and not seen.group.has_several_primaries
        logged = await self._in_thread(self._read_logged) if is_only_primary and not self._blockers else None
        self._logged, self._awaits_members = logged, logged is not None and logged == self._logged
        is_at_work = not (self._blockers or self._awaits_members)
        self._statement = await self._in_thread(self._read_statement) if is_at_work else None

    def _read_statement(self) -> LongStatement | None:
        return long_statement.of_applier(self._session.open())

    def _read_logged(self) -> int | None:
        return blockers.logged_while_committing(self._session.open())

    def _find(self) -> tuple[Blocker, ...]:
        found = sorted(blockers.of_applier(self._session.open()).items())
        return tuple(Blocker(session, account) for session, account in found[:SESSIONS_MAX])
