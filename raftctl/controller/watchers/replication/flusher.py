"""Keep the flusher running and told of all possible sources, and say whether it works (rule R13)."""

from __future__ import annotations

import logging
from typing import Final

import msgspec

from raftctl import presence
from raftctl.backoff import Backoff
from raftctl.cluster.state import MemberRole
from raftctl.controller.flusher.link import CALL_SECONDS, FlusherLink, place_of
from raftctl.controller.flusher.protocol import PROGRAM, Answer, Orders, Place, Question, ask, write_orders
from raftctl.controller.watchers.base import Watcher
from raftctl.controller.watchers.data.unsynced import RelayLogWatch
from raftctl.errors import HostError
from raftctl.hosts.services import Unit
from raftctl.migrations.log.edge import has_risen
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.flusher import FlusherFacts

logger = logging.getLogger(__name__)

LOOK_SECONDS: Final = 0.2  # less than a restart takes, after which the receiver would wait a second
ANSWER_TIMEOUTS: Final = 0.5  # of the election timeout, so that a frozen flusher costs less than a frozen mysqld
IDLE_SECONDS: Final = 1.0  # while no channel goes through it
STARTING_SECONDS: Final = 0.05  # between two looks just after a start
START_SECONDS: Final = 2.0  # between two attempts to start it; it doubles
START_SECONDS_MAX: Final = 30.0
_STARTS_BEFORE_KILL: Final = 4
_NOT_RUNNING: Final = "it does not run"


class FlusherWatch(Watcher):
    what = "watching the flusher"
    pause_seconds = LOOK_SECONDS
    gap_seconds = STARTING_SECONDS
    expected = (OSError, HostError)

    def set_up(self) -> None:
        self._link = FlusherLink(self._context.directory, self._context.services)
        self._written: Orders | None = None
        self._answer: Answer | None = None
        self._trouble: str | None = None  # None until it was asked
        self._starts = Backoff(START_SECONDS, START_SECONDS_MAX)
        self._start_error = ""
        self._knows_of_failure = False

    def add_facts(self, known: Circumstances, _: ProbeResult) -> Circumstances:
        facts = FlusherFacts(self._trouble or self._why_not_ready(), is_allowed=has_risen(self._context.log.state))
        return msgspec.structs.replace(known, flusher=facts)

    def decided(self) -> None:
        if self._trouble is None and self._is_needed and self._place:
            self.poke()

    def _why_not_ready(self) -> str | None:
        """Compare its last answer with what is true now: mysqld's files or the source's address may have changed."""
        state, answer, place = self._context.log.state, self._answer, self._place
        if answer is None or place is None:
            return None
        source = state.members.get(state.source_of(self._context.me))
        if source is None or not source.mysql or source.name == self._context.me:
            return ""
        if answer.is_ready_for(place, self._context.locate(source.mysql)):
            return ""
        self.poke()
        return answer.error or f"it does not know the address of {source.name}"

    @property
    def _is_needed(self) -> bool:
        """It also runs with `acknowledge_from: memory`, so that the cluster knows whether it would work."""
        me = self._context.members().get(self._context.me)  # known before the first election
        return self._context.log.state.engine.traits.counts_acks and me is not None and me.role is MemberRole.DATA

    @property
    def _place(self) -> Place | None:
        files = self._mysqld.files
        return place_of(files.datadir, files.relay_log_index, files.owner) if files else None

    @property
    def _is_in_use(self) -> bool:
        seen = self._report.observation
        return seen is not None and seen.uses_flusher

    async def check(self) -> None:
        if not self._is_needed or (place := self._place) is None:
            return
        before = self._answer, self._trouble
        try:
            await self._look(place)
        finally:
            is_starting = self._trouble == _NOT_RUNNING and self._starts.failures == 1
            self.pause_seconds = STARTING_SECONDS if is_starting else LOOK_SECONDS if self._is_in_use else IDLE_SECONDS
            if (self._answer, self._trouble) != before:
                self._mysqld.poke()

    async def _look(self, place: Place) -> None:
        me, members = self._context.me, self._context.members().values()
        sources = sorted({self._context.locate(one.mysql) for one in members if one.mysql and one.name != me})
        if (orders := Orders(place, tuple(sources))) != self._written:
            try:
                await self._in_thread(write_orders, self._link.files, orders)
                self._written = orders
            except OSError as error:  # with a full disk, the earlier orders may still be right
                self._start_error = f"its orders cannot be written: {error.strerror}"
        patience = ANSWER_TIMEOUTS * self._context.log.state.settings.election_timeout
        try:
            self._answer = await self._in_thread(lambda: ask(self._link.files, Question.STATUS, timeout=patience))
        except OSError:
            self._answer, self._trouble = None, "it does not answer"
            self._mysqld.poke()
            await self._kill("it does not answer")
            return
        await self._judge(self._answer)

    async def _judge(self, answer: Answer | None) -> None:
        if answer.has_failed if answer else await self._in_thread(presence.exists, self._link.files.failed):
            self._trouble = "a sync of the relay log has failed"
            await self._after_failed_sync()
        elif answer is None:
            self._trouble = f"{_NOT_RUNNING}: {self._start_error}" if self._start_error else _NOT_RUNNING
            await self._start()
        elif answer.program != PROGRAM:
            self._trouble = "it is of another release"
            if not self._is_in_use:
                await self._kill(self._trouble)
        else:
            self._trouble = self._start_error = ""
            self._starts.reset()

    async def _after_failed_sync(self) -> None:
        """The member has forgotten. When that is over, its relay log is new, and the flusher may pass again."""
        unsynced = self._mysqld.watcher(RelayLogWatch).unsynced
        if not self._knows_of_failure:
            self._knows_of_failure = True
            await self._in_thread(unsynced.forget)
        elif not unsynced.forgot:
            await self._in_thread(lambda: self._link.files.failed.unlink(missing_ok=True))
            await self._kill("the relay log is replaced")
            self._knows_of_failure = False

    async def _start(self) -> None:
        if not self._starts.is_due(now := self._context.clock()):
            return
        self._starts.failed(now)
        self._written = None  # somebody may have deleted the file
        try:
            if self._starts.failures > _STARTS_BEFORE_KILL:  # it may run, and have lost its socket
                await self._kill("it does not answer")
            await self._in_thread(lambda: self._context.services.start(Unit.FLUSHER, timeout=CALL_SECONDS))
        except HostError as error:
            self._start_error = str(error)

    async def _kill(self, why: str) -> None:
        logger.info("restarting the flusher: %s", why)
        await self._in_thread(lambda: self._context.services.kill(Unit.FLUSHER, timeout=CALL_SECONDS))
