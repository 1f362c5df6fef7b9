"""Find errant transactions, which a replica has and its primary lacks.

Somebody wrote them directly to the replica. The check reads the replica's GTID set before the primary's, so every
replicated transaction is in both sets."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
import time
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from raftctl.cluster.events import Event
from raftctl.cluster.facts import MemberReport, MySQLState
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Phase
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.process.tasks import wait_for
from raftctl.durable_file import write_durably
from raftctl.errors import MySQLError

logger = logging.getLogger(__name__)

FILE: Final = "errant.json"
FIRST_SECONDS: Final = 2.0  # compare soon after the start: nobody compared GTIDs while the controller was down
COMPARE_SECONDS: Final = 30.0
_FIX: Final = (
    "This member cannot be promoted. Rebuild it. Or, if the transactions are harmless, commit empty ones with the same"
    " GTIDs on the primary (SET gtid_next)"
)


async def _none(_: GTIDSet) -> GTIDSet:
    return GTIDSet()


@dataclasses.dataclass(kw_only=True)
class ErrantWatch:
    """Regularly looks for errant transactions, which this replica has and the primary lacks.

    Their GTIDs (`known`) are saved to disk. Otherwise a restarted controller could mistake them for
    unacknowledged writes, and delete them by rebuilding the replica.

    `harmless` returns those of some transactions that changed no data. These do not count."""

    context: MysqldContext
    report: Callable[[], MemberReport]
    on_change: Callable[[], None]
    harmless: Callable[[GTIDSet], Awaitable[GTIDSet]] = _none
    known: GTIDSet = dataclasses.field(init=False)

    def __post_init__(self) -> None:
        self._file = self.context.directory / FILE
        self._due = asyncio.Event()
        self._told_at = float("-inf")
        try:
            self.known = GTIDSet.parse(msgspec.json.decode(self._file.read_bytes(), type=str))
        except (OSError, ValueError, msgspec.DecodeError):  # the file is missing or damaged
            self.known = GTIDSet()

    def poke(self) -> None:
        """Compare now."""
        self._due.set()

    async def run(self) -> None:
        pause = FIRST_SECONDS
        while True:
            await wait_for(self._due, pause)
            self._due.clear()
            try:
                await self._compare()
            except MySQLError as error:
                logger.info("cannot compare transactions with the primary: %s", error)
            pause = COMPARE_SECONDS
            await asyncio.sleep(FIRST_SECONDS)  # a job may write to this replica all the time

    async def _compare(self) -> None:
        state, mysql = self.context.log.state, self.report().mysql
        if state.phase is not Phase.STEADY or mysql is None:
            return
        if state.primary == self.context.me and mysql.state is MySQLState.PRIMARY:  # after a start, `state` may be old
            await self._found(GTIDSet(), state.primary)  # a person chose this member's data: the replicas copy them
            return
        if mysql.state is not MySQLState.REPLICA:
            return
        if mysql.observation is None or mysql.observation.channel is None:
            return  # in a MySQL group there is no channel, and the group checks every transaction
        executed = mysql.observation.gtid_executed
        held = await self.context.held_by(state.primary)
        if not state.required_gtids <= held:
            return  # the primary has lost transactions, so what it lacks is not errant
        errant = executed - held
        errant -= await self.harmless(errant)
        if self.context.log.state.version == state.version:
            await self._found(errant, state.primary)

    async def _found(self, errant: GTIDSet, primary: str) -> None:
        if errant == self.known:
            return
        is_news = not (errant and self.known) or time.monotonic() - self._told_at >= COMPARE_SECONDS
        try:
            await asyncio.to_thread(write_durably, self._file, msgspec.json.encode(str(errant)))
        except OSError as error:
            logger.warning("cannot write %s: %s", self._file, error)
        self.known = errant
        self.on_change()
        if not is_news:
            return
        self._told_at = time.monotonic()
        if errant:
            why = f"{errant.count()} transactions that {primary} lacks: {errant}. {_FIX}"
            self.context.history.add(Event.ERRANT_TRANSACTIONS, why)
        else:
            self.context.history.add(Event.ERRANT_TRANSACTIONS_GONE, "")
