"""Watch mysqld's error log for InnoDB's messages about damaged data.

The check only reads, and has its own thread and connection. raftctl remembers the damage across restarts of
mysqld and the controller. It forgets the damage only when the server gets new data, and so a new UUID."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Final

import msgspec

from raftctl.cluster.events import Event
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.mysqld_unit.pre_start_protocol import DAMAGE, Damage, known_damage
from raftctl.durable_file import write_durably
from raftctl.errors import MySQLError
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.connection.sessions import WATCHER
from raftctl.mysql.observe.error_log import innodb_corruption

logger = logging.getLogger(__name__)

CHECK_SECONDS: Final = 5.0
FIRST_CHECK_SECONDS: Final = 0.5  # until a new mysqld passes the check, which a CLONE needs to count as complete
_CALL_SECONDS: Final = 2.0


class CorruptionWatch:
    """Searches mysqld's error log for reports of damaged data, every few seconds.

    `session()` returns a number that grows with each reconnect to mysqld. A new number may mean a restart of mysqld."""

    def __init__(self, context: MysqldContext, *, session: Callable[[], int], on_change: Callable[[], None]) -> None:
        self._context = context
        self._file = context.directory / DAMAGE
        self._session = session
        self._on_change = on_change
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="corruption")
        self._conn: Connection | None = None
        self._damage = known_damage(context.directory)
        self._clean_session = 0

    def of(self, server_uuid: str) -> str:
        """Return the known damage of this server's data, "" if there is none."""
        return self._damage.text if self._damage is not None and self._damage.server_uuid == server_uuid else ""

    def verdict(self, server_uuid: str, session: int) -> bool | None:
        """Return False if the data are damaged, True if a check in `session` found no damage, else None."""
        if self.of(server_uuid):
            return False
        return True if self._clean_session == session else None

    async def run(self) -> None:
        while True:
            session = self._session()
            try:
                found = await asyncio.get_running_loop().run_in_executor(self._thread, self._check)
                self._found(found, session)
            except MySQLError as error:
                logger.debug("cannot read the error log: %s", error)
            await asyncio.sleep(CHECK_SECONDS if self._clean_session == self._session() else FIRST_CHECK_SECONDS)

    def _check(self) -> Damage:
        if self._conn is None or self._conn.has_hung_up():
            endpoint = replace(self._context.endpoint, program=WATCHER)
            self._conn = connect(endpoint, connect_timeout=_CALL_SECONDS, timeout=_CALL_SECONDS)
        found = Damage(variables.read(self._conn, "server_uuid"), innodb_corruption(self._conn))
        if found.text and not self.of(found.server_uuid):
            try:  # here, because an fsync must not stall the event loop
                write_durably(self._file, msgspec.json.encode(found))
            except OSError as error:
                logger.warning("cannot write %s: %s", self._file, error)
        return found

    def _found(self, found: Damage, session: int) -> None:
        """Record the result of a search for damage in mysqld's error log.

        `session` is a counter that grows with each reconnect to mysqld. Pass its value from before the search.
        With a later value, a mysqld that has just restarted could wrongly count as checked."""
        if not found.text:
            if self._clean_session != session:
                self._clean_session = session
                self._on_change()
            return
        if self.of(found.server_uuid):
            return
        self._damage = found
        why = f"InnoDB reports damaged data: {found.text}"
        logger.warning("%s", why)
        self._context.history.add(Event.DATA_DAMAGED, why)
        self._on_change()
