"""Find and end other sessions of a mysqld."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from typing import Final

from raftctl.backoff import Backoff
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import NotVerified
from raftctl.waiting import Deadline

WATCHER: Final = "raftctl-watcher"
"""The program name of sessions that never start replication and never enable writes.

`end_own_sessions` keeps them."""

NO_SUCH_THREAD = 1094  # ER_NO_SUCH_THREAD
_POLL_SECONDS = 0.001  # a killed idle session ends within this time
_POLL_SECONDS_MAX = 0.008


def sessions_of(conn: Connection, *users: str) -> frozenset[int]:
    """Return the thread ids of all sessions of the accounts `users`, from any host.

    Replication threads are excluded. Before version 9, MySQL lists them under the account that started them."""
    query = (  # one account at a time, so that MySQL uses an index and does not build a row for each session
        "SELECT PROCESSLIST_ID AS id FROM performance_schema.threads WHERE PROCESSLIST_USER = %s"
        " AND PROCESSLIST_ID IS NOT NULL"
        " AND NAME NOT LIKE 'thread/sql/replica%%' AND NAME NOT LIKE 'thread/group_rpl/%%'"
    )
    return frozenset(row["id"] for user in users for row in conn.query(query, (user,)))


def end_sessions_of(conn: Connection, *users: str, timeout: float) -> None:
    """End all sessions of `users` within `timeout` seconds, or raise NotVerified."""
    end_sessions(conn, lambda: sessions_of(conn, *users), timeout=timeout)


def end_own_sessions(conn: Connection, *, spare: Collection[int], timeout: float) -> bool:
    """End all other sessions of this connection's account. Return whether there were any.

    Keeps the thread ids in `spare`, and sessions with the program name WATCHER. Raises NotVerified if another session
    remains after `timeout` seconds."""
    spared = frozenset(spare) | {conn.thread_id}

    def others() -> frozenset[int]:
        found = sessions_of(conn, conn.endpoint.user) - spared
        return found - watchers(conn, found) if found else found

    return end_sessions(conn, others, timeout=timeout)


def watchers(conn: Connection, sessions: Collection[int]) -> set[int]:
    rows = conn.query(
        "SELECT PROCESSLIST_ID AS id FROM performance_schema.session_connect_attrs"  # noqa: S608 (only placeholders)
        f" WHERE PROCESSLIST_ID IN ({', '.join(['%s'] * len(sessions))}) AND ATTR_NAME = 'program_name'"
        " AND ATTR_VALUE = %s",
        (*sessions, WATCHER),
    )
    return {row["id"] for row in rows}


def end_sessions(conn: Connection, remaining: Callable[[], frozenset[int]], *, timeout: float) -> bool:
    """Kill the thread ids that `remaining` returns, until it returns none.

    Returns whether any session was found. Raises NotVerified if some remain after `timeout` seconds. A killed dump
    thread needs up to a second to end (the poll period of the semi-sync acknowledgement receiver). A killed session
    that waits for an acknowledgement never ends."""
    deadline, pauses, found = Deadline(timeout), Backoff(_POLL_SECONDS, _POLL_SECONDS_MAX), False
    while sessions := remaining():
        found = True
        for session in sessions:
            kill(conn, session)
        if deadline.has_passed:
            ids = ", ".join(map(str, sorted(sessions)))
            raise NotVerified(f"{conn.endpoint}: killed sessions did not end within {timeout:g} s (thread ids {ids})")
        time.sleep(pauses.failed())
    return found


def kill(conn: Connection, session: int, *, only_query: bool = False) -> None:
    """End a session, or only its running statement. Does nothing if the session is already gone."""
    try:
        conn.execute("KILL QUERY %s" if only_query else "KILL %s", (session,))
    except MySQLError as error:
        if error.code != NO_SUCH_THREAD:
            raise
