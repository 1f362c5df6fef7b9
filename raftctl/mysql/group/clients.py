"""Find and end the clients that stand in a MySQL group's way. Calls raise MySQLError."""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence
from typing import Final

from raftctl.cluster.names import FENCER_USER, READER_USER, REPLICATION_USERS_LIKE
from raftctl.mysql import accounts, blockers, fencing
from raftctl.mysql.account_hosts import AccountHosts
from raftctl.mysql.connection.client import Connection, Row
from raftctl.mysql.connection.errors import LockWaitTimeout, NotVerified, PrimaryChanges
from raftctl.mysql.connection.sessions import kill
from raftctl.waiting import Deadline

_ACCOUNTS_CHANGE = """
SELECT COUNT(*) FROM performance_schema.metadata_locks WHERE OBJECT_TYPE = 'ACL CACHE' AND LOCK_TYPE = 'EXCLUSIVE'
"""
_PICOSECONDS: Final = 10**12
# Only tables of performance_schema, and no derived table: MySQL refuses other queries while it changes the primary.
_CLIENTS: Final = """
SELECT PROCESSLIST_ID AS id, CONCAT(PROCESSLIST_USER, '@', PROCESSLIST_HOST) AS account
FROM performance_schema.threads
WHERE (RIGHT(NAME, 14) = 'one_connection' OR NAME = 'thread/sql/event_worker')
  AND PROCESSLIST_USER <> %s AND PROCESSLIST_USER NOT LIKE %s
"""
_LONG_RUNNING: Final = f"""{_CLIENTS}
  AND (THREAD_ID IN (SELECT THREAD_ID FROM performance_schema.events_transactions_current
                     WHERE STATE = 'ACTIVE' AND TIMER_WAIT >= %s)
       OR PROCESSLIST_TIME >= %s
          AND THREAD_ID IN (SELECT OWNER_THREAD_ID FROM performance_schema.metadata_locks WHERE OBJECT_TYPE = 'TABLE'))
"""  # noqa: S608 (contains only constants)
_MAY_HOLD_UP: Final = f"""{_CLIENTS}
  AND PROCESSLIST_USER NOT IN (%s, %s) AND NOT LEFT(PROCESSLIST_COMMAND, 11) <=> 'Binlog Dump'"""
_WAITING_CHANGE: Final = """SELECT MAX(THREAD_ID) FROM performance_schema.threads
WHERE NAME = 'thread/group_rpl/THD_group_action_coordinator' AND PROCESSLIST_STATE LIKE '%transactions to finish'"""
_NOTICE_SECONDS: Final = 0.2  # MySQL notices the end of the last transaction well within this time


def long_running(conn: Connection, *, older_than_seconds: int, timeout: float | None = None) -> Sequence[Row]:
    """Return `id` and `account` of the clients' sessions for which a change of primary waits."""
    limits = (older_than_seconds * _PICOSECONDS, older_than_seconds)
    return conn.query(_LONG_RUNNING, (conn.endpoint.user, REPLICATION_USERS_LIKE, *limits), timeout=timeout)


def end_transactions(conn: Connection, *, older_than_seconds: int, timeout: float) -> list[str]:
    """Kill the clients whose transaction or statement is older than this. Return their accounts.

    A change of primary waits for all of them, and cannot be cancelled. MySQL's own time limit ends only some."""
    return _end(conn, long_running(conn, older_than_seconds=older_than_seconds, timeout=timeout), timeout)


def waiting_for_unknown(conn: Connection) -> int | None:
    """Return the thread of a change of primary that waits here although no client shows a transaction, else None.

    MySQL does not tell for whom it waits. One such session is idle after CREATE or DROP TEMPORARY TABLE."""
    if (change := conn.scalar(_WAITING_CHANGE)) is None or long_running(conn, older_than_seconds=0):
        return None
    time.sleep(_NOTICE_SECONDS)
    return int(change) if conn.scalar(_WAITING_CHANGE) == change else None


def end_sessions(conn: Connection, *, timeout: float) -> list[str]:
    """Kill all clients, whatever they do. Return their accounts. Raises NotVerified after `timeout` seconds.

    A reader of the binary log holds nothing up, so it stays."""
    spared = (conn.endpoint.user, REPLICATION_USERS_LIKE, FENCER_USER, READER_USER)
    return _end(conn, conn.query(_MAY_HOLD_UP, spared, timeout=timeout), timeout)


def _end(conn: Connection, rows: Sequence[Row], timeout: float) -> list[str]:
    """Some versions refuse KILL during a change of primary. offline_mode then ends all clients but administrators."""
    deadline = Deadline(timeout)
    try:
        for done, row in enumerate(rows):
            if deadline.has_passed:
                raise NotVerified(f"{conn.endpoint}: killed only {done} of {len(rows)} sessions in {timeout:g} s")
            kill(conn, row["id"])
    except PrimaryChanges:
        if conn.scalar("SELECT @@GLOBAL.offline_mode", timeout=timeout):
            return []
        fencing.set_offline(conn, timeout=timeout)
    return sorted({row["account"] for row in rows})


def unlock_accounts(conn: Connection, members: Collection[str], *, timeout: float) -> list[str]:
    """Unlock the replication accounts of `members`. Return the accounts of the backups that were ended for it.

    Backups are ended only if one of these accounts is locked or missing."""
    found, users = AccountHosts.read(conn, timeout=timeout), {name: accounts.replication_user(name) for name in members}
    refused = [name for name, user in users.items() if found.has_lock(user) or found.missing([user])]
    if not refused:
        return []
    ended = blockers.free_accounts(conn, timeout=timeout)
    accounts.admit(conn, *refused)
    return ended


def refuse_clients(conn: Connection, *, timeout: float) -> None:
    """Set offline_mode.

    That would hang while an account statement waits for the group. So do all logins, so then only end the sessions."""
    if conn.scalar(_ACCOUNTS_CHANGE, timeout=timeout):
        fencing.end_client_sessions(conn, timeout=timeout)
    else:
        fencing.set_offline(conn, timeout=timeout)


def hold_writes(conn: Connection, *, timeout: float) -> None:
    """Refuse clients and become read-only. If that is blocked, end the transactions of administrators, too."""
    fencing.set_offline(conn, timeout=timeout)
    if fencing.set_super_read_only(conn, timeout=timeout):
        return
    end_transactions(conn, older_than_seconds=0, timeout=timeout)
    if not fencing.set_super_read_only(conn, timeout=timeout):
        raise LockWaitTimeout(f"{conn.endpoint}: a running statement blocks SET GLOBAL super_read_only = ON")
