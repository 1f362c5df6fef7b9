"""Keep track of commits that mysqld does not sync while it catches up (rule R21).

The mark is on disk before the first such commit, and goes only after all of them are synced. So a mark of an earlier
boot means that the binary log and InnoDB may disagree. The data then count as those of an unfinished CLONE."""

from __future__ import annotations

import contextlib
import errno
import logging
import threading
from collections.abc import Collection
from pathlib import Path
from typing import Final

import msgspec

from raftctl.controller.watchers.base import Watcher
from raftctl.errors import MySQLError
from raftctl.hosts.boot import boot_id
from raftctl.member_files.relaxed_mark import FILE, Relaxed, give_up
from raftctl.mysql import kept_settings
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.sessions import end_own_sessions
from raftctl.mysql.observe.files import redo_files
from raftctl.mysql.replication.relay_files import listed, sync_file
from raftctl.mysql.replication.relay_log import in_time
from raftctl.planner.local.circumstances import Circumstances, ProbeResult

logger = logging.getLogger(__name__)

SYNC_SECONDS: Final = 1.0  # this bounds what is left to sync in a failover


class RelaxedCommits:
    """The mark in `directory`, as seen in the host's `boot`. The methods block, and raise OSError or MySQLError."""

    def __init__(self, directory: Path, *, boot: str) -> None:
        self._directory = directory
        self._boot = boot
        self._changing = threading.RLock()
        self._mark = FILE.load(directory)
        self._is_spoiled = False
        self._is_answered = False  # else an abandoned session may yet relax the settings
        if self._mark is not None and self._mark.boot != boot:
            self._give_up()

    @property
    def is_marked(self) -> bool:
        return self._mark is not None

    def begin(self, conn: Connection, *, timeout: float) -> None:
        places, owner = kept_settings.log_places(conn), conn.server_user()
        first = "".join(listed(Path(places["datadir"], places["index"]), owner)[-1:])
        with self._changing:
            # If the write fails, the file may exist all the same, and `end` must remove it.
            self._mark = Relaxed(donor="", is_cleared=False, boot=self._boot, first=first, owner=owner, **places)
            FILE.save(self._directory, self._mark)
        self._is_answered = False
        kept_settings.skip_fsyncs(conn, timeout=timeout)
        self._is_answered = True

    def end(self, conn: Connection, *, spare: Collection[int], timeout: float) -> None:
        if not self._is_answered:
            end_own_sessions(conn, spare=spare, timeout=timeout)
        kept_settings.resume_fsyncs(conn, timeout=timeout)
        self._sync_and_remove(timeout, with_redo=False)

    def mysqld_stopped(self, *, timeout: float) -> None:
        """Sync what a stopped mysqld has left, so that a reboot costs no rebuild."""
        self._sync_and_remove(timeout, with_redo=True)

    def sync(self, timeout: float, *, with_redo: bool = False) -> None:
        with self._changing:
            if (mark := self._mark) is None:
                return
            try:
                last = in_time(lambda: self._sync_logs(mark, with_redo), f"the logs in {mark.datadir}", timeout)
                self._mark = msgspec.structs.replace(mark, first=last)
            finally:
                if self._is_spoiled:  # perhaps by an earlier sync, which has failed after its deadline
                    self._give_up()

    def _sync_logs(self, mark: Relaxed, with_redo: bool) -> str:
        """Return the name of the active binary log."""
        datadir = Path(mark.datadir)
        names = listed(datadir / mark.index, mark.owner)
        paths = [datadir / name for name in names[names.index(mark.first) if mark.first in names else 0 :]]
        paths += redo_files(datadir / mark.redo) if with_redo else []
        try:
            for path in paths:
                sync_file(path, mark.owner)
        except OSError as error:
            self._is_spoiled |= error.errno == errno.EIO  # Linux drops what it cannot write, and says so only once
            raise
        return "".join(names[-1:])

    def _sync_and_remove(self, timeout: float, *, with_redo: bool) -> None:
        with self._changing:
            self.sync(timeout, with_redo=with_redo)
            if self._mark is None:
                raise OSError(errno.EIO, "a sync of mysqld's logs has failed")
            FILE.remove(self._directory)
            self._mark = None

    def _give_up(self) -> None:
        logger.warning("mysqld may have lost rows that it applied without fsyncs, so it will be rebuilt")
        with contextlib.suppress(FileNotFoundError):
            give_up(self._directory)
        self._mark, self._is_spoiled = None, False


class RelaxedWatch(Watcher):
    what = "syncing the binary log"
    pause_seconds = SYNC_SECONDS
    expected = (MySQLError, OSError)

    def set_up(self) -> None:
        self.commits = RelaxedCommits(self._context.directory, boot=boot_id())

    def add_facts(self, known: Circumstances, _: ProbeResult) -> Circumstances:
        silent = frozenset(name for name in self._context.reports() if not self._context.hears(name))
        return msgspec.structs.replace(known, relaxed=self.commits.is_marked, silent=silent)

    async def check(self) -> None:
        if self.commits.is_marked:
            await self._in_thread(self.commits.sync, SYNC_SECONDS)
