"""End client sessions that block a change of primary, or a CLONE.

These steps can wait for a client:

- Locking or unlocking an account waits for a backup that holds LOCK INSTANCE FOR BACKUP or FLUSH TABLES WITH READ LOCK.
- The applier waits for FLUSH TABLES WITH READ LOCK, LOCK TABLES, an open transaction, and an ALTER TABLE that itself
  waits for a long SELECT.
- `fencing.stop_writes` waits for every statement that reads a table, and for an idle session's LOCK TABLES or HANDLER.
- SET GLOBAL super_read_only waits for LOCK TABLES too, and for an ALTER TABLE that waits for an open transaction.
- The applier waits for a session that has set `gtid_next` to the GTID of a received transaction.
- A CLONE first drops all tables. That waits for every lock, also for that of a prepared XA transaction.

Manual: https://dev.mysql.com/doc/refman/8.4/en/lock-instance-for-backup.html and
https://dev.mysql.com/doc/refman/8.4/en/performance-schema-metadata-locks-table.html
"""

from __future__ import annotations

import re
from collections.abc import Collection

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.sessions import kill

# Use only tables of performance_schema, and no derived table (a subquery in FROM). MySQL refuses all other queries
# while a group changes its primary, and this query must find the clients that block that change.
# In MySQL's thread pool, a client's thread is named tp_one_connection.
_CLIENTS = """
SELECT PROCESSLIST_ID AS id, CONCAT(PROCESSLIST_USER, '@', PROCESSLIST_HOST) AS account
FROM performance_schema.threads
WHERE RIGHT(NAME, 14) = 'one_connection' AND PROCESSLIST_USER <> %s AND THREAD_ID IN ({blocking}) {only}
"""

# A session blocks the applier with a row lock or a conflicting metadata lock. The metadata lock of an ordinary read or
# write does not conflict with the applier's writes to the same table.
_APPLIER = """
  SELECT THREAD_ID FROM performance_schema.replication_applier_status_by_worker
  UNION SELECT THREAD_ID FROM performance_schema.replication_applier_status_by_coordinator
"""
_OF_THE_APPLIER = f"""
  SELECT held.OWNER_THREAD_ID FROM performance_schema.metadata_locks AS held
  JOIN performance_schema.metadata_locks AS wanted ON held.OBJECT_TYPE = wanted.OBJECT_TYPE
    AND held.OBJECT_SCHEMA <=> wanted.OBJECT_SCHEMA AND held.OBJECT_NAME <=> wanted.OBJECT_NAME
  WHERE held.LOCK_STATUS = 'GRANTED' AND wanted.LOCK_STATUS = 'PENDING'
    AND wanted.OWNER_THREAD_ID IN ({_APPLIER})
    AND NOT (wanted.LOCK_TYPE = 'SHARED_WRITE' AND held.LOCK_TYPE IN ('SHARED_READ', 'SHARED_WRITE'))
  UNION
  SELECT BLOCKING_THREAD_ID FROM performance_schema.data_lock_waits
  WHERE REQUESTING_THREAD_ID IN ({_APPLIER})
"""  # noqa: S608 (contains only constants)

_COMMITTING = f"""
  SELECT IFNULL(SUM(SUM_NUMBER_OF_BYTES_WRITE), 0) FROM performance_schema.file_summary_by_event_name
  WHERE EVENT_NAME = 'wait/io/file/sql/binlog' HAVING EXISTS (
    SELECT 1 FROM performance_schema.threads
    WHERE PROCESSLIST_STATE = 'waiting for handler commit' AND THREAD_ID IN ({_APPLIER}))
"""  # noqa: S608 (contains only constants)

_OF_ACCOUNTS = """
  SELECT OWNER_THREAD_ID FROM performance_schema.metadata_locks
  WHERE LOCK_STATUS = 'GRANTED' AND (OBJECT_TYPE IN ('BACKUP LOCK', 'GLOBAL') AND LOCK_TYPE = 'SHARED'
    OR OBJECT_SCHEMA = 'mysql' AND LOCK_TYPE IN ('SHARED_READ_ONLY', 'SHARED_NO_READ_WRITE'))
"""

_QUERIES = """
  SELECT OWNER_THREAD_ID FROM performance_schema.metadata_locks
  WHERE OBJECT_TYPE = 'TABLE' AND LOCK_STATUS = 'GRANTED'
"""
_KEPT_OPEN = f"{_QUERIES} AND LOCK_DURATION = 'EXPLICIT'"  # beyond the statement and its transaction, as by HANDLER
_IDLE = "AND PROCESSLIST_COMMAND = 'Sleep'"
# Finds sessions that hold LOCK TABLES (READ takes SHARED_READ_ONLY), or FLUSH TABLES ... WITH READ LOCK or FOR EXPORT.
# A running ALTER TABLE holds the same lock as FOR EXPORT (SHARED_NO_WRITE), so that lock counts only in idle sessions.
_TABLE_LOCKS = """
  SELECT OWNER_THREAD_ID FROM performance_schema.metadata_locks
  WHERE OBJECT_TYPE = 'TABLE' AND LOCK_STATUS = 'GRANTED'
    AND (LOCK_TYPE IN ('SHARED_READ_ONLY', 'SHARED_NO_READ_WRITE')
         OR LOCK_TYPE = 'SHARED_NO_WRITE' AND PROCESSLIST_COMMAND = 'Sleep')
"""

