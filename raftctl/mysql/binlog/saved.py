"""Copy transactions from a running server's binary log before raftctl discards them.

Each copy is a complete binary log file: `mysqlbinlog FILE` shows it, and its transactions can be applied again. The
unacknowledged transactions of a crashed server are saved before mysqld starts, see
`raftctl.mysql.binlog.unacknowledged`.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import BinaryIO, Final

import msgspec

from raftctl import presence
from raftctl.cluster.gtid import GTIDSet
from raftctl.durable_file import replacing
from raftctl.mysql.binlog.reader import MAGIC, BinlogError, Unreadable, binlog_files, has, open_binlog
from raftctl.mysql.observe.files import ServerFiles

_SECOND_GROUP: Final = "second-group-"
_ERRANT: Final = "errant-"


class Saved(msgspec.Struct, frozen=True):
    """A file at `path` with the transactions `gtids`."""

    path: str
    gtids: GTIDSet


def new_copy(directory: Path, name: str) -> contextlib.AbstractContextManager[BinaryIO]:
    """Create a file to back up transactions before raftctl removes them from a server.

    The file appears, synced to disk, only if the `with` block ends without an error. Raises OSError."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    return replacing(directory / name, mode=0o600)


def save_transactions(files: ServerFiles, gtids: GTIDSet, directory: Path, *, second_group: int = 0) -> Saved:
    """Durably copy the transactions `gtids` to a new file in `directory`.

    `second_group`: the origin of the second MySQL group in which the server was, if any. The file's name shows it.
    Skips transactions that are missing or incomplete in the binary logs. `Saved.gtids` lists the saved ones.
    Raises BinlogError if a log is unreadable or nothing can be saved. May raise OSError. A failure leaves no file."""
    first = next(iter(gtids.intervals()))
    name = f"{_prefix(second_group)}{_ERRANT}{first.uuid}-{first.first}-{gtids.count()}"
    while presence.exists(directory / name):  # a file with other transactions, from a set that began alike
        name += "-more"
    found = GTIDSet()
    with new_copy(directory, name) as out:
        for file in _files_with(files, gtids):
            with open_binlog(file, owner=files.owner) as binlog:
                if not out.tell():
                    out.write(MAGIC + binlog.description)
                for transaction in binlog.transactions():
                    if has(gtids, transaction.gtid) and binlog.last_event(transaction) is not None:
                        binlog.copy(transaction.offset, transaction.end, out)
                        found |= GTIDSet([transaction.gtid])
        if not found:
            raise BinlogError(Path(files.binlog_index), Unreadable.NO_FILE, f"lists no binary log with {gtids}")
    return Saved(str(directory / name), found)


def _prefix(second_group: int) -> str:
    return f"{_SECOND_GROUP}{second_group}-" if second_group else ""


def saved_in(directory: Path, *, second_group: int = 0) -> GTIDSet:
    """Return the GTIDs of the transactions saved in `directory` for this `second_group`; skip unreadable data.

    The cluster and each second group have different transactions under the same GTIDs."""
    found = GTIDSet()
    for path in directory.glob(f"{_prefix(second_group)}[!.]*"):
        if not second_group and path.name.startswith(_SECOND_GROUP):
            continue
        found |= gtids_in(path)
    return found


def gtids_in(copy: Path) -> GTIDSet:
    """Return the transactions in a saved file; none if it is unreadable."""
    with contextlib.suppress(BinlogError), open_binlog(copy, is_copy=True) as binlog:
        return GTIDSet(transaction.gtid for transaction in binlog.transactions())
    return GTIDSet()


def newest(directory: Path) -> str:
    """Return the newest file in which raftctl has saved transactions, "" if there is none."""
    try:
        files = [(entry.stat().st_mtime, entry.path) for entry in os.scandir(directory) if entry.name[0] != "."]
    except OSError:
        return ""
    return max(files, default=(0.0, ""))[1]


def last_removed(directory: Path) -> str:
    """Return the newest file if the pre-start check has saved it, and not `save_transactions`. Else ""."""
    path = newest(directory)
    return "" if Path(path).name.startswith((_ERRANT, _SECOND_GROUP)) else path


def _files_with(files: ServerFiles, gtids: GTIDSet) -> list[Path]:
    """Return the binary log files that may contain some of `gtids`.

    Each file begins with the GTIDs of all earlier files, so this reads no transactions."""
    found: list[Path] = []
    after: GTIDSet | None = None  # the GTIDs of this file and all earlier ones
    for path in reversed(binlog_files(files)):
        with open_binlog(path, owner=files.owner) as binlog:
            here = gtids - binlog.previous if after is None else (gtids & after) - binlog.previous
            after = binlog.previous
        if here:
            found.append(path)
        if not gtids & after:
            break
    return found[::-1]
