"""Fence mysqld: make sure that it can no longer acknowledge writes (rule R8).

The first step refuses clients, and the last step sends SIGKILL. Each step has its own deadline.
Fencing has its own thread, so it never waits for monitoring. It connects in advance, so it works even
if `max_connections` is reached. It also opens a pidfd for mysqld in advance, so it can kill mysqld
even if the service manager or a disk hangs.

No step turns semi-sync off, lowers the number of acknowledgements or sends SIGTERM. MySQL would then
answer waiting clients with OK, although no replica has their write.

The controller, `pre-stop` and the watchdog use this module. Avoid heavy imports: the watchdog is small."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.cluster.events import Event
from raftctl.cluster.names import ADMIN_USER
from raftctl.errors import HostError, MySQLError
from raftctl.hosts.held_process import MysqldKiller
from raftctl.hosts.services import ServiceManager
from raftctl.mysql import fencing as steps
from raftctl.mysql.connection import admin_port
from raftctl.mysql.connection.client import Connection, Endpoint, Password, connect
from raftctl.mysql.connection.errors import ServerGone
from raftctl.mysql.sources.threads import applies, end_channels

CONNECT_SECONDS: Final = 0.5
QUERY_SECONDS: Final = 0.5
SOURCES_SECONDS: Final = 0.2
OFFLINE_SECONDS: Final = 1.0
SESSIONS_SECONDS: Final = 1.0
READ_ONLY_SECONDS: Final = 2.0


class FencingStep(NamedTuple):
    name: str
    ok: bool
    milliseconds: int
    error: str = ""


class Fenced(NamedTuple):
    """The result: whether mysqld is `fenced`, and whether it was `killed` for that."""

    fenced: bool
    killed: bool
    steps: tuple[FencingStep, ...]

    @property
    def kind(self) -> Event:
        return Event.FENCED if self.fenced else Event.FENCING_FAILED

    @property
    def error(self) -> str | None:
        """Why mysqld is not fenced: the error of the last step."""
        return None if self.fenced else self.steps[-1].error

    def detail(self, *, by: str) -> dict[str, str | int | float | bool]:
        """Return every step's outcome and duration, for the history. `by`: the program that fenced."""
        outcomes = {step.name: f"{'ok' if step.ok else step.error} ({step.milliseconds} ms)" for step in self.steps}
        return {**outcomes, "killed": self.killed, "program": by}

    def __str__(self) -> str:
        done = (f"{s.name} {'ok' if s.ok else f'failed ({s.error})'} in {s.milliseconds} ms" for s in self.steps)
        return f"mysqld {'is' if self.fenced else 'is NOT'} fenced. Steps: {', '.join(done)}"


def belongs_in_history(failures: int) -> bool:
    """Whether to record a fencing attempt: a success, or failure number 1, 2, 4, 8, ...

    `failures` counts the failures in a row. On a stalled disk they repeat for hours and would fill the history."""
    return failures & (failures - 1) == 0


def own_endpoint(
    password: Password, *, socket: str, port: int, directory: str | Path, unit: str = "", program: str = ""
) -> Endpoint:
    """Return raftctl's login to this host's mysqld. `directory` is the controller's."""
    return Endpoint(
        user=ADMIN_USER,
        password=password,
        unix_socket=socket,
        unit=unit,
        listens=partial(admin_port.mysqld_listens, directory, port),
        admin_port=partial(admin_port.remembered, directory),
        program=program,
    )


class FencingEscalation:
    """Fences one mysqld. Its methods block, so run them on the thread of `executor`."""

    def __init__(self, *, endpoint: Endpoint, services: ServiceManager) -> None:
        self.endpoint = endpoint
        self._conn: Connection | None = None
        self.killer = MysqldKiller(services, endpoint.unix_socket, endpoint.listens, unit=endpoint.unit)
        self.executor = ThreadPoolExecutor(1, thread_name_prefix="fencing")

    def prepare(self) -> None:
        """Open the connection and the process handle before `run` needs them."""
        try:
            self._connect()
        except MySQLError:
            self._conn = None
            return
        if not self.killer.is_holding:
            with contextlib.suppress(OSError):
                self.killer.hold(self._open.server_pid(), self._open.server_user())

    @property
    def session(self) -> int | None:
        """The connection's id in mysqld, None if there is no connection."""
        return self._conn.thread_id if self._conn is not None else None

    def is_writable(self, *, if_silent: bool) -> bool:
        """Whether mysqld accepts writes now.

        A mysqld that does not answer raftctl may still serve clients. In that case, return the value of `if_silent`.
        If mysqld is not running at all, return False."""
        try:
            self._connect()
            is_read_only = steps.is_read_only(self._open, timeout=QUERY_SECONDS)
            return not is_read_only or applies(self._open, timeout=QUERY_SECONDS)
        except ServerGone:
            return if_silent and self.killer.is_holding
        except MySQLError:
            return if_silent

    def run(self) -> Fenced:
        """Make mysqld read-only. If that fails, for example because a commit hangs, kill mysqld."""
        outcomes: list[FencingStep] = []
        kill = self.killer.aim()
        if self._gently(outcomes):
            return Fenced(fenced=True, killed=False, steps=tuple(outcomes))
        self._conn = None
        killed = self._step(outcomes, "sigkill", kill)
        return Fenced(fenced=killed, killed=killed, steps=tuple(outcomes))

    def _gently(self, outcomes: list[FencingStep]) -> bool:
        if not self._step(outcomes, "connect", self._connect):
            return False
        if not self._step(outcomes, "offline-mode", self._offline):
            return False
        self._step(outcomes, "end-sessions", lambda: steps.end_client_sessions(self._open, timeout=SESSIONS_SECONDS))
        return self._step(outcomes, "super-read-only", self._read_only)

    def _offline(self) -> None:
        if applies(self._open):  # offline_mode disconnects the replicas, for which a source's next commit would wait
            end_channels(self._open, seconds=SOURCES_SECONDS)
        steps.set_offline(self._open, timeout=OFFLINE_SECONDS)

    def _read_only(self) -> None:
        steps.end_sources(self._open, timeout=SESSIONS_SECONDS)
        if not steps.set_super_read_only(self._open, timeout=READ_ONLY_SECONDS):
            raise MySQLError("cannot set super_read_only: running commits did not finish in time")
        steps.require_no_waiting_commit(self._open, timeout=SESSIONS_SECONDS)

    def _connect(self) -> None:
        if self._conn is None or self._conn.has_hung_up():
            self._conn = connect(self.endpoint, connect_timeout=CONNECT_SECONDS, timeout=SESSIONS_SECONDS)

    @property
    def _open(self) -> Connection:
        assert self._conn is not None
        return self._conn

    def _step(self, outcomes: list[FencingStep], name: str, run: Callable[[], object]) -> bool:
        began = time.monotonic()
        error = ""
        try:
            run()
        except (MySQLError, HostError, OSError) as failure:
            error = str(failure)
        milliseconds = int((time.monotonic() - began) * 1000)
        outcomes.append(FencingStep(name=name, ok=not error, milliseconds=milliseconds, error=error))
        return not error
