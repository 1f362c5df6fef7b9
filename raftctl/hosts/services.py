"""Control a host's services (mysqld and raftctl's daemons) through systemd, or a sandbox's supervisor.

Standard library only: the watchdog imports this module, and `force-members` sends it to the hosts.
Each call may block until its deadline, so fencing makes its calls in a separate thread."""

from __future__ import annotations

import enum
import json
import shlex
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from pathlib import Path
from typing import Any, Final, Protocol

from raftctl.errors import HostError
from raftctl.hosts.base import CommandResult
from raftctl.waiting import Deadline, result_within

# Not /etc/systemd/system: `systemctl mask --runtime` has no effect on units there.
UNIT_DIRECTORY: Final = "/usr/local/lib/systemd/system"
CONTROLLER_UNIT: Final = "raftctl-controller.service"
WATCHDOG_UNIT: Final = "raftctl-watchdog.service"
FLUSHER_UNIT: Final = "raftctl-flusher.service"
MYSQLD_UNIT: Final = "mysql.service"
START_SECONDS: Final = 30.0  # time for a new process to answer for the first time
START_SECONDS_MAX: Final = 600.0  # a busy host may need more than START_SECONDS
THREADS_MAX: Final = 32  # threads that wait for programs at the same time
_POLL_SECONDS: Final = 0.02
SANDBOX_POLL_SECONDS: Final = 0.01
_NOT_INSTALLED: Final = 5  # the exit status of systemctl
_threads = threading.BoundedSemaphore(THREADS_MAX)

# For when systemd does not answer: kill the processes of the unit's cgroup (version 2, then 1).
_KILL_CGROUP: Final = """for base in /sys/fs/cgroup /sys/fs/cgroup/systemd; do
  for pid in $(cat "$base/system.slice/$1/cgroup.procs" 2>/dev/null); do kill -KILL "$pid"; found=yes; done
done
test "$found" = yes
"""


Run = Callable[[Sequence[str], float], CommandResult]
"""Runs a program for at most the given seconds. Raises HostError if it fails to start or to finish."""


class Unit(enum.StrEnum):
    MYSQLD = "mysqld"
    CONTROLLER = "controller"
    WATCHDOG = "watchdog"
    FLUSHER = "flusher"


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
        """Stop and start the unit. This is one job, which goes on even if the caller is interrupted."""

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

    def is_controller_stopped_for_good(self, *, timeout: float) -> bool:
        """Whether the controller is being stopped by a request that does not start it again.

        False for a restart, for a plain signal, and while the host shuts down."""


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
        return result_within(outcome, timeout)
    except TimeoutError, subprocess.TimeoutExpired:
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
    """Controls services with systemctl, as root, locally or through SSH. `mysqld_unit` is the name of MySQL's unit.

    See https://www.freedesktop.org/software/systemd/man/latest/systemctl.html"""

    def __init__(
        self, run: Run = run_here, *, mysqld_unit: str = MYSQLD_UNIT, controller_unit: str = CONTROLLER_UNIT
    ) -> None:
        self._run = run
        self._names = {
            Unit.MYSQLD: mysqld_unit,
            Unit.CONTROLLER: controller_unit,
            Unit.WATCHDOG: WATCHDOG_UNIT,
            Unit.FLUSHER: FLUSHER_UNIT,
        }

    def start(self, unit: Unit, *, timeout: float) -> None:
        self._systemctl(timeout, "start", "--no-block", self._names[unit])

    def stop(self, unit: Unit, *, timeout: float) -> None:
        self._systemctl(timeout, "stop", self._names[unit], harmless=0 if unit is Unit.MYSQLD else _NOT_INSTALLED)

    def restart(self, unit: Unit, *, timeout: float) -> None:
        self._systemctl(timeout, "restart", self._names[unit])

    def kill(self, unit: Unit, signal_number: int = signal.SIGKILL, *, timeout: float) -> None:
        deadline = Deadline(timeout)
        try:
            pid = self.main_pid(unit, timeout=timeout / 2)
            if pid is None:
                return
            name = signal.Signals(signal_number).name
            self._systemctl(deadline.left, "kill", f"--signal={name}", self._names[unit])
        except HostError:
            if signal_number != signal.SIGKILL:
                raise
            self._kill_without_systemd(unit, deadline)
            return
        if signal_number != signal.SIGKILL:
            return
        if all(self.main_pid(unit, timeout=deadline.left) == pid for _ in deadline.tries(_POLL_SECONDS)):
            raise HostError(f"{unit} still runs after SIGKILL")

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

    def is_controller_stopped_for_good(self, *, timeout: float) -> bool:
        deadline = Deadline(timeout)
        lines = self._systemctl(timeout, "list-jobs", "--no-legend", "--full").splitlines()
        jobs = {tuple(line.split()[1:3]) for line in lines}  # the columns: id, unit, type, state
        if (self._names[Unit.CONTROLLER], "stop") not in jobs or ("shutdown.target", "start") in jobs:
            return False
        # Whoever masks the watchdog too takes over from raftctl, and relies on the primary staying where it is.
        return self._systemctl(deadline.left, "show", "--property=LoadState", "--value", WATCHDOG_UNIT) != "masked"

    def _kill_without_systemd(self, unit: Unit, deadline: Deadline) -> None:
        outcome = self._run(["sh", "-c", _KILL_CGROUP, "sh", self._names[unit]], deadline.left)
        if outcome.status != 0:
            raise HostError(f"cannot kill {unit}: systemctl failed, and no process was found in the unit's cgroup")

    def _systemctl(self, timeout: float, *arguments: str, harmless: int = 0) -> str:
        outcome = self._run(["systemctl", *arguments], timeout)
        if outcome.status not in (0, harmless):
            lines = outcome.stderr.decode(errors="replace").strip().splitlines()
            why = lines[0] if lines else f"exit status {outcome.status}"
            raise HostError(f"systemctl {arguments[0]} {arguments[-1]}: {why}")
        return outcome.stdout.decode(errors="replace").strip()


