"""Never follow a source whose history has changed (rule R22).

A source that has lost transactions gives their GTIDs to new ones. MySQL notices that only while the source still has
fewer than the cluster. So before each start of a receiver, the primary checks that the last transaction that it has got
is still the same one there. A change is final: the log keeps it."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.source_findings import SourceFindings
from raftctl.cluster.state import OutsideSource
from raftctl.controller.process.tasks import in_own_thread
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.controller.watchers.sources.backlog import BacklogWatch
from raftctl.controller.watchers.sources.findings import SourceFindingsWatch
from raftctl.controller.watchers.sources.passwords import TROUBLE_SECONDS, SourceWatch
from raftctl.errors import MySQLError
from raftctl.mysql.connection.variables import gtid_executed, read
from raftctl.mysql.sources import history
from raftctl.mysql.sources.channel import backlog
from raftctl.mysql.sources.login import connect_to_source
from raftctl.mysql.sources.survey import CALL_SECONDS
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.semi_sync.replica import READING_ERRORS
from raftctl.planner.source_checks import last_of, why_behind
from raftctl.reports.observation import MySQLObservation, ReceiverState
from raftctl.secret import Secret

VALID_SECONDS: Final = 10.0  # a receiver that starts later needs a new check


class SourceHistoryWatch(Watcher):
    """In `WATCHERS`, this comes after `SourceWatch`."""

    what = "checking the histories of the sources"

    def set_up(self) -> None:
        self._waiting: dict[str, OutsideSource] = {}  # the channels whose receiver this member would start
        self._valid_until: dict[str, float] = {}
        self._obstacles: dict[str, str] = {}  # why the last check has failed; a later one may pass

    @property
    def errors(self) -> dict[str, str]:
        """By channel, why this member could not follow that source, "" if it could."""
        final = "its history does not continue the cluster's, so the channel stays stopped"
        changed = {name: f"{final}: {why}" for name in self._channels if (why := self._findings.known(name).changed)}
        return self._mysqld.watcher(SourceWatch).errors | self._obstacles | changed

    def add_facts(self, known: Circumstances, probe: ProbeResult) -> Circumstances:
        if not self._context.log.state.sources and not self._waiting:
            return known
        for channel in probe.observation.sources if probe.observation else ():
            if channel.receiver_error_code in READING_ERRORS:
                self._findings.learn(channel.name, SourceFindings(changed=channel.receiver_error))
        waiting = self._stopped(probe.observation, known.answering_sources)
        if waiting.keys() - self._waiting.keys():
            self.poke()
        self._waiting, now = waiting, self._context.clock()
        self._valid_until = {name: end for name, end in self._valid_until.items() if name in waiting and now < end}
        self._obstacles = {name: text for name, text in self._obstacles.items() if name in waiting}
        answering = known.answering_sources - {name for name, text in self.errors.items() if text}
        unchecked = answering & (waiting.keys() - self._valid_until.keys())
        return replace(known, answering_sources=answering, unchecked_sources=unchecked)

    async def check(self) -> None:
        await asyncio.gather(
            *(self._check(one) for name, one in self._waiting.items() if name not in self._valid_until)
        )
        self.pause_seconds = TROUBLE_SECONDS if self._waiting else None

    async def findings_now(self, source: OutsideSource) -> SourceFindings:
        """Answer the administrator. A source that has only just come back is checked first."""
        if self._stopped(self._report.observation, frozenset({source.channel})):
            await self._check(source)
        return self._findings.known(source.channel)

    @property
    def _channels(self) -> dict[str, OutsideSource]:
        return {one.channel: one for one in self._context.log.state.sources.values()}

    @property
    def _findings(self) -> SourceFindingsWatch:
        return self._mysqld.watcher(SourceFindingsWatch)

    def _stopped(self, seen: MySQLObservation | None, among: frozenset[str]) -> dict[str, OutsideSource]:
        state = self._context.log.state
        if seen is None or not seen.writable or not state.copied_gtids <= seen.gtid_executed:
            return {}
        stopped = among - {one.name for one in seen.sources if one.receiver is not ReceiverState.OFF}
        return {
            name: one
            for name, one in self._channels.items()
            if name in stopped and one.is_loaded_in(seen.gtid_executed) and not self._findings.known(name).changed
        }

    async def _check(self, source: OutsideSource) -> None:
        channel = source.channel
        if not (password := self._mysqld.watcher(SourceWatch).password(channel)):
            return
        try:
            found = await in_own_thread(partial(self._examine, source, password, self._findings.known(channel)))
        except MySQLError as error:
            self._obstacles[channel] = str(error)
        else:
            self._findings.learn(channel, found)
            self._obstacles.pop(channel, None)
            self._valid_until[channel] = self._context.clock() + VALID_SECONDS
        self._mysqld.poke()

    def _examine(self, source: OutsideSource, password: Secret, known: SourceFindings) -> SourceFindings:
        """Blocks. Raises MySQLError if the source must not be followed for now."""
        with (
            Session(self._context, CALL_SECONDS, CALL_SECONDS).another() as here,
            connect_to_source(source.login, password, timeout=CALL_SECONDS) as there,
        ):
            ours, has = history.last_received(here, source.channel), gtid_executed(here)
            if ours is None and (left := backlog(here, source.channel) - self._mysqld.watcher(BacklogWatch).spare):
                # Only the binary log can tell what they are, and the relay log may be torn behind them.
                raise MySQLError(f"it first applies {left.count()} transactions from before the restart of mysqld")
            uuid, server_id, logged = read(there, "server_uuid"), read(there, "server_id"), history.logged(there)
            if lost := why_behind(uuid, logged, has):
                return SourceFindings(changed=lost)
            if lacking := why_behind(source.server_uuid, logged, has):  # a successor may still catch up
                raise MySQLError(lacking)
            last = GTIDSet.parse(ours.gtid) if ours else last_of(uuid, has)
            if not last or (theirs := history.stamp(there, last)) is None:
                return known
            if ours is None and known.copied and known.copied.gtid == theirs.gtid:
                ours = known.copied
            elif ours is None and not (source.loaded and last <= source.loaded):  # else a copy has replaced its rows
                ours = history.stamp(here, last, server_id=server_id)
        if ours is None:
            return SourceFindings(copied=theirs)
        if ours.microseconds != theirs.microseconds:
            return SourceFindings(changed=f"it has lost transactions, and has given the GTID {last} to another one")
        return known
