"""Keep track of a relay log that mysqld does not sync before it acknowledges (rule R13).

The mark is on disk before mysqld acknowledges from memory, and goes only after everything is synced. mysqld starts
with `sync_relay_log = 1`, so a mark of an earlier boot is the one sign that acknowledged writes may be gone."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import msgspec

from raftctl.cluster.observation import MySQLObservation
from raftctl.controller.process.tasks import rest
from raftctl.errors import MySQLError
from raftctl.member_files import unsynced_mark
from raftctl.member_files.unsynced_mark import Mark
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.replication import relay_log
from raftctl.mysql.replication.relay_log import RelayLogs

logger = logging.getLogger(__name__)

SYNC_SECONDS: Final = 1.0  # this bounds what a loss of power can take


class UnsyncedRelayLog:
    """The mark in `directory`, as seen in the host's `boot`. The methods block; the properties do not."""

    def __init__(self, directory: Path, *, boot: str) -> None:
        self._directory = directory
        self._boot = boot
        self._changing = threading.RLock()
        self._mark = unsynced_mark.load(directory)
        self._forgot_again = False

    @property
    def is_marked(self) -> bool:
        return self._mark is not None

    @property
    def forgot(self) -> bool:
        mark = self._mark
        return mark is not None and mark.boot != self._boot

    def begin(self, conn: Connection, *, timeout: float) -> None:
        """Let mysqld acknowledge from memory. Raises OSError, MySQLError."""
        logs = relay_log.locate(conn)
        with self._changing:
            boot = self._mark.boot if self._mark else self._boot
            self._store(Mark(boot, datadir=str(logs.datadir), index=logs.index, owner=logs.owner))
        relay_log.sync_each_event(conn, on=False, timeout=timeout)

    def end(self, conn: Connection, *, timeout: float) -> None:
        """Let mysqld sync each event, and sync what it has received. Raises OSError, MySQLError."""
        relay_log.sync_each_event(conn, on=True, timeout=timeout)
        with self.noticing_errors():
            relay_log.sync_relay_logs(conn, timeout=timeout)
        self._remove()

    def mysqld_stopped(self, *, timeout: float) -> None:
        """Sync what a stopped mysqld has left, so that the next boot has forgotten nothing. Raises like `end`."""
        if self._sync_marked(timeout):
            self._remove()

    def caught_up(self) -> None:
        """Record that mysqld has again all that it may have acknowledged. Raises OSError.

        If a sync has failed while it was catching up, `forgot` stays, and the planner begins again."""
        with self._changing:
            if not self._forgot_again:
                self._set_boot(self._boot)
            self._forgot_again = False

    async def keep_synced(self, observation: Callable[[], MySQLObservation | None]) -> None:
        """Sync the relay log every SYNC_SECONDS, unless it is known that nothing has arrived."""
        synced: MySQLObservation | None = None  # the observation before the last sync
        seen, failure = synced, ""
        while True:
            await rest(SYNC_SECONDS)
            before, seen = seen, observation()
            # While the controller is in a long action, it makes no new observation.
            is_idle = seen and synced and seen is not before and seen.gtid_received == synced.gtid_received
            if is_idle or not self.is_marked:
                continue
            try:
                await asyncio.to_thread(self._sync_marked, SYNC_SECONDS)
            except (MySQLError, OSError) as error:
                if str(error) != failure:
                    logger.warning("%s", error)
                failure = str(error)
            else:
                synced, failure = seen, ""

    def _sync_marked(self, timeout: float) -> bool:
        mark = self._mark
        if mark is None or not mark.datadir:
            return False
        with self.noticing_errors():
            RelayLogs(Path(mark.datadir), mark.index, mark.owner).sync(timeout=timeout)
        return True

    @contextlib.contextmanager
    def noticing_errors(self) -> Iterator[None]:
        """Put this around each sync of the relay log: Linux drops what it cannot write, and says so only once."""
        try:
            yield
        except MySQLError as error:
            if isinstance(error.__cause__, OSError) and error.__cause__.errno == errno.EIO:
                with self._changing:
                    self._forgot_again = self.forgot
                    self._set_boot("")
            raise

    def _set_boot(self, boot: str) -> None:
        with self._changing:
            if self._mark is None:
                return
            mark = msgspec.structs.replace(self._mark, boot=boot)
            if boot != self._boot:
                self._mark = mark  # it counts even if the disk refuses this write too
            unsynced_mark.save(self._directory, mark)
            self._mark = mark

    def _store(self, mark: Mark) -> None:
        if mark != self._mark:
            unsynced_mark.save(self._directory, mark)
            self._mark = mark

    def _remove(self) -> None:
        with self._changing:
            if self._mark is not None and not self.forgot:
                self._mark = None  # first: if the file goes and the call fails, the next `begin` must write it again
                unsynced_mark.remove(self._directory)
