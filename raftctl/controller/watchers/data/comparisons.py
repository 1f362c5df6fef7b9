"""On the primary, run the cluster's comparisons in a thread. On a replica, read the tables for it (rule R27)."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
import weakref
from collections.abc import Coroutine, Mapping
from concurrent.futures import wait
from dataclasses import replace
from typing import Final

from raftctl.checksum.job import Interrupted, Job, Progress
from raftctl.checksum.members import Roles
from raftctl.checksum.questions import Local, Server
from raftctl.cluster.commands import CompareSoon, RecordComparison
from raftctl.cluster.comparisons import Occasion
from raftctl.cluster.state import ClusterState, Phase
from raftctl.controller.comparisons.remote import ANSWER_SECONDS, RemoteServer, serve
from raftctl.controller.comparisons.throttle import Throttle
from raftctl.controller.coordination.messages import Propose
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.process.tasks import start_task, until
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.controller.watchers.data.rewrites import RewriteWatch
from raftctl.errors import MySQLError, RaftctlError
from raftctl.inventory.backup_settings import parse_schedule
from raftctl.member_files.state_file import StateFile
from raftctl.migrations.log.edge import has_risen
from raftctl.mysql.checksum import prepare
from raftctl.mysql.connection.client import Connection
from raftctl.planner.members.comparisons import Participants, outdated, participants, possible
from raftctl.raftnode.side_connection import AcceptedSide, SideRoute
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.waiting import POLL_SECONDS, in_background

logger = logging.getLogger(__name__)

FILE: Final = StateFile("comparison.json", Progress, mode=0o600)  # it has keys of rows
SETTLE_SECONDS: Final = 5.0  # after a change of primary, the processors are the cluster's
RETRY_SECONDS: Final = 30.0
APPLIED_SECONDS: Final = 10.0
SIDES_MAX: Final = 4


class ComparisonWatch(Watcher):
    """`note`: what keeps this primary from comparing, "" if nothing does."""

    what = "comparing the members' rows"
    pause_seconds = 1.0

    def set_up(self) -> None:
        self._progress = FILE.load(self._context.directory)
        self._host: _Host | None = None
        self._sides = 0
        self._asked_for = set[str]()
        self._not_before = 0.0
        self.note = ""
        self._context.log.listen(self._state_changed)

    @property
    def round_began_ms(self) -> int:
        """Of the round that is under way, as far as this member knows. 0 for none."""
        return self._progress.round.began_ms if self._progress and self._progress.round else 0

    def _may_compare(self, state: ClusterState) -> bool:
        return state.phase is Phase.STEADY and state.primary == self._context.me and has_risen(state)

    def _state_changed(self, before: ClusterState, after: ClusterState) -> None:
        if not self._may_compare(after) or after.epoch != before.epoch:
            self._not_before, self.note = self._context.clock() + SETTLE_SECONDS, ""
            if self._host is not None:
                self._host.interrupt()

    async def check(self) -> None:
        context, state, mysql = self._context, self._context.log.state, self._report.mysql
        is_ready = self._mysqld.confirmed and mysql is not None and mysql.state is MySQLState.PRIMARY
        if not (self._may_compare(state) and is_ready and self._is_calm):
            return
        if sum(member.mysql is not None for member in state.members.values()) < 2:
            return
        await self._ask_for_outdated(state)
        if self._host is not None or context.clock() < self._not_before:
            return
        if self._progress is None or self._progress.incarnation != state.incarnation:
            await self._in_thread(self.keep, Progress(state.incarnation, context.log.now_ms()))
        assert self._progress is not None
        if not self._may_compare(state := context.log.state):
            return
        begins_round = self._is_scheduled(state, self._progress)
        is_due = state.comparisons.due and possible(state, participants(state, _heard(context)).filters)
        if is_due or begins_round or self._progress.round:
            self._host = _Host(context, self)
            start_task(self._work(Job(self._host, self._progress), self._host, begins_round=begins_round))
        else:
            self.note = ""

    async def _ask_for_outdated(self, state: ClusterState) -> None:
        """Once for each copy of the data: a table that cannot be compared stays outdated."""
        found = outdated(state, _heard(self._context))
        self._asked_for &= found.keys()
        for uuid in found.keys() - self._asked_for:
            command = CompareSoon(member=self._context.me, tables=found[uuid], occasion=Occasion.OUTDATED)
            if (await self._context.ask_leader(Propose(command))).applied:
                self._asked_for.add(uuid)

    def _is_scheduled(self, state: ClusterState, progress: Progress) -> bool:
        schedule, last = parse_schedule(state.settings.checksum_schedule), state.comparisons.last_round
        since_ms = max(progress.since_ms, last.began_ms if last else 0)
        is_time = schedule is not None and self._context.log.now_ms() >= 1000 * schedule.next_after(since_ms / 1000)
        return is_time and progress.round is None

    async def _work(self, job: Job, host: _Host, *, begins_round: bool) -> None:
        self.note = ""
        try:
            await asyncio.wrap_future(in_background(lambda: job.run(begins_round=begins_round)))
        except RaftctlError as error:
            if not host.is_interrupted:
                logger.info("the comparison pauses: %s", error)
                self._not_before, self.note = self._context.clock() + RETRY_SECONDS, str(error)
        except Exception:  # a fault in a comparison must not end the primary's controller
            logger.exception("the comparison has failed")
            self._not_before, self.note = self._context.clock() + RETRY_SECONDS, "it has failed; see the log"
        finally:
            host.interrupt()
            self._host = None

    def keep(self, progress: Progress) -> None:
        if progress != self._progress:
            self._progress = progress
            FILE.try_save(self._context.directory, progress)

    async def note_rewrites(self) -> None:
        with contextlib.suppress(MySQLError):
            await self._mysqld.watcher(RewriteWatch).check()

    def connect(self) -> Connection:
        """Raises MySQLError."""
        conn = Session(self._context, timeout=ANSWER_SECONDS / 2).another()
        try:
            prepare(conn)
        except RaftctlError:
            conn.close()
            raise
        return conn

    def accepted(self, side: AcceptedSide) -> None:
        if self._sides >= SIDES_MAX:
            side.close()
            return
        self._sides += 1
        start_task(self._serve(side))

    async def _serve(self, side: AcceptedSide) -> None:
        def is_allowed() -> bool:
            return self._mysqld.confirmed and side.peer == self._context.log.state.primary

        try:
            await serve(side, is_allowed=is_allowed, connect=self.connect, keep=self.keep)
        except Exception:  # as on the primary
            logger.exception("a read for a comparison has failed")
        finally:
            self._sides -= 1


def _heard(context: MysqldContext) -> dict[str, MemberReport]:
    return {name: report for name, report in context.reports().items() if context.hears(name)}


class _Host:
    """The `Host` of one run of the job. `interrupt` is for the event loop, and all else for the job's threads."""

    def __init__(self, context: MysqldContext, watch: ComparisonWatch) -> None:
        self._context, self._watch, self._loop = context, watch, asyncio.get_running_loop()
        self._roles = Roles(context.me, context.log.state.epoch)
        self._interrupted = threading.Event()
        self._remote = weakref.WeakSet[RemoteServer]()
        self._throttle = Throttle()

    @property
    def is_interrupted(self) -> bool:
        return self._interrupted.is_set()

    def interrupt(self) -> None:
        self._interrupted.set()
        for server in list(self._remote):
            server.hang_up()

    def sleep(self, seconds: float, /) -> None:
        if self._interrupted.wait(seconds):
            raise Interrupted("the primary changes")

    def _on_loop[T](self, work: Coroutine[None, None, T]) -> T:
        outcome = asyncio.run_coroutine_threadsafe(work, self._loop)
        while not wait([outcome], 1.0).done:
            self.sleep(0.0)
        return outcome.result()

    def state(self) -> ClusterState:
        self.sleep(0.0)
        return self._context.log.state

    def now_ms(self) -> int:
        async def look() -> int:
            return self._context.log.now_ms()

        return self._on_loop(look())

    def roles(self) -> Roles:
        return replace(self._roles, copying=frozenset(self.state().rebuilds))

    def participants(self) -> Participants:
        async def look() -> Participants:
            return participants(self._context.log.state, _heard(self._context))

        if self._context.me not in (found := self._on_loop(look())).filters:
            raise Interrupted("the primary's own state is not known")
        return found

    def reach(self, member: str, /) -> Server:
        if member == self._context.me:
            return Local(self._watch.connect())

        async def route() -> SideRoute | None:
            return self._context.side_route(member)

        async def note(server: RemoteServer) -> None:
            self._remote.add(server)

        server = RemoteServer(self._on_loop(route()))
        self._on_loop(note(server))
        return server

    def rest(self, busy_seconds: float, /, *, is_urgent: bool) -> None:
        self.sleep(self._throttle.rest_seconds(busy_seconds, is_urgent=is_urgent))

    def record(self, command: RecordComparison, /) -> None:
        async def propose() -> str:
            if any(table.differing for table in command.tables):
                await self._watch.note_rewrites()
            log, result = self._context.log, await self._context.ask_leader(Propose(command))
            if not result.applied:
                return result.text
            is_known = await until(
                lambda: log.applied_index >= result.index, timeout=APPLIED_SECONDS, every=POLL_SECONDS
            )
            return "" if is_known else "this controller lags behind the leader"

        if why := self._on_loop(propose()):
            raise Interrupted(f"its result cannot be stored: {why}")

    def keep(self, progress: Progress, servers: Mapping[str, Server], /) -> None:
        self._watch.keep(progress)
        for server in servers.values():
            if isinstance(server, RemoteServer):
                server.keep(progress)
