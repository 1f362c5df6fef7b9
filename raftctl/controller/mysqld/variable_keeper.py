"""Give this host's mysqld the shared variables, and give back those that the log no longer has.

Each value is set once, so what a DBA sets afterwards stays. `mysqld_unit/new_values.py` guards the next start."""

from __future__ import annotations

import enum
from collections.abc import Collection, Mapping
from pathlib import Path

from msgspec.structs import replace

from raftctl.member_files.variables import LEDGER, STARTS, Ledger, Managed, Stage, Starts
from raftctl.mysql import shared_variables as sql
from raftctl.mysql.connection.client import Connection
from raftctl.reports.variables import VariablesReport


class VariableKeeper:
    """For one thread at a time. The methods block, and raise MySQLError and OSError."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.managed = (LEDGER.load(directory) or Ledger()).variables

    def note_start(self, conn: Connection) -> list[str]:
        """If mysqld has started since the last call, record with what. Return the variables with which it failed."""
        if (starts := STARTS.load(self._directory)) is None:
            return []
        running, stored = sql.running(conn), sql.persisted(conn)  # after the file: so its last attempt has succeeded
        self._save(
            {
                n: _after_start(n, variable, starts, running.get(n), stored.get(n))
                for n, variable in self.managed.items()
            }
        )
        STARTS.remove(self._directory)
        return [name for name in self.managed if starts.blames(name)]

    def renew(self, names: Collection[str]) -> None:
        """Let the next `converge` set these again."""
        again = {
            name: replace(variable, made=None, is_fatal=False)
            for name, variable in self.managed.items()
            if name in names
        }
        self._save(self.managed | again)

    def outdated(self, wanted: Mapping[str, str]) -> list[str]:
        """Return the variables whose values the log has replaced or removed."""
        return [name for name, variable in self.managed.items() if variable.value != wanted.get(name)]

    def distrust(self, wanted: Mapping[str, str]) -> None:
        """If mysqld fails to start, let the pre-start check remove outdated values, even those that have worked once.

        Otherwise an undo would wait for the mysqld that this value keeps down."""
        if (starts := STARTS.load(self._directory)) and starts.count > 1:
            old = {name: self.managed[name] for name in self.outdated(wanted)}
            unproven = {
                n: replace(variable, started=None, started_persisted=variable.original_persisted)
                for n, variable in old.items()
            }
            self._save(self.managed | unproven)

    def converge(
        self, conn: Connection, wanted: Mapping[str, str], number: int, may_try: bool, on_trial: Collection[str] = ()
    ) -> VariablesReport:
        """`may_try`: mysqld's next start may have values that it has never run with.

        `on_trial`: those of `wanted` that the log lacks. They are not persisted, so a crash of mysqld ends them."""
        running, stored = sql.running(conn), sql.persisted(conn)
        differing = self._record(conn, wanted, running, stored)
        for name in sql.in_order(self.managed.keys() - differing.keys()):
            made = self.managed[name].made
            try:
                match self.managed[name].stage:
                    case Stage.AWAITS_RESTART:
                        self._prepare(conn, name, running[name], stored.get(name), may_try=may_try)
                    case Stage.TO_SET:
                        self._set(conn, name, on_trial)
                    case Stage.ON_TRIAL if name not in on_trial:
                        self._persist(conn, name)
                    case Stage.ON_TRIAL | Stage.IN_FORCE if running[name] != made:
                        differing[name] = f"{name} is {running[name]!r} instead of {made!r}: somebody has changed it"
            except sql.Refused as error:
                differing[name] = str(error)
        self._save({name: variable for name, variable in self.managed.items() if not variable.is_given_back})
        waiting = {n: variable for n, variable in self.managed.items() if variable.made is None and n not in differing}
        fatal = {
            name: f"mysqld did not start with the new {name}" for name, variable in waiting.items() if variable.is_fatal
        }
        pending = {name: variable.started for name, variable in waiting.items()}
        return VariablesReport(number, pending, tuple(fatal), differing | fatal)

    def _record(
        self, conn: Connection, wanted: Mapping[str, str], running: Mapping[str, str], stored: Mapping[str, str]
    ) -> dict[str, str]:
        """Bring the ledger up to the log. Return why this server refuses a value."""
        managed, refused = dict(self.managed), {}
        for name in managed.keys() - running.keys():  # MySQL was upgraded, or a plugin is gone
            sql.store(conn, name, None)
            del managed[name]
        for name in {*wanted, *managed}:
            variable, value = managed.get(name), wanted.get(name)
            if variable is not None and variable.value == value:
                continue
            try:
                needs_restart = managed[name].needs_restart if value is None else sql.check(conn, name, value, running)
            except sql.Refused as error:
                refused[name] = str(error)
                continue
            # A coupled variable that came earlier has changed this one, and knows what it was before.
            earlier = {key: old for other in managed.values() for key, old in other.original.items()}
            variable = variable or Managed(
                value=value,
                needs_restart=needs_restart,
                original={key: earlier.get(key, now) for key, now in sql.snapshot(conn, name).items()},
                original_persisted=stored.get(name),
                started_persisted=stored.get(name),
            )
            managed[name] = replace(variable, value=value, needs_restart=needs_restart, made=None, is_fatal=False)
        self._save(managed)
        return refused

    def _set(self, conn: Connection, name: str, on_trial: Collection[str]) -> None:
        variable = self.managed[name]
        if (other := sql.COUPLED.get(name, "")) in self.managed:  # it is set before and after this one
            self._set(conn, other, on_trial)
            self.renew([other])
        if variable.value is None:
            sql.store(conn, name, _to_persist(name, variable))
            sql.set_all(conn, variable.original)
        else:
            sql.assign(conn, "GLOBAL" if name in on_trial else "PERSIST", name, _to_persist(name, variable))
        self._save(self.managed | {name: replace(variable, made=sql.running(conn)[name], is_on_trial=name in on_trial)})

    def _persist(self, conn: Connection, name: str) -> None:
        """Keep a value that has passed its trial."""
        if name not in sql.RESIZED:
            self._set(conn, name, ())
            return
        variable = self.managed[name]  # InnoDB may still be resizing, and would refuse even the same value
        sql.store(conn, name, _typed(name, variable, variable.made))
        self._save(self.managed | {name: replace(variable, is_on_trial=False)})

    def _prepare(self, conn: Connection, name: str, running: str, stored: str | None, *, may_try: bool) -> None:
        """Persist a value that needs a restart, or keep it out of the next start."""
        variable = self.managed[name]
        value = _to_persist(name, variable)
        runs = variable.value == variable.started or sql.is_same(
            running, variable.original[name] if value is None else value
        )
        if not runs and (variable.is_fatal or not may_try):
            value = _typed(name, variable, variable.started_persisted)
        if not sql.is_same(stored, value):
            sql.store(conn, name, value)
        if runs:
            self._save(self.managed | {name: _proven(variable, running, sql.persisted(conn).get(name))})

    def _save(self, managed: dict[str, Managed]) -> None:
        if managed != self.managed:
            LEDGER.save(self._directory, Ledger(managed))
            self.managed = managed


class _Start(enum.Enum):
    """What a start of mysqld has done to a variable."""

    ENDED_TRIAL = enum.auto()  # a value on trial is not persisted
    WITHHELD = enum.auto()  # the pre-start check has taken the value back
    PROVED = enum.auto()  # mysqld has started with the value
    OVERRODE = enum.auto()  # the value is persisted, but another one is in force
    LEFT_PENDING = enum.auto()  # this start was not meant to have the value
    LOST_FILE = enum.auto()  # the persisted values are gone with the data directory
    USED_OTHER_VALUE = enum.auto()  # somebody has persisted another value


def _judge_start(name: str, variable: Managed, starts: Starts, running: str | None, stored: str | None) -> _Start:
    if variable.is_on_trial:
        return _Start.ENDED_TRIAL
    if name in starts.withheld:
        return _Start.WITHHELD
    if variable.needs_restart and sql.is_same(stored, _to_persist(name, variable)):
        return _Start.PROVED
    if not variable.needs_restart and sql.is_same(stored, variable.made):
        return _Start.PROVED if running == variable.made else _Start.OVERRODE
    if variable.made is None and sql.is_same(stored, variable.started_persisted):
        return _Start.LEFT_PENDING
    return _Start.LOST_FILE if stored is None else _Start.USED_OTHER_VALUE


def _after_start(name: str, variable: Managed, starts: Starts, running: str | None, stored: str | None) -> Managed:
    """Without `made`, the variable is back at its first `Stage`, and `converge` sets it again."""
    match _judge_start(name, variable, starts, running, stored):
        case _Start.ENDED_TRIAL:
            return replace(variable, made=None, is_on_trial=False)
        case _Start.WITHHELD:
            return replace(variable, made=None, is_fatal=variable.needs_restart and starts.blames(name))
        case _Start.PROVED:
            return _proven(variable, running, stored)
        case _Start.OVERRODE:
            return replace(variable, made=None)
        case _Start.LEFT_PENDING:
            return variable
        case _Start.LOST_FILE:
            return replace(variable, made=None, started=None, started_persisted=None)
        case _Start.USED_OTHER_VALUE:  # it stays
            return replace(variable, started=None, started_persisted=stored)


def _proven(variable: Managed, running: str | None, stored: str | None) -> Managed:
    return replace(variable, made=running, started=variable.value, started_persisted=stored, is_fatal=False)


def _to_persist(name: str, variable: Managed) -> sql.Value:
    return _typed(name, variable, variable.original_persisted if variable.value is None else variable.value)


def _typed(name: str, variable: Managed, text: str | None) -> sql.Value:
    return None if text is None else sql.typed(name, text, variable.original[name])
