"""Group Replication: deal with the clients that stand in a group's way. Each function raises MySQLError."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql import accounts, blockers, fencing
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import LockWaitTimeout
from raftctl.mysql.connection.sessions import kill
from raftctl.mysql.users import REPLICATION_USERS_LIKE

_PRIMARY_CHANGES: Final = 4094  # "All queries have been blocked while function ... is executing"
_PICOSECONDS: Final = 10**12
# Only tables of performance_schema, and no derived table: MySQL refuses other queries while it changes the primary.
_LONG_RUNNING: Final = """
SELECT PROCESSLIST_ID AS id, CONCAT(PROCESSLIST_USER, '@', PROCESSLIST_HOST) AS account
FROM performance_schema.threads
WHERE (RIGHT(NAME, 14) = 'one_connection' OR NAME = 'thread/sql/event_worker')
  AND PROCESSLIST_USER <> %s AND PROCESSLIST_USER NOT LIKE %s
  AND (THREAD_ID IN (SELECT THREAD_ID FROM performance_schema.events_transactions_current
                     WHERE STATE = 'ACTIVE' AND TIMER_WAIT >= %s)
       OR PROCESSLIST_TIME >= %s
          AND THREAD_ID IN (SELECT OWNER_THREAD_ID FROM performance_schema.metadata_locks WHERE OBJECT_TYPE = 'TABLE'))
"""
_UNLOCKED: Final = "SELECT user AS user FROM mysql.user WHERE host = '%%' AND account_locked = 'N' AND user LIKE %s"


def end_transactions(conn: Connection, *, older_than_s: int, timeout: float) -> list[str]:
    """Kill the clients whose transaction or statement is older than this. Return their accounts.

    A change of primary waits for all of them, and cannot be cancelled. MySQL's own time limit ends only some.
    Meanwhile, MySQL may refuse KILL. Then turn offline_mode on, which ends all clients except administrators."""
    limits = (older_than_s * _PICOSECONDS, older_than_s)
    rows = conn.query(_LONG_RUNNING, (conn.endpoint.user, REPLICATION_USERS_LIKE, *limits), timeout=timeout)
    try:
        for row in rows:
            kill(conn, row["id"])
    except MySQLError as error:
        if error.code != _PRIMARY_CHANGES:
            raise
        if conn.scalar("SELECT @@GLOBAL.offline_mode", timeout=timeout):
            return []
        fencing.set_offline(conn, timeout=timeout)
    return sorted({row["account"] for row in rows})


def unlock_accounts(conn: Connection, members: Collection[str], *, timeout: float) -> list[str]:
    """Unlock the replication accounts of `members`. Return the accounts of the backups that were ended for it.

    Backups are ended only if one of these accounts is locked or missing."""
    usable = {row["user"] for row in conn.query(_UNLOCKED, (REPLICATION_USERS_LIKE,), timeout=timeout)}
    refused = [member for member in members if accounts.replication_user(member) not in usable]
    if not refused:
        return []
    ended = blockers.free_accounts(conn, timeout=timeout)
    accounts.admit(conn, *refused)
    return ended


def hold_writes(conn: Connection, *, timeout: float) -> None:
    """Refuse clients and become read-only. If that is blocked, end the transactions of administrators, too."""
    fencing.set_offline(conn, timeout=timeout)
    if fencing.set_super_read_only(conn, timeout=timeout):
        return
    end_transactions(conn, older_than_s=0, timeout=timeout)
    if not fencing.set_super_read_only(conn, timeout=timeout):
        raise LockWaitTimeout(f"{conn.endpoint}: a running statement blocks SET GLOBAL super_read_only = ON")
