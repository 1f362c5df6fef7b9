"""Find the writers among a former primary's sessions, and close them. `FormerWriters` decides when."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Collection
from typing import Final

from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.mysqld.session_closer import IdleCloser
from raftctl.controller.watchers.base import Session
from raftctl.mysql import client_sessions
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.sessions import kill
from raftctl.mysql.group.plugin import read_view
from raftctl.planner.local.primary_role import is_elected
from raftctl.reports.clients import ClientSession, named

logger = logging.getLogger(__name__)

# The sessions that may have come for the primary: each one's thread and peer. After a restart of mysqld, the threads'
# numbers begin again, and the peer tells a new session from an old one. In place of it, None stands for all sessions.
type Inherited = dict[int, str]

GRACE_SECONDS: Final = 1.0  # to end its transaction. A worker that never rolls back is then closed inside it
RECOUNT_SECONDS: Final = 60.0
_CALL_SECONDS: Final = 1.0


class WriterCloser:
    """The methods block, so call them from one thread. They raise MySQLError."""

    def __init__(self, context: MysqldContext) -> None:
        self._clock, self._publishes, self._log = context.clock, context.publishes, context.log
        self._session = Session(context, _CALL_SECONDS, _CALL_SECONDS, on_connect=self._connected)
        self._idle = IdleCloser(context.clock)
        self._forget()

    def _forget(self) -> None:
        self._refusals = 0  # how many writes mysqld had refused at the last look
        self._writers: dict[int, float] = {}  # when each thread was found, until it has ended
        self._searched_for: float | None = None
        self._counted_at = -math.inf

    def _connected(self, conn: Connection) -> None:
        self._forget()  # mysqld may have restarted
        conn.allow_several_statements()

    def close_lock_holders(self, inherited: Inherited | None, is_wanted: Callable[[], bool]) -> bool:
        """Close them at once, whatever they are doing. Return whether there were any."""
        conn = self._session.open()
        threads = client_sessions.lock_holders(conn)
        holders = sorted(self._to_close(conn, threads, inherited), key=lambda one: threads.index(one.thread))
        for one in (one for one in holders if is_wanted()):
            kill(conn, one.id)
        if holders:
            logger.info("closed what held or awaited a named lock on this former primary: %s", named(holders))
        return bool(holders)

    def find_writers(self, ended_at: float) -> None:
        """Look for the sessions that have written, once for each end of the role."""
        conn = self._session.open()
        if self._searched_for != ended_at:
            self._writers = dict.fromkeys(client_sessions.writing_threads(conn), self._clock())
            self._searched_for, self._refusals = ended_at, 0

    def close_writers(self, inherited: Inherited | None, is_wanted: Callable[[], bool], is_last: bool = False) -> bool:
        """Close those and the refused ones, if possible between two transactions. Return whether any was closed."""
        conn = self._session.open()
        if (count := client_sessions.count_refusals(conn)) != self._refusals:
            self._writers = dict.fromkeys(client_sessions.refused_threads(conn), self._clock()) | self._writers
            self._refusals = count
        writers = self._to_close(conn, self._writers, None if self._publishes else inherited)
        idle = [one for one in writers if one.busy_seconds is None]
        closed = self._idle.close(conn, idle, is_wanted, after_ping=True)
        for one in writers:
            is_late = is_last or self._clock() - self._writers[one.thread] >= GRACE_SECONDS
            if is_late and one.id not in closed and is_wanted():
                kill(conn, one.id)
                closed.add(one.id)
        if closed:
            logger.info("closed %d sessions that wrote or tried to write to this former primary", len(closed))
        self._writers = {one.thread: self._writers[one.thread] for one in writers if one.id not in closed}
        return bool(closed)

    def _to_close(self, conn: Connection, threads: Collection[int], inherited: Inherited | None) -> list[ClientSession]:
        """A group makes a member its primary again without the controller, whose last probe does not show that yet."""
        found = _among(conn, threads, inherited)
        if found and self._log.state.engine.traits.elects_primary and is_elected(read_view(conn)):
            return []
        return found

    def still_open(self, inherited: Inherited | None) -> Inherited:
        """Return those of them that have not ended. Sessions are costly to list, so the answer may be a minute old."""
        conn, now = self._session.open(), self._clock()
        if inherited is not None and (not inherited or now - self._counted_at < RECOUNT_SECONDS):
            return inherited
        self._counted_at = now
        return {one.thread: one.peer for one in _clients(conn, inherited)}


def _among(conn: Connection, threads: Collection[int], inherited: Inherited | None) -> list[ClientSession]:
    """Return the sessions of `threads` that may have come for the primary. Usually that needs no query."""
    wanted = {thread for thread in threads if inherited is None or thread in inherited}
    return [one for one in _clients(conn, inherited) if one.thread in wanted] if wanted else []


def _clients(conn: Connection, inherited: Inherited | None) -> list[ClientSession]:
    remote = (one for one in client_sessions.read_sessions(conn) if one.may_have_come_by_name)
    return [one for one in remote if inherited is None or inherited.get(one.thread) == one.peer]
