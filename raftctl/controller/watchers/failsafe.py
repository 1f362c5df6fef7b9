"""The controller's side of the failsafe (rule R14): keep the terms current, and use them when the lease runs low."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from raftctl.cluster.events import Event
from raftctl.cluster.failsafe import Terms
from raftctl.controller.failsafe import WHY, Failsafe, look_seconds
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.process.tasks import rest, wait_for
from raftctl.controller.watchdog.protocol import WatchdogFiles
from raftctl.planner.engines import rules_for
from raftctl.planner.lease import Lease
from raftctl.planner.semi_sync.primary import terms_for

logger = logging.getLogger(__name__)


class FailsafeKeeper:
    """`is_current()`: a majority has confirmed the state. Until then, the terms of the last process stay."""

    def __init__(
        self, context: MysqldContext, lease: Lease, *, is_current: Callable[[], bool], is_writable: Callable[[], bool]
    ) -> None:
        self._context = context
        self._lease = lease
        self._is_current = is_current
        self._is_writable = is_writable
        terms_file = WatchdogFiles(context.directory).failsafe
        self._failsafe = Failsafe(context.endpoint, terms_file)
        self.has_inherited = terms_file.exists()  # this member was the primary when the last process ended
        self._agreed: list[Terms | None] = []  # what this process has written; empty at first
        self._uuids: dict[str, str] = {}  # a replica goes on receiving while its controller cannot observe it
        self._is_told = False
        self._changed = context.log.watch()

    def left(self) -> float:
        """Return the seconds for which the failsafe lets a writable mysqld stay so."""
        if self._is_current() and self._context.log.state.primary != self._context.me:
            return 0.0
        return max(0.0, self._failsafe.until - self._context.clock())

    async def run(self) -> None:
        loop, context = asyncio.get_running_loop(), self._context
        while rules_for(context.log.state.engine).needs_lease:
            self._changed.clear()
            await self._keep_terms()
            ttl = context.log.state.settings.lease_ttl
            if self._agreed == [None]:
                await wait_for(self._changed, None)
            elif self._is_writable() and self._lease.left(context.clock()) < ttl / 2:
                await loop.run_in_executor(self._failsafe.executor, self._failsafe.look)
                self._tell(ttl)
                await rest(look_seconds(ttl))
            else:
                self._is_told = False
                await wait_for(self._changed, min(ttl / 8, 1.0))

    async def _keep_terms(self) -> None:
        state = self._context.log.state
        if not self._is_current():
            return
        if state.primary != self._context.me:
            self._uuids = {}
        reports = self._context.reports() if state.primary == self._context.me else {}
        self._uuids |= {name: report.observation.server_uuid for name, report in reports.items() if report.observation}
        terms = terms_for(state, self._context.me, self._uuids)
        unheard = set(state.sync_set) - {*state.locked, *self._uuids}
        if self._agreed == [terms] or (terms is not None and unheard and self.has_inherited):
            return  # the last process knew the UUIDs of members whose controllers are still down
        try:
            await asyncio.get_running_loop().run_in_executor(self._failsafe.executor, self._failsafe.agree, terms)
        except OSError as error:  # a full disk must not end the controller; earlier terms are still safe
            logger.debug("cannot write the failsafe's terms: %s", error.strerror)
            self._agreed = []
        else:
            self._agreed, self.has_inherited = [terms], False

    def _tell(self, ttl: float) -> None:
        if self.left() and self._lease.is_over(self._context.clock(), ttl=ttl) and not self._is_told:
            self._is_told = True
            logger.warning("failsafe: %s", WHY)
            self._context.history.add(Event.FAILSAFE, WHY)
