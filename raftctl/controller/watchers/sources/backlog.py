"""Keep a source's backlog: what this member has received and not applied (rules R15, R22).

Only an open primary can apply it. On any other member the channel stays, stopped, until the cluster has executed the
backlog. So a change of primary waits for nothing, and a member that gets the role back goes on applying. The relay log
is copied once the source cannot send it again, and before the channel has to go."""

from __future__ import annotations

import asyncio
import shlex
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules.sources import findings_of, source_with
from raftctl.cluster.state import OutsideSource
from raftctl.controller import kept_files
from raftctl.controller.process.tasks import in_own_thread
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.controller.watchers.data.kept_data import KeptDataWatch
from raftctl.controller.watchers.sources.passwords import TROUBLE_SECONDS, SourceWatch
from raftctl.errors import MySQLError
from raftctl.mysql.replication import relay_log
from raftctl.mysql.sources.survey import survey
from raftctl.planner.local.memory import Circumstances, ProbeResult
from raftctl.reports.facts import Kept
from raftctl.reports.observation import SourceChannel
from raftctl.secret import Secret

_CALL_SECONDS: Final = 10.0


class BacklogWatch(Watcher):
    """`uncopied` lists the backlogs that stay in mysqld's own relay log, because their copy has failed."""

    what = "keeping the backlogs of the sources"

    def set_up(self) -> None:
        self._logins: dict[str, tuple[OutsideSource, Secret]] = {}  # as long as the channel is here
        self._ended: set[str] = set()
        self._copying = asyncio.Lock()
        self.uncopied: tuple[Kept, ...] = ()

    def add_facts(self, known: Circumstances, probe: ProbeResult) -> Circumstances:
        has_channels = probe.observation is not None and probe.observation.sources
        return replace(known, kept_backlog=self._keeper.backlog) if has_channels else known

    def decided(self) -> None:
        if (seen := self._mysqld.last_probe.observation) is None or not (seen.sources or self._logins or self._ended):
            return
        here = {channel.name for channel in seen.sources}
        self._logins = {name: login for name, login in self._logins.items() if name in here}
        for name in here:
            source = source_with(self._context.log.state, name)
            if source and (password := self._mysqld.watcher(SourceWatch).password(name)):
                self._logins[name] = source, password
        if (ended := {channel.name for channel, _ in self._backlogs() if not channel.runs}) != self._ended:
            self._ended = ended
            self.poke()

    async def check(self) -> None:
        self.pause_seconds, uncopied = TROUBLE_SECONDS if self._ended else None, []
        state = self._context.log.state
        for channel, backlog in self._backlogs() if self._mysqld.confirmed else ():
            is_followed = source_with(state, channel.name) is not None
            is_own = is_followed and state.primary == self._context.me
            if channel.runs or (is_own and not channel.applier_error):
                continue
            is_delivered = await self._is_delivered(channel.name, backlog)
            if is_delivered and is_followed and not is_own:
                continue
            try:
                await self._keep(channel.name, backlog, is_delivered=is_delivered)
            except (OSError, MySQLError) as error:
                uncopied.append(self._in_place(channel.name, backlog, error))
        self.uncopied = tuple(uncopied)

    async def before_clone(self) -> None:
        """Copy every backlog. Raises OSError or MySQLError if that fails for one that its source cannot send again."""
        for channel, backlog in self._backlogs():
            is_delivered = await self._is_delivered(channel.name, backlog)
            try:
                await self._keep(channel.name, backlog, is_delivered=is_delivered)
            except (OSError, MySQLError):
                if not is_delivered:
                    raise

    @property
    def _keeper(self) -> KeptDataWatch:
        return self._mysqld.watcher(KeptDataWatch)

    def _backlogs(self) -> list[tuple[SourceChannel, GTIDSet]]:
        """Return the channels with a backlog that no copy has."""
        seen = self._mysqld.last_probe.observation
        found = [(one, one.received - seen.gtid_executed) for one in seen.sources] if seen else []
        return [(channel, backlog) for channel, backlog in found if not backlog <= self._keeper.backlog]

    async def _is_delivered(self, channel: str, backlog: GTIDSet) -> bool:
        """Whether the source answers now, and has all of `backlog` in its binary logs."""
        if channel not in self._logins or findings_of(self._context.log.state, channel).changed:
            return False
        source, password = self._logins[channel]
        facts = await in_own_thread(partial(survey, source.login, password, (), in_full=False))
        return backlog <= facts.executed - facts.purged

    async def _keep(self, channel: str, backlog: GTIDSet, *, is_delivered: bool) -> None:
        def copy() -> None:
            if not backlog <= kept_files.backlog_in(self._context.directory):
                with Session(self._context, _CALL_SECONDS, _CALL_SECONDS).another() as conn:
                    logs = relay_log.locate(conn, channel)
                self._keeper.keep_backlog(logs, channel, backlog, _what(backlog), is_precaution=is_delivered)

        async with self._copying:
            await self._in_thread(copy)
        self._keeper.poke()

    def _in_place(self, channel: str, backlog: GTIDSet, error: Exception) -> Kept:
        place = Path(self._mysqld.files.datadir) if self._mysqld.files else Path()
        why = f"{_what(backlog)}. raftctl moves it to a copy when it can: {error}"
        reset = f"RESET REPLICA ALL FOR CHANNEL '{channel}'"
        return Kept(str(place), 0, why, shlex.join(["mysql", "-e", reset]), is_missed=True)


def _what(backlog: GTIDSet) -> str:
    return f"the relay log of a source, with {backlog.count()} transactions that the cluster has not applied: {backlog}"
