"""Examine this mysqld's errant transactions as soon as a probe shows them. `planner.local.errant_repair` has the rules.

The proof is saved, because the binary log may be purged before the primary has repaired them."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from typing import Final

import msgspec

from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.events import Event
from raftctl.cluster.facts import MemberReport, MySQLState
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.observation import MySQLObservation
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.process.tasks import in_own_thread
from raftctl.durable_file import write_durably
from raftctl.errors import MySQLError
from raftctl.mysql.binlog.row_changes import Proof, prove
from raftctl.mysql.binlog.search import Position, end_of_log
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.connection.sessions import WATCHER
from raftctl.mysql.group.plugin import never_wait
from raftctl.planner.local import errant_repair as rules
from raftctl.planner.view import UP_STATES

logger = logging.getLogger(__name__)

FILE: Final = "harmless.json"
SEARCH_SECONDS: Final = 120.0
RETRY_SECONDS: Final = 1.0
RETRY_SECONDS_MAX: Final = 600.0
ATTEMPTS: Final = 5
OVERDUE_SECONDS: Final = 60.0  # a primary of release 1.0.0 never repairs
MARK_TRANSACTIONS: Final = 2000  # note the end of the binary log this often, so that a search need not read all of it
_CALL_SECONDS: Final = 5.0
# A job may run FLUSH all day. After this many history entries in a row, each further one covers ten minutes.
_ENTRIES_AT_ONCE: Final = 30
_ENTRY_SECONDS: Final = 600.0


class _Proven(msgspec.Struct, frozen=True):
    """Harmless `gtids`. The proof is void once the server has another UUID, or has lost some of `executed`."""

    server_uuid: str = ""
    executed: GTIDSet = GTIDSet()
    gtids: GTIDSet = GTIDSet()

    def on(self, seen: MySQLObservation) -> GTIDSet:
        holds = self.server_uuid == seen.server_uuid and self.executed <= seen.gtid_executed
        return self.gtids if holds else GTIDSet()


def proof_mark(server_uuid: str, executed: GTIDSet, gtids: GTIDSet) -> tuple[str, bytes]:
    """Return name and content of the file that tells a starting controller that `gtids` are harmless."""
    return FILE, to_json(_Proven(server_uuid, executed, gtids))


class _Unread(msgspec.Struct, frozen=True):
    """Transactions whose search has failed, first at the time `since`. The next search is due at `retry_at`."""

    gtids: GTIDSet = GTIDSet()
    since: float = 0.0
    retry_at: float = 0.0

    def failed(self, gtids: GTIDSet, now: float) -> _Unread:
        since = self.since if self.gtids & gtids else now
        return _Unread(self.gtids | gtids, since, now + min(max(now - since, RETRY_SECONDS), RETRY_SECONDS_MAX))

    def resting(self, now: float) -> GTIDSet:
        return self.gtids if now < self.retry_at else GTIDSet()

    def overdue(self, now: float) -> GTIDSet:
        """Return those for which a rebuild waits no longer."""
        return self.gtids if now - self.since >= SEARCH_SECONDS else GTIDSet()


class HarmlessWatch:
    """Call `findings` before each decision, and `poke` after it.

    `report()` returns this member's latest report. `on_write` is called when a transaction is not harmless."""

    def __init__(
        self,
        context: MysqldContext,
        *,
        report: Callable[[], MemberReport],
        on_change: Callable[[], None],
        on_write: Callable[[], None],
    ) -> None:
        self._context = context
        self._report = report
        self._on_change = on_change
        self._on_write = on_write
        self._file = context.directory / FILE
        self._wake = asyncio.Event()
        self.poke = self._wake.set
        self._examining = asyncio.Lock()
        self._refused, self._refused_in = GTIDSet(), (0, "")  # examined in vain, in this epoch and under this UUID
        self._unread = _Unread()
        self._marks: deque[Position] = deque(maxlen=2)
        self._marked = 0
        self._untold = Proof(GTIDSet(), frozenset())  # proven, and not yet in the history as repaired
        self._told_until = float("-inf")
        self._repaired_at = context.clock()  # when no repair was due, or the last one was seen
        try:
            self._proven: _Proven = from_json(self._file.read_bytes(), _Proven)
        except (OSError, ValueError, msgspec.DecodeError):  # missing or damaged: the binary log is read again
            self._proven = _Proven()

    def findings(self, seen: MySQLObservation | None) -> rules.Findings:
        """Return what is known about the transactions in `seen`. Does no I/O."""
        state, me, others = self._context.log.state, self._context.me, self._others()
        if seen is None:
            return rules.Findings()
        if self._refused_in != (state.epoch, seen.server_uuid):
            self._refused, self._refused_in = GTIDSet(), (state.epoch, seen.server_uuid)
            self._unread = _Unread()
        proven = self._proven.on(seen)
        if not proven:
            self._proven = _Proven()
        examined = proven | self._refused | self._unread.overdue(self._context.clock())
        return rules.Findings(
            harmless=rules.claimable(state, me, seen, proven, others) if proven else proven,
            unexamined=seen.gtid_executed - examined if state.primary != me else GTIDSet(),
            missing=rules.missing(state, me, self._report(), others),
            on_primary=others[state.primary].on_disk if state.primary in others else GTIDSet(),
            overdue=self._context.clock() - self._repaired_at >= OVERDUE_SECONDS,
        )

    def _others(self) -> dict[str, MemberReport]:
        context = self._context
        others = context.log.state.members.keys() - {context.me}
        return {name: report for name, report in context.reports().items() if name in others}

    async def run(self) -> None:
        while True:
            await self._wake.wait()
            self._wake.clear()
            report, state, me = self._report(), self._context.log.state, self._context.me
            if report.mysql is None or report.mysql.state not in UP_STATES or report.observation is None:
                self._repaired_at = self._context.clock()
                continue
            others = self._others()
            await self.among(rules.suspects(state, me, report, others))
            self._follow_repair(report.harmless, others.get(state.primary))
            if report.mysql.state is MySQLState.REPLICA:
                await self._mark(report.observation)

    async def among(self, suspects: GTIDSet) -> GTIDSet:
        """Return those of this mysqld's transactions `suspects` that are harmless."""
        if not suspects:
            return suspects
        async with self._examining:
            if (seen := self._report().observation) is None:
                return GTIDSet()
            skipped = self._proven.on(seen) | self._refused | self._unread.resting(self._context.clock())
            if new := (suspects & seen.gtid_executed) - skipped:
                await self._examine(new, seen)
            return suspects & self.findings(seen).harmless

    async def _examine(self, suspects: GTIDSet, seen: MySQLObservation) -> None:
        proof = await self._prove(suspects - seen.gtid_purged)
        if proof is None:
            self._unread = self._unread.failed(suspects, self._context.clock())
            self._on_write()
            return
        self._unread = msgspec.structs.replace(self._unread, gtids=self._unread.gtids - suspects)
        if proof.gtids:
            self._proven = _Proven(seen.server_uuid, seen.gtid_executed, self._proven.on(seen) | proof.gtids)
            self._untold = Proof(self._untold.gtids | proof.gtids, self._untold.kinds | proof.kinds)
        self._refused |= suspects - proof.gtids
        self._on_change()
        if proof.gtids != suspects:
            self._on_write()
        if proof.gtids:
            try:
                await asyncio.to_thread(write_durably, self._file, to_json(self._proven))
            except OSError as error:
                logger.warning("cannot write %s: %s", self._file, error)

    async def _prove(self, suspects: GTIDSet) -> Proof | None:
        """Return None if the binary log cannot be read now."""
        after = self._marks[0] if self._marks else None

        def search() -> Proof:
            with self._connect() as conn:
                return prove(conn, suspects, timeout=SEARCH_SECONDS, after=after)

        until = self._context.clock() + SEARCH_SECONDS
        for _ in range(ATTEMPTS):
            try:
                return await in_own_thread(search)
            except MySQLError as error:
                logger.warning("cannot read the transactions %s in the binary log: %s", suspects, error)
            if self._context.clock() >= until:
                break
            after = None  # the file may have been replaced
            await asyncio.sleep(RETRY_SECONDS)
        return None

    def _follow_repair(self, harmless: GTIDSet, primary: MemberReport | None) -> None:
        """Write to the history what the primary has repaired. `primary` is None on the primary itself."""
        now = self._context.clock()
        if primary is None or primary.mysql is None or primary.mysql.state is not MySQLState.PRIMARY:
            self._repaired_at = now
            return
        repaired = self._untold.gtids & primary.on_disk
        if harmless <= primary.on_disk:
            self._repaired_at = now
        if not repaired or self._told_until - now > _ENTRIES_AT_ONCE * _ENTRY_SECONDS:
            return
        self._repaired_at, self._told_until = now, max(self._told_until, now) + _ENTRY_SECONDS
        why = (
            f"{repaired.count()} errant transactions changed no data ({', '.join(sorted(self._untold.kinds))}), "
            f"so {primary.member} has committed empty ones with their GTIDs: {repaired}"
        )
        self._context.history.add(
            Event.ERRANT_REPAIRED, why, detail={"count": repaired.count(), "gtids": str(repaired)}
        )
        left = self._untold.gtids - repaired
        self._untold = Proof(left, self._untold.kinds if left else frozenset())

    async def _mark(self, seen: MySQLObservation) -> None:
        def ask() -> Position:
            with self._connect() as conn:
                return end_of_log(conn)

        count = seen.gtid_executed.count()
        if abs(count - self._marked) >= MARK_TRANSACTIONS:
            self._marked = count
            with contextlib.suppress(MySQLError):
                self._marks.append(await in_own_thread(ask))

    def _connect(self) -> Connection:
        endpoint = replace(self._context.endpoint, program=WATCHER)
        conn = connect(endpoint, connect_timeout=_CALL_SECONDS, timeout=_CALL_SECONDS)
        never_wait(conn)
        return conn
