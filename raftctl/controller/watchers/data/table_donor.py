"""On the primary, serve the files of the tables outside InnoDB to the members whose CLONE has left them out."""

from __future__ import annotations

import asyncio
from collections import defaultdict

from raftctl.cluster.state import ClusterState, Phase
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.mysql.other_engines.donor import Donor
from raftctl.reports.table_files import Answer, Question
from raftctl.waiting import ANSWER_SECONDS


class TableDonorWatch(Watcher):
    what = "serving the rows of tables outside InnoDB"

    def set_up(self) -> None:
        self._session = Session(self._context, connect_timeout=ANSWER_SECONDS, timeout=ANSWER_SECONDS)
        self._donors: dict[str, Donor] = {}
        self._turns = defaultdict[str, asyncio.Lock](asyncio.Lock)
        self._context.log.listen(self._state_changed)

    def _serves(self, state: ClusterState) -> bool:
        return state.phase is Phase.STEADY and state.primary == self._context.me

    def _state_changed(self, _before: ClusterState, after: ClusterState) -> None:
        """A switchover waits for the writers that wait for a donor's lock."""
        if not self._serves(after):
            for donor in self._donors.values():
                donor.hang_up()

    async def answer(self, member: str, question: Question) -> Answer:
        """Raises MySQLError and OSError."""
        async with self._turns[member]:
            state, files = self._context.log.state, self._mysqld.files
            if member not in state.members or not state.members[member].mysql:  # a witness may read no row
                raise MySQLError(f"{member} is not a member with data")
            if not self._serves(state) or files is None:
                raise MySQLError("it is not the primary now")
            if member not in self._donors or self._donors[member].files != files:
                self._donors[member] = Donor(self._session.another, files)
            answer = await asyncio.to_thread(self._donors[member].answer, question)
            self._state_changed(state, self._context.log.state)
            return answer
