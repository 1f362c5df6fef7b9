"""Save and remove a crashed primary's unacknowledged transactions (rule R9).

A commit that waits for acknowledgements is in the binary log, and prepared in InnoDB. Crash recovery commits it if it
is in the last binary log file, and otherwise rolls it back. So raftctl truncates that file before mysqld starts, at the
first transaction that the new primary lacks. Three rules make this safe:

- Of the server's own transactions, raftctl removes only those that the new primary lacks. No other would come back: a
  replica skips transactions with its own server id.
- The server gets a new UUID. Otherwise it would reuse the removed GTIDs, and one GTID could mean two transactions.
- mysqld does not run while the file is changed (see `held_down`).

Truncating cannot undo a commit that InnoDB has finished. raftctl finds such a commit after the start, because its GTID
stays in mysql.gtid_executed.
"""

from __future__ import annotations

import contextlib
import enum
import fcntl
from collections.abc import Iterator
from pathlib import Path

import msgspec

from raftctl import untrusted_files
from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.durable_file import sync_directory
from raftctl.errors import HostError, RaftctlError
from raftctl.mysql import erasing
from raftctl.mysql.binlog.reader import (
    MAGIC,
    BinlogError,
    BinlogFile,
    Transaction,
    Unreadable,
    binlog_files,
    can_be_rolled_back,
    has,
    open_binlog,
)
from raftctl.mysql.binlog.saved import gtids_in, new_copy
from raftctl.mysql.observe.files import ServerFiles

# --- planning --------------------------------------------------------------------------------------------


class NotCutReason(enum.StrEnum):
    """Why the unacknowledged transactions are not removed from the binary log."""

    NOTHING_LACKS = "nothing-lacks"  # the new primary has everything
    CLEAN_SHUTDOWN = "clean-shutdown"  # after a clean shutdown, InnoDB has no prepared transactions to roll back
    OLDER_FILE = "older-file"  # they are in an earlier file, so a later start has already committed them
    INTERLEAVED = "interleaved"  # a transaction that the new primary has follows them
    NOT_TRANSACTIONAL = "not-transactional"
    UNREADABLE = "unreadable"
    ENCRYPTED = "encrypted"
    NOT_SAVED = "not-saved"
    NOT_WRITABLE = "not-writable"


class NotCut(RaftctlError):
    """The unacknowledged transactions were not removed from the binary log. `reason` says why."""

    def __init__(self, reason: NotCutReason, text: str) -> None:
        super().__init__(text)
        self.reason = reason


class Cut(msgspec.Struct, frozen=True):
    """A plan to truncate a binary log file at `offset`.

    The cut removes exactly the transactions `gtids`, which lie between the byte positions `offset` and `end`."""

    offset: int
    end: int
    gtids: GTIDSet
    first: Interval


def last_file(files: ServerFiles) -> Path:
    """Return the last file in the server's binary log index. Raises BinlogError."""
    return binlog_files(files, only_last=True)[-1]


@contextlib.contextmanager
def last_binlog(files: ServerFiles) -> Iterator[BinlogFile]:
    """Open the server's last binary log file, to read and truncate it.

    Raises NotCut if the file cannot be read. A read error inside the `with` block also raises NotCut."""
    try:
        with open_binlog(last_file(files), owner=files.owner, write=True) as binlog:
            yield binlog
    except BinlogError as error:
        reason = NotCutReason.ENCRYPTED if error.reason is Unreadable.ENCRYPTED else NotCutReason.UNREADABLE
        raise NotCut(reason, str(error)) from None


