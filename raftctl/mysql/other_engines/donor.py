"""Serve the files of a running server's tables outside InnoDB, as they are at a known set of GTIDs."""

from __future__ import annotations

import contextlib
import hashlib
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from raftctl import untrusted_files
from raftctl.errors import MySQLError
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.observe.files import ServerFiles
from raftctl.mysql.other_engines import tables
from raftctl.mysql.other_engines.applier_pause import applier_paused
from raftctl.mysql.other_engines.missing_files import may_belong
from raftctl.reports.table_files import (
    BLOCK_BYTES,
    BLOCKS_AT_ONCE,
    Answer,
    File,
    ListFiles,
    Lock,
    Question,
    Read,
    Table,
    Unlock,
)

_SETTLED_NS: Final = 2 * 10**9  # a file's time is coarse, so a write just after another one may not change it
_COMMIT_SECONDS: Final = 1.0


def digest(block: bytes) -> bytes:
    return hashlib.sha256(block).digest()


class Donor:
    """Answers one asker, in one thread at a time. `connect` logs in to the server whose `files` these are."""

    def __init__(self, connect: Callable[[], Connection], files: ServerFiles) -> None:
        self._connect, self.files = connect, files
        self._locking: Connection | None = None
        self._offered: frozenset[str] = frozenset()

    def answer(self, question: Question) -> Answer:
        """Raises MySQLError and OSError, and then holds no lock."""
        try:
            match question:
                case ListFiles():
                    self.close()
                    with self._connect() as conn:
                        return Answer(files=self._stamped(conn, self._names()), gtids=variables.gtid_executed(conn))
                case Lock():
                    return self._lock()
                case Read():
                    return self._read(question)
                case Unlock():
                    return self._unlock(question)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        if self._locking is not None:
            self._locking.close()
        self._locking = None

    def hang_up(self) -> None:
        """End the lock at once, from any thread."""
        if (conn := self._locking) is not None:
            conn.hang_up()

    def _names(self) -> list[str]:
        return tables.FileFinder().names(self.files.datadir)

    def _stamped(self, conn: Connection, names: list[str]) -> tuple[File, ...]:
        is_mapped = bool(variables.read(conn, "myisam_use_mmap"))  # such writes leave no time
        found, now = [], time.time_ns()
        for name in (name for name in names if name[-4:] in tables.SUFFIXES):
            stat = Path(self.files.datadir, name).lstat()
            is_settled = abs(now - stat.st_ctime_ns) > _SETTLED_NS and not is_mapped
            stamp = f"{stat.st_ino} {stat.st_size} {stat.st_ctime_ns}" if is_settled else ""
            found.append(File(name, stat.st_size, stamp))
        self._offered = frozenset(file.name for file in found)
        return tuple(found)

    def _lock(self) -> Answer:
        self.close()
        conn = self._locking = self._connect()
        names, found = self._names(), tables.durable(conn)
        wanted, broken = tables.with_files(found), tuple[Table, ...]()
        tables.require_free(conn, wanted)
        with self._connect() as other, applier_paused(other):  # a replica gives its files to a backup
            try:
                tables.lock(conn, wanted)
            except MySQLError as error:
                if not tables.is_broken(error):
                    raise
                broken = tables.broken(conn, wanted)
                tables.lock(conn, [table for table in wanted if table not in broken])
        gtids = variables.gtid_executed(conn)
        if self._names() != names:  # an .sdi file is named after the table's id, so this also sees a replaced one
            names, gtids = self._names(), variables.gtid_executed(conn)
            with self._connect() as other:
                found = tables.durable(other)
            # Tables that are swapped again and again keep their names, and the lock has ended that for now.
            is_locked = set(map(str, tables.with_files(found))) == set(map(str, wanted))
            if broken or not is_locked or self._names() != names:
                raise MySQLError("a table outside InnoDB was created or altered just before the lock")
        files = self._stamped(conn, [name for name in names if not any(may_belong(name, one) for one in broken)])
        return Answer(files=files, tables=found, broken=broken, session=conn.thread_id, gtids=gtids)

    def _read(self, read: Read) -> Answer:
        if read.name not in self._offered or read.first < 0:
            raise FileNotFoundError(f"{read.name} was not listed")
        if self._locking is not None:
            self._locking.execute("DO 0")  # see IDLE_SECONDS
        with untrusted_files.opened(Path(self.files.datadir, read.name), owner=self.files.owner) as descriptor:
            for at in range(BLOCKS_AT_ONCE):
                data = os.pread(descriptor, BLOCK_BYTES, (read.first + at) * BLOCK_BYTES)
                if at >= len(read.digests) or digest(data) != read.digests[at]:
                    return Answer(block=read.first + at, data=data)
        return Answer(block=read.first + BLOCKS_AT_ONCE)

    def _unlock(self, unlock: Unlock) -> Answer:
        conn = self._locking
        if conn is None or conn.thread_id != unlock.session:
            raise MySQLError("the lock on the tables has ended too early")
        with contextlib.closing(self):
            if conn.scalar("SELECT WAIT_FOR_EXECUTED_GTID_SET(%s, %s)", (str(unlock.after), _COMMIT_SECONDS)):
                raise MySQLError("the donor lacks transactions that this server has applied")
        return Answer()
