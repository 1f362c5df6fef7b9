"""Give a dump of an outside source a known GTID set, without a global read lock.

A transaction keeps its locks on tables until its GTID counts as executed. So while all copied tables are locked,
`gtid_executed` has exactly the changes to them that a new snapshot sees. Other databases go on; the channel skips them.
A snapshot does not cover definitions, so the caller compares those before and after the dump."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, Row
from raftctl.mysql.connection.errors import AccessDenied, LockWaitTimeout, ReadOnly, StatementTimeout
from raftctl.mysql.connection.sessions import kill
from raftctl.mysql.connection.variables import gtid_executed, pairs
from raftctl.mysql.table_definitions import quoted

HOLD_SECONDS: Final = 5  # the source then ends a silent session, and its locks with it
_WAIT_SECONDS: Final = 1
_SECONDS_PER_TABLE: Final = 0.001
_NO_XA_RECOVER_ADMIN: Final = (1227, 1401)
_PASSING: Final = (1146, 1213)  # ER_NO_SUCH_TABLE, ER_LOCK_DEADLOCK

_OBJECTS: Final = (
    "SELECT TABLE_TYPE, TABLE_SCHEMA, TABLE_NAME FROM TABLES WHERE TABLE_SCHEMA IN {copied}",
    "SELECT ROUTINE_TYPE, ROUTINE_SCHEMA, ROUTINE_NAME FROM ROUTINES WHERE ROUTINE_SCHEMA IN {copied}",
    "SELECT 'TRIGGER', TRIGGER_SCHEMA, TRIGGER_NAME FROM TRIGGERS WHERE TRIGGER_SCHEMA IN {copied}",
)
_RENAMES, _IDS = "RENAME TABLE", "table ids"
_TABLE_IDS: Final = """SELECT SUM(CRC32(SHA2(CONCAT(TABLE_ID, ' ', NAME), 256))) FROM INNODB_TABLES
WHERE SUBSTRING_INDEX(NAME, '/', 1) IN {copied}"""
# The first column is the database.
_DEFINITIONS: Final = {
    "SCHEMATA": "SCHEMA_NAME DEFAULT_COLLATION_NAME",
    "TABLES": "TABLE_SCHEMA TABLE_NAME ENGINE CREATE_TIME TABLE_COLLATION",
    "COLUMNS": "TABLE_SCHEMA TABLE_NAME COLUMN_NAME ORDINAL_POSITION COLUMN_TYPE IS_NULLABLE COLLATION_NAME",
    "STATISTICS": "TABLE_SCHEMA TABLE_NAME INDEX_NAME SEQ_IN_INDEX COLUMN_NAME",
    "TABLE_CONSTRAINTS": "TABLE_SCHEMA TABLE_NAME CONSTRAINT_NAME",
    "PARTITIONS": "TABLE_SCHEMA TABLE_NAME PARTITION_NAME PARTITION_DESCRIPTION",
    "VIEWS": "TABLE_SCHEMA TABLE_NAME VIEW_DEFINITION",
    "ROUTINES": "ROUTINE_SCHEMA ROUTINE_NAME LAST_ALTERED",
    "TRIGGERS": "TRIGGER_SCHEMA TRIGGER_NAME CREATED",
}


class SourceBusy(MySQLError):
    """The source gave no snapshot now. A later attempt may succeed."""


class SchemaObject(NamedTuple):
    kind: str
    database: str
    name: str

    def __str__(self) -> str:
        return f"{quoted(self.database)}.{quoted(self.name)}"


def catalogue(conn: Connection, sql: str, databases: Sequence[str]) -> list[Row]:
    """Query information_schema. `{copied}` stands for the list of `databases`."""
    conn.execute("USE information_schema")
    listed = f"({', '.join(['%s'] * len(databases))})"
    return conn.query(sql.format(copied=listed), tuple(databases) * sql.count("{copied}"))


def objects(conn: Connection, databases: Sequence[str]) -> set[SchemaObject]:
    """Return the tables, views, routines and triggers."""
    return {SchemaObject(*row.values()) for sql in _OBJECTS for row in catalogue(conn, sql, databases)}


def definitions(conn: Connection, databases: Sequence[str]) -> dict[str, object]:
    """Return checksums that a schema change alters."""
    found: dict[str, object] = {"server_uuid": conn.scalar("SELECT @@server_uuid")}
    found[_RENAMES] = pairs(conn, "SHOW GLOBAL STATUS LIKE 'Com_rename_table'")
    if all(re.fullmatch(r"\w+", name, re.ASCII) for name in databases):  # InnoDB encodes other names
        with contextlib.suppress(AccessDenied):  # it needs PROCESS
            found[_IDS] = catalogue(conn, _TABLE_IDS, databases)
    for view, names in _DEFINITIONS.items():
        row = ", ".join(f"CAST({name} AS BINARY)" for name in names.split())
        sql = f"SELECT SUM(CRC32(SHA2(CONCAT_WS(0x00, {row}), 256))) FROM {view} WHERE {names.split()[0]} IN {{copied}}"  # noqa: S608
        found[view.lower()] = catalogue(conn, sql, databases)
    return found


def changes(before: dict[str, object], after: dict[str, object]) -> set[str]:
    """Compare two results of `definitions`.

    No definition shows that two like tables have swapped names. The counter of renames does, but it covers all
    databases; and a table's id also changes with a harmless TRUNCATE. So only both together count."""
    changed = {kind for kind in after if after[kind] != before.get(kind)}
    return changed - ({_RENAMES} if _IDS in after.keys() - changed else {_IDS})