def plan_cut(binlog: BinlogFile, keep: GTIDSet, fetched_again: GTIDSet = erasing.NOTHING) -> Cut:
    """Plan to cut off all transactions of the last file that are not in `keep`.

    Those of `fetched_again` go too if they follow one. They have a source's server id, so replication brings them back.
    Raises NotCut and BinlogError."""
    older = binlog.previous - keep
    if older:
        raise NotCut(NotCutReason.OLDER_FILE, f"the primary lacks {older}, from a file older than {binlog.path}")
    lacking: list[Transaction] = []
    for transaction in binlog.transactions():
        if not has(keep, transaction.gtid) or (lacking and has(fetched_again, transaction.gtid)):
            lacking.append(transaction)
        elif lacking:
            why = f"the primary lacks {_text(lacking[0].gtid)}, but has the later transaction {_text(transaction.gtid)}"
            raise NotCut(NotCutReason.INTERLEAVED, why)
    if not lacking:
        raise NotCut(NotCutReason.NOTHING_LACKS, "the new primary has all of this member's transactions")
    if not binlog.in_use:
        raise NotCut(NotCutReason.CLEAN_SHUTDOWN, f"mysqld closed {binlog.path} cleanly, so it cannot roll back")
    for transaction in lacking:
        last = binlog.last_event(transaction)
        if last is None:
            raise NotCut(NotCutReason.UNREADABLE, f"{binlog.path} is damaged in transaction {_text(transaction.gtid)}")
        if not can_be_rolled_back(last):
            raise NotCut(NotCutReason.NOT_TRANSACTIONAL, f"MySQL cannot roll back {_text(transaction.gtid)}")
    gtids = GTIDSet(transaction.gtid for transaction in lacking)
    return Cut(offset=lacking[0].offset, end=lacking[-1].end, gtids=gtids, first=lacking[0].gtid)


def _text(gtid: Interval) -> str:
    return str(GTIDSet([gtid]))


# --- saving and cutting ----------------------------------------------------------------------------------


def save(binlog: BinlogFile, cut: Cut, directory: Path) -> Path:
    """Save the transactions that `cut` will remove from the binary log. Return the new file.

    mysqlbinlog can read the file, and it is on disk when this function returns. Its name contains a GTID,
    so the name is unique. A second call changes nothing. Raises NotCut and BinlogError."""
    first = _text(cut.first).replace(":", "-")
    name = f"{binlog.path.name}-at-{cut.offset}-{first}"
    try:
        with new_copy(directory, name) as file:
            file.write(MAGIC + binlog.description)
            binlog.copy(cut.offset, cut.end, file)
    except OSError as error:
        raise NotCut(NotCutReason.NOT_SAVED, f"cannot save a copy in {directory} ({error.strerror or error})") from None
    return directory / name


def apply(binlog: BinlogFile, cut: Cut, files: ServerFiles, saved: Path) -> None:
    """Renew the server's UUID, then cut its binary log. `saved` is the result of `save`. Raises NotCut.

    The UUID comes first, so that the server never reuses a removed GTID, even after a crash between the two steps."""
    try:
        clearance = erasing.clear(cut.gtids, elsewhere=gtids_in(saved))
        renew_uuid(files)
        erasing.cut(binlog, clearance, cut.offset)
    except erasing.OnlyCopy as error:
        raise NotCut(NotCutReason.NOT_SAVED, f"{saved} is incomplete: {error}") from None
    except OSError as error:
        why = f"cannot delete auto.cnf or truncate {binlog.path} ({error})"
        raise NotCut(NotCutReason.NOT_WRITABLE, why) from None


def renew_uuid(files: ServerFiles) -> None:
    """Make the server choose a new UUID at its next start. Raises OSError."""
    datadir = Path(files.datadir)
    with untrusted_files.acting_as(files.owner):
        (datadir / "auto.cnf").unlink(missing_ok=True)
        sync_directory(datadir)


@contextlib.contextmanager
def held_down(files: ServerFiles) -> Iterator[None]:
    """Keep mysqld from starting, by taking InnoDB's lock on the system tablespace.

    Does nothing if that file is missing. Raises HostError if mysqld is running. May also raise OSError."""
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(FileNotFoundError):
            held = untrusted_files.opened(Path(files.system_tablespace), owner=files.owner, write=True)
            try:
                fcntl.lockf(stack.enter_context(held), fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise HostError(f"a running mysqld uses {files.datadir}") from None
        yield