_WAITING_THEMSELVES = """
  SELECT OWNER_THREAD_ID FROM performance_schema.metadata_locks
  WHERE OBJECT_TYPE = 'TABLE' AND LOCK_STATUS = 'PENDING'
"""
_OF_A_CLONE = """
  SELECT OWNER_THREAD_ID FROM performance_schema.metadata_locks
  WHERE LOCK_STATUS = 'GRANTED' AND OBJECT_TYPE <> 'USER LEVEL LOCK' AND NOT OBJECT_SCHEMA <=> 'performance_schema'
"""
_RUNNING = "AND PROCESSLIST_COMMAND IN ('Query', 'Execute')"

# `@@GLOBAL.gtid_owned` looks like `uuid:8#16:7#17uuid:tag:3#18`. No separator follows a thread id.
_SOURCE = re.compile(r"(?=[0-9a-f]{8}-[0-9a-f]{4}-)", re.IGNORECASE)
_OWNED = re.compile(r":([0-9]+)#([0-9]+)")


def of_applier(conn: Connection) -> dict[int, str]:
    """Return the id and account of each client session that blocks the applier now. Raises MySQLError."""
    rows = conn.query(_CLIENTS.format(blocking=_OF_THE_APPLIER, only=""), (conn.endpoint.user,))
    return {row["id"]: row["account"] for row in rows}


def logged_while_committing(conn: Connection) -> int | None:
    """Return the bytes written to binary logs so far, None unless the applier is in a commit. Raises MySQLError.

    A large commit makes them grow. One that waits for a group's members, as with the level AFTER, does not."""
    rows = conn.query(_COMMITTING)
    return int(next(iter(rows[0].values()))) if rows else None


def free_applier(conn: Connection, *, timeout: float) -> list[str]:
    """Kill the client sessions that block the applier now, and return their accounts.

    Their transactions are rolled back. `timeout` applies to each statement. Raises MySQLError."""
    return _end(conn, _OF_THE_APPLIER, timeout)


def free_accounts(conn: Connection, *, timeout: float) -> list[str]:
    """Kill the sessions (usually backups) that block account changes. Return their accounts.

    `timeout` applies to each statement. Raises MySQLError."""
    return _end(conn, _OF_ACCOUNTS, timeout)


def end_queries(conn: Connection, *, timeout: float) -> list[str]:
    """Kill the running client statements that use a table. Return the clients' accounts.

    The sessions stay, except those that keep a table open between statements. Call this only while no commit is in
    progress on the server. `timeout` applies to each statement that this function sends. Raises MySQLError."""
    return sorted({*_end(conn, _QUERIES, timeout, only_queries=True), *_end(conn, f"{_KEPT_OPEN} {_IDLE}", timeout)})


def free_writers(conn: Connection, *, timeout: float) -> list[str]:
    """Kill clients that hold table locks, and end statements that wait for a table lock.

    Returns the accounts of these clients. Other statements and commits continue. `timeout` applies to each statement.
    Raises MySQLError."""
    holders = _end(conn, _TABLE_LOCKS, timeout)
    return sorted({*holders, *_end(conn, _WAITING_THEMSELVES, timeout, only_queries=True)})


def free_gtids(conn: Connection, *, timeout: float) -> list[str]:
    """Kill the idle client sessions that own a GTID, and return their accounts. Raises MySQLError."""
    sessions = ", ".join(map(str, owners(conn.scalar("SELECT @@GLOBAL.gtid_owned", timeout=timeout))))
    idle = "SELECT THREAD_ID FROM performance_schema.threads WHERE PROCESSLIST_COMMAND = 'Sleep' AND PROCESSLIST_ID IN"
    return _end(conn, f"{idle} ({sessions})", timeout) if sessions else []


def free_clone(conn: Connection, *, timeout: float) -> list[str]:
    """Kill the client sessions that hold a lock on a CLONE's recipient. Return their accounts. Raises MySQLError."""
    return _end(conn, _OF_A_CLONE, timeout)


def _end(conn: Connection, blocking: str, timeout: float, *, only_queries: bool = False) -> list[str]:
    only = _RUNNING if only_queries else ""
    rows = conn.query(_CLIENTS.format(blocking=blocking, only=only), (conn.endpoint.user,), timeout=timeout)
    for row in rows:
        kill(conn, row["id"], only_query=only_queries)
    return sorted({row["account"] for row in rows})


def owned_by(gtid_owned: str, sessions: Collection[int]) -> GTIDSet:
    """Return the GTIDs in the text of `@@GLOBAL.gtid_owned` that belong to one of `sessions`.

    A session owns a GTID while it commits, but also from `SET gtid_next = 'GTID'` on. If it then does nothing, no
    commit is in progress, and an applier that needs this GTID waits for ever."""
    return GTIDSet.parse(",".join(gtid for session, gtid in owners(gtid_owned).items() if session in sessions))


def owners(gtid_owned: str) -> dict[int, str]:
    """Return {thread id: GTID} for the text of `@@GLOBAL.gtid_owned`."""
    found = {}
    for part in _SOURCE.split(gtid_owned):
        for owned in (matches := list(_OWNED.finditer(part))):
            found[int(owned[2])] = f"{part[: matches[0].start()]}:{owned[1]}"
    return found
