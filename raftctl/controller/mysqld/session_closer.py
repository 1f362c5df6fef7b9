"""Close sessions between two transactions.

In a switchover these are the ones that came through HAProxy or the VIP, as `reports/clients.py` decides."""

from __future__ import annotations

import collections
import logging
import math
import time
from collections.abc import Callable, Collection, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftctl.backoff import Backoff
from raftctl.cluster.settings.vip import IPAddress
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.watchers.base import Session
from raftctl.hosts import tcp_sockets
from raftctl.mysql.client_sessions import close_dormant, close_if_idle, last_session_id, read_sessions
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.sessions import kill
from raftctl.mysql.observe.serving import Peer, Peers
from raftctl.reports import clients
from raftctl.reports.clients import YOUNG_SECONDS, ClientSession
from raftctl.waiting import Deadline

logger = logging.getLogger(__name__)

_CALL_SECONDS: Final = 1.0
_ROUND_SECONDS_MAX: Final = 0.2  # then the sessions are listed again
_PAUSE_SECONDS, _PAUSE_SECONDS_MAX = 0.0005, 0.003  # MySQL does not signal the end of a transaction
_SLOW_SECONDS: Final = 0.1  # the next list shows the end of such a transaction
_PING_SECONDS: Final = 0.2  # a ping that no statement follows in this time was a keepalive
_BATCH: Final = 25
_ANY_ID: Final = 1 << 32
# From the look at a session to its KILL, no client may get from BEGIN to COMMIT. So the limit is what this host needs
# if nothing holds mysqld's thread up: the fastest of the last attempts, less its way there and back.
_ATTEMPTS, _WAY_SECONDS, _FRESH_SECONDS_MIN = 8, 0.00015, 0.0003
_DORMANT_SECONDS: Final = 0.002  # the same for a session that is unlikely to wake just now


class Routes(NamedTuple):
    """How routed sessions reach mysqld's `port`. `stays_writable`: in multi-primary mode, the others lose nothing.

    `flushes_tables`: the proof that writes have stopped waits for running reads."""

    port: int
    vip: IPAddress | None
    proxies: frozenset[IPAddress]
    stays_writable: bool
    flushes_tables: bool

    def peers(self) -> set[Peer]:
        """Ask the kernel: it also knows the connections that mysqld has not accepted yet, and their local address."""
        found = tcp_sockets.connections_to(self.port) if self.vip or self.proxies else ()
        return {(str(one.peer), one.peer_port) for one in found if one.address == self.vip or one.peer in self.proxies}

    def concerned(self, sessions: list[ClientSession], routed: Collection[int]) -> list[ClientSession]:
        if not self.flushes_tables:
            sessions = [replace(one, keeps_tables_open=False) if one.keeps_tables_open else one for one in sessions]
        return [one for one in sessions if one.id in routed] if self.stays_writable else sessions


class SessionCloser:
    """The methods block, so call them from one thread. They raise MySQLError and OSError."""

    def __init__(self, context: MysqldContext) -> None:
        self._clock = context.clock
        self._session = Session(context, _CALL_SECONDS, _CALL_SECONDS, on_connect=self._connected)
        self._last_ids: collections.deque[tuple[float, int]] = collections.deque(maxlen=16)  # with their times
        self._idle = IdleCloser(context.clock)

    def _connected(self, conn: Connection) -> None:
        self._last_ids.clear()  # mysqld may have restarted
        conn.allow_several_statements()

    def sample(self) -> None:
        """Call this regularly. MySQL does not tell the age of a session, but its ids only grow."""
        last = last_session_id(self._session.open())
        self._last_ids.append((self._clock(), last))

    def open_transactions(self, routes: Routes) -> list[ClientSession]:
        sessions = read_sessions(self._session.open())
        routed = _routed(sessions, routes.peers())
        return clients.in_the_way(routes.concerned(sessions, routed), routed)

    def close_all(
        self, routes: Routes, began: float, grace: float, is_wanted: Callable[[], bool]
    ) -> list[ClientSession]:
        """Call this once new connections wait. Return the sessions whose transaction or statement had to be ended."""
        conn, until = self._session.open(), began + clients.drain_seconds(grace)
        unseen, closing_since, pauses = routes.peers(), math.inf, Backoff(_PAUSE_SECONDS, _PAUSE_SECONDS_MAX)
        routed: set[int] = set()
        ended: dict[int, ClientSession] = {}
        while is_wanted():
            sessions, now = read_sessions(conn), self._clock()
            found = _routed(sessions, unseen)
            routed |= found.keys()
            if unseen := unseen - set(found.values()):
                unseen &= routes.peers() if now < began + YOUNG_SECONDS else set()
            old = max(
                (last for at, last in (*self._last_ids, (began, _ANY_ID)) if at <= now - YOUNG_SECONDS), default=0
            )
            sessions = routes.concerned(sessions, routed)
            todo = clients.next_round(sessions, routed, last_old=old, grace=grace, is_late=now >= until)
            for one in (one for one in todo.end if is_wanted()):
                kill(conn, one.id, only_query=not one.writes)
                ended[one.id] = one
            if now >= until and (left := clients.left_open(sessions, routed, ended.values())):
                logger.info("the drain ends after %.1f s, and has not closed %s", now - began, clients.named(left))
            closing_since = min(closing_since, now) if todo.close else closing_since
            routed -= self._idle.close(conn, todo.close, is_wanted, after_ping=now - closing_since >= _PING_SECONDS)
            if not unseen and not todo.waited_for & routed:
                break
            time.sleep(pauses.failed())
        return list(ended.values())


class IdleCloser:
    """Closes sessions that are outside a transaction, and learns how fast this host can do that."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._attempts = collections.deque([0.0], maxlen=_ATTEMPTS)

    def close(
        self, conn: Connection, sessions: list[ClientSession], is_wanted: Callable[[], bool], *, after_ping: bool
    ) -> set[int]:
        """Return those that are surely closed. The dormant ones go first: no pool misses them."""
        deadline = Deadline(_ROUND_SECONDS_MAX)
        dormant, closed = [one for one in sessions if one.is_dormant], set()
        for batch in (dormant[at : at + _BATCH] for at in range(0, len(dormant), _BATCH)):
            if is_wanted() and not deadline.has_passed and close_dormant(conn, batch, within=_DORMANT_SECONDS):
                closed |= {one.id for one in batch}
        for one in sessions:
            if not (one.is_dormant or one.exceeds(_SLOW_SECONDS)) and is_wanted() and not deadline.has_passed:
                within, began = max(min(self._attempts) - _WAY_SECONDS, _FRESH_SECONDS_MIN), self._clock()
                if close_if_idle(conn, one, within=within, after_ping=after_ping):
                    closed.add(one.id)
                self._attempts.append(self._clock() - began)
        return closed


def _routed(sessions: Sequence[ClientSession], peers: Collection[Peer]) -> dict[int, Peer]:
    known = Peers(peers)
    return {one.id: peer for one in sessions if (peer := known.find(one.peer))}
