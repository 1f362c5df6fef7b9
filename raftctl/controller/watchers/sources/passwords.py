"""Keep the passwords of the outside sources, and try each source from this host (rules R17, R22).

A password is not in the Raft log. `source add` hands it to each member that answers, and the others ask their peers."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from raftctl.cluster.commands import PinSource
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, OutsideSource, SourceLogin
from raftctl.controller.coordination.messages import Propose
from raftctl.controller.process.tasks import in_own_thread
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.member_files.state_file import StateFile
from raftctl.migrations.log import edge
from raftctl.mysql.scheduled_events import read_events
from raftctl.mysql.sources.login import pinned
from raftctl.mysql.sources.survey import CALL_SECONDS, UNUSABLE, find_databases, read_variables, survey
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.source_checks import why_purged, why_unusable
from raftctl.reports.scheduled_events import EventStatus
from raftctl.reports.sources import SourceFacts
from raftctl.secret import Secret

CHECK_SECONDS: Final = 30.0
TROUBLE_SECONDS: Final = 3.0
_NO_LOGIN: Final = "no member that answers has its password. Add the source again, under the same name"


class _Passwords(msgspec.Struct, frozen=True):
    by_channel: dict[str, str] = {}


FILE: Final = StateFile("source-passwords.json", _Passwords, mode=0o600)


class SourceWatch(Watcher):
    """`errors`: by channel, why this member could not follow that source. "" if it could; absent until it has tried."""

    what = "trying the sources"

    def set_up(self) -> None:
        self._saved = FILE.load(self._context.directory) or _Passwords()
        self._passwords = {channel: Secret(text) for channel, text in self._saved.by_channel.items()}
        self._offered: dict[str, Secret] = {}  # for a source that the log does not have yet
        self._uuids: set[str] = set()
        self._situation: object = None
        self._primary = ""
        self.errors: dict[str, str] = {}

    def password(self, channel: str) -> Secret | None:
        return self._passwords.get(channel) or self._offered.get(channel)

    def without_theirs(self, gtids: GTIDSet) -> GTIDSet:
        """Leave out the transactions that have come from a source. Thread-safe."""
        uuids = self._uuids | {one.server_uuid for one in self._context.log.state.sources.values()}
        return GTIDSet(span for span in gtids.intervals() if span.uuid not in uuids) if uuids else gtids

    def add_facts(self, known: Circumstances, _: ProbeResult) -> Circumstances:
        answering = frozenset(channel for channel, error in self.errors.items() if not error)
        return replace(known, answering_sources=answering) if answering else known

    def decided(self) -> None:
        seen = self._report.observation
        failing = [one.name for one in seen.sources if one.receiver_error] if seen else []
        state = self._context.log.state
        situation = self._mysqld.confirmed, _channels(state), failing, state.primary
        if situation != self._situation:
            # Only the primary asks whether the source has purged what is missing, so a replica's success proves less.
            is_promoted = self._primary != state.primary == self._context.me
            self._situation, self._primary = situation, state.primary
            doubted = self.errors.keys() if is_promoted else failing
            self.errors = {name: error for name, error in self.errors.items() if error or name not in doubted}
            self.poke()

    async def try_source(self, source: OutsideSource, password: Secret) -> SourceFacts:
        """Answer the administrator. Without a `password`, try the log's source of that name."""

        def with_own(facts: SourceFacts) -> SourceFacts:
            try:
                with Session(self._context).another() as conn:
                    events = [
                        (*one.name, one.definer) for one in read_events(conn) if one.status is EventStatus.REPLICA_SIDE
                    ]
                    return replace(
                        facts,
                        own_variables=read_variables(conn),
                        own_databases=find_databases(conn, source.databases),
                        own_events=tuple(events),
                    )
            except MySQLError:
                return facts

        if password:
            self._offered = {source.channel: password}
        elif (known := self._context.log.state.sources.get(source.name)) is None:
            return SourceFacts(error=f"{self._context.me} does not know this source")
        else:
            source = known  # a stored password goes only to the stored address
        strict = await self._pinned(source, password) if password and source.login.needs_pin else None
        if isinstance(strict, str):
            facts = SourceFacts(error=strict)
        else:
            source = replace(source, login=strict or source.login)
            facts = await self._survey(source, password or self.password(source.channel), in_full=True)
            facts = replace(facts, pinned=strict)
        return await in_own_thread(partial(with_own, facts))

    async def _pinned(self, source: OutsideSource, password: Secret) -> SourceLogin | str:
        """A text says why there is none."""
        try:
            return await in_own_thread(partial(pinned, source.login, password, timeout=CALL_SECONDS))
        except UNUSABLE as error:
            return str(error)[:500] or type(error).__name__

    async def _pin(self, source: OutsideSource) -> None:
        """The primary gives authorities to a source that has none in the log. Until then, it is followed as it is."""
        state, password = self._context.log.state, self.password(source.channel)
        command = PinSource(member=self._context.me, channel=source.channel, tls=source.login.tls, authorities="")
        if not source.login.needs_pin or state.primary != command.member or edge.needs_upgrade(state, command):
            return
        if password and not isinstance(strict := await self._pinned(source, password), str):
            await self._context.ask_leader(Propose(replace(command, tls=strict.tls, authorities=strict.authorities)))

    async def check(self) -> None:
        if not self._mysqld.confirmed:  # an old state may lack a source, whose password would then be deleted
            return
        state = self._context.log.state
        is_saved = await self._keep_passwords(state)
        await asyncio.gather(*map(self._pin, state.sources.values()))
        sources = state.sources.values()
        found = await asyncio.gather(*(self._survey(one, self.password(one.channel)) for one in sources))
        reports = self._context.reports().items()
        ids = {
            name: seen.server_id for name, report in reports if name in state.members and (seen := report.observation)
        }
        errors = {
            one.channel: "; ".join(why_unusable(facts, ids)) or self._purged(one, facts)
            for one, facts in zip(sources, found, strict=True)
        }
        self._uuids = {facts.variables["server_uuid"] for facts in found if "server_uuid" in facts.variables}
        is_well = is_saved and not any(errors.values())
        self.pause_seconds = (CHECK_SECONDS if sources else None) if is_well else TROUBLE_SECONDS
        if errors != self.errors:
            self.errors = errors
            self._mysqld.poke()

    def _purged(self, source: OutsideSource, facts: SourceFacts) -> str:
        state, seen = self._context.log.state, self._report.observation
        if seen is None or state.primary != self._context.me or state.sources.get(source.name) != source:
            return ""
        return why_purged(facts, seen.holds | state.copied_gtids) if source.loaded is not None else ""

    async def _survey(self, source: OutsideSource, password: Secret | None, *, in_full: bool = False) -> SourceFacts:
        if not password:
            return SourceFacts(error=_NO_LOGIN)
        return await in_own_thread(partial(survey, source.login, password, source.databases, in_full=in_full))

    async def _keep_passwords(self, state: ClusterState) -> bool:
        """Return whether the file has exactly the known passwords of the log's sources."""
        passwords = {}
        for channel in _channels(state):
            if password := self.password(channel) or await self._ask_peers(state, channel):
                passwords[channel] = password
        self._passwords = passwords
        self._offered = {channel: one for channel, one in self._offered.items() if channel not in passwords}
        wanted = _Passwords({channel: one.reveal() for channel, one in passwords.items()})
        if wanted != self._saved and await self._save(FILE, wanted):
            self._saved = wanted
        return wanted == self._saved

    async def _ask_peers(self, state: ClusterState, channel: str) -> Secret | None:
        for name, member in state.members.items():
            if member.mysql and name != self._context.me and (found := await self._context.password_of(name, channel)):
                return found
        return None

    def password_for(self, member: str, channel: str) -> Secret | None:
        """Answer a peer. A witness has no use for a password."""
        asker = self._context.log.state.members.get(member)
        return self._passwords.get(channel) if asker and asker.mysql else None


def _channels(state: ClusterState) -> list[str]:
    return [one.channel for one in state.sources.values()]
