"""Find errant transactions, which a replica has and its primary lacks.

Somebody wrote them directly to the replica. The check reads the replica's GTID set before the primary's, so every
replicated transaction is in both sets."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
from collections.abc import Callable
from typing import Final

import msgspec

from raftctl.cluster.events import Event
from raftctl.cluster.facts import MemberReport, MySQLState
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Phase
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.errors import MySQLError

logger = logging.getLogger(__name__)

FILE: Final = "errant.json"
FIRST_SECONDS: Final = 2.0  # compare soon after the start: nobody compared GTIDs while the controller was down
COMPARE_SECONDS: Final = 30.0
_FIX: Final = (
    "This member cannot be promoted. Rebuild it. Or, if the transactions are harmless, commit empty ones with the same"
    " GTIDs on the primary (SET gtid_next)"
)


@dataclasses.dataclass(kw_only=True)
class ErrantWatch:
    """Regularly looks for errant transactions, which this replica has and the primary lacks.

    Their GTIDs (`known`) are saved to disk. Otherwise a restarted controller could mistake them for
    unacknowledged writes, and delete them by rebuilding the replica."""

    context: MysqldContext
    report: Callable[[], MemberReport]
    on_change: Callable[[], None]
    known: GTIDSet = dataclasses.field(init=False)

    def __post_init__(self) -> None:
        self._file = self.context.directory / FILE
        try:
            self.known = GTIDSet.parse(msgspec.json.decode(self._file.read_bytes(), type=str))
        except (OSError, ValueError, msgspec.DecodeError):  # the file is missing or damaged
            self.known = GTIDSet()

    async def run(self) -> None:
        pause = FIRST_SECONDS
        while True:
            await asyncio.sleep(pause)
            try:
                await self._compare()
            except MySQLError as error:
                logger.info("cannot compare transactions with the primary: %s", error)
            pause = COMPARE_SECONDS

    async def _compare(self) -> None:
        state, mysql = self.context.log.state, self.report().mysql
        if state.phase is not Phase.STEADY or mysql is None:
            return
        if state.primary == self.context.me and mysql.state is MySQLState.PRIMARY:  # after a start, `state` may be old
            self._found(GTIDSet(), state.primary)  # a person chose this member's data, so the replicas must copy them
            return
        if mysql.state is not MySQLState.REPLICA:
            return
        if mysql.observation is None or mysql.observation.channel is None:
            return  # in a MySQL group there is no channel, and the group checks every transaction
        executed = mysql.observation.gtid_executed
        held = await self.context.held_by(state.primary)
        if not state.required_gtids <= held:
            return  # the primary has lost transactions, so what it lacks is not errant
        if self.context.log.state.version == state.version:
            self._found(executed - held, state.primary)

    def _found(self, errant: GTIDSet, primary: str) -> None:
        if errant == self.known:
            return
        self.known = errant
        try:
            self._file.write_bytes(msgspec.json.encode(str(errant)))
        except OSError as error:
            logger.warning("cannot write %s: %s", self._file, error)
        if errant:
            why = f"{errant.count()} transactions that {primary} lacks: {errant}. {_FIX}"
            self.context.history.add(Event.ERRANT_TRANSACTIONS, why)
        else:
            self.context.history.add(Event.ERRANT_TRANSACTIONS_GONE, "")
        self.on_change()
