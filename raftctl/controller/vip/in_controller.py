"""The controller's part in the virtual IP: take it when mysqld opens, renew it, release it, and report on it."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from typing import Final

from raftctl.cluster.settings.vip import Claim, Vip, parse_address
from raftctl.cluster.state import Engine, MemberRole, Phase
from raftctl.controller.process.tasks import in_own_thread, wait_for
from raftctl.controller.vip.files import Note, VipFiles
from raftctl.controller.vip.holder import Holder
from raftctl.controller.watchers.base import Watcher
from raftctl.controller.watchers.replication.failsafe import FailsafeWatch
from raftctl.host_port import split_address
from raftctl.hosts.syn_hold import SynHold
from raftctl.hosts.vip_survey import obstacles
from raftctl.planner.local.vip import OwnPlace, claim_of
from raftctl.reports.facts import MemberReport, MySQLState, VipReport

logger = logging.getLogger(__name__)

_SURVEY_SECONDS: Final = 2.0
_NOT_PRIMARY: Final = (MySQLState.REPLICA, MySQLState.JOINING, MySQLState.DOWN)
_GONE: Final = Claim(has_successor=True)


class VipWatch(Watcher):
    """`report` is for the other members and `status`; None if the cluster has no VIP.

    Until a majority has confirmed the state, the note of the last process names the address."""

    what = "keeping the VIP"
    checks_at_start = True

    def set_up(self) -> None:
        self.report: VipReport | None = None
        self._files = VipFiles(self._context.directory)
        self._holder = Holder(self._context.endpoint, self._files)
        self._due = self._context.log.watch()
        self._note_is_due = asyncio.Event()
        self._note: Note | None = None
        self._interface = (-1, "")  # the host's own setting, and the `settings_number` at which it was read
        self._acted_on = Claim()
        self._was_other = False
        self._obstacles, self._next_survey = "", -math.inf
        self._hold: SynHold | None = None
        self._hold_until = -math.inf

    def hold_connections(self, port: int, *, until: float) -> None:
        """Let new connections wait until the address has moved, or the switchover is given up."""
        self._hold_until = until
        if self._note is not None and self._holder.is_present and self._hold is None:
            try:
                self._hold = SynHold(self._note.vip.ip, port)
            except OSError as error:
                logger.warning("new connections at the VIP cannot wait for the switchover: %s", error.strerror)

    def _end_hold_if_due(self) -> None:
        """A mysqld that starts needs the port."""
        if (hold := self._hold) is None:
            return
        stays = self._context.log.state.primary == self._context.me and self._mysqld.takes_clients
        is_down = self._mysqld.last_probe.state is MySQLState.DOWN
        if stays or is_down or not self._holder.is_present or self._context.clock() >= self._hold_until:
            self._hold = None
            with contextlib.suppress(OSError):  # the clients repeat their SYNs
                logger.info("passed on %d connections that waited at the VIP", hold.release())

    def heard(self, _: MemberReport) -> None:
        if self._hold is not None and self._claim().has_successor:
            self.poke()

    def decided(self) -> None:
        self._end_hold_if_due()
        if (mysql := self._report.mysql) is not None and mysql.state in _NOT_PRIMARY:
            self._was_other = True
        if self._note is None:
            is_news = bool(self._context.log.state.settings.vip_address)
        else:
            is_news = _kind(self._claim()) != _kind(self._acted_on)
        if is_news:
            self.poke()

    async def run(self) -> None:
        self._note = await in_own_thread(self._files.note)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._write_notes())
            await super().run()

    async def check(self) -> None:
        earlier, self.pause_seconds = self._note, None
        vip = await self._wanted()
        if earlier is not None and (vip is None or vip.ip != earlier.vip.ip):
            await self._in_thread(self._holder.tend, earlier.vip, _GONE)
        claim = self._acted_on = self._claim()
        if vip is not None:
            self.pause_seconds = await self._in_thread(self._holder.tend, vip, claim)
            self._end_hold_if_due()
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

    async def _wanted(self) -> Vip | None:
        state = self._context.log.state
        if not self._mysqld.confirmed or state.phase is Phase.UNINITIALIZED:
            return self._note.vip if self._note else None
        if not state.settings.vip_address:
            return None
        if self._interface[0] != state.settings_number:
            self._interface = state.settings_number, await in_own_thread(self._files.interface)
        return Vip(parse_address(state.settings.vip_address), self._interface[1] or state.settings.vip_interface)

    def _claim(self) -> Claim:
        context, state = self._context, self._context.log.state
        now = context.clock()
        lease_seconds = self._mysqld.lease.left(now)
        known = OwnPlace(
            mysql=self._report.mysql,
            confirmed=self._mysqld.confirmed,
            has_leader=bool(context.leader()),
            is_open=self._mysqld.takes_clients,
            lease_seconds=lease_seconds,
            failsafe_seconds=self._mysqld.watcher(FailsafeWatch).left(),
            is_new=not lease_seconds and not self._mysqld.lease.is_over(now, ttl=state.settings.lease_ttl),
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
        if state.phase is not Phase.STEADY or self._due.is_set():  # nothing may delay a change of primary
            self._next_survey = -math.inf
        elif member is None or member.role is not MemberRole.DATA or member.mysql is None:
            self._obstacles = ""
        else:
            port = split_address(member.mysql)[1]
            found = await self._in_thread(obstacles, vip, port)
            self._obstacles = "; ".join(found.values())

    def _publish(self, vip: Vip | None) -> None:
        before, problem = self.report, self._obstacles or self._holder.error or ""
        self.report = VipReport(str(vip.address), self._holder.is_held, problem) if vip else None
        if self.report != before:
            self._context.report_now()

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
