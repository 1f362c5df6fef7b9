"""The controller's side of the failsafe (rule R14): keep the terms current, and use them when the lease runs low."""

from __future__ import annotations

import logging

from raftctl.cluster.events import Event
from raftctl.controller.failsafe import WHY, Failsafe, look_seconds
from raftctl.controller.process.tasks import rest
from raftctl.controller.watchdog.protocol import WatchdogFiles
from raftctl.controller.watchers.base import Watcher
from raftctl.planner.engines import rules_for
from raftctl.planner.local.failsafe import Agreement

logger = logging.getLogger(__name__)


class FailsafeWatch(Watcher):
    what = "keeping the failsafe"
    checks_at_start = True

    def set_up(self) -> None:
        self._step, terms_file = self._mysqld.step, WatchdogFiles(self._context.directory).failsafe
        self._failsafe = Failsafe(self._context.endpoint, terms_file, self._step.permit)
        self._thread = self._failsafe.executor
        self._is_told = False
        self._due = self._context.log.watch()

    def left(self) -> float:
        return self._step.failsafe_seconds(self._context.log.state, self._context.clock())

    async def check(self) -> None:
        context, self.pause_seconds = self._context, None
        if not rules_for(context.log.state.engine).needs_lease:
            return
        await self._keep_terms()
        ttl = context.log.state.settings.lease_ttl
        if self._step.terms.agreed == Agreement(None):
            return
        if self._step.needs_look(context.log.state, context.clock()):
            await self._in_thread(self._failsafe.look)
            self._tell(ttl)
            await rest(look_seconds(ttl))  # a change of the state does not hurry the next look
            self.poke()
        else:
            self._is_told, self.pause_seconds = False, min(ttl / 8, 1.0)

    async def _keep_terms(self) -> None:
        if (agreement := self._step.terms_to_store(self._context.log.state, self._context.reports())) is None:
            return
        try:
            await self._in_thread(self._failsafe.agree, agreement.terms)
        except OSError as error:  # a full disk must not end the controller
            logger.debug("cannot write the failsafe's terms: %s", error.strerror)
            agreement = None
        self._step.terms.stored(agreement)

    def _tell(self, ttl: float) -> None:
        if self.left() and self._mysqld.lease.is_over(self._context.clock(), ttl=ttl) and not self._is_told:
            self._is_told = True
            logger.warning("failsafe: %s", WHY)
            self._context.history.add(Event.FAILSAFE, WHY)
