"""The controller's part in the virtual IP: take it when mysqld opens, renew it, release it, and report on it."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from raftctl.client.api import split_address
from raftctl.cluster.facts import MySQLFacts, MySQLState, VipReport
from raftctl.cluster.state import Engine, MemberRole, Phase
from raftctl.cluster.vip import Claim, Vip, parse_address
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.process.tasks import in_own_thread, wait_for
from raftctl.controller.vip.files import Note, VipFiles
from raftctl.controller.vip.holder import Holder
from raftctl.hosts.vip_survey import obstacles
from raftctl.planner.lease import Lease
from raftctl.planner.local.vip import Standing, claim_of

logger = logging.getLogger(__name__)

_SURVEY_SECONDS: Final = 2.0
_NOT_PRIMARY: Final = (MySQLState.REPLICA, MySQLState.JOINING, MySQLState.DOWN)
_GONE: Final = Claim(has_successor=True)


class VipKeeper:
    """`report` is for the other members and `status`; None if the cluster has no VIP.

    `is_current()`: a majority has confirmed the state. Until then, the note of the last process names the address."""

    def __init__(
        self,
        context: MysqldContext,
        lease: Lease,
        *,
        is_current: Callable[[], bool],
        is_open: Callable[[], bool],
        mysql: Callable[[], MySQLFacts | None],
        failsafe_seconds: Callable[[], float],
        on_change: Callable[[], None],
    ) -> None:
        self.report: VipReport | None = None
        self._context = context
        self._lease = lease
        self._is_current = is_current
        self._is_open = is_open
        self._mysql = mysql
        self._failsafe_seconds = failsafe_seconds
        self._on_change = on_change
        self._files = VipFiles(context.directory)
        self._holder = Holder(context.endpoint, self._files)
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="vip")
        self._wake = context.log.watch()
        self._note_is_due = asyncio.Event()
        self._note: Note | None = None
        self._interface = (-1, "")  # the host's own setting, and the `settings_number` at which it was read
        self._acted_on = Claim()
        self._was_other = False
        self._obstacles, self._next_survey = "", -math.inf

    def opened(self) -> None:
        """Take the address now: mysqld has just been made writable."""
        self._wake.set()

    def observed(self) -> None:
        """Call this after each probe of mysqld."""
        if (mysql := self._mysql()) is not None and mysql.state in _NOT_PRIMARY:
            self._was_other = True
        if self._note is None:
            is_news = bool(self._context.log.state.settings.vip_address)
        else:
            is_news = _kind(self._claim()) != _kind(self._acted_on)
        if is_news:
            self._wake.set()

    async def run(self) -> None:
        self._note = await in_own_thread(self._files.note)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._write_notes())
            while True:
                self._wake.clear()
                await wait_for(self._wake, await self._tend())

    async def _tend(self) -> float | None:
        loop, earlier = asyncio.get_running_loop(), self._note
        vip = await self._wanted()
        pause = None
        if earlier is not None and (vip is None or vip.ip != earlier.vip.ip):
            await loop.run_in_executor(self._thread, self._holder.tend, earlier.vip, _GONE)
        claim = self._acted_on = self._claim()
        if vip is not None:
            pause = await loop.run_in_executor(self._thread, self._holder.tend, vip, claim)
            self._was_other &= not (self._holder.is_held and claim.is_open)
            self._publish(vip)
            if self._context.clock() >= self._next_survey or earlier is None or earlier.vip != vip:
                await self._survey(vip)
        self._publish(vip)
        is_group = self._context.log.state.engine is Engine.GROUP
        is_holder = self._holder.is_held or claim.is_open or bool(claim.seconds and earlier and earlier.is_holder)
        self._note = Note(vip, is_group, is_holder) if vip else None
        if self._note != earlier:
            self._note_is_due.set()
        return pause

    async def _wanted(self) -> Vip | None:
        state = self._context.log.state
        if not self._is_current() or state.phase is Phase.UNINITIALIZED:
            return self._note.vip if self._note else None
        if not state.settings.vip_address:
            return None
        if self._interface[0] != state.settings_number:
            self._interface = state.settings_number, await in_own_thread(self._files.interface)
        return Vip(parse_address(state.settings.vip_address), self._interface[1] or state.settings.vip_interface)

    def _claim(self) -> Claim:
        context, state = self._context, self._context.log.state
        now = context.clock()
        lease_seconds = self._lease.left(now)
        known = Standing(
            mysql=self._mysql(),
            confirmed=self._is_current(),
            has_leader=bool(context.leader()),
            is_open=self._is_open(),
            lease_seconds=lease_seconds,
            failsafe_seconds=self._failsafe_seconds(),
            is_new=not lease_seconds and not self._lease.is_over(now, ttl=state.settings.lease_ttl),
            was_other=self._was_other,
            was_holder=self._note is not None and self._note.is_holder,
            reports=context.reports(),
        )
        return claim_of(state, context.me, known)

    async def _survey(self, vip: Vip) -> None:
        """Look whether the address would work here, long before a failover brings it."""
        self._next_survey = self._context.clock() + _SURVEY_SECONDS
        state = self._context.log.state
        member = state.members.get(self._context.me)
        if state.phase is not Phase.STEADY or self._wake.is_set():  # nothing may delay a change of primary
            self._next_survey = -math.inf
        elif member is None or member.role is not MemberRole.DATA or member.mysql is None:
            self._obstacles = ""
        else:
            port = split_address(member.mysql)[1]
            found = await asyncio.get_running_loop().run_in_executor(self._thread, obstacles, vip, port)
            self._obstacles = "; ".join(found.values())

    def _publish(self, vip: Vip | None) -> None:
        before, problem = self.report, self._obstacles or self._holder.error or ""
        self.report = VipReport(str(vip.address), self._holder.is_held, problem) if vip else None
        if self.report != before:
            self._on_change()

    async def _write_notes(self) -> None:
        """A task of its own: the address must not wait for a disk."""
        while True:
            await self._note_is_due.wait()
            self._note_is_due.clear()
            try:
                await in_own_thread(lambda: self._files.write_note(self._note))
            except OSError as error:  # a full disk must not end the controller
                logger.debug("cannot tell the watchdog of the VIP: %s", error.strerror)
                await wait_for(self._note_is_due, _SURVEY_SECONDS)


def _kind(claim: Claim) -> Claim:
    return claim._replace(seconds=bool(claim.seconds), announces=False)
