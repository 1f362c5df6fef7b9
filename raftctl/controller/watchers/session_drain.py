"""Before a switchover stops writes: hold new connections, and close the routed sessions (`cluster/clients.py`).

It all happens on the old primary in the phase SWITCHOVER, and ends with that phase, with this process, or at a
deadline. It only delays the steps of a switchover. If it fails, they go on."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import logging
import math
import time
from collections.abc import Callable, Collection, Sequence
from typing import Final, NamedTuple

import msgspec

from raftctl.client.api import split_address
from raftctl.cluster import clients
from raftctl.cluster.clients import HOLD_SECONDS_MAX, YOUNG_SECONDS, ClientSession
from raftctl.cluster.events import Event
from raftctl.cluster.facts import MemberReport
from raftctl.cluster.state import ClusterState, Phase
from raftctl.cluster.vip import IPAddress, parse_address
from raftctl.controller.process.tasks import wait_for
from raftctl.controller.vip.in_controller import VipWatch
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.hosts import tcp_sockets
from raftctl.mysql.client_sessions import close_dormant, close_if_idle, last_session_id, read_sessions
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.sessions import kill
from raftctl.mysql.observe.serving import Peer, Peers
from raftctl.planner.local.memory import Circumstances, ProbeResult
from raftctl.planner.reports import awaits_drain, may_drain
from raftctl.waiting import Deadline

logger = logging.getLogger(__name__)

_SAMPLE_SECONDS: Final = 0.5
_PROXY_SECONDS: Final = 0.7  # for HAProxy to ask again; one whose request is not held does so every 0.5 s
_PROXIES_MAX: Final = 1000
_SLICE_SECONDS: Final = 0.2  # then mysqld is probed, or its sessions are listed, again
_PAUSE_SECONDS_MAX: Final = 0.003
_SLOW_SECONDS: Final = 0.1  # the next list shows the end of such a transaction
_BATCH: Final = 25
_PING_SECONDS: Final = 0.2  # a ping that no statement follows in this time was a keepalive
# From the look at a session to its KILL, no client may get from BEGIN to COMMIT. So the limit is what this host needs
# if nothing holds mysqld's thread up: the fastest of the last attempts, less its way there and back.
_ATTEMPTS, _WAY_SECONDS, _FRESH_SECONDS_MIN = 8, 0.00015, 0.0003
_DORMANT_SECONDS: Final = 0.002  # the same for a session that is unlikely to wake just now


class _Proxy(NamedTuple):
    known_until: float
    holds: bool


class SessionDrain(Watcher):
    what = "draining sessions"
    checks_at_start = True
    expected = (MySQLError, OSError)
    log_level = logging.DEBUG

    def set_up(self) -> None:
        self._session = Session(self._context, 1.0, 1.0, on_connect=self._connected)
        self._last_ids: collections.deque[tuple[float, int]] = collections.deque(maxlen=16)  # with their times
        self._attempts: collections.deque[float] = collections.deque(maxlen=_ATTEMPTS)
        self._proxies: dict[IPAddress, _Proxy] = {}
        self._began = -math.inf  # of this switchover, if this member holds connections for it
        self._is_draining = False
        self._proxy_asked, self._progress = asyncio.Event(), asyncio.Event()
        self._context.log.listen(self._state_changed)

    @property
    def holds(self) -> bool:
        """Whether HAProxy should let new connections wait."""
        return self._context.clock() < self._began + HOLD_SECONDS_MAX

    @property
    def drained_version(self) -> int:
        return 0 if self._is_draining else self._context.log.state.version

    def proxy_asks(self, address: str, *, holds: bool, wait: float) -> None:
        """Note a `GET /role` that is answered within `wait` seconds. `holds`: its sender lets new connections wait."""
        ip = tcp_sockets.plain(address)
        self._proxies.pop(ip, None)
        self._proxies[ip] = _Proxy(self._context.clock() + wait + _PROXY_SECONDS, holds)
        if len(self._proxies) > _PROXIES_MAX:
            del self._proxies[next(iter(self._proxies))]
        self._proxy_asked.set()

    def add_facts(self, known: Circumstances, _: ProbeResult) -> Circumstances:
        is_draining = self._context.log.state.phase is Phase.SWITCHOVER and self._is_awaited()
        return msgspec.structs.replace(known, is_draining=is_draining)

    def heard(self, report: MemberReport) -> None:
        if report.member == self._context.log.state.previous_primary and not self._is_awaited():
            self._progress.set()

    async def is_over(self, state: ClusterState) -> bool:
        """Whether the switchover in `state` may take its next step on this member. Waits a moment for that."""
        if state.phase is not Phase.SWITCHOVER:
            return True
        if self._is_awaited():
            self._progress.clear()
            await wait_for(self._progress, _SLICE_SECONDS)
        return not self._is_awaited() and self._context.log.state.version == state.version

    async def open_transactions(self) -> list[ClientSession] | None:
        """Return those that a switchover would break; None if that cannot be told."""

        def read(proxies: Collection[IPAddress]) -> list[ClientSession]:
            sessions = read_sessions(self._session.open())
            routed = _routed(sessions, self._routed_peers(proxies))
            return clients.in_the_way(self._concerned(sessions, routed), routed)

        with contextlib.suppress(MySQLError, OSError):
            return await self._in_thread(read, self._known_proxies())
        return None

    # --- on the event loop -----------------------------------------------------------------------------

    def _state_changed(self, before: ClusterState, after: ClusterState) -> None:
        if (before.phase, before.primary) == (after.phase, after.primary):
            return
        steps_down = after.phase is Phase.SWITCHOVER and after.previous_primary == self._context.me
        self._is_draining = steps_down and self._mysqld.confirmed and may_drain(after, self._report)
        self._began = self._context.clock() if self._is_draining else -math.inf
        self._progress.set()
        if self._is_draining or after.primary == self._context.me:
            self.poke()

    def _is_awaited(self) -> bool:
        context, state = self._context, self._context.log.state
        if state.previous_primary == context.me:
            return self._is_draining and self.holds
        report = context.reports().get(state.previous_primary) if context.hears(state.previous_primary) else None
        return awaits_drain(state, report, context.clock() - context.log.version_since)

    def _known_proxies(self) -> list[IPAddress]:
        now = self._context.clock()
        return [ip for ip, proxy in self._proxies.items() if now < proxy.known_until]

    async def check(self) -> None:
        state, was_primary = self._context.log.state, self.pause_seconds is not None
        self.pause_seconds = _SAMPLE_SECONDS if state.primary == self._context.me else None
        if self._is_draining:
            await self._drain(self._began)
        elif was_primary and self.pause_seconds and (state.settings.vip_address or self._known_proxies()):
            await self._in_thread(self._sample)

    async def _drain(self, began: float) -> None:
        clock, proxies = self._context.clock, self._known_proxies()

        def is_wanted() -> bool:
            return self._began == began

        try:
            while clock() < began + _PROXY_SECONDS and not all(self._proxies[ip].holds for ip in self._known_proxies()):
                self._proxy_asked.clear()
                await wait_for(self._proxy_asked, _SLICE_SECONDS)
            if is_wanted():
                self._mysqld.watcher(VipWatch).hold_connections(self._port, until=began + HOLD_SECONDS_MAX)
                if ended := await self._in_thread(self._close_sessions, proxies, began, is_wanted):
                    why = f"they did not finish in time for the switchover: {clients.named(ended)}"
                    self._context.history.add(Event.SESSIONS_ENDED, why)
        except (MySQLError, OSError) as error:
            logger.warning("the switchover goes on without draining the sessions: %s", error)
        finally:
            if is_wanted():
                self._is_draining = False
                self._progress.set()
                self._context.report_now()
                self._mysqld.poke()

    # --- in the watcher's thread -----------------------------------------------------------------------

    @property
    def _port(self) -> int:
        return split_address(self._context.log.state.members[self._context.me].mysql or "")[1]

    def _connected(self, conn: Connection) -> None:
        self._last_ids.clear()  # mysqld may have restarted
        conn.allow_several_statements()

    def _sample(self) -> None:
        """MySQL does not tell the age of a session, but its ids only grow."""
        last = last_session_id(self._session.open())
        self._last_ids.append((self._context.clock(), last))

    def _concerned(self, sessions: list[ClientSession], routed: Collection[int]) -> list[ClientSession]:
        """In multi-primary mode, this server stays writable."""
        seen = self._report.observation
        stays = bool(seen and seen.group and seen.group.has_several_primaries)
        return [one for one in sessions if one.id in routed] if stays else sessions

    def _routed_peers(self, proxies: Collection[IPAddress]) -> set[Peer]:
        """Ask the kernel: it also knows the connections that mysqld has not accepted yet, and their local address."""
        address = self._context.log.state.settings.vip_address
        vip, senders = parse_address(address).ip if address else None, set(proxies)
        sockets = tcp_sockets.connections_to(self._port) if vip or senders else ()
        return {(str(one.peer), one.peer_port) for one in sockets if one.address == vip or one.peer in senders}

    def _close_sessions(
        self, proxies: Collection[IPAddress], began: float, is_wanted: Callable[[], bool]
    ) -> list[ClientSession]:
        """Return those that were not idle."""
        conn, clock, grace = (
            self._session.open(),
            self._context.clock,
            self._context.log.state.settings.switchover_grace,
        )
        unseen, until = self._routed_peers(proxies), began + clients.drain_seconds(grace)
        routed: set[int] = set()
        ended: dict[int, ClientSession] = {}
        closing_since = math.inf
        while is_wanted():
            sessions, now = read_sessions(conn), clock()
            found = _routed(sessions, unseen)
            routed |= found.keys()
            if unseen := unseen - set(found.values()):
                unseen &= self._routed_peers(proxies) if now < began + YOUNG_SECONDS else set()
            old_ids = [last for at, last in (*self._last_ids, (began, 1 << 32)) if at <= now - YOUNG_SECONDS]
            todo = clients.next_round(
                self._concerned(sessions, routed),
                routed,
                last_old=max(old_ids, default=0),
                grace=grace,
                is_late=now >= until,
            )
            for one in (one for one in todo.end if is_wanted()):
                kill(conn, one.id)
                ended[one.id] = one
            closing_since = min(closing_since, now) if todo.close else closing_since
            routed -= self._close_idle(conn, todo.close, now - closing_since, is_wanted)
            if not unseen and not todo.waited_for & routed:
                break
            time.sleep(min((now - began) / 50, _PAUSE_SECONDS_MAX))
        logger.info("drained the sessions in %.0f ms", 1000 * (clock() - began))
        return list(ended.values())

    def _close_idle(
        self, conn: Connection, sessions: list[ClientSession], tried_seconds: float, is_wanted: Callable[[], bool]
    ) -> set[int]:
        """Return those that are surely closed. The dormant ones go first: no pool misses them."""
        deadline, clock = Deadline(_SLICE_SECONDS), self._context.clock
        dormant, closed = [one for one in sessions if one.is_dormant], set()
        for batch in (dormant[at : at + _BATCH] for at in range(0, len(dormant), _BATCH)):
            if is_wanted() and not deadline.has_passed and close_dormant(conn, batch, within=_DORMANT_SECONDS):
                closed |= {one.id for one in batch}
        for one in sessions:
            if not (one.is_dormant or one.exceeds(_SLOW_SECONDS)) and is_wanted() and not deadline.has_passed:
                within, began = max(min(self._attempts, default=0.0) - _WAY_SECONDS, _FRESH_SECONDS_MIN), clock()
                if close_if_idle(conn, one, within=within, after_ping=tried_seconds >= _PING_SECONDS):
                    closed.add(one.id)
                self._attempts.append(clock() - began)
        return closed


def _routed(sessions: Sequence[ClientSession], peers: Collection[Peer]) -> dict[int, Peer]:
    known = Peers(peers)
    return {one.id: peer for one in sessions if (peer := known.find(one.peer))}
