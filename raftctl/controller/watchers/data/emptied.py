"""Remember which tables a CLONE has left without rows, and fetch these rows from the primary.

`mysql/other_engines/recipient.py` says how. Only a CLONE that raftctl has announced here counts: its clearance is the
permission to replace the tables' files (rule R15)."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import threading
import time
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from raftctl.advice import Advice, Command
from raftctl.cluster.events import Event
from raftctl.cluster.state import CLUSTER_VERSION, Phase
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.member_files.state_file import StateFile
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.mysql.observe import running_facts
from raftctl.mysql.observe.files import ServerFiles
from raftctl.mysql.other_engines import missing_files, recipient, tables
from raftctl.mysql.other_engines.recipient import IDEMPOTENT, Behind, BehindUnderLock, Emptied
from raftctl.mysql.other_engines.stage import Ask, Stage
from raftctl.mysql.replication import replica
from raftctl.planner.refusal import REBUILD
from raftctl.reports.observation import MySQLObservation
from raftctl.reports.table_files import Answer, Question, Table
from raftctl.waiting import ANSWER_SECONDS

logger = logging.getLogger(__name__)

RETRY_SECONDS: Final = 1.0
RETRY_SECONDS_MAX: Final = 30.0  # each attempt may hold the primary's writers of these tables for a moment
PATIENCE_SECONDS: Final = 60.0  # attempts that fail for longer are a problem, and no longer a wait


class Record(msgspec.Struct, frozen=True):
    """`emptied` is None unless raftctl has seen these data just after their CLONE.

    `before`: raftctl has begun another CLONE, and this is `last_clone` from before it."""

    emptied: Emptied | None = None
    before: str | None = None


FILE: Final = StateFile("emptied-tables.json", Record, must_be_readable=True)


class EmptiedTables:
    """Keeps the record, and `replica_exec_mode` in step with it. Thread-safe; the methods block."""

    def __init__(self, directory: Path, files: Callable[[], ServerFiles | None]) -> None:
        self._directory, self._files = directory, files
        self._lock = threading.Lock()
        self.record = FILE.load(directory) or Record()
        self._conn: Connection | None = None  # the last one that `prepare` has finished with
        self._forgives = False

    def announce(self, before: str) -> None:
        """Call this before a CLONE. Raises OSError."""
        with self._lock:
            FILE.save(self._directory, record := replace(self.record, before=before))
            self.record = record

    def change(self, old: Emptied, new: Emptied) -> None:
        """Do nothing if another CLONE has come between. If the file is not written, the rows are only fetched again."""
        with self._lock:
            if self.record.emptied == old:
                self.record = replace(self.record, emptied=new)
                FILE.try_save(self._directory, self.record)

    def prepare(self, conn: Connection) -> None:
        """Call this before each look at mysqld, and so before its applier starts. Raises MySQLError."""
        if conn is not self._conn:  # mysqld may have restarted, as it does after a CLONE
            self._forgives = False
            before = self._announced()
            if before is not None and running_facts.completed_clone(conn) not in ("", before):
                self._survey(conn)
            self._conn = conn
        emptied = self.record.emptied
        if emptied is None or not emptied.exec_mode:
            return
        if not emptied.tables:
            recipient.set_exec_mode(conn, emptied.exec_mode)
            self._forgives = False
            self.change(emptied, replace(emptied, exec_mode=""))
        elif not self._forgives:
            recipient.set_exec_mode(conn, IDEMPOTENT)
            self._forgives = emptied.exec_mode != IDEMPOTENT

    def excused(self, seen: MySQLObservation) -> MySQLObservation:
        """Leave raftctl's own IDEMPOTENT out of the filters. Call this after the look, in the same thread."""
        if not self._forgives:
            return seen
        self._forgives = running_facts.IDEMPOTENT in seen.by_hand.filters  # else somebody has turned it off
        filters = tuple(one for one in seen.by_hand.filters if one != running_facts.IDEMPOTENT)
        return replace(seen, by_hand=replace(seen.by_hand, filters=filters))

    def create_missing(self, wanted: Collection[Table]) -> None:
        """Create empty files for those tables that have none. What needs them reports if that has failed."""
        if files := self._files():
            with contextlib.suppress(OSError):
                missing_files.create(Path(files.datadir), files.owner, wanted, (), lambda _: b"")

    def _announced(self) -> str | None:
        """Ask the file, because bootstrap announces its CLONE there while this controller runs."""
        with contextlib.suppress(OSError):
            if (stored := FILE.load(self._directory)) and stored.before is not None:
                return stored.before
        return self.record.before

    def _survey(self, conn: Connection) -> None:
        try:
            emptied = recipient.survey(conn, tables.durable(conn))
        except AccessDenied as error:  # `FitnessWatch` then goes by what the primary reports
            logger.warning("cannot look for tables outside InnoDB: %s", error)
            emptied = None
        if emptied:
            self.create_missing([table for table in emptied.tables if table.engine != tables.MERGE])
        with self._lock:
            self.record = Record(emptied)
            FILE.try_save(self._directory, self.record)


