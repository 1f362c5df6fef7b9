"""List the sessions of a primary, find its writers, and close one between two transactions. Calls raise MySQLError."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Final

from raftctl.cluster.names import ADMIN_USER, FENCER_USER, READER_USER, REPLICATION_USER_PREFIX
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.sessions import NO_SUCH_THREAD
from raftctl.mysql.connection.variables import column
from raftctl.reports.clients import ClientSession

# Joined here: performance_schema has no real indexes, so a join's time grows with the square of the sessions.
# A DBA may have turned the recording of transactions off. The locks on its tables still show an open one.
_SESSIONS: Final = """SELECT CAST(JSON_ARRAY(
  (SELECT JSON_ARRAYAGG(JSON_ARRAY(ID, USER, HOST, COMMAND, TIME)) FROM performance_schema.processlist),
  (SELECT JSON_ARRAYAGG(JSON_ARRAY(PROCESSLIST_ID, THREAD_ID)) FROM performance_schema.threads
   WHERE RIGHT(NAME, 14) = 'one_connection'),
  (SELECT JSON_ARRAYAGG(JSON_ARRAY(THREAD_ID, EVENT_ID, TIMER_WAIT / 1e12, AUTOCOMMIT, STATE, TIMER_START))
   FROM performance_schema.events_transactions_current),
  (SELECT JSON_ARRAYAGG(JSON_ARRAY(OWNER_THREAD_ID, IF(LOCK_STATUS = 'GRANTED', LOCK_TYPE, 'SHARED_READ')))
   FROM performance_schema.metadata_locks WHERE OBJECT_TYPE = 'TABLE')) AS BINARY)"""
_NO_CLIENT: Final = ("Binlog Dump", "clone", "Group Replicatio", "Killed")
_OF_SCHEMA_CHANGES: Final = frozenset({"SHARED_UPGRADABLE", "SHARED_NO_WRITE", "EXCLUSIVE"})

# MySQL has no "kill if idle". So mysqld gets the look and the KILL at once, and skips the KILL if its thread was held
# up between them. A pool's ping announces a statement.
_CLOSE: Final = """SET @looked = SYSDATE(6), @is_idle = 0 =
  EXISTS (SELECT 1 FROM performance_schema.metadata_locks WHERE OWNER_THREAD_ID = %s AND OBJECT_TYPE = 'TABLE')
  + EXISTS (SELECT 1 FROM performance_schema.events_statements_current WHERE THREAD_ID = %s AND EVENT_NAME = %s)
  + EXISTS (SELECT 1 FROM performance_schema.threads WHERE THREAD_ID = %s AND PROCESSLIST_COMMAND <> 'Sleep')
  + EXISTS (SELECT 1 FROM performance_schema.events_transactions_current
            WHERE THREAD_ID = %s AND STATE = 'ACTIVE' AND AUTOCOMMIT = 'NO');
KILL IF(@is_idle AND SYSDATE(6) < @looked + INTERVAL %s MICROSECOND, %s, 0)"""
# After SET TIMESTAMP, as in mysqlbinlog's output, a session's time says nothing. Its locks do.
_CLOSE_DORMANT: Final = """SET @looked = (SELECT SYSDATE(6) FROM performance_schema.threads
  WHERE THREAD_ID = %s AND PROCESSLIST_COMMAND = 'Sleep' AND PROCESSLIST_TIME > 1 LIMIT 1), @is_idle =
  NOT EXISTS (SELECT 1 FROM performance_schema.metadata_locks WHERE OWNER_THREAD_ID = %s AND OBJECT_TYPE = 'TABLE');
KILL IF(@is_idle AND SYSDATE(6) < @looked + INTERVAL %s MICROSECOND, %s, 0)"""

_READ_ONLY: Final = 1290
_SEARCH_SECONDS: Final = 60.0  # mysqld looks at every error number or counter of every session
_REFUSED: Final = f"""SELECT THREAD_ID AS thread FROM performance_schema.events_errors_summary_by_thread_by_error
WHERE ERROR_NUMBER = {_READ_ONLY} AND SUM_ERROR_RAISED > 0"""  # noqa: S608
# A statement is prepared for a two-phase commit only if it goes to the binary log, which one on a temporary table does
# not. SELECT ... FOR UPDATE changes nothing, but has a writer's lock on the table until its transaction ends.
_WRITING: Final = """SELECT THREAD_ID AS thread FROM performance_schema.status_by_thread
WHERE VARIABLE_NAME = 'Handler_prepare' AND VARIABLE_VALUE <> '0'
UNION ALL SELECT OWNER_THREAD_ID FROM performance_schema.metadata_locks
WHERE OBJECT_TYPE = 'TABLE' AND LOCK_TYPE = 'SHARED_WRITE' AND OBJECT_SCHEMA <> 'performance_schema'"""
_NAMED_LOCKS: Final = """SELECT OWNER_THREAD_ID AS thread FROM performance_schema.metadata_locks
WHERE OBJECT_TYPE IN ('USER LEVEL LOCK', 'LOCKING SERVICE') ORDER BY LOCK_STATUS = 'GRANTED'"""

_NOT_RECORDED: Final = """SELECT NAME FROM performance_schema.setup_consumers WHERE ENABLED = 'NO'
  AND NAME IN ('thread_instrumentation', 'events_transactions_current', 'events_statements_current')
