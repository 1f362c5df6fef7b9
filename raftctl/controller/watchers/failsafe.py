"""The controller's side of the failsafe (rule R14): keep the terms current, and use them when the lease runs low."""

from __future__ import annotations

import logging

import msgspec

from raftctl.cluster.events import Event
from raftctl.cluster.failsafe import Terms
from raftctl.controller.failsafe import WHY, Failsafe, look_seconds
from raftctl.controller.process.tasks import rest
from raftctl.controller.watchdog.protocol import WatchdogFiles
from raftctl.controller.watchers.base import Watcher
from raftctl.planner.engines import rules_for
from raftctl.planner.local.memory import Circumstances, ProbeResult
from raftctl.planner.semi_sync.primary import terms_for

logger = logging.getLogger(__name__)


class FailsafeWatch(Watcher):
    """Until a majority has confirmed the state, the terms of the last process stay."""

    what = "keeping the failsafe"
    checks_at_start = True

    def set_up(self) -> None:
        terms_file = WatchdogFiles(self._context.directory).failsafe
        self._failsafe = Failsafe(self._context.endpoint, terms_file)
        self._thread = self._failsafe.executor
        self._has_inherited = terms_file.exists()  # this member was the primary when the last process ended
        self._agreed: list[Terms | None] = []  # what this process has written; empty at first
        self._uuids: dict[str, str] = {}  # a replica goes on receiving while its controller cannot observe it
        self._is_told = False
        self._due = self._context.log.watch()

    def add_facts(self, known: Circumstances, _: ProbeResult) -> Circumstances:
        return msgspec.structs.replace(known, was_primary=self._has_inherited)

    def left(self) -> float:
        """Return the seconds for which the failsafe lets a writable mysqld stay so."""
        if self._mysqld.confirmed and self._context.log.state.primary != self._context.me:
            return 0.0
        return max(0.0, self._failsafe.until - self._context.clock())

    async def check(self) -> None:
        context, self.pause_seconds = self._context, None
        if not rules_for(context.log.state.engine).needs_lease:
            return
        await self._keep_terms()
        ttl = context.log.state.settings.lease_ttl
        if self._agreed == [None]:
            return
        if self._mysqld.may_be_writable and self._mysqld.lease.left(context.clock()) < ttl / 2:
            await self._in_thread(self._failsafe.look)
            self._tell(ttl)
            await rest(look_seconds(ttl))  # a change of the state does not hurry the next look
            self.poke()
        else:
            self._is_told, self.pause_seconds = False, min(ttl / 8, 1.0)

    async def _keep_terms(self) -> None:
        state = self._context.log.state
        if not self._mysqld.confirmed:
            return
        if state.primary != self._context.me:
            self._uuids = {}
        reports = self._context.reports() if state.primary == self._context.me else {}
        self._uuids |= {name: report.observation.server_uuid for name, report in reports.items() if report.observation}
        terms = terms_for(state, self._context.me, self._uuids)
        unheard = set(state.sync_set) - {*state.locked, *self._uuids}
        if self._agreed == [terms] or (terms is not None and unheard and self._has_inherited):
            return  # the last process knew the UUIDs of members whose controllers are still down
        try:
            await self._in_thread(self._failsafe.agree, terms)
        except OSError as error:  # a full disk must not end the controller; earlier terms are still safe
            logger.debug("cannot write the failsafe's terms: %s", error.strerror)
            self._agreed = []
        else:
            self._agreed, self._has_inherited = [terms], False

    def _tell(self, ttl: float) -> None:
        if self.left() and self._mysqld.lease.is_over(self._context.clock(), ttl=ttl) and not self._is_told:
            self._is_told = True
            logger.warning("failsafe: %s", WHY)
            self._context.history.add(Event.FAILSAFE, WHY)