class EmptiedWatch(Watcher):
    what = "fetching the rows of tables outside InnoDB"
    expected = (MySQLError, OSError)

    def set_up(self) -> None:
        self.tables = EmptiedTables(self._context.directory, lambda: self._mysqld.files)
        self._session = Session(self._context, connect_timeout=ANSWER_SECONDS, timeout=ANSWER_SECONDS)
        self._stage: Stage | None = None
        self._is_tidy = False
        self._fetched_bytes = 0
        self._error, self._failing_since = "", 0.0
        self._least_lag = math.inf  # since the attempts began to fail
        self._stuck_since = math.inf  # the first failure that was no wait to catch up
        self._delayed_until = -math.inf  # a restored delay is not lifted before

    @property
    def lacking(self) -> tuple[str, ...]:
        emptied = self.tables.record.emptied
        return tuple(map(str, emptied.tables)) if emptied else ()

    @property
    def lifted_delay(self) -> int:
        emptied = self.tables.record.emptied
        return emptied.delay_seconds if emptied else 0

    @property
    def obstacle(self) -> str:
        """Why it is no use to wait for the rows, "" if it is."""
        emptied, primary = self.tables.record.emptied, self._context.reports().get(self._context.log.state.primary)
        if emptied and emptied.why_for_good:
            return Advice(f"{emptied.why_for_good}. Then run ", REBUILD.about(self._context.me))
        if primary and primary.knows_version < CLUSTER_VERSION:
            return Advice("the primary's controller cannot send them. Finish the upgrade with ", Command("bootstrap"))
        is_lasting = self._error and self._context.clock() - self._failing_since > PATIENCE_SECONDS
        return f"raftctl keeps trying to fetch them: {self._error}" if is_lasting else ""

    @property
    def progress(self) -> str:
        return self._error or f"{self._fetched_bytes >> 20} MiB have arrived"

    def before_clone(self, before: str) -> None:
        """A CLONE first drops all tables, and fails at one that an earlier CLONE has left without a file. Blocks."""
        with contextlib.suppress(MySQLError), self._session.another() as conn:
            self.tables.create_missing(tables.durable(conn))
        self.tables.announce(before)
        self._stuck_since, self._delayed_until = math.inf, -math.inf

    def decided(self) -> None:
        if self.pause_seconds is None and (self.lacking or not self._is_tidy) and self._mysqld.files:
            self.pause_seconds = RETRY_SECONDS
            self.poke()

    async def check(self) -> None:
        state, emptied, mysql = self._context.log.state, self.tables.record.emptied, self._report.mysql
        if emptied is None or not emptied.tables:
            self.pause_seconds, self._is_tidy, self._error, self._fetched_bytes = None, True, "", 0
            await self._in_thread(self._discard_stage)
        elif not self._mysqld.confirmed or state.phase is not Phase.STEADY:
            return
        elif state.primary == self._context.me:  # a person has accepted this loss, so its rows are the cluster's now
            await self._in_thread(self.tables.change, emptied, replace(emptied, tables=(), is_short=True))
        elif mysql and self._mysqld.last_probe.observation and not mysql.incomplete and not emptied.why_for_good:
            await self._attempt(emptied, state.primary, state.epoch)

    async def _attempt(self, emptied: Emptied, primary: str, epoch: int) -> None:
        report = self._context.reports().get(primary)
        is_old = report is not None and report.knows_version < CLUSTER_VERSION
        if emptied.delay_seconds and (is_old or self._context.clock() - self._stuck_since > PATIENCE_SECONDS):
            await self._restore_delay(emptied, lasts=not is_old)
            return
        if report is None or is_old or (shared := report.fitness.shared) is None:
            return
        if (seen := self._mysqld.last_probe.observation) and (delay := seen.by_hand.delay_seconds):
            if self._context.clock() >= self._delayed_until:
                self._stuck_since = math.inf
                await self._in_thread(self.tables.change, emptied, replace(emptied, delay_seconds=delay))
                await self._in_thread(self._set_delay, 0)  # it must catch up once
            return
        try:
            left = await self._in_thread(self._carry, emptied, self._asker(primary, epoch))
            if left.delay_seconds:
                await self._in_thread(self._set_delay, left.delay_seconds)
        except (MySQLError, OSError) as error:
            self._note_failure(error)
            if isinstance(error, Behind):
                return
            raise
        await self._in_thread(self.tables.change, emptied, replace(left, delay_seconds=0, is_short=shared.may_be_short))
        await self._in_thread(self._discard_stage)
        if left.tables:
            names = ", ".join(self.lacking[:5])
            self._context.history.add(Event.TABLES_EMPTIED, f"lacks the rows of {names}: {left.why_for_good}")
        self._error = ""
        self._mysqld.poke()

    async def _restore_delay(self, emptied: Emptied, *, lasts: bool) -> None:
        """Each attempt brings the replica to the present. So a delay that `lasts` stays for its own length."""
        await self._in_thread(self._set_delay, emptied.delay_seconds)
        await self._in_thread(self.tables.change, emptied, replace(emptied, delay_seconds=0))
        if lasts:
            self._delayed_until = self._context.clock() + emptied.delay_seconds

    def _note_failure(self, error: Exception) -> None:
        """A wait without the lock harms nobody, and is progress as long as the lag falls (rule R18)."""
        now, lag = self._context.clock(), self._report.mysql.lag_seconds if self._report.mysql else None
        if not self._error:
            self._failing_since, self._least_lag = now, math.inf
        self._error = str(error)
        if not isinstance(error, Behind) or isinstance(error, BehindUnderLock):
            self.pause_seconds = min(2 * (self.pause_seconds or 0), RETRY_SECONDS_MAX)
            self._stuck_since = min(self._stuck_since, now)
        elif lag is not None and lag < self._least_lag - 1:
            self._failing_since, self._least_lag = now, lag

    def _asker(self, primary: str, epoch: int) -> Ask:
        loop = asyncio.get_running_loop()

        def ask(question: Question) -> Answer:
            if self._context.log.state.epoch != epoch:
                raise MySQLError("the primary has changed")
            asking = asyncio.run_coroutine_threadsafe(self._context.table_files_of(primary, question), loop)
            answer = asking.result(4 * ANSWER_SECONDS)
            self._fetched_bytes += len(answer.data or b"")
            return answer

        return ask

    def _carry(self, emptied: Emptied, ask: Ask) -> Emptied:
        def ask_slowly(question: Question) -> Answer:
            answer = ask(question)
            if limit := self._context.log.state.settings.rebuild_max_bandwidth:
                time.sleep(len(answer.data or b"") / (limit << 20))
            return answer

        if self._stage is None:
            files = self._mysqld.files
            assert files is not None
            self._stage = Stage(Path(files.datadir), files.owner)
        return recipient.carry(emptied, self._stage, self._session.another, ask=ask, ask_slowly=ask_slowly)

    def _set_delay(self, seconds: int) -> None:
        with self._session.another() as conn:
            replica.set_delay(conn, seconds, timeout=ANSWER_SECONDS)

    def _discard_stage(self) -> None:
        stage, self._stage = self._stage, None
        if stage is not None:
            stage.close()
        elif files := self._mysqld.files:
            Stage.discard(Path(files.datadir))
