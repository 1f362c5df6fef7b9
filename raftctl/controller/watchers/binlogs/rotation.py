"""Keep the active binary log of every data member short.

For a replica that connects, mysqld reads a file from its start, and skips what the replica has. Until it is through,
that replica acknowledges nothing. Any data member may be the next primary, so each one rotates its own log.

A smaller `max_binlog_size` would leave a long file active until the next write, and would shorten the relay logs too.
Like a rotation by size, FLUSH waits for the commits under way, so unacknowledged ones stay in the last file (rule R9).
"""

from __future__ import annotations

import math
from pathlib import Path
from typing import Final

from raftctl.controller.process.tasks import in_own_thread
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.controller.watchers.health.disk import bytes_free
from raftctl.errors import MySQLError
from raftctl.mysql.log_index import read_index
from raftctl.mysql.observe.files import ServerFiles
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.observe.progress import commits_finish
from raftctl.mysql.replication.dump_request import rotate_binary_log, wait_for_index

SHORT_BYTES: Final = 16 << 20
FILES_KEPT_SHORT: Final = 512
FILES_PER_DOUBLING: Final = 128
FILES_MAX: Final = 1280  # by then, the limit has reached MySQL's own of 1 GB
FREE_BYTES_MIN: Final = 256 << 20  # mysqld aborts if it cannot begin the next file
_CALL_SECONDS: Final = 2.0
_ROTATE_SECONDS: Final = 3600.0  # a statement that hangs keeps its session, and these must not pile up


def is_due(size: int, file_count: int) -> bool:
    """Whether to rotate an active file of this size.

    A purge scans the index once for each file that it deletes, and no rotation or replica gets past it meanwhile. So
    the number of files must stay small, and a server that keeps many gets longer ones."""
    if file_count >= FILES_MAX:
        return False
    doublings = max(0, file_count - FILES_KEPT_SHORT) / FILES_PER_DOUBLING
    return size >= SHORT_BYTES * math.exp2(doublings)


class ActiveLog:
    """Measures the newest binary log without SQL, which would take a lock that commits need."""

    def __init__(self) -> None:
        self._index_stamp: object = None
        self.newest: Path | None = None
        self._count = 0

    def should_rotate(self, files: ServerFiles) -> bool:
        """Raises OSError."""
        index = Path(files.binlog_index)
        try:
            found = index.lstat()
            if (stamp := (index, found.st_ino, found.st_size, found.st_mtime_ns)) != self._index_stamp:
                names = read_index(index, owner=files.owner)
                self.newest = Path(files.datadir, names[-1]) if names else None
                self._index_stamp, self._count = stamp, len(names)
            if self.newest is None or not is_due(self.newest.lstat().st_size, self._count):
                return False
            return bytes_free(self.newest.parent) >= FREE_BYTES_MIN
        except FileNotFoundError:  # mysqld is replacing the index. A rehearsal reports a file that stays missing
            return False


class BinlogRotationWatch(Watcher):
    what = "keeping the active binary log short"
    pause_seconds = 1.0
    expected = (MySQLError, OSError)

    def set_up(self) -> None:
        self._active = ActiveLog()
        self._session = Session(self._context, timeout=_ROTATE_SECONDS)

    async def check(self) -> None:
        files = self._mysqld.files
        if files and self._may_rotate() and await self._in_thread(self._active.should_rotate, files):
            await in_own_thread(self._rotate)

    def _may_rotate(self) -> bool:
        """The members of a MySQL group do not ask a new primary for its binary log."""
        state, seen = self._context.log.state, self._mysqld.last_probe.observation
        is_candidate = state.engine.traits.uses_channel and self._context.me in state.data_members
        if not is_candidate or seen is None or seen.offline_mode:
            return False
        # Acknowledgements that are lost in a rotation cost a failover, so a primary needs a replica to spare.
        has_spare = state.is_failover_automatic and seen.semi_sync.clients > seen.semi_sync.waits_for
        return (has_spare or not seen.semi_sync.waits_for) and self._is_calm

    def _rotate(self) -> None:
        conn = self._session.open()
        assert self._active.newest is not None
        wait_for_index(conn, self._active.newest.name)
        # A FLUSH that hangs would keep out the empty transaction that releases a commit with a lost acknowledgement.
        seen = observe(conn, timeout=_CALL_SECONDS)
        if seen.semi_sync.source_enabled and not commits_finish(conn, seen.gtid_owned):
            return
        if self._may_rotate():  # a change of primary may have begun meanwhile
            rotate_binary_log(conn)