UNION ALL SELECT NAME FROM performance_schema.setup_instruments WHERE ENABLED = 'NO'
  AND NAME IN ('transaction', 'statement/abstract/new_packet', 'statement/com/Ping')"""


def not_recorded(conn: Connection) -> tuple[str, ...]:
    """Return the consumers and instruments that are off, and without which a BEGIN or a ping goes unseen."""
    return tuple(sorted(column(conn, _NOT_RECORDED)))


def read_sessions(conn: Connection) -> list[ClientSession]:
    """Return them by their last transaction, oldest first. Most pools hand out the last one next."""
    text = (conn.scalar(_SESSIONS) or b"[0, 0, 0, 0]").decode(errors="replace")  # anybody may send any user name
    listed, threads, latest, locked = (rows or [] for rows in json.loads(text, strict=False))
    thread_of, transactions = dict(threads), {thread: rest for thread, *rest, state, _ in latest if state == "ACTIVE"}
    used = {thread: began or 0 for thread, *_, began in latest}
    locks: dict[int, set[str]] = {}
    for thread, kind in locked:
        locks.setdefault(thread, set()).add(kind)

    def session(number: int, user: str, peer: str, command: str, whole_seconds: int) -> ClientSession:
        thread, runs = thread_of[number], command != "Sleep"
        transaction, seconds, autocommit = transactions.get(thread, (None, None, ""))
        held = locks.get(thread, set())
        is_own = user in (ADMIN_USER, FENCER_USER, READER_USER) or user.startswith(REPLICATION_USER_PREFIX)
        is_busy = runs or bool(held) or autocommit == "NO"
        return ClientSession(
            number,
            thread,
            user,
            peer,
            is_client=not is_own and not command.startswith(_NO_CLIENT),
            busy_seconds=(seconds or max(whole_seconds - 1.0, 0.0)) if is_busy else None,
            is_dormant=not is_busy and whole_seconds > 1,
            keeps_tables_open=runs and bool(held) and whole_seconds > 1,
            transaction=transaction,
            writes=bool(held - {"SHARED", "SHARED_HIGH_PRIO", "SHARED_READ"}),
            # MySQL 8.0 shows only the first lock of a CREATE TABLE, which a PREPARE also takes for a moment.
            changes_schema=runs and (bool(held & _OF_SCHEMA_CHANGES) or ("SHARED" in held and whole_seconds > 1)),
        )

    found = [
        session(number, user or "", peer or "", command or "", seconds or 0)
        for number, user, peer, command, seconds in listed
        if number in thread_of
    ]
    return sorted(found, key=lambda one: used.get(one.thread, 0))


def close_if_idle(conn: Connection, session: ClientSession, *, within: float, after_ping: bool) -> bool:
    """Kill the session if it has been seen outside a transaction `within` so many seconds. Return whether it was.

    `conn` needs `allow_several_statements`."""
    thread, spared = session.thread, "" if after_ping else "statement/com/Ping"
    return _kills(conn, _CLOSE, (thread, thread, spared, thread, thread, round(within * 1e6), session.id))


def close_dormant(conn: Connection, sessions: Sequence[ClientSession], *, within: float) -> bool:
    """The same for many, and faster. They must have been read in the last second. Stops at one that has woken up."""
    values = [value for one in sessions for value in (one.thread, one.thread, round(within * 1e6), one.id)]
    return _kills(conn, ";".join([_CLOSE_DORMANT] * len(sessions)), values)


def _kills(conn: Connection, statements: str, values: Sequence[int | str]) -> bool:
    try:
        conn.execute(statements, values)
    except MySQLError as error:
        if error.code != NO_SUCH_THREAD:
            raise
        return False
    return True


def count_refusals(conn: Connection) -> int:
    """Return how often error 1290 has been raised. This is much cheaper than `refused_threads`."""
    table = "performance_schema.events_errors_summary_global_by_error"
    return int(conn.scalar(f"SELECT SUM_ERROR_RAISED FROM {table} WHERE ERROR_NUMBER = {_READ_ONLY}") or 0)  # noqa: S608


def refused_threads(conn: Connection) -> set[int]:
    """Return the threads that have ever got error 1290. Their last statement may be the ROLLBACK after it."""
    return {row["thread"] for row in conn.query(_REFUSED, timeout=_SEARCH_SECONDS)}


def writing_threads(conn: Connection) -> set[int]:
    """Return the threads that have ever written to an InnoDB table, or have rows locked to do so."""
    return {row["thread"] for row in conn.query(_WRITING, timeout=_SEARCH_SECONDS)}


def lock_holders(conn: Connection) -> list[int]:
    """Return the threads with a lock such as GET_LOCK's. Those that wait come first: a holder's end would grant it."""
    return [row["thread"] for row in conn.query(_NAMED_LOCKS)]


def last_session_id(conn: Connection) -> int:
    query = "SELECT VARIABLE_VALUE FROM performance_schema.session_status WHERE VARIABLE_NAME = 'Connections'"
    return int(conn.scalar(query))
