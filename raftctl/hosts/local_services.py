"""This host's service manager. Import no third-party library here, because the watchdog uses this module."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from raftctl.hosts.services import ServiceManager, Unit
from raftctl.hosts.supervised import SupervisorServices
from raftctl.hosts.systemd import SystemdServices

START_SECONDS: Final = 30.0  # time for a new process to answer for the first time
START_SECONDS_MAX: Final = 600.0  # a busy host may need more than START_SECONDS


def local_services(*, socket_path: str, mysqld_unit: str) -> ServiceManager:
    """Return the sandbox's supervisor if `socket_path` is set, else systemd."""
    if socket_path:
        return SupervisorServices(Path(socket_path))
    return SystemdServices(mysqld_unit=mysqld_unit)


# Restart a unit that no longer answers. Standard library only, for the watchdog.


class UnitRestarter:
    """Restarts one service that no longer answers.

    The new process has START_SECONDS to answer. If it does not, it is killed too, and the time limit doubles, up to
    START_SECONDS_MAX. Once a process has answered, the next restart begins with START_SECONDS again."""

    def __init__(self, services: ServiceManager, unit: Unit, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._services = services
        self._unit = unit
        self._clock = clock
        self._newcomer: int | None = None
        self._since = 0.0
        self._patience = START_SECONDS

    def restart(self, *, silent_pid: int | None, timeout: float) -> str:
        """Restart the unit, and return a text that says whether it hung or was down.

        `silent_pid` is the process that has stopped answering. If another process has replaced it and is still
        starting, do nothing and return "". Raises HostError, for example if the unit is masked."""
        pid = self._services.main_pid(self._unit, timeout=timeout)
        if pid is not None and pid != silent_pid:
            if not self._had_its_time(pid):
                return ""
            self._patience = min(2 * self._patience, START_SECONDS_MAX)
        elif pid is not None:
            self._patience = START_SECONDS
        if pid is not None:
            self._services.kill(self._unit, timeout=timeout)
        self._services.start(self._unit, timeout=timeout)
        return "hung, and was killed" if pid is not None else "was down"

    def _had_its_time(self, pid: int) -> bool:
        if pid != self._newcomer:
            self._newcomer, self._since = pid, self._clock()
        return self._clock() - self._since >= self._patience
