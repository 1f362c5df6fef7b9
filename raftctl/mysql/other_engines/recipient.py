"""Give a replica the rows that its CLONE has left out, while it replicates.

Until then its applier must skip the changes of rows that it lacks. It cannot wait with replicating instead: a writer of
such a table keeps its lock until a replica acknowledges, and this one may be the only replica.

The donor's files replace the replica's at a moment when both have applied the same writes to these tables:

    1  The donor locks them. Its files then belong to the GTIDs that it has executed.
    2  The replica applies these GTIDs, and locks the tables too.
    3  The donor unlocks, and confirms that it has executed all that the replica has. So that has no later write."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Final

import msgspec

from raftctl.errors import MySQLError
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.erasing import NOTHING, clear, erase
from raftctl.mysql.other_engines import missing_files, tables
from raftctl.mysql.other_engines.stage import Ask, Stage, keep_locked
from raftctl.mysql.replication.clone import last_clone
from raftctl.reports.table_files import Answer, ListFiles, Lock, Table, Unlock

IDEMPOTENT: Final = "IDEMPOTENT"
_CLOSE_SECONDS: Final = 10  # a replica that lags more does not ask for the lock
_INSTALL_SECONDS: Final = 600


class Behind(MySQLError):
    """The replica lags too much for a brief lock."""


class BehindUnderLock(Behind):
    """That has shown only while the donor's writers waited."""


class Emptied(msgspec.Struct, frozen=True):
    """What the CLONE that began at `clone` has left without rows.

    `tables`: those that still lack them. `why_for_good`: why only another CLONE can change that, else "".
    `newest_in_innodb`: see `tables.newest_in_innodb`.
    `exec_mode`: the DBA's `replica_exec_mode`, while raftctl has replaced it; else "".
    `delay_seconds`: its SOURCE_DELAY, while raftctl has lifted it.
    `is_short`: the server goes on without some of these rows, as the primary or as a copy of such a primary."""

    clone: str = ""
    tables: tuple[Table, ...] = ()
    why_for_good: str = ""
    newest_in_innodb: int = 0
    exec_mode: str = ""
    delay_seconds: int = 0
    is_short: bool = False


def survey(conn: Connection, found: tuple[Table, ...]) -> Emptied:
    """Describe a fresh copy with the tables `found`, before it applies anything. Raises MySQLError."""
    if not found:
        return Emptied(last_clone(conn))
    mode = variables.read(conn, "replica_exec_mode")
    return Emptied(last_clone(conn), found, newest_in_innodb=tables.newest_in_innodb(conn), exec_mode=mode)


def set_exec_mode(conn: Connection, mode: str) -> None:
    conn.execute("SET GLOBAL replica_exec_mode = %s", (mode,))


def carry(emptied: Emptied, stage: Stage, connect: Callable[[], Connection], *, ask: Ask, ask_slowly: Ask) -> Emptied:
    """Make one attempt, and return what is still empty. `ask_slowly` is for the copy before the lock.

    Raises MySQLError and OSError. The next attempt sends only what `stage` lacks."""
    with connect() as conn:
        stage.create_missing(tables.durable(conn), ask)
        _come_close(conn, ask(ListFiles()))
    seconds = stage.approach(ask_slowly)
    stage.sync()
    with connect() as conn, connect() as other:
        lag = _come_close(conn, listed := ask(ListFiles()))
        locked = ask(Lock())
        carried = tables.with_files(locked.tables)
        try:
            # A primary that an earlier release has copied may have no file of a table, and so no row to wait for.
            offered = [file.name for file in listed.files]
            if crashed := [table for table in locked.broken if not missing_files.lacks_file(table, offered)]:
                raise MySQLError(f"the primary cannot open {crashed[0]}. Run `REPAIR TABLE` there")
            stage.update(locked, ask, seconds=seconds)
            _reach_lock(conn, locked, ask, seconds=2 * lag)
            tables.require_free(conn, carried)
            tables.lock(conn, carried, idle_seconds=_INSTALL_SECONDS)
            executed = variables.gtid_executed(conn)
            applied = executed - executed.restrict(variables.read(conn, "server_uuid"))
        except BaseException:
            with contextlib.suppress(MySQLError, OSError):
                ask(Unlock(locked.session))
            raise
        ask(Unlock(locked.session, after=applied))
        if carried:
            tables.reopen_after_lock(other, carried)
            stage.install(locked, clear(NOTHING))  # the CLONE's clearance covers them: they have only replicated rows
            conn.execute("UNLOCK TABLES")  # this fails if the lock has not lasted
        _purge_logs(conn)
        return what_is_left(emptied, locked.tables, tables.newest_in_innodb(conn))


def _purge_logs(conn: Connection) -> None:
    """A change that the applier has skipped is not in this binary log, so no replica or archive may ever read it."""
    conn.execute("FLUSH LOCAL BINARY LOGS")
    logs = conn.query("SHOW BINARY LOGS")
    erase(conn, clear(NOTHING), "PURGE BINARY LOGS TO %s", (logs[-1]["Log_name"],))
    if conn.query("SHOW BINARY LOGS")[0]["Log_name"] in {log["Log_name"] for log in logs[:-1]}:
        raise MySQLError("a reader still uses the binary logs from before the rows arrived")


def _come_close(conn: Connection, listed: Answer) -> int:
    """Wait for what the donor has just executed. Return the seconds that this took, rounded up."""
    for seconds in range(1, _CLOSE_SECONDS + 1):
        if _applies_within_a_second(conn, listed):
            return seconds
    raise Behind(f"this replica must first catch up: it lags more than {_CLOSE_SECONDS} s")


def _reach_lock(conn: Connection, locked: Answer, ask: Ask, *, seconds: int) -> None:
    for _ in range(seconds):
        if _applies_within_a_second(conn, locked):
            return
        keep_locked(locked, ask)
    raise BehindUnderLock(f"this replica has not caught up during a lock of {seconds} s")


def _applies_within_a_second(conn: Connection, donor: Answer) -> bool:
    return not conn.scalar("SELECT WAIT_FOR_EXECUTED_GTID_SET(%s, %s)", (str(donor.gtids), 1))


def what_is_left(emptied: Emptied, carried: tuple[Table, ...], newest_in_innodb: int) -> Emptied:
    """`carried`: the tables outside InnoDB under the lock. No I/O.

    One that has gone before was dropped, or renamed, or became an InnoDB table that lacks the same rows."""
    present = set(carried)
    gone = tuple(table for table in emptied.tables if table not in present and table.engine != tables.MERGE)
    if gone and newest_in_innodb > emptied.newest_in_innodb:
        left, why = gone, "it may have been converted to InnoDB before its rows arrived"
    else:
        engines = {table.engine for table in emptied.tables} - tables.WITH_FILES - {tables.MERGE}
        left = tuple(table for table in carried if table.engine in engines)
        why = f"raftctl cannot copy the files of {left[0].engine}. Convert it to InnoDB on the primary" if left else ""
    return msgspec.structs.replace(emptied, tables=left, why_for_good=why)