def sessions_since(conn: Connection) -> int:
    """Count the later sessions of this account on this server."""
    later = "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE ID > CONNECTION_ID() AND USER = %s"
    return int(conn.scalar(later, (conn.endpoint.user,)))


@contextlib.contextmanager
def writes_paused(
    locker: Connection, other: Connection, found: set[SchemaObject], *, insists: bool
) -> Iterator[GTIDSet]:
    """Lock the tables, and yield the source's GTID set. It is valid only if the block ends without an error.

    Writers overtake a waiting READ lock, so a busy table never grants one. `insists` takes WRITE locks, which keep
    their place in the queue, but pause readers too. Closes `locker`. Raises SourceBusy."""
    tables = [f"{one} {'WRITE' if insists else 'READ'}" for one in sorted(found) if one.kind == "BASE TABLE"]
    with locker:
        locker.execute("SET SESSION lock_wait_timeout = %s, wait_timeout = %s", (_WAIT_SECONDS, HOLD_SECONDS))
        try:
            if tables:  # lock_wait_timeout counts for each table, so the whole statement needs a deadline too
                seconds = _WAIT_SECONDS + _SECONDS_PER_TABLE * len(tables)
                locker.execute(f"LOCK TABLES {', '.join(tables)}", timeout=seconds)
        except MySQLError as error:
            if not isinstance(error, LockWaitTimeout | StatementTimeout | ReadOnly) and error.code not in _PASSING:
                raise
            kill(other, locker.thread_id)
            raise SourceBusy("open transactions or long statements keep its tables from being locked") from None
        _require_no_prepared(locker)
        executed = gtid_executed(locker)
        _require_no_prepared(locker)
        yield executed
        try:
            locker.execute("UNLOCK TABLES")  # an answer proves that the locks have held until now
        except MySQLError:
            raise SourceBusy("the session that held the locks has ended") from None


def _require_no_prepared(conn: Connection) -> None:
    """One on a copied table blocks the lock. Of any other, the channel would get only the XA COMMIT, and stop."""
    try:
        if conn.query("XA RECOVER CONVERT XID"):
            raise SourceBusy("it has a prepared XA transaction")
    except MySQLError as error:
        if error.code not in _NO_XA_RECOVER_ADMIN:
            raise
