"""The interface to a host's services: mysqld, controller and watchdog.

The watchdog imports this module, so the module may use only the standard library.
Each call may block until its deadline, so fencing makes its calls in a separate thread."""

from __future__ import annotations

import enum
import signal
import time
from typing import Protocol

from raftctl.errors import HostError


def remaining(deadline: float) -> float:
    """Return the seconds until `deadline`. Never 0, because 0 makes a socket non-blocking."""
    return max(0.001, deadline - time.monotonic())


def pause(deadline: float, complaint: str, *, hint: str = "", seconds: float = 0.01) -> None:
    """Sleep between two checks of a condition. Raises HostError if `deadline` has passed."""
    if time.monotonic() >= deadline:
        raise HostError(complaint, hint=hint)
    time.sleep(seconds)


class Unit(enum.StrEnum):
    MYSQLD = "mysqld"
    CONTROLLER = "controller"
    WATCHDOG = "watchdog"


class ServiceManager(Protocol):
    """A service manager: systemd, or the supervisor of a sandbox host.

    `timeout` is seconds for the whole call. Every method raises HostError if it fails or times out. The requested
    action may still take effect after the error."""

    def start(self, unit: Unit, *, timeout: float) -> None:
        """Start the unit unless it is active or starting.

        The unit may not be ready when this returns. Raises HostError if the unit is masked."""

    def stop(self, unit: Unit, *, timeout: float) -> None:
        """Send SIGTERM and wait until the unit has stopped. The unit is not restarted.

        Never use this on a primary's mysqld while commits may be waiting for a replica's acknowledgement. During a
        shutdown, mysqld reports these commits to the clients as successful (rule R8)."""

    def restart(self, unit: Unit, *, timeout: float) -> None:
        """Stop and start the unit. With systemd this is one job, which goes on even if the caller is interrupted."""

    def kill(self, unit: Unit, signal_number: int = signal.SIGKILL, *, timeout: float) -> None:
        """Send a signal to all processes of the unit.

        After SIGKILL, wait until the main process is gone. The unit is restarted as after a crash. To keep it down,
        `mask` it first."""

    def is_active(self, unit: Unit, *, timeout: float) -> bool:
        """Whether the main process runs. A frozen process counts as running."""

    def main_pid(self, unit: Unit, *, timeout: float) -> int | None:
        """Return the id of the main process, None if there is none."""

    def mask(self, unit: Unit, *, timeout: float) -> None:
        """Prevent starts until `unmask` or the next boot. A running unit is not stopped."""

    def unmask(self, unit: Unit, *, timeout: float) -> None:
        """Allow starts again. The unit is not started."""
