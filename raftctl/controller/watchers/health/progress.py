"""Test whether this mysqld takes writes, and notice when those on the primary do not finish (rules R17, R18).

Every data member tests once in each round of rehearsals. A primary also does while statements wait.
A new primary records its first commit in the history."""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from dataclasses import replace
from functools import partial
from typing import Final

import msgspec

from raftctl.cluster.events import Event
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Engine
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.process.tasks import in_own_thread
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.mysql.binlog.reader import BinlogError
from raftctl.mysql.binlog.unacknowledged import last_file
from raftctl.mysql.connection.client import connect, connect_aside
from raftctl.mysql.connection.errors import AccessDenied, ConnectTimeout, PrimaryChanges
from raftctl.mysql.connection.sessions import WATCHER
from raftctl.mysql.group.clients import long_running
from raftctl.mysql.observe import progress
from raftctl.mysql.replication.replica import wait_applied
from raftctl.planner.evidence.verdict import BUSY_SECONDS
from raftctl.planner.evidence.witness import log_in
from raftctl.planner.group.election import judge_election
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.stalls import Acks, Sessions, StallJudge, WriteTest
from raftctl.planner.view import UP_STATES
from raftctl.reports.facts import STALLED_SECONDS, PathFailure, Violated
from raftctl.reports.observation import MySQLObservation

LOOK_SECONDS: Final = 1.0
IDLE_LOOK_SECONDS: Final = 2.0
_REPORTED_LOOKS: Final = 4  # within so many looks, a replica reports a transaction that it has received
_CALL_SECONDS: Final = 2.0
_TEST_SECONDS: Final = 3600.0  # a test that hangs is the finding, and a second one would only add a session
_UNTESTED: Final = Violated(
    "write-test",
    "raftctl's account lacks CREATE TEMPORARY TABLES, so raftctl cannot notice a stall of InnoDB. "
    "To fix it: run `raftctl bootstrap` with the DBA's account",
)
WAIT_SECONDS: Final = 10.0  # if no application writes in this time, the history gets no entry
_SLICE_SECONDS: Final = 0.25  # short, because a controller that stops must wait for the running statement


