"""Bring this member's findings about the sources into the log, and act on them meanwhile (rule R22)."""

from __future__ import annotations

import asyncio
from typing import Final

from raftctl.cluster.commands import LearnFindings
from raftctl.cluster.rules.sources import findings_of, source_with
from raftctl.cluster.source_findings import Compared, SourceFindings
from raftctl.controller.coordination.messages import Propose
from raftctl.controller.process.tasks import until
from raftctl.controller.watchers.base import Watcher
from raftctl.controller.watchers.sources.passwords import TROUBLE_SECONDS, SourceWatch
from raftctl.migrations import source_files
from raftctl.migrations.log import edge
from raftctl.reports.facts import MemberReport

COMMIT_SECONDS: Final = 10.0
_POLL_SECONDS: Final = 0.05


class SourceFindingsWatch(Watcher):
    """Everything on this member reads the findings through `known`, which also has those that the state still lacks.

    A restart forgets these. The check before each start of a receiver then finds a changed history again."""

    what = "storing the findings about the sources"
    checks_at_start = True

    def set_up(self) -> None:
        self._files = source_files.SourceFiles(self._context.directory)
        self._uncommitted = self._files.findings()  # by channel

    def known(self, channel: str) -> SourceFindings:
        return self._committed(channel).merged(self._uncommitted.get(channel, SourceFindings()))

    def learn(self, channel: str, found: SourceFindings) -> None:
        if self._is_wanted(channel) and not self.known(channel).includes(found):
            self._uncommitted = self._uncommitted | {channel: self.known(channel).merged(found)}
            self._context.report_now()
            self.poke()

    async def keep_compared(self, channel: str, compared: Compared) -> bool:
        """Answer the administrator. Return whether the comparison is stored, and no other one has overtaken it."""
        self.learn(channel, SourceFindings(compared=compared))
        if self.known(channel).compared.bounded() != compared.bounded():
            return False
        if await self._keep_files():
            return True
        await until(
            lambda: self._committed(channel).compared.serial >= compared.serial,
            timeout=COMMIT_SECONDS,
            every=_POLL_SECONDS,
        )
        return self._committed(channel).compared == compared.bounded()

    @property
    def report(self) -> dict[str, SourceFindings]:
        return source_files.for_peers(self._context.log.state, self._uncommitted)

    def heard(self, report: MemberReport) -> None:
        for channel, found in report.source_histories.items():
            self.learn(channel, found)

    async def check(self) -> None:
        if self._mysqld.confirmed:  # an old state may lack a source
            await asyncio.gather(*(self._propose(*item) for item in self._uncommitted.items()))
            self._uncommitted = {
                channel: found
                for channel, found in self._uncommitted.items()
                if self._is_wanted(channel) and not self._committed(channel).includes(found.bounded())
            }
        if self._uncommitted or self._files.exist:
            await self._keep_files()
        self.pause_seconds = TROUBLE_SECONDS if self._uncommitted or self._files.exist else None

    async def _propose(self, channel: str, found: SourceFindings) -> None:
        state = self._context.log.state
        command = LearnFindings(member=self._context.me, channel=channel, found=found.bounded())
        is_news = source_with(state, channel) and not self._committed(channel).includes(command.found)
        if is_news and not edge.needs_upgrade(state, command):
            await self._context.ask_leader(Propose(command))

    async def _keep_files(self) -> bool:
        return await self._in_thread(self._files.keep, self._context.log.state, self._uncommitted)

    def _committed(self, channel: str) -> SourceFindings:
        return findings_of(self._context.log.state, channel)

    def _is_wanted(self, channel: str) -> bool:
        """`source add` offers the password of a new channel before the log has that channel."""
        is_offered = self._mysqld.watcher(SourceWatch).password(channel)
        return bool(source_with(self._context.log.state, channel) or is_offered)
