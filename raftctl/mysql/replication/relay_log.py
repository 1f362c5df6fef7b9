"""Flush the relay log to disk. It holds received transactions that are not applied yet."""

from __future__ import annotations

import errno
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftctl import presence
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import NotVerified
from raftctl.mysql.replication.relay_files import LOSES_PAGES, listed, require_all, sync_all
from raftctl.waiting import result_within

# How many events MySQL may write between two syncs where it does not sync each one (MySQL's default).
UNSYNCED_EVENTS: Final = 10_000

# An fsync has no deadline and cannot be cancelled. If a disk stalls, only this thread waits.
_syncing = ThreadPoolExecutor(1, thread_name_prefix="relay-log")
_failed_syncs = 0


def failed_syncs() -> int:
    """Return how often a sync in this process has lost data. That counts a sync whose caller had given up on it."""
    return _failed_syncs


@dataclass(frozen=True)
class RelayLogs:
    """Where a server on this host keeps its relay logs. `owner`: the user that mysqld runs as."""

    datadir: Path
    index: str
    owner: int | None

    def files(self) -> list[Path]:
        """Return the files that exist, whatever the index says. Raises OSError."""
        index = self.datadir / self.index
        return sorted(p for p in index.parent.iterdir() if p.stem == index.stem and p.suffix[1:].isdigit())

    def listed_files(self) -> list[Path]:
        """Return the files that the index lists, and that exist. Raises OSError if there is none."""
        names = listed(self.datadir / self.index, self.owner)
        if found := [path for name in names if presence.exists(path := self.datadir / name)]:
            return found
        raise FileNotFoundError(errno.ENOENT, f"{self.datadir / self.index} lists no relay log")

    def check(self) -> None:
        """Raise OSError if `sync` would not find the files. A sync here could swallow an I/O error (rule R13)."""
        index = self.datadir / self.index
        if not listed(index, self.owner):
            raise FileNotFoundError(errno.ENOENT, f"{index} lists no relay log")
        require_all(index, self.owner, lambda name: presence.exists(self.datadir / name))

    def sync(self, *, timeout: float) -> None:
        """Sync the files. This is cheap if they are on disk already.

        Raises NotVerified after `timeout` seconds, and MySQLError if they cannot be read."""
        in_time(self._sync, f"the relay log in {self.datadir}", timeout)

    def _sync(self) -> None:
        global _failed_syncs  # noqa: PLW0603 (only the one thread that syncs changes it)
        try:
            sync_all(self.datadir, self.index, self.owner)
        except OSError as error:
            _failed_syncs += error.errno in LOSES_PAGES
            raise


def in_time[T](sync: Callable[[], T], what: str, timeout: float) -> T:
    """Run `sync` with a deadline. Raises NotVerified, and MySQLError with an OSError as its cause."""
    done = _syncing.submit(sync)
    try:
        return result_within(done, timeout)
    except TimeoutError:
        done.cancel()
        raise NotVerified(f"syncing {what} took more than {timeout:g} s") from None
    except OSError as error:
        why = f"{error.strerror} ({error.filename})" if error.filename else error.strerror or error
        hint = "raftctl must be able to read MySQL's files" if isinstance(error, PermissionError) else ""
        raise MySQLError(f"cannot sync {what}: {why}", hint=hint) from error


def locate(conn: Connection, channel: str = "") -> RelayLogs:
    """`channel`: a source's, or the default one. Of the characters in a source's name, MySQL encodes only the dash."""
    row = conn.query("SELECT @@GLOBAL.relay_log_index AS place, @@GLOBAL.datadir AS datadir")[0]
    index = row["place"] or ""
    if channel:
        index = f"{index.removesuffix('.index')}-{channel.replace('-', '@002d')}.index"
    return RelayLogs(Path(row["datadir"]), index, conn.server_user())


def sync_relay_logs(conn: Connection, *, timeout: float) -> None:
    """Make every received transaction durable. Raises like `RelayLogs.sync`.

    Newer events may stay unsynced, unless the receiver is stopped or syncs each event."""
    locate(conn).sync(timeout=timeout)


def sync_each_event(conn: Connection, *, on: bool, timeout: float) -> None:
    """Set sync_relay_log. A running receiver follows at once. Manual:

    https://dev.mysql.com/doc/refman/8.4/en/replication-options-replica.html#sysvar_sync_relay_log"""
    conn.execute("SET GLOBAL sync_relay_log = %s", (1 if on else UNSYNCED_EVENTS,), timeout=timeout)
