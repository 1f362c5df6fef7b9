"""Statements whose time grows with the data. They may run for as long as they advance."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, Row, connect
from raftctl.mysql.connection.errors import StatementTimeout
from raftctl.waiting import WATCHED_SECONDS, Deadline, Patience, in_background

LOOK_SECONDS: Final = 2.0
SCAN_SECONDS: Final = Patience(30.0)


@contextlib.contextmanager
def watched(conn: Connection, what: str, seconds: float, look: Callable[[Deadline], object]) -> Iterator[None]:
    """Watch the block's statements, which take WATCHED_SECONDS as their own timeout.

    Another thread calls `look`, which renews the deadline. If that passes, the session is killed, and the block raises
    StatementTimeout."""
    deadline, ended, given_up = Deadline(seconds), threading.Event(), threading.Event()

    def watch() -> None:
        try:
            while not deadline.has_passed and not ended.wait(LOOK_SECONDS):
                with contextlib.suppress(MySQLError):
                    look(deadline)
        finally:
            if not ended.is_set():
                given_up.set()
                with contextlib.suppress(MySQLError), _beside(conn) as other:
                    other.execute("KILL %s", (conn.thread_id,))
                conn.hang_up()

    watcher = in_background(watch)
    try:
        yield
    except MySQLError:
        if not given_up.is_set():
            raise
    finally:
        ended.set()
    if given_up.is_set():
        watcher.result()
        conn.close()
        raise StatementTimeout(f"{conn.endpoint}: gave up {what} after {deadline}")


def scan(conn: Connection, sql: str, advances: Callable[[], object] = lambda: None) -> list[Row]:
    """Run a query that reads the whole data dictionary, and call `advances` while it does. Raises MySQLError.

    MySQL has no measure for such a query. It counts as advancing while InnoDB reads pages and it waits for no lock."""
    pages = None

    def look(deadline: Deadline) -> None:
        nonlocal pages
        with _beside(conn) as other:
            state = other.scalar("SELECT STATE FROM information_schema.PROCESSLIST WHERE ID = %s", (conn.thread_id,))
            before, pages = pages, other.query("SHOW GLOBAL STATUS LIKE 'Innodb_buffer_pool_read_requests'")
        if state and not state.startswith("Waiting for") and pages != before:
            deadline.renew()
            advances()

    with watched(conn, "a scan of the data dictionary", SCAN_SECONDS, look):
        return conn.query(sql, timeout=WATCHED_SECONDS)


def work_done(conn: Connection) -> list[Row]:
    """Return counters that change while a replica applies, even within one large transaction."""
    names = "'Innodb_rows_inserted', 'Innodb_rows_updated', 'Innodb_rows_deleted', 'Innodb_pages_created'"
    return conn.query(f"SHOW GLOBAL STATUS WHERE Variable_name IN ({names})")


def _beside(conn: Connection) -> Connection:
    return connect(conn.endpoint, connect_timeout=conn.timeout, timeout=conn.timeout)
