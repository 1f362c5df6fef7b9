"""Find out whether applications can log in to the primary (`planner/local/logins.py`).

The other members' rehearsals log in as an application does. When they get no answer, the cause may be the network, or
a load under which a login takes some seconds. So the primary's controller repeats that login, with more patience."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.cluster.names import READER_USER
from raftctl.controller.process.tasks import in_own_thread
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.mysql.connection.certificates import expect
from raftctl.mysql.connection.client import Endpoint, connect, connect_aside
from raftctl.mysql.connection.errors import ConnectTimeout, TooManyConnections
from raftctl.mysql.observe.progress import in_init_connect
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.logins import HangingLogins, are_suspect
from raftctl.reports.facts import MemberReport, MySQLState, Stall

LOOK_SECONDS: Final = 2.0
LOGIN_SECONDS: Final = 10.0


class LoginWatch(Watcher):
    what = "watching the logins"
    pause_seconds = LOOK_SECONDS

    def set_up(self) -> None:
        self.logins = HangingLogins()
        self._looking = Session(self._context, dial=connect_aside)

    @property
    def stall(self) -> Stall | None:
        if not self._is_primary:
            return None
        return self.logins.stall(self._context.log.state, self._heard, self._context.clock())

    def add_facts(self, known: Circumstances, _: ProbeResult) -> Circumstances:
        stall = known.stall or self.stall
        return known if stall is known.stall else msgspec.structs.replace(known, stall=stall)

    @property
    def _is_primary(self) -> bool:
        seen = self._report.observation  # None if the logins have hung since before this controller's start
        return self._context.log.state.primary == self._context.me and (seen is None or seen.writable)

    @property
    def _heard(self) -> dict[str, MemberReport]:
        return {name: report for name, report in self._context.reports().items() if self._context.hears(name)}

    async def check(self) -> None:
        began, is_primary = self._context.clock(), self._is_primary
        is_suspect = is_primary and are_suspect(self._context.log.state, self._heard)
        if self._report.mysql and self._report.mysql.state is MySQLState.REPLICA:
            self.logins.was_replica(began)
        elif is_suspect and await in_own_thread(self._login_hangs):
            self.logins.hang(began)
            self.poke()  # a login is always under way, so the end of the hang shows at once
        else:
            self.logins.answered(await self._in_thread(self._in_init_connect) if is_primary else {}, began)

    def _login_hangs(self) -> bool:
        """An error is an answer. It has a cause that a person has chosen, or an issue of its own."""
        state, me = self._context.log.state, self._context.me
        if me not in state.certificates:
            return False
        host, port = self._context.locate(state.members[me].mysql or "")
        password, tls = self._context.password(READER_USER, ""), expect(state.certificates[me])
        endpoint = Endpoint(user=READER_USER, password=password, host=host, port=port, tls=tls)
        try:
            try:
                connect(endpoint, connect_timeout=LOGIN_SECONDS).close()
            except TooManyConnections:  # the administrative port shows whether hanging logins are the cause
                connect_aside(self._context.endpoint, connect_timeout=LOGIN_SECONDS).close()
        except MySQLError as error:
            return isinstance(error, ConnectTimeout)
        return False

    def _in_init_connect(self) -> dict[int, int]:
        """raftctl's accounts skip `init_connect`, so only the applications' sessions show whether it ends."""
        try:
            return in_init_connect(self._looking.open())
        except MySQLError:
            return {}
