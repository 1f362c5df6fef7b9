"""Watch and kill one process by file descriptor. Standard library only."""

from __future__ import annotations

import contextlib
import os
import select
import signal

from raftctl.errors import HostError


class HeldProcess:
    """A process handle that never refers to a later process with the same pid.

    Checking and killing the process needs neither a service manager nor a disk, so it works even if both hang. See
    pidfd_open(2). Raises OSError if there is no such process or the system lacks this call."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._descriptor = os.pidfd_open(pid)

    def __del__(self) -> None:
        if hasattr(self, "_descriptor"):
            os.close(self._descriptor)

    def has_ended(self) -> bool:
        return self._ends_within(0.0)

    def send(self, number: signal.Signals) -> None:
        """Send a signal. Does nothing if the process has ended."""
        with contextlib.suppress(ProcessLookupError):
            signal.pidfd_send_signal(self._descriptor, number)

    def kill(self, *, timeout: float) -> None:
        """Send SIGKILL and wait until the process exits. Raises HostError on failure or timeout."""
        try:
            signal.pidfd_send_signal(self._descriptor, signal.SIGKILL)
        except ProcessLookupError:
            return
        except OSError as error:
            raise HostError(f"cannot kill process {self.pid}: {error.strerror}") from None
        if not self._ends_within(timeout):
            raise HostError(f"process {self.pid} still runs after SIGKILL")

    def _ends_within(self, seconds: float) -> bool:
        end = select.poll()
        end.register(self._descriptor, select.POLLIN)
        return bool(end.poll(seconds * 1000))
