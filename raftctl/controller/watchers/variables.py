"""Keep the shared MySQL variables on this host's mysqld, and answer the API's questions about its variables."""

from __future__ import annotations

from typing import Final

from raftctl.cluster.events import Event
from raftctl.cluster.request_bodies import VariablesRequest
from raftctl.cluster.variables import Variable, VariablesReport
from raftctl.controller.mysqld.variable_keeper import VariableKeeper
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.controller.watchers.clientele import ClienteleWatch
from raftctl.errors import MySQLError
from raftctl.mysql import shared_variables as sql

CHECK_SECONDS: Final = 5.0


class VariablesWatch(Watcher):
    """`report` is None until the running mysqld has been compared with the log."""

    what = "keeping the shared variables"
    pause_seconds = CHECK_SECONDS
    expected = (MySQLError, OSError)

    def set_up(self) -> None:
        self.report: VariablesReport | None = None
        self._keeper = VariableKeeper(self._context.directory)
        self._session = Session(self._context, timeout=CHECK_SECONDS)
        self._basis: object = None

    def decided(self) -> None:
        state, probe = self._context.log.state, self._mysqld.last_probe
        if probe.observation is None:
            self.report = None
        basis = state.version, probe.session, probe.observation is None, self._mysqld.confirmed
        if basis != self._basis:
            self._basis = basis
            self.poke()

    async def check(self) -> None:
        state, keeper, me = self._context.log.state, self._keeper, self._context.me
        if self._mysqld.last_probe.observation is None:
            return
        if not (state.settings.mysqld or keeper.managed):
            self.report = VariablesReport(state.settings_number)
            return
        is_due = self._mysqld.confirmed and self._is_calm  # an unconfirmed state may be an old one
        conn = await self._in_thread(self._session.open)
        if failed := await self._in_thread(keeper.note_start, conn):
            why = f"mysqld did not start with the new {', '.join(failed)}, and has started without. See its error log"
            self._context.history.add(Event.SETTING_WITHHELD, why)
        if is_due:
            may_try, number = state.primary != me or state.data_members == (me,), state.settings_number
            report = await self._in_thread(keeper.converge, conn, state.settings.mysqld, number, may_try)
            if report != self.report:
                self._mysqld.watcher(ClienteleWatch).poke()
            self.report = report

    async def read(self) -> dict[str, Variable]:
        """Raises MySQLError."""
        return await self._in_thread(lambda: sql.with_sources(self._session.open()))

    async def serve(self, request: VariablesRequest) -> dict[str, object]:
        """Raises `shared_variables.Refused`, and MySQLError or OSError if this member cannot tell."""
        if request.action != "renew":
            return await self._in_thread(self._examine, request)
        await self._in_thread(self._keeper.renew, request.values)
        self.report = None
        self.poke()
        return {}

    def _examine(self, request: VariablesRequest) -> dict[str, object]:
        conn = self._session.open()
        known = sql.running(conn)
        online = {name: text for name, text in request.values.items() if not sql.check(conn, name, text, known)}
        made = sql.try_out(conn, online, self._session.another) if request.action == "try" else {}
        return {"needs_restart": sorted(request.values.keys() - online.keys()), "made": made}
