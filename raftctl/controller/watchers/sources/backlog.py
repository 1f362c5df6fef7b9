"""Keep a source's backlog: what this member has received and not applied (rules R15, R22).

Only an open primary can apply it. On any other member the channel stays, stopped, until the cluster has executed the
backlog. So a change of primary waits for nothing, and a member that gets the role back goes on applying. The relay log
is copied once the source cannot send it again, and before the channel has to go.

The primary fetches a backlog again in two cases. Its applier has failed, perhaps on a damaged relay log. Or another
primary has overtaken it by following the source meanwhile: if the source has lost transactions and reused their GTIDs,
the old relay log belongs to another history than the cluster's."""

from __future__ import annotations

import asyncio
import shlex
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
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
from raftctl.member_files.state_file import StateFile
from raftctl.mysql.replication import relay_log
from raftctl.mysql.sources.survey import survey
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.reports.facts import Kept
from raftctl.reports.observation import MySQLObservation, SourceChannel
from raftctl.reports.sources import SourceFacts
from raftctl.secret import Secret

_CALL_SECONDS: Final = 10.0


class _Left(msgspec.Struct, frozen=True):
    """The backlog with which each channel has stopped. What is executed of it since then has come another way."""

    by_channel: dict[str, str] = {}


FILE: Final = StateFile("source-backlogs.json", _Left)


class BacklogWatch(Watcher):
    """`uncopied` lists the backlogs that stay in mysqld's own relay log, because their copy has failed.

    `spare` has the transactions that this primary fetches again. In `WATCHERS`, this follows `SourceHistoryWatch`."""

    what = "keeping the backlogs of the sources"

    def set_up(self) -> None:
        self._logins: dict[str, tuple[OutsideSource, Secret]] = {}  # as long as the channel is here
        self._ended: dict[str, bool] = {}  # the stopped channels with a backlog, and whether this member follows them
        self._left = self._saved = FILE.load(self._context.directory) or _Left()
        self._judged: set[str] = set()  # the primary's channels whose backlog is known to be spare, or to be applied
        self._copying = asyncio.Lock()
        self.uncopied: tuple[Kept, ...] = ()
        self.spare = GTIDSet()

    def add_facts(self, known: Circumstances, probe: ProbeResult) -> Circumstances:
        if (seen := probe.observation) is None or not seen.sources:
            return known
        unchecked = known.unchecked_sources | (self._overtaken(seen) - self._judged)
        return replace(known, kept_backlog=self._keeper.backlog, spare_backlog=self.spare, unchecked_sources=unchecked)

    def decided(self) -> None:
        seen = self._mysqld.last_probe.observation
        if seen is None or not (seen.sources or self._logins or self._ended or self._left.by_channel):
            return
        here = {channel.name for channel in seen.sources}
        self._logins = {name: login for name, login in self._logins.items() if name in here}
        for name in here:
            source = source_with(self._context.log.state, name)
            if source and (password := self._mysqld.watcher(SourceWatch).password(name)):
                self._logins[name] = source, password
        stopped = {channel.name: backlog for channel, backlog in _backlogs(seen) if not channel.runs}
        before = self._left.by_channel
        self._left = _Left({name: before.get(name) or str(backlog) for name, backlog in stopped.items()})
        ended = {name: self._is_own(name) for name in stopped}
        if ended != self._ended or stopped.keys() != before.keys():
            self._ended = ended
            self.poke()

    async def check(self) -> None:
        self.pause_seconds = TROUBLE_SECONDS if self._ended else None
        if (left := self._left) != self._saved and await self._save(FILE, left):
            self._saved = left
        seen = self._mysqld.last_probe.observation if self._mysqld.confirmed else None
        uncopied, spare, judged, overtaken = [], GTIDSet(), set(), self._overtaken(seen)
        for channel, backlog in _backlogs(seen):
            name, is_own = channel.name, self._is_own(channel.name)
            needs_copy = (channel.applier_error or name in overtaken) if is_own else backlog - self._keeper.backlog
            if channel.runs or not needs_copy:
                continue
            facts = await self._survey(name)
            is_delivered = self._is_delivered(name, backlog, facts)
            in_place = await self._secure(name, backlog, is_delivered=is_delivered)
            uncopied += [in_place] if in_place else []
            if not is_own:
                continue
            # A source that has purged the backlog had it, so it is part of the history, and only this relay log has it.
            is_doubted = name in overtaken and bool(facts.executed) and not backlog & facts.purged
            if not (is_doubted and in_place):  # else it is neither applied nor dropped
                judged.add(name)
                spare |= backlog if is_delivered or is_doubted else GTIDSet()
        self.uncopied = tuple(uncopied)
        if (spare, judged) != (self.spare, self._judged):
            self.spare, self._judged = spare, judged
            self._mysqld.poke()

    async def _secure(self, channel: str, backlog: GTIDSet, *, is_delivered: bool) -> Kept | None:
        """Copy the backlog, unless another primary can fetch it. Return what must stay for lack of a copy."""
        is_own = self._is_own(channel)
        try:
            if is_own or not (is_delivered and source_with(self._context.log.state, channel)):
                await self._keep(channel, backlog, is_delivered=is_delivered)
        except (OSError, MySQLError) as error:
            return None if is_own and is_delivered else self._in_place(channel, backlog, error)
        return None

    async def before_clone(self) -> None:
        """Copy every backlog. Raises OSError or MySQLError if that fails for one that its source cannot send again."""
        for channel, backlog in _backlogs(self._mysqld.last_probe.observation):
            if backlog <= self._keeper.backlog:
                continue
            is_delivered = self._is_delivered(channel.name, backlog, await self._survey(channel.name))
            try:
                await self._keep(channel.name, backlog, is_delivered=is_delivered)
            except OSError, MySQLError:
                if not is_delivered:
                    raise

    @property
    def _keeper(self) -> KeptDataWatch:
        return self._mysqld.watcher(KeptDataWatch)

    def _is_own(self, channel: str) -> bool:
        state = self._context.log.state
        return state.primary == self._context.me and source_with(state, channel) is not None

    def _overtaken(self, seen: MySQLObservation | None) -> set[str]:
        """Return the stopped channels of whose backlog another primary has applied a part."""
        left = self._left.by_channel
        stopped = ((one.name, backlog) for one, backlog in _backlogs(seen) if not one.runs and one.name in left)
        return {name for name, backlog in stopped if GTIDSet.parse(left[name]) - backlog}

    async def _survey(self, channel: str) -> SourceFacts:
        """The GTID sets are empty if the source does not answer."""
        if channel not in self._logins:
            return SourceFacts()
        source, password = self._logins[channel]
        return await in_own_thread(partial(survey, source.login, password, (), in_full=False))

    def _is_delivered(self, channel: str, backlog: GTIDSet, facts: SourceFacts) -> bool:
        """Whether the source has all of `backlog` in its binary logs, and may still be followed."""
        return backlog <= facts.executed - facts.purged and not findings_of(self._context.log.state, channel).changed

    async def _keep(self, channel: str, backlog: GTIDSet, *, is_delivered: bool) -> None:
        if backlog <= self._keeper.backlog:
            return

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


def _backlogs(seen: MySQLObservation | None) -> list[tuple[SourceChannel, GTIDSet]]:
    return [(one, backlog) for one in seen.sources if (backlog := one.received - seen.gtid_executed)] if seen else []


def _what(backlog: GTIDSet) -> str:
    return f"the relay log of a source, with {backlog.count()} transactions that the cluster has not applied: {backlog}"
