"""Watch mysqld's error log for InnoDB's messages about damaged data.

The check only reads, and has its own thread and connection. raftctl remembers the damage across restarts of
mysqld and the controller. It forgets the damage only when the server gets new data, and so a new UUID."""

from __future__ import annotations

import logging
from typing import Final

import msgspec

from raftctl.cluster.events import Event
from raftctl.controller.mysqld_unit.pre_start_protocol import DAMAGE, Damage
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.migrations.log.quotes import without_quotes
from raftctl.mysql.connection import variables
from raftctl.mysql.observe.running_facts import innodb_corruption
from raftctl.planner.local.circumstances import Circumstances, ProbeResult

logger = logging.getLogger(__name__)

CHECK_SECONDS: Final = 5.0
FIRST_CHECK_SECONDS: Final = 0.5  # until a new mysqld passes the check, which a CLONE needs to count as complete


class CorruptionWatch(Watcher):
    what = "checking for damaged data"
    checks_at_start = True
    expected, log_level = (MySQLError,), logging.DEBUG

    def set_up(self) -> None:
        self._session = Session(self._context)
        stored = DAMAGE.load(self._context.directory)
        self._damage = stored and without_quotes(stored, stored.text.encode())
        self._clean_session = 0

    def add_facts(self, known: Circumstances, probe: ProbeResult) -> Circumstances:
        return msgspec.structs.replace(
            known, damage=self.of(probe.observation.server_uuid) if probe.observation else ""
        )

    def of(self, server_uuid: str) -> str:
        """Return the known damage of this server's data, "" if there is none."""
        return self._damage.text if self._damage is not None and self._damage.server_uuid == server_uuid else ""

    def verdict(self, server_uuid: str, session: int) -> bool | None:
        """Return False if the data are damaged, True if a check in `session` found no damage, else None."""
        if self.of(server_uuid):
            return False
        return True if self._clean_session == session else None

    async def check(self) -> None:
        session = self._mysqld.last_probe.session
        try:
            self._found(await self._in_thread(self._search), session)
        finally:
            is_clean = self._clean_session == self._mysqld.last_probe.session
            self.pause_seconds = CHECK_SECONDS if is_clean else FIRST_CHECK_SECONDS

    def _search(self) -> Damage:
        conn = self._session.open()
        found = Damage(variables.read(conn, "server_uuid"), innodb_corruption(conn))
        if found.text and not self.of(found.server_uuid):
            DAMAGE.try_save(self._context.directory, found)  # here, because an fsync must not stall the event loop
        return found

    def _found(self, found: Damage, session: int) -> None:
        """Record the result of a search for damage in mysqld's error log.

        `session` is a counter that grows with each reconnect to mysqld. Pass its value from before the search.
        With a later value, a mysqld that has just restarted could wrongly count as checked."""
        if not found.text:
            if self._clean_session != session:
                self._clean_session = session
                self._mysqld.poke()
            return
        if self.of(found.server_uuid):
            return
        self._damage = found
        why = f"InnoDB reports damaged data: {found.text}"
        logger.warning("%s", why)
        self._context.history.add(Event.DATA_DAMAGED, why)
        self._mysqld.poke()