class ProgressWatch(Watcher):
    """`judge`: the findings about a primary. `failure`: why this mysqld would take no write as the primary."""

    what = "watching the progress of writes"
    pause_seconds = LOOK_SECONDS

    def set_up(self) -> None:
        self.judge = StallJudge()
        self.failure: PathFailure | None = None
        self.notices: tuple[Violated, ...] = ()
        self._looking = Session(self._context, dial=connect_aside)
        self._writing = Session(self._context, dial=connect_aside, timeout=_TEST_SECONDS)
        self._executed: GTIDSet | None = None
        self._owned: deque[GTIDSet] = deque(maxlen=_REPORTED_LOOKS)  # the commits in progress at the last looks
        self._test = WriteTest()
        self._testing: asyncio.Task[None] | None = None
        self._failing_since: float | None = None

    def add_facts(self, known: Circumstances, probe: ProbeResult) -> Circumstances:
        has_moved = probe.observation is not None and probe.observation.gtid_executed != self._executed
        return msgspec.structs.replace(
            known,
            fitness=msgspec.structs.replace(known.fitness, violations=known.fitness.violations + self.notices),
            failed_paths=known.failed_paths | ({self._context.me: self.failure} if self.failure else {}),
            stall=None if has_moved else self.judge.stall,
            commit_is_slow=self.judge.commit_is_slow,
        )

    def test_write(self) -> asyncio.Task[None]:
        """Begin a test, unless one runs. Return the one that runs."""
        if self._testing is None or self._testing.done():
            self._testing = asyncio.create_task(self._run_test())
        return self._testing

    async def _run_test(self) -> None:
        began = self._context.clock()
        self._test = self._test._replace(hangs_since=began)
        self._failing_since = self._failing_since or began
        self._test = await in_own_thread(self._write)
        if not self._test.refusal:
            self._failing_since = None

    async def check(self) -> None:
        before, seen, sessions = self._findings(), self._mysqld.last_probe.observation, None
        if self._mysqld.observer.unanswered_seconds >= BUSY_SECONDS:
            return  # `seen` is out of date, and the pulse decides meanwhile
        is_watched = seen is not None and self._should_move(seen)
        if seen is None or not is_watched or seen.gtid_executed != self._executed:
            self.judge, self._executed = StallJudge(), seen.gtid_executed if seen else None
            self._owned.clear()
        else:
            with contextlib.suppress(MySQLError):  # the probe and `failure` still report what is wrong
                sessions = await self._look(seen)
        self.failure = self._failure() if seen is not None and not seen.offline_mode else None
        if self._test.refusal:
            self.test_write()
        is_quiet = self._failing_since is None and (not is_watched or sessions == Sessions())
        self.pause_seconds = IDLE_LOOK_SECONDS if is_quiet else LOOK_SECONDS
        if self._findings() != before:
            self._mysqld.poke()

    def _findings(self) -> object:
        return self.judge.stall, self.judge.commit_is_slow, self.failure

    def _failure(self) -> PathFailure | None:
        if self._failing_since is None or self._context.clock() - self._failing_since < STALLED_SECONDS:
            return None
        why = f"fails: {self._test.refusal}" if self._test.refusal else "hangs in InnoDB; is the redo log full?"
        return PathFailure(0, f"a test write {why}", lasts=True)

    def _should_move(self, seen: MySQLObservation) -> bool:
        """A group that misses a member waits for its expulsion. A new primary should move while it applies."""
        is_chosen = self._context.log.state.primary == self._context.me
        if (group := seen.group) is None:
            return is_chosen and (seen.writable or bool(seen.gtid_owned))
        is_elected = group.is_primary and (is_chosen or not group.has_several_primaries)
        return is_elected and group.reachable == len(group.members)

    async def _look(self, seen: MySQLObservation) -> Sessions:
        sessions, logged = await asyncio.to_thread(self._read)
        if sessions.slow or not seen.writable or self._test.hangs_since:
            await asyncio.wait([self.test_write()], timeout=LOOK_SECONDS / 4)
        self._owned.append(seen.gtid_owned)
        now, election = self._context.clock(), judge_election(seen, self._others(), sessions, self._test)
        self.judge.note(sessions, self._test, now, logged_bytes=logged, acks=self._acks(seen), election=election)
        return sessions

    def _others(self) -> list[MySQLObservation]:
        """Return the fresh observations of the other members. A controller repeats its last one if it gets no other."""
        context = self._context
        heard = (report for name, report in context.reports().items() if name != context.me and context.hears(name))
        up = (one for one in heard if one.mysql and one.mysql.state in UP_STATES)
        return [one.observation for one in up if one.observation and one.unanswered_seconds < BUSY_SECONDS]

    def _acks(self, seen: MySQLObservation) -> Acks:
        """Judge by the commits that waited a few looks ago, because the replicas' reports lack the newest ones.

        If acknowledgements are lost while the binary log rotates, the rotation waits for these commits, and the empty
        transaction that would release them waits for the rotation. And MySQL's thread that reads acknowledgements can
        loop for ever on a closed TLS connection."""
        if not seen.semi_sync.wait_sessions:
            return Acks.NOT_AWAITED
        context, reports, state = self._context, self._context.reports(), self._context.log.state
        names = state.unlocked_acknowledgers
        others = [reports[name].observation for name in names if name in reports and context.hears(name)]
        waiting = self._owned[0]
        holders = sum(bool(one and one.semi_sync.replica_status and waiting <= one.keeps) for one in others)
        log = log_in(state, reports.get(state.acting_witness)) if context.hears(state.acting_witness) else None
        holders += bool(log and log.is_receiving and waiting <= log.holds)
        are_enough = min(holders, seen.semi_sync.clients) >= seen.semi_sync.required_acks
        return Acks.IGNORED if waiting and are_enough else Acks.AWAITED

    def _read(self) -> tuple[Sessions, int]:
        conn, logged = self._looking.open(), 0
        sessions = Sessions(**progress.count_sessions(conn))
        if self._test.primary_changes:
            sessions = sessions._replace(awaited=len(long_running(conn, older_than_seconds=1)))
        if sessions.committing and (files := self._mysqld.files):
            with contextlib.suppress(OSError, BinlogError):
                logged = last_file(files).lstat().st_size
        return sessions._replace(holders=progress.lock_holders(conn) if sessions.locked else ""), logged

    def _write(self) -> WriteTest:
        """Return whether mysqld refuses the write, and why. The rehearsal reports a login that fails."""
        try:
            conn = self._writing.open()
        except ConnectTimeout:  # a mysqld that hangs in a change of primary may answer only some logins
            return self._test._replace(hangs_since=None) if self._test.primary_changes else WriteTest()
        except MySQLError:
            return WriteTest()
        try:
            progress.write_to_innodb(conn, in_group=self._context.log.state.engine is Engine.GROUP)
        except MySQLError as error:
            self.notices = (_UNTESTED,) if isinstance(error, AccessDenied) else ()
            is_refused = conn.is_open and not self.notices
            conn.close()  # only a new session gets a privilege that is granted later
            return WriteTest(None, str(error), isinstance(error, PrimaryChanges)) if is_refused else WriteTest()
        self.notices = ()
        return WriteTest()


async def record_first_write(context: MysqldContext, seen: MySQLObservation, epoch: int) -> None:
    """Wait for the first commit, and record it.

    `seen` is the server's state before it became writable."""
    first, until = seen.holds.next_of(seen.server_uuid), context.clock() + WAIT_SECONDS
    dial = partial(connect, replace(context.endpoint, program=WATCHER), connect_timeout=_CALL_SECONDS)
    with contextlib.suppress(MySQLError), await asyncio.to_thread(dial, timeout=_CALL_SECONDS) as conn:
        while context.clock() < until and context.log.state.epoch == epoch:
            if await asyncio.to_thread(wait_applied, conn, first, timeout=_SLICE_SECONDS):
                context.history.add(Event.FIRST_WRITE, "", epoch=epoch)
                return
