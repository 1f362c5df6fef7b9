"""Keep track of a relay log that mysqld does not sync before it acknowledges (rule R13).

The mark is on disk before mysqld acknowledges from memory, and goes only after everything is synced. mysqld starts
with `sync_relay_log = 1`, so a mark of an earlier boot is the one sign that acknowledged writes may be gone."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from raftctl.controller.watchers.base import Watcher
from raftctl.errors import MySQLError
from raftctl.hosts.boot import boot_id
from raftctl.member_files.state_file import StateFile
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.replication import relay_log
from raftctl.mysql.replication.relay_log import RelayLogs
from raftctl.planner.local.memory import Circumstances, ProbeResult
from raftctl.reports.observation import MySQLObservation

SYNC_SECONDS: Final = 1.0  # this bounds what a loss of power can take


class UnsyncedMark(msgspec.Struct, frozen=True):
    """`boot`: the boot of the host whose memory has these writes, "" if they are known to be lost.

    The other fields say where the relay log is, so that it can be synced while mysqld does not answer."""

    boot: str = ""
    datadir: str = ""
    index: str = ""
    owner: int | None = None


FILE: Final = StateFile(
    "unsynced", UnsyncedMark, if_damaged=UnsyncedMark(), must_be_readable=True
)  # damaged: as of an earlier boot


class UnsyncedRelayLog:
    """The mark in `directory`, as seen in the host's `boot`. The methods block; the properties do not."""

    def __init__(self, directory: Path, *, boot: str) -> None:
        self._directory = directory
        self._boot = boot
        self._changing = threading.RLock()
        self._mark = FILE.load(directory)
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
            self._store(UnsyncedMark(boot, datadir=str(logs.datadir), index=logs.index, owner=logs.owner))
        relay_log.sync_each_event(conn, on=False, timeout=timeout)

    def end(self, conn: Connection, *, timeout: float) -> None:
        """Let mysqld sync each event, and sync what it has received. Raises OSError, MySQLError."""
        relay_log.sync_each_event(conn, on=True, timeout=timeout)
        with self.noticing_errors():
            relay_log.sync_relay_logs(conn, timeout=timeout)
        self._remove()

    def mysqld_stopped(self, *, timeout: float) -> None:
        """Sync what a stopped mysqld has left, so that the next boot has forgotten nothing. Raises like `end`."""
        if self.sync_marked(timeout):
            self._remove()

    def caught_up(self) -> None:
        """Record that mysqld has again all that it may have acknowledged. Raises OSError.

        If a sync has failed while it was catching up, `forgot` stays, and the planner begins again."""
        with self._changing:
            if not self._forgot_again:
                self._set_boot(self._boot)
            self._forgot_again = False

    def sync_marked(self, timeout: float) -> bool:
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
            FILE.save(self._directory, mark)
            self._mark = mark

    def _store(self, mark: UnsyncedMark) -> None:
        if mark != self._mark:
            FILE.save(self._directory, mark)
            self._mark = mark

    def _remove(self) -> None:
        with self._changing:
            if self._mark is not None and not self.forgot:
                self._mark = None  # first: if the file goes and the call fails, the next `begin` must write it again
                FILE.remove(self._directory)


class RelayLogWatch(Watcher):
    """Syncs the relay log every SYNC_SECONDS, unless it is known that nothing has arrived."""

    what = "syncing the relay log"
    pause_seconds = SYNC_SECONDS
    expected = (MySQLError, OSError)

    def set_up(self) -> None:
        self.unsynced = UnsyncedRelayLog(self._context.directory, boot=boot_id())
        self._seen: MySQLObservation | None = None
        self._synced: MySQLObservation | None = None  # the observation before the last sync

    def add_facts(self, known: Circumstances, _: ProbeResult) -> Circumstances:
        return msgspec.structs.replace(known, unsynced=self.unsynced.is_marked, forgot=self.unsynced.forgot)

    async def check(self) -> None:
        seen, synced = self._mysqld.last_probe.observation, self._synced
        before, self._seen = self._seen, seen
        # While the controller is in a long action, it makes no new observation.
        is_idle = seen and synced and seen is not before and seen.gtid_received == synced.gtid_received
        if self.unsynced.is_marked and not is_idle:
            await asyncio.to_thread(self.unsynced.sync_marked, SYNC_SECONDS)
            self._synced = seen
