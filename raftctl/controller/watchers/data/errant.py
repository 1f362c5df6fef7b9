"""Find errant transactions, which a replica has and its primary lacks, and prove which changed no data.

Somebody wrote them directly to the replica. The check reads the replica's GTID set before the primary's, so every
replicated transaction is in both sets."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections import deque
from typing import Final

import msgspec

from raftctl.cluster.codec import to_json
from raftctl.cluster.events import Event
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Phase
from raftctl.controller.process.tasks import in_own_thread
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.member_files.state_file import StateFile
from raftctl.mysql.binlog.row_changes import Proof, prove
from raftctl.mysql.binlog.search import Position, end_of_log
from raftctl.planner.local import errant_repair as rules
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.view import UP_STATES
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import MySQLObservation

logger = logging.getLogger(__name__)

ERRANT: Final = StateFile("errant.json", GTIDSet, names_format=False)
FIRST_SECONDS: Final = 2.0  # compare soon after the start: nobody compared GTIDs while the controller was down
COMPARE_SECONDS: Final = 30.0
_FIX: Final = (
    "This member cannot be promoted. Rebuild it. Or, if the transactions are harmless, commit empty ones with the same"
    " GTIDs on the primary (SET gtid_next)"
)
SEARCH_SECONDS: Final = 120.0
RETRY_SECONDS: Final = 1.0
RETRY_SECONDS_MAX: Final = 600.0
ATTEMPTS: Final = 5
OVERDUE_SECONDS: Final = 60.0  # some primaries cannot repair (`planner.local.errant_repair.amend`)
MARK_TRANSACTIONS: Final = 2000  # note the end of the binary log this often, so that a search need not read all of it
_CALL_SECONDS: Final = 5.0
# A job may run FLUSH all day. After this many history entries in a row, each further one covers ten minutes.
_ENTRIES_AT_ONCE: Final = 30
_ENTRY_SECONDS: Final = 600.0


class ErrantWatch(Watcher):
    """Regularly looks for errant transactions, which this replica has and the primary lacks.

    Their GTIDs (`known`) are saved to disk. Otherwise a restarted controller could mistake them for
    unacknowledged writes, and delete them by rebuilding the replica. Those that changed no data do not count."""

    what = "checking for errant transactions"
    expected, log_level = (MySQLError,), logging.INFO
    gap_seconds = FIRST_SECONDS  # a job may write to this replica all the time

    def set_up(self) -> None:
        self.pause_seconds = FIRST_SECONDS
        self.known = ERRANT.load(self._context.directory) or GTIDSet()
        self._told_at = float("-inf")

    def decided(self) -> None:
        if self._mysqld.memory.errant_to_keep:
            self.poke()

    def add_facts(self, known: Circumstances, _: ProbeResult) -> Circumstances:
        return msgspec.structs.replace(known, errant=self.known)

    async def check(self) -> None:
        self.pause_seconds = COMPARE_SECONDS
        state, mysql = self._context.log.state, self._report.mysql
        if found := self._mysqld.memory.errant_to_keep:
            await self._found(self.known | found, state.last_primary)
            return
        if state.phase is not Phase.STEADY or mysql is None:
            return
        if state.primary == self._context.me and mysql.state is MySQLState.PRIMARY:  # after a start, `state` may be old
            await self._found(GTIDSet(), state.primary)  # a person chose this member's data: the replicas copy them
            return
        if mysql.state is not MySQLState.REPLICA and not rules.stands_at_conflict(state, self._report):
            return
        if mysql.observation is None or mysql.observation.channel is None:
            return  # in a MySQL group there is no channel, and the group checks every transaction
        executed = mysql.observation.gtid_executed
        held = await self._context.held_by(state.primary)
        if not state.required_gtids <= held:
            return  # the primary has lost transactions, so what it lacks is not errant
        errant = executed - held - state.copied_gtids
        errant -= await self._mysqld.watcher(ErrantRepairWatch).among(errant)
        if self._context.log.state.version == state.version:
            await self._found(errant, state.primary)
        else:
            self.poke()

    async def _found(self, errant: GTIDSet, primary: str) -> None:
        if errant == self.known:
            return
        is_news = not (errant & self.known) or time.monotonic() - self._told_at >= COMPARE_SECONDS
        await self._save(ERRANT, errant)
        self.known = errant
        self._mysqld.poke()
        if not is_news:
            return
        self._told_at = time.monotonic()
        if errant:
            why = f"{errant.count()} transactions that {primary} lacks: {errant}. {_FIX}"
            self._context.history.add(Event.ERRANT_TRANSACTIONS, why)
        else:
            self._context.history.add(Event.ERRANT_TRANSACTIONS_GONE, "")


class _Proven(msgspec.Struct, frozen=True):
    """Harmless `gtids`. The proof is void once the server has another UUID, or has lost some of `executed`."""

    server_uuid: str = ""
    executed: GTIDSet = GTIDSet()
    gtids: GTIDSet = GTIDSet()

    def on(self, seen: MySQLObservation) -> GTIDSet:
        holds = self.server_uuid == seen.server_uuid and self.executed <= seen.gtid_executed
        return self.gtids if holds else GTIDSet()


PROOF: Final = StateFile("harmless.json", _Proven, names_format=False)


def proof_mark(server_uuid: str, executed: GTIDSet, gtids: GTIDSet) -> tuple[str, bytes]:
    """Return name and content of the file that tells a starting controller that `gtids` are harmless."""
    return PROOF.name, to_json(_Proven(server_uuid, executed, gtids))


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


class ErrantRepairWatch(Watcher):
    """Examines errant transactions as soon as a probe shows them. `planner.local.errant_repair` has the rules.

    The proof is saved, because the binary log may be purged before the primary has repaired them."""

    what = "examining errant transactions"

    def set_up(self) -> None:
        self._session = Session(self._context, _CALL_SECONDS, _CALL_SECONDS)
        self._examining = asyncio.Lock()
        self._refused, self._refused_in = GTIDSet(), (0, "")  # examined in vain, in this epoch and under this UUID
        self._unread = _Unread()
        self._marks: deque[Position] = deque(maxlen=2)
        self._marked = 0
        self._untold = Proof(GTIDSet(), frozenset())  # proven, and not yet in the history as repaired
        self._told_until = float("-inf")
        self._repaired_at = self._context.clock()  # when no repair was due, or the last one was seen
        self._proven = PROOF.load(self._context.directory) or _Proven()  # without it, the binary log is read again

    def add_facts(self, known: Circumstances, probe: ProbeResult) -> Circumstances:
        return msgspec.structs.replace(known, findings=self.findings(probe.observation))

    def decided(self) -> None:
        self.poke()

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
            missing=rules.missing(state, me, self._report, others),
            on_primary=others[state.primary].transactions if state.primary in others else GTIDSet(),
            overdue=self._context.clock() - self._repaired_at >= OVERDUE_SECONDS,
        )

    def _others(self) -> dict[str, MemberReport]:
        context = self._context
        others = context.log.state.members.keys() - {context.me}
        return {name: report for name, report in context.reports().items() if name in others}

    async def check(self) -> None:
        report, state, me = self._report, self._context.log.state, self._context.me
        if report.mysql is None or report.mysql.state not in UP_STATES or report.observation is None:
            self._repaired_at = self._context.clock()
            return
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
            if (seen := self._report.observation) is None:
                return GTIDSet()
            skipped = self._proven.on(seen) | self._refused | self._unread.resting(self._context.clock())
            if new := (suspects & seen.gtid_executed) - skipped:
                await self._examine(new, seen)
            return suspects & self.findings(seen).harmless

    async def _examine(self, suspects: GTIDSet, seen: MySQLObservation) -> None:
        proof = await self._prove(suspects - seen.gtid_purged)
        if proof is None:
            self._unread = self._unread.failed(suspects, self._context.clock())
            self._mysqld.watcher(ErrantWatch).poke()
            return
        self._unread = msgspec.structs.replace(self._unread, gtids=self._unread.gtids - suspects)
        if proof.gtids:
            self._proven = _Proven(seen.server_uuid, seen.gtid_executed, self._proven.on(seen) | proof.gtids)
            self._untold = Proof(self._untold.gtids | proof.gtids, self._untold.kinds | proof.kinds)
        self._refused |= suspects - proof.gtids
        self._mysqld.poke()
        if proof.gtids != suspects:
            self._mysqld.watcher(ErrantWatch).poke()
        if proof.gtids:
            await self._save(PROOF, self._proven)

    async def _prove(self, suspects: GTIDSet) -> Proof | None:
        """Return None if the binary log cannot be read now."""
        after = self._marks[0] if self._marks else None

        def search() -> Proof:
            with self._session.another() as conn:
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

    def _follow_repair(self, proven: GTIDSet, primary: MemberReport | None) -> None:
        """Write to the history what the primary has repaired. `primary` is None on the primary itself."""
        now = self._context.clock()
        if primary is None or primary.mysql is None or primary.mysql.state is not MySQLState.PRIMARY:
            self._repaired_at = now
            return
        repaired = self._untold.gtids & primary.transactions
        if proven <= primary.transactions:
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
            with self._session.another() as conn:
                return end_of_log(conn)

        count = seen.gtid_executed.count()
        if abs(count - self._marked) >= MARK_TRANSACTIONS:
            self._marked = count
            with contextlib.suppress(MySQLError):
                self._marks.append(await in_own_thread(ask))
