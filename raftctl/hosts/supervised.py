"""The services of a sandbox host, run by its supervisor. Standard library only."""

from __future__ import annotations

import json
import shlex
import signal
import socket
import time
from pathlib import Path
from typing import Any

from raftctl.errors import HostError
from raftctl.hosts.services import Unit, pause, remaining


class SupervisorServices:
    """A ServiceManager that sends its commands to the sandbox's supervisor over a unix socket."""

    def __init__(self, socket_path: Path) -> None:
        self._socket_path = socket_path

    def start(self, unit: Unit, *, timeout: float) -> None:
        self._ask(time.monotonic() + timeout, "start", unit)

    def stop(self, unit: Unit, *, timeout: float) -> None:
        deadline = time.monotonic() + timeout
        self._ask(deadline, "stop", unit)
        # Wait for the stop command too, as systemd does. Otherwise it could stop a unit that was started again.
        while (status := self._status(deadline, unit))["active"] or status["stopping"]:
            pause(deadline, f"{unit} did not stop in time")

    def restart(self, unit: Unit, *, timeout: float) -> None:
        try:
            self.stop(unit, timeout=timeout / 2)
        except KeyboardInterrupt:  # systemd's job would go on, too
            self.restart(unit, timeout=timeout)
            raise
        self.start(unit, timeout=timeout / 2)

    def kill(self, unit: Unit, signal_number: int = signal.SIGKILL, *, timeout: float) -> None:
        deadline = time.monotonic() + timeout
        pid = self._ask(deadline, "signal", unit, signal=int(signal_number))["before"]["pid"]
        if pid is None or signal_number != signal.SIGKILL:
            return
        while self._status(deadline, unit)["pid"] == pid:
            pause(deadline, f"{unit} did not end after SIGKILL in time")

    def is_active(self, unit: Unit, *, timeout: float) -> bool:
        return bool(self._status(time.monotonic() + timeout, unit)["active"])

    def main_pid(self, unit: Unit, *, timeout: float) -> int | None:
        pid: int | None = self._status(time.monotonic() + timeout, unit)["pid"]
        return pid

    def is_configured(self, unit: Unit, *, timeout: float) -> bool:
        """Whether the unit's `condition` file exists. Without that file, the unit does not start."""
        return bool(self._status(time.monotonic() + timeout, unit)["configured"])

    def mask(self, unit: Unit, *, timeout: float) -> None:
        self._ask(time.monotonic() + timeout, "mask", unit)

    def unmask(self, unit: Unit, *, timeout: float) -> None:
        self._ask(time.monotonic() + timeout, "unmask", unit)

    def _status(self, deadline: float, unit: Unit) -> dict[str, Any]:
        status: dict[str, Any] = self._ask(deadline, "status", unit)["status"]
        return status

    def _ask(self, deadline: float, op: str, unit: Unit, **arguments: object) -> dict[str, Any]:
        request = json.dumps({"op": op, "unit": unit} | arguments).encode() + b"\n"
        try:
            with socket.socket(socket.AF_UNIX) as connection:
                connection.settimeout(remaining(deadline))
                connection.connect(str(self._socket_path))
                connection.sendall(request)
                with connection.makefile("rb") as stream:
                    answer = json.loads(stream.readline())
        except (OSError, ValueError) as error:
            host = self._socket_path.parent.parent  # the socket is SANDBOX/NAME/run/supervisor.sock
            which = shlex.join([str(host.parent), host.name])
            raise HostError(
                f"the host's supervisor does not answer at {self._socket_path}",
                causes=[error],
                hint=f"if the sandbox host is down, run `raftctl sandbox start {which}`; "
                f"if it is frozen, run `raftctl sandbox thaw {which}`",
            ) from error
        if not answer["ok"]:
            raise HostError(str(answer["error"]))
        return dict(answer)
