"""Restart the mysqld of one member through its service manager, and find out why it does not start.

The unit's pre-stop command and pre-start check run as for any other restart (rules R8, R9)."""

from __future__ import annotations

import contextlib
import datetime as dt
import posixpath
import time
from collections.abc import Callable, Mapping
from typing import Final

from raftctl.bootstrap.checks.startup import read_startup, startup_error
from raftctl.client.mysql_login import log_in, own_endpoint
from raftctl.errors import HostError, MySQLError, RaftctlError, RefusedError
from raftctl.hosts.logs import LogLine, parse_file, read_logs
from raftctl.hosts.reach import located, reach, services_of
from raftctl.hosts.services import Unit
from raftctl.inventory.model import InventoryHost
from raftctl.member_files.config import Secrets
from raftctl.mysql.replication import existing_setup

CALL_SECONDS: Final = 30.0
_POLL_SECONDS: Final = 0.25
_DOWN_SECONDS: Final = 30.0  # without a process for this long, mysqld does not start; the pre-start check takes 20 s
_STARTS_MAX: Final = 3
_SANDBOX_SECONDS: Final = 240.0  # more than the sandbox's stop command needs
_LOG_LINES: Final = 100
_ERRORS_SHOWN: Final = 3


class Mysqld:
    """The mysqld of one host. Every method raises RaftctlError."""

    def __init__(self, host: InventoryHost) -> None:
        self._host = located(host)
        self._services = services_of(self._host)
        self._error_log: str | None = None

    def check(self, secrets: Secrets, *, is_down: bool) -> str | None:
        """Make sure that a restart would reach the running mysqld, and that it would accept its option files.

        Return a warning for the operator, if there is one."""
        name, pid = self._host.name, self._pid()
        if is_down:
            return None
        if pid is None:
            raise RefusedError(
                f"the mysqld of {name} runs outside its service, so a restart of the service would not end it",
                reason="outside-service",
                hint="while it is a replica, shut it down and start it with systemctl",
            )
        try:
            variables, machine = self._variables(secrets), reach(self._host)
            error = startup_error(machine, self._host.mysql_socket, variables)
            is_replaced = not error and read_startup(machine, self._host.mysql_socket, variables).is_replaced
        except (HostError, MySQLError) as cause:  # a server that refuses logins may need the restart most
            return f"the option files of {name} cannot be checked: {cause}"
        if error:
            raise RefusedError(
                f"the mysqld of {name} would not start again with its option files",
                causes=[error],
                reason="invalid-options",
                hint=f"correct them on {name}; `mysqld --validate-config` checks them",
            )
        if is_replaced:
            return f"mysqld's program on {name} has changed since its start, so the restart may upgrade the server"
        return None

    def restart(self, *, answers: Callable[[float], bool], timeout: float) -> None:
        """Restart mysqld and wait for the new process.

        `answers(seconds)`: whether a mysqld answers that has started within these seconds."""
        old, known = self._pid(), self._logged_errors()
        try:
            self._restart(old, answers, timeout)
        except HostError as cause:
            name = self._host.name
            hint = f"see `raftctl logs {name}`, and remove the cause"
            new = dict.fromkeys(line.text for line in self._logged_errors() if line not in known)
            logged = [f"its log: {text}" for text in list(new)[:_ERRORS_SHOWN]]
            error = RaftctlError(f"the mysqld of {name} has not come back", causes=[cause, *logged], hint=hint)
            if self._error_log and not self._host.services:
                error.add_note(f"its error log is {self._error_log}")
            raise error from None

    def _restart(self, old: int | None, answers: Callable[[float], bool], timeout: float) -> None:
        began = time.monotonic()
        # systemd finishes a restart after a timeout. In a sandbox, mysqld would stay stopped.
        self._services.restart(Unit.MYSQLD, timeout=_SANDBOX_SECONDS if self._host.services else timeout)
        last_seen = time.monotonic()
        processes: set[int] = set()
        while True:
            if (pid := self._pid()) is not None and pid != old:
                if answers(time.monotonic() - began):
                    return
                last_seen = time.monotonic()
                processes.add(pid)
            if len(processes) >= _STARTS_MAX:
                raise HostError("it ends after each start")
            if time.monotonic() >= last_seen + _DOWN_SECONDS:
                raise HostError(f"no new process has run for {_DOWN_SECONDS:g} s")
            if time.monotonic() >= began + timeout:
                raise HostError(f"it does not answer its controller after {timeout:g} s")
            time.sleep(_POLL_SECONDS)

    def _pid(self) -> int | None:
        return self._services.main_pid(Unit.MYSQLD, timeout=CALL_SECONDS)

    def _variables(self, secrets: Secrets) -> Mapping[str, str]:
        with log_in(own_endpoint(self._host, secrets)) as conn:
            variables = existing_setup.read_state(conn).variables
        if variables["log_error"] != "stderr":
            self._error_log = posixpath.normpath(posixpath.join(variables["datadir"], variables["log_error"]))
        return variables

    def _logged_errors(self) -> list[LogLine]:
        """Return mysqld's latest errors, from the journal and from its error log, as far as they can be read."""
        host, lines = self._host, []
        with contextlib.suppress(HostError):
            lines += read_logs(host, since=None, last=_LOG_LINES)
            if self._error_log:
                tail = reach(host).run(["tail", "-n", str(_LOG_LINES), "--", self._error_log], timeout=CALL_SECONDS)
                texts = tail.stdout.decode(errors="replace").splitlines()
                lines += parse_file(texts, host=host.name, unit="mysqld", zone=dt.UTC)
        return [line for line in lines if line.unit == "mysqld" and "[ERROR]" in line.text]
