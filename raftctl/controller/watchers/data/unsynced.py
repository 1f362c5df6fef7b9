"""Keep track of a relay log that mysqld does not sync before it acknowledges (rule R13).

The mark is on disk before `sync_relay_log` is lowered, and goes only after everything is synced. mysqld starts with
`sync_relay_log = 1`, so a mark of an earlier boot is the one sign that the relay log may be incomplete."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from raftctl import presence
from raftctl.controller.flusher.protocol import FlusherFiles
from raftctl.controller.watchers.base import Watcher
from raftctl.errors import MySQLError
from raftctl.hosts.boot import boot_id
from raftctl.member_files.state_file import StateFile
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.replication import relay_log
from raftctl.mysql.replication.relay_log import RelayLogs
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.reports.observation import MySQLObservation

SYNC_SECONDS: Final = 1.0  # this bounds what a loss of power can take, and how long a proof of a copy takes
_SLOW_SECONDS: Final = 30.0  # on a slow disk, a sync that is given up would never prove anything


class UnsyncedMark(msgspec.Struct, frozen=True):
    """`boot`: the boot of the host whose memory has these writes, "" if they are known to be lost.

    `flushed`: each acknowledgement has waited for the flusher, so a power cut takes only what was not acknowledged.
    `each_event`: `sync_relay_log` is 1. The mark then only tells of a power cut, which can tear the last event.
    The other fields say where the relay log is, so that it can be synced while mysqld does not answer."""

    boot: str = ""
    datadir: str = ""
    index: str = ""
    owner: int | None = None
    flushed: bool = False
    each_event: bool = False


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
        self._failed_syncs = relay_log.failed_syncs()

    @property
    def exists(self) -> bool:
        return self._mark is not None

    @property
    def is_marked(self) -> bool:
        """Whether the relay log may have something that is not on disk."""
        mark = self._mark
        return mark is not None and not mark.each_event

    @property
    def is_flushed(self) -> bool:
        mark = self._mark
        return mark is not None and mark.flushed and not mark.each_event

    @property
    def forgot(self) -> bool:
        mark = self._mark
        return mark is not None and mark.boot != self._boot and not (mark.flushed and mark.boot)

    @property
    def is_suspect(self) -> bool:
        """Whether the relay log must be replaced: it has forgotten, or may end in a tear."""
        mark = self._mark
        return mark is not None and mark.boot != self._boot

    def begin(self, conn: Connection, *, timeout: float, flushed: bool = False) -> None:
        """Lower `sync_relay_log`. Raises OSError, MySQLError.

        With `flushed`, the caller has verified that the channel goes through the flusher."""
        logs = relay_log.locate(conn)
        if flushed and self.is_marked and not self.is_flushed:  # it has acknowledged from memory until now
            with self.noticing_errors():
                logs.sync(timeout=timeout)
        with self._changing:
            boot = "" if self.forgot else self._mark.boot if self._mark else self._boot
            self._store(UnsyncedMark(boot, str(logs.datadir), logs.index, logs.owner, flushed))
        relay_log.sync_each_event(conn, on=False, timeout=timeout)

    def end(self, conn: Connection, *, timeout: float, acknowledges: bool = False) -> None:
        """Let mysqld sync each event, and sync what it has received. Raises OSError, MySQLError."""
        relay_log.sync_each_event(conn, on=True, timeout=timeout)
        logs = relay_log.locate(conn)
        with self.noticing_errors():
            logs.sync(timeout=timeout)
        with self._changing:
            if acknowledges and not self.is_suspect:
                with contextlib.suppress(OSError):
                    return self._store(self._for_each_event(logs))
            return self._remove()

    def note_role(self, logs: RelayLogs, *, acknowledges: bool) -> None:
        """Keep a mark while mysqld acknowledges with a sync for each event.

        A disk that refuses the mark must not keep the replica from acknowledging."""
        with self._changing, contextlib.suppress(OSError):
            if acknowledges and self._mark is None:
                self._store(self._for_each_event(logs))
            elif not acknowledges and not self.is_marked:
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

    def forget(self, *, by_failed_sync: bool = True) -> None:
        """Record that acknowledged writes may be gone. Raises OSError, but counts in this process even then."""
        with self._changing:
            self._forgot_again = by_failed_sync and self.is_suspect  # its relay log may be replaced already
            self._mark = self._mark or UnsyncedMark()
            self._set_boot("")

    def sync_marked(self, timeout: float) -> bool:
        mark = self._mark
        if mark is None or not mark.datadir:
            return False
        with self.noticing_errors():
            RelayLogs(Path(mark.datadir), mark.index, mark.owner).sync(timeout=timeout)
        return True

    @contextlib.contextmanager
    def noticing_errors(self) -> Iterator[None]:
        """Put this around each sync of the relay log: Linux drops what it cannot write, and says so only once.

        A mysqld that syncs each event has acknowledged nothing that such a sync can lose."""
        try:
            yield
        finally:
            with self._changing:
                known, self._failed_syncs = self._failed_syncs, relay_log.failed_syncs()
                if known != self._failed_syncs and not (self._mark and self._mark.each_event):
                    self.forget()

    def _for_each_event(self, logs: RelayLogs) -> UnsyncedMark:
        return UnsyncedMark(self._boot, str(logs.datadir), logs.index, logs.owner, flushed=True, each_event=True)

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
            if self._mark is not None and not self.is_suspect:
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
        mark = self.unsynced
        is_flushed = mark.is_flushed
        return msgspec.structs.replace(
            known,
            unsynced=mark.is_marked and not is_flushed,
            flushed=is_flushed,
            torn=mark.is_suspect,
            forgot=mark.forgot,
        )

    async def check(self) -> None:
        seen, synced = self._mysqld.last_probe.observation, self._synced
        before, self._seen = self._seen, seen
        # While the controller is in a long action, it makes no new observation.
        is_idle = seen and synced and seen is not before and seen.gtid_received == synced.gtid_received
        reported = self._report.observation
        if self.unsynced.is_marked and (not is_idle or (reported and reported.in_memory)):
            sync = self._mysqld.memory.synced.sync_begins()
            if await asyncio.to_thread(self._sync):
                self._mysqld.memory.synced.sync_done(sync)
            self._synced = seen
        # An adopted replica acknowledges without any action of its controller, and a full disk refuses the mark.
        syncs_each_event = seen and seen.semi_sync.replica_enabled and seen.relay_log_synced and seen.channel
        if syncs_each_event and not self.unsynced.exists and (files := self._mysqld.files):
            logs = RelayLogs(Path(files.datadir), files.relay_log_index, files.owner)
            await asyncio.to_thread(self.unsynced.note_role, logs, acknowledges=True)

    def _sync(self) -> bool:
        """Return whether all is on disk. A sync also succeeds after the flusher has taken its error."""
        return self.unsynced.sync_marked(_SLOW_SECONDS) and not presence.exists(
            FlusherFiles(self._context.directory).failed
        )
