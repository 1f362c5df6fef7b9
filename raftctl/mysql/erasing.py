"""The one gate for all that erases or overwrites a server's data (rule R15).

    what is erased                     by                                      where
    all data                           CLONE                                   clone.py
    prepared XA transactions           XA ROLLBACK, during that CLONE          clone.py
    the relay log                      RESET REPLICA; a change of the source   replica.py, existing_setup.py
    the relay log from before a CLONE  RESET REPLICA                           clone.py
    a source's relay log               RESET REPLICA                           sources/channel.py
    an unfinished copy of a source     DROP DATABASE                           sources/copy_load.py
    the end of the binary log          truncating the file                     unacknowledged.py
    binary logs and GTIDs              RESET BINARY LOGS AND GTIDS             replica.py
    expired, archived binary logs      PURGE BINARY LOGS                       expiry.py
    files that a CLONE has replaced    deleting them                           data_directory.py
    tables that a CLONE has emptied    renaming the donor's files over them    other_engines/stage.py

Each needs a Clearance, which only `clear` gives.
tests/unit/project/test_erasing.py fails for code that goes around this.
The pre-start check uses this module, so it does not import PyMySQL."""

from __future__ import annotations

import dataclasses
import os
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError

if TYPE_CHECKING:
    from raftctl.mysql.binlog.reader import BinlogFile
    from raftctl.mysql.connection.client import Argument, Connection

NOTHING: Final = GTIDSet()


class OnlyCopy(MySQLError):
    """Erasing was refused: it would destroy the only copy of some transactions."""


@dataclasses.dataclass(frozen=True)
class Clearance:
    """The permission to erase. `gtids`: the transactions that will be gone from this server."""

    gtids: GTIDSet


def clear(gtids: GTIDSet, *, elsewhere: GTIDSet = NOTHING, accepted: bool = False) -> Clearance:
    """Allow erasing the transactions `gtids`, or raise OnlyCopy.

    `elsewhere`: those that another server has, or a file that raftctl has kept.
    `accepted`: a person has confirmed a command that names this loss."""
    if (alone := gtids - elsewhere) and not accepted:
        raise OnlyCopy(f"only this server has {alone.count()} transactions: {alone}")
    return Clearance(gtids)


def erase(
    conn: Connection, _: Clearance, sql: str, args: Sequence[Argument] = (), *, timeout: float | None = None
) -> None:
    """Run a statement that erases data. Raises MySQLError."""
    conn.execute(sql, args, timeout=timeout)


def cut(binlog: BinlogFile, _: Clearance, size: int) -> None:
    """Cut a binary log off after `size` bytes. Raises OSError."""
    binlog.truncate(size)


def delete(path: Path, _: Clearance) -> None:
    """Delete one of mysqld's data files. Raises OSError."""
    path.unlink()


def replace(name: str, _: Clearance, directory: int, *, by: str, by_in: int) -> None:
    """Rename the file `by` over one of mysqld's data files. Both directories are descriptors. Raises OSError."""
    os.rename(by, name, src_dir_fd=by_in, dst_dir_fd=directory)
