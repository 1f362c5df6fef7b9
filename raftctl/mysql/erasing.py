"""The one gate for all that erases or overwrites a user's data (rule R15).

    what is erased                     by                            where                    cleared because
    all data, in a rebuild             CLONE                         rebuilder.py             at the donor, or kept
    all data, in bootstrap             CLONE                         bootstrap/seed.py        at the donor, or accepted
    all data, in a restore             CLONE; RESET                  restoring.py, backup/    accepted
    XA transactions, old relay logs    XA ROLLBACK; RESET REPLICA    clone.py                 part of that CLONE
    files that a CLONE has replaced    deleting them                 data_directory.py        part of that CLONE
    tables that a CLONE has emptied    renaming files over them      other_engines/stage.py   part of that CLONE
    the relay log                      RESET REPLICA; a new source   replica.py, bootstrap/   applied, kept or elsewhere
    a source's relay log               RESET REPLICA                 sources/channel.py       applied, kept or elsewhere
    an unfinished copy of a source     DROP DATABASE                 sources/copy_load.py     accepted
    the end of the binary log          truncating the file           unacknowledged.py        kept
    an installation's GTIDs            RESET BINARY LOGS AND GTIDS   bootstrap/formation.py   accepted
    expired binary logs                PURGE BINARY LOGS             binlog/expiry.py         archived
    a kept copy                        deleting it                   kept_data.py             applied, expired or spare
    backups and archived logs          restic forget                 storage/repository.py    expired, or in later ones

Each needs a Clearance, which only `clear` and `clear_copy` give. tests/unit/project/test_erasing.py fails for code that
goes around this, and lists each clearance that rests on something other than a comparison of GTIDs.
The pre-start check uses this module, so it does not import PyMySQL."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import shutil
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
    `accepted`: a person has confirmed a command that names this loss, or has set how long such data stay."""
    if (alone := gtids - elsewhere) and not accepted:
        raise OnlyCopy(f"only this server has {alone.count()} transactions: {alone}")
    return Clearance(gtids)


def clear_copy(*, until: float, now: float, is_spare: bool = False) -> Clearance:
    """Allow deleting a copy that is kept `until` a time, or raise OnlyCopy. With 0, only a person deletes it.

    `is_spare`: it may give way earlier, because its disk is needed."""
    if not until or not (now >= until or is_spare):
        raise OnlyCopy("this copy may have the only rows, and its time is not over")
    return Clearance(NOTHING)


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


def delete_copy(copy: Path, _: Clearance) -> None:
    """Delete a directory, if it exists. Follows no link that mysqld's user could have made. Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        parent = os.open(copy.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
        try:
            shutil.rmtree(copy.name, dir_fd=parent)
        finally:
            os.close(parent)


def replace(name: str, _: Clearance, directory: int, *, by: str, by_in: int) -> None:
    """Rename the file `by` over one of mysqld's data files. Both directories are descriptors. Raises OSError."""
    os.rename(by, name, src_dir_fd=by_in, dst_dir_fd=directory)
