"""Keep the shared MySQL variables on this host's mysqld, and answer the API's questions about its variables."""

from __future__ import annotations

import dataclasses
from typing import Final

from raftctl.cluster.events import Event
from raftctl.cluster.request_bodies import VariablesRequest
from raftctl.controller.mysqld.variable_keeper import VariableKeeper
from raftctl.controller.watchers.applications.client_usage import ClientUsageWatch
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.mysql import shared_variables as sql
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.observe.running_facts import read_settings
from raftctl.mysql.profile import profile_for
from raftctl.mysql.requirements.row import Server
from raftctl.mysql.requirements.table import caused_by, is_proven_harm
from raftctl.reports.facts import MySQLState
from raftctl.reports.variables import Variable, VariablesReport

CHECK_SECONDS: Final = 5.0
TRIAL_SECONDS: Final = 60.0  # a trial ends if the command has not asked about it for so long


@dataclasses.dataclass
class Trial:
    """Values that this mysqld has before the log does (rule R23). They go with the next change of the settings."""

    values: dict[str, str]
    settings_number: int
    until: float
    had_room: bool  # on its disk; if not, the values may be the cure


class VariablesWatch(Watcher):
    """`report` is None until the running mysqld has been compared with the log."""

    what = "keeping the shared variables"
    pause_seconds = CHECK_SECONDS
    expected = (MySQLError, OSError)

    def set_up(self) -> None:
        self.report: VariablesReport | None = None
        self._keeper = VariableKeeper(self._context.directory)
        self._session = Session(self._context, CHECK_SECONDS, CHECK_SECONDS, on_connect=self._end_trial)
        self._trial: Trial | None = None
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
            if self._mysqld.confirmed:
                await self._in_thread(keeper.distrust, state.settings.mysqld)
            return
        if not (state.settings.mysqld or keeper.managed or self._trial):
            self.report = VariablesReport(state.settings_number)
            return
        is_confirmed = self._mysqld.confirmed  # else `state` may be an old one
        conn = await self._in_thread(self._session.open)
        if failed := await self._in_thread(keeper.note_start, conn):
            why = f"mysqld did not start with the new {', '.join(failed)}, and has started without. See its error log"
            self._context.history.add(Event.SETTING_WITHHELD, why)
        on_trial = self._on_trial(state.settings_number)
        wanted = state.settings.mysqld | on_trial
        if is_confirmed and (self._is_calm or on_trial or keeper.outdated(wanted)):  # the old value may be the trouble
            may_try, number = state.primary != me or state.data_members == (me,), state.settings_number
            report = await self._in_thread(keeper.converge, conn, wanted, number, may_try, on_trial)
            if report != self.report:
                self._mysqld.watcher(ClientUsageWatch).poke()
            self.report = report

    async def read(self) -> dict[str, Variable]:
        """Raises MySQLError."""
        return await self._in_thread(lambda: sql.with_sources(self._session.open()))

    async def serve(self, request: VariablesRequest) -> dict[str, object]:
        """Raises `shared_variables.Refused`, and MySQLError or OSError if this member cannot tell."""
        match request.action:
            case "check" | "try":
                return await self._in_thread(self._examine, request)
            case "watch":
                return {"in_force": await self._in_thread(self._watch_trial)}
            case "hold":
                await self._in_thread(self._begin_trial, request.values)
            case "renew":
                await self._in_thread(self._keeper.renew, request.values)
        self.report = None
        self.poke()
        return {}

    def _examine(self, request: VariablesRequest) -> dict[str, object]:
        conn = self._session.open()
        known = sql.running(conn)
        online = {name: text for name, text in request.values.items() if not sql.check(conn, name, text, known)}
        made = sql.try_out(conn, online, self._session.another) if request.action == "try" else {}
        shown = {name: sql.as_shown(conn, name, text, known) for name, text in request.values.items()}
        violations = caused_by(self._as_server(conn), shown)
        no_room = filter(None, (sql.lacks_room(name, value, known) for name, value in shown.items()))
        return {
            "needs_restart": sorted(request.values.keys() - online.keys()),
            "made": made,
            "harms": [*no_room, *(one.text for one in violations if is_proven_harm(one))],
            "doubts": [one.text for one in violations if not is_proven_harm(one)],
        }

    def _as_server(self, conn: Connection) -> Server:
        state, me = self._context.log.state, self._context.me
        profile, role = profile_for(state.engine), self._context.members()[me].role
        return Server(
            name=me, facts=read_settings(conn), profile=profile, address="", port=0, role=role, is_set_up=True
        )

    # --- a trial ---------------------------------------------------------------------------------------

    def _begin_trial(self, values: dict[str, str]) -> None:
        self._trial = None
        if values:
            conn = self._session.open()
            known = sql.running(conn)
            online = {name: text for name, text in values.items() if not sql.check(conn, name, text, known)}
            number, mysql = self._context.log.state.settings_number, self._report.mysql
            had_room = mysql is not None and not mysql.disk_full
            self._trial = Trial(online, number, self._context.clock() + TRIAL_SECONDS, had_room)

    def _end_trial(self, _: Connection) -> None:
        """A new session means that mysqld may have crashed, and it must not get the same values again."""
        self._trial = None

    def _on_trial(self, settings_number: int) -> dict[str, str]:
        trial = self._trial
        if trial is None or trial.settings_number != settings_number or self._context.clock() >= trial.until:
            return {}
        return trial.values

    def _watch_trial(self) -> bool:
        """Return whether the values are in force yet. Raises MySQLError if mysqld is not well with them."""
        self._session.open()
        self._session.another().close()
        trial, mysql = self._trial, self._report.mysql
        if trial is None:
            raise MySQLError("mysqld or its controller has restarted")
        if not self._on_trial(self._context.log.state.settings_number):
            raise MySQLError("the trial has expired, or somebody else has changed the settings")
        if mysql is None or mysql.state not in (MySQLState.PRIMARY, MySQLState.REPLICA):
            raise MySQLError(f"mysqld has stopped working as a member: {self._report.note or 'see its error log'}")
        if mysql.disk_full and trial.had_room:
            raise MySQLError(f"{mysql.disk_full} is full")
        managed, differing = self._keeper.managed, self.report.differing if self.report else {}
        taken_up = {
            name: managed[name]
            for name, text in trial.values.items()
            if name in managed and managed[name].value == text
        }
        for name, one in taken_up.items():
            if one.made is None and name in differing:
                raise MySQLError(differing[name])
        trial.until = self._context.clock() + TRIAL_SECONDS
        return len(taken_up) == len(trial.values) and all(one.made is not None for one in taken_up.values())