class SupervisorServices:
    """A ServiceManager that sends its commands to the sandbox's supervisor over a unix socket."""

    def __init__(self, socket_path: Path) -> None:
        self._socket_path = socket_path

    def start(self, unit: Unit, *, timeout: float) -> None:
        self._ask(Deadline(timeout), "start", unit)

    def stop(self, unit: Unit, *, timeout: float) -> None:
        deadline = Deadline(timeout)
        self._ask(deadline, "stop", unit)
        # Wait for the stop command too, as systemd does. Otherwise it could stop a unit that was started again.
        if all(status["active"] or status["stopping"] for status in self._watch(deadline, unit)):
            raise HostError(f"{unit} did not stop in time")

    def restart(self, unit: Unit, *, timeout: float) -> None:
        deadline = Deadline(timeout)
        old = self._ask(deadline, "stop", unit, then_start=True)["before"]["pid"]
        if all(status["stopping"] or (old and status["pid"] == old) for status in self._watch(deadline, unit)):
            raise HostError(f"{unit} did not stop in time")
        self._ask(deadline, "start", unit)  # it tells why the unit cannot start

    def kill(self, unit: Unit, signal_number: int = signal.SIGKILL, *, timeout: float) -> None:
        deadline = Deadline(timeout)
        pid = self._ask(deadline, "signal", unit, signal=int(signal_number))["before"]["pid"]
        if pid is None or signal_number != signal.SIGKILL:
            return
        if all(status["pid"] == pid for status in self._watch(deadline, unit)):
            raise HostError(f"{unit} did not end after SIGKILL in time")

    def is_active(self, unit: Unit, *, timeout: float) -> bool:
        return bool(self._status(Deadline(timeout), unit)["active"])

    def main_pid(self, unit: Unit, *, timeout: float) -> int | None:
        pid: int | None = self._status(Deadline(timeout), unit)["pid"]
        return pid

    def is_configured(self, unit: Unit, *, timeout: float) -> bool:
        """Whether the unit's `condition` file exists. Without that file, the unit does not start."""
        return bool(self._status(Deadline(timeout), unit)["configured"])

    def mask(self, unit: Unit, *, timeout: float) -> None:
        self._ask(Deadline(timeout), "mask", unit)

    def unmask(self, unit: Unit, *, timeout: float) -> None:
        self._ask(Deadline(timeout), "unmask", unit)

    def is_controller_stopped_for_good(self, *, timeout: float) -> bool:
        return bool(self._status(Deadline(timeout), Unit.CONTROLLER).get("stays_down"))

    def _status(self, deadline: Deadline, unit: Unit) -> dict[str, Any]:
        status: dict[str, Any] = self._ask(deadline, "status", unit)["status"]
        return status

    def _watch(self, deadline: Deadline, unit: Unit) -> Iterator[dict[str, Any]]:
        return (self._status(deadline, unit) for _ in deadline.tries(SANDBOX_POLL_SECONDS))

    def _ask(self, deadline: Deadline, op: str, unit: Unit, **arguments: object) -> dict[str, Any]:
        request = json.dumps({"op": op, "unit": unit} | arguments).encode() + b"\n"
        try:
            with socket.socket(socket.AF_UNIX) as connection:
                connection.settimeout(deadline.left)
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


def local_services(*, socket_path: str, mysqld_unit: str, controller_unit: str = CONTROLLER_UNIT) -> ServiceManager:
    """Return the sandbox's supervisor if `socket_path` is set, else systemd."""
    if socket_path:
        return SupervisorServices(Path(socket_path))
    return SystemdServices(mysqld_unit=mysqld_unit, controller_unit=controller_unit)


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
