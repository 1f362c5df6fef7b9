"""Before a switchover stops writes: hold new connections, and close the routed sessions (`reports/clients.py`).

It all happens on the old primary in the phase SWITCHOVER, and ends with that phase, with this process, or at a
deadline. It only delays the steps of a switchover. If it fails, they go on."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from typing import Final, NamedTuple

from raftctl.cluster.events import Event
from raftctl.cluster.settings.vip import IPAddress, parse_address
from raftctl.cluster.state import ClusterState
from raftctl.controller.mysqld.session_closer import Routes, SessionCloser
from raftctl.controller.process.tasks import wait_for
from raftctl.controller.vip.in_controller import VipWatch
from raftctl.controller.watchers.base import Watcher
from raftctl.errors import MySQLError
from raftctl.host_port import split_address
from raftctl.hosts import tcp_sockets
from raftctl.reports import clients
from raftctl.reports.clients import ClientSession
from raftctl.reports.facts import MemberReport

logger = logging.getLogger(__name__)

_SAMPLE_SECONDS: Final = 0.5
_PROXY_SECONDS: Final = 0.7  # for HAProxy to ask again; one whose request is not held does so every 0.5 s
_PROXIES_MAX: Final = 1000
_SLICE_SECONDS: Final = 0.2  # then mysqld is probed again


class _Proxy(NamedTuple):
    known_until: float
    holds: bool


class SessionDrain(Watcher):
    what = "draining sessions"
    checks_at_start = True
    expected = (MySQLError, OSError)
    log_level = logging.DEBUG

    def set_up(self) -> None:
        self._closer = SessionCloser(self._context)
        self._proxies: dict[IPAddress, _Proxy] = {}
        self._plan = self._mysqld.step.drain
        self._proxy_asked, self._progress = asyncio.Event(), asyncio.Event()
        self._context.log.listen(self._state_changed)

    @property
    def holds(self) -> bool:
        """Whether HAProxy should let new connections wait."""
        return self._context.clock() < self._plan.holds_until

    def proxy_asks(self, address: str, *, holds: bool, wait: float) -> None:
        """Note a `GET /role` that is answered within `wait` seconds. `holds`: its sender lets new connections wait."""
        ip = tcp_sockets.plain(address)
        self._proxies.pop(ip, None)
        self._proxies[ip] = _Proxy(self._context.clock() + wait + _PROXY_SECONDS, holds)
        if len(self._proxies) > _PROXIES_MAX:
            del self._proxies[next(iter(self._proxies))]
        self._proxy_asked.set()

    def heard(self, report: MemberReport) -> None:
        state, now = self._context.log.state, self._context.clock()
        if state.steps_down(report.member) and not self._plan.is_awaited(state, {report.member: report}, now):
            self._progress.set()

    async def wait(self) -> None:
        """Wait a moment for the end of the drain."""
        self._progress.clear()
        await wait_for(self._progress, _SLICE_SECONDS)

    async def open_transactions(self) -> list[ClientSession] | None:
        """Return those that a switchover would break; None if that cannot be told."""
        with contextlib.suppress(MySQLError, OSError):
            return await self._in_thread(self._closer.open_transactions, self._routes())
        return None

    def _state_changed(self, before: ClusterState, after: ClusterState) -> None:
        if (before.phase, before.primary) != (after.phase, after.primary):
            self._progress.set()
            if after.serving == self._context.me:
                self.poke()

    def _known_proxies(self) -> list[IPAddress]:
        now = self._context.clock()
        return [ip for ip, proxy in self._proxies.items() if now < proxy.known_until]

    async def check(self) -> None:
        state, was_primary = self._context.log.state, self.pause_seconds is not None
        self.pause_seconds = _SAMPLE_SECONDS if state.primary == self._context.me else None
        if self._plan.since is not None:
            await self._drain(self._plan.since)
        elif was_primary and self.pause_seconds and (state.settings.vip_address or self._known_proxies()):
            await self._in_thread(self._closer.sample)

    async def _drain(self, began: float) -> None:
        clock, routes, grace = self._context.clock, self._routes(), self._context.log.state.settings.switchover_grace

        def is_wanted() -> bool:
            return self._plan.since == began

        try:
            while clock() < began + _PROXY_SECONDS and not all(self._proxies[ip].holds for ip in self._known_proxies()):
                self._proxy_asked.clear()
                await wait_for(self._proxy_asked, _SLICE_SECONDS)
            if is_wanted():
                self._mysqld.watcher(VipWatch).hold_connections(routes.port, until=self._plan.holds_until)
                self._record(await self._in_thread(self._closer.close_all, routes, began, grace, is_wanted))
                logger.info("drained the sessions in %.0f ms", 1000 * (clock() - began))
        except (MySQLError, OSError) as error:
            logger.warning("the switchover goes on without draining the sessions: %s", error)
        finally:
            if is_wanted():
                self._plan.ended()
                self._progress.set()
                self._context.report_now()
                self._mysqld.poke()

    def _record(self, ended: list[ClientSession]) -> None:
        for event, writes in ((Event.SESSIONS_ENDED, True), (Event.QUERIES_ENDED, False)):
            if these := [one for one in ended if one.writes is writes]:
                why = f"they did not finish in time for the switchover: {clients.named(these)}"
                self._context.history.add(event, why)

    def _routes(self) -> Routes:
        state, seen = self._context.log.state, self._report.observation
        me, vip = self._context.members().get(self._context.me), state.settings.vip_address
        return Routes(
            port=split_address(me.mysql)[1] if me and me.mysql else 0,
            vip=parse_address(vip).ip if vip else None,
            proxies=frozenset(self._known_proxies()),
            stays_writable=bool(seen and seen.group and seen.group.has_several_primaries),
            flushes_tables=not state.engine.traits.elects_primary,
        )
