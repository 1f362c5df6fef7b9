"""Control a host's services with `systemctl`, as root, locally or through SSH.

raftctl.hosts.services.ServiceManager describes the methods.
The watchdog imports this module, so the module must not use third-party packages.
See https://www.freedesktop.org/software/systemd/man/latest/systemctl.html"""

from __future__ import annotations

import signal
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import Final

from raftctl.errors import HostError
from raftctl.hosts.base import CommandResult
from raftctl.hosts.services import Unit, pause, remaining

# Not /etc/systemd/system: `systemctl mask --runtime` has no effect on units there.
UNIT_DIRECTORY: Final = "/usr/local/lib/systemd/system"
CONTROLLER_UNIT: Final = "raftctl-controller.service"
WATCHDOG_UNIT: Final = "raftctl-watchdog.service"
MYSQLD_UNIT: Final = "mysql.service"
THREADS_MAX: Final = 32  # threads that wait for programs at the same time
_POLL_SECONDS: Final = 0.02
_threads = threading.BoundedSemaphore(THREADS_MAX)

# For when systemd does not answer: kill the processes of the unit's cgroup (version 2, then 1).
_KILL_CGROUP: Final = """for base in /sys/fs/cgroup /sys/fs/cgroup/systemd; do
  for pid in $(cat "$base/system.slice/$1/cgroup.procs" 2>/dev/null); do kill -KILL "$pid"; found=yes; done
done
test "$found" = yes
"""


Run = Callable[[Sequence[str], float], CommandResult]
"""Runs a program for at most the given seconds. Raises HostError if it fails to start or to finish."""


def run_here(argv: Sequence[str], timeout: float) -> CommandResult:
    """Run a program on this host. Raises HostError after `timeout` seconds.

    If the disk stalls, starting or killing the program can hang. So a separate thread runs the program,
    and the caller never waits longer than `timeout`."""
    if not _threads.acquire(blocking=False):
        raise HostError(f"cannot run {argv[0]}: {THREADS_MAX} earlier programs have not finished")
    outcome: Future[CommandResult] = Future()
    try:
        threading.Thread(target=_run_into, args=(outcome, argv, timeout), name=argv[0], daemon=True).start()
    except RuntimeError as error:
        _threads.release()
        raise HostError(f"cannot run {argv[0]}: {error}") from None
    try:
        return outcome.result(timeout)
    except (TimeoutError, subprocess.TimeoutExpired):
        raise HostError(f"{argv[0]} did not finish within {timeout:g} s") from None
    except OSError as error:
        raise HostError(f"cannot run {argv[0]}: {error.strerror or error}") from None


def _run_into(outcome: Future[CommandResult], argv: Sequence[str], timeout: float) -> None:
    try:
        done = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, timeout=timeout, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        outcome.set_exception(error)
    else:
        outcome.set_result(CommandResult(done.returncode, done.stdout, done.stderr))
    finally:
        _threads.release()


class SystemdServices:
    """Controls services with systemctl. `mysqld_unit` is the name of MySQL's unit."""

    def __init__(self, run: Run = run_here, *, mysqld_unit: str = MYSQLD_UNIT) -> None:
        self._run = run
        self._names = {Unit.MYSQLD: mysqld_unit, Unit.CONTROLLER: CONTROLLER_UNIT, Unit.WATCHDOG: WATCHDOG_UNIT}

    def start(self, unit: Unit, *, timeout: float) -> None:
        self._systemctl(timeout, "start", "--no-block", self._names[unit])

    def stop(self, unit: Unit, *, timeout: float) -> None:
        self._systemctl(timeout, "stop", self._names[unit])

    def restart(self, unit: Unit, *, timeout: float) -> None:
        self._systemctl(timeout, "restart", self._names[unit])

    def kill(self, unit: Unit, signal_number: int = signal.SIGKILL, *, timeout: float) -> None:
        deadline = time.monotonic() + timeout
        try:
            pid = self.main_pid(unit, timeout=timeout / 2)
            if pid is None:
                return
            name = signal.Signals(signal_number).name
            self._systemctl(remaining(deadline), "kill", f"--signal={name}", self._names[unit])
        except HostError:
            if signal_number != signal.SIGKILL:
                raise
            self._kill_without_systemd(unit, deadline)
            return
        if signal_number != signal.SIGKILL:
            return
        while self.main_pid(unit, timeout=remaining(deadline)) == pid:
            pause(deadline, f"{unit} still runs after SIGKILL", seconds=_POLL_SECONDS)

    def is_active(self, unit: Unit, *, timeout: float) -> bool:
        return self.main_pid(unit, timeout=timeout) is not None

    def main_pid(self, unit: Unit, *, timeout: float) -> int | None:
        answer = self._systemctl(timeout, "show", "--property=MainPID", "--value", self._names[unit])
        try:
            return int(answer or 0) or None
        except ValueError:
            raise HostError(f"systemctl returned {answer!r} as the main process of {self._names[unit]}") from None

    def mask(self, unit: Unit, *, timeout: float) -> None:
        self._systemctl(timeout, "mask", "--runtime", self._names[unit])

    def unmask(self, unit: Unit, *, timeout: float) -> None:
        self._systemctl(timeout, "unmask", "--runtime", self._names[unit])

    def _kill_without_systemd(self, unit: Unit, deadline: float) -> None:
        outcome = self._run(["sh", "-c", _KILL_CGROUP, "sh", self._names[unit]], remaining(deadline))
        if outcome.status != 0:
            raise HostError(f"cannot kill {unit}: systemctl failed, and no process was found in the unit's cgroup")

    def _systemctl(self, timeout: float, *arguments: str) -> str:
        outcome = self._run(["systemctl", *arguments], timeout)
        if outcome.status != 0:
            lines = outcome.stderr.decode(errors="replace").strip().splitlines()
            why = lines[0] if lines else f"exit status {outcome.status}"
            raise HostError(f"systemctl {arguments[0]} {arguments[-1]}: {why}")
        return outcome.stdout.decode(errors="replace").strip()
