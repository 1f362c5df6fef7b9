"""A sandbox host: a directory, a supervisor in place of systemd, and its services.

Every process of a host inherits the environment variable `RAFTCTL_SANDBOX_HOST=<directory of the member>` from the
supervisor. raftctl finds the host's processes by this variable, even orphans and those in other sessions. An unrelated
process that reuses a pid lacks the variable, so raftctl ignores it."""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import signal
import socket
import subprocess
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import raftctl.sandbox.supervisor
from raftctl.errors import HostError
from raftctl.hosts.boot import SANDBOX_BOOT
from raftctl.hosts.held_process import HeldProcess
from raftctl.hosts.services import SANDBOX_POLL_SECONDS, SupervisorServices, Unit
from raftctl.waiting import Deadline, wait_until

_MARK = "RAFTCTL_SANDBOX_HOST"
_STOPPED, _ENDED = ("T", "t"), ("Z", "X")  # states in proc(5)
SOCKET_PATH_BYTES_MAX = 107  # sun_path of unix(7), less the final zero byte


class SandboxHost:
    """A sandbox host that consists of local processes.

    `directory` holds all its files. `namespace`: its network namespace, "" for none."""

    def __init__(self, directory: Path, *, namespace: str = "") -> None:
        self.directory = directory.resolve()
        self.name = directory.name
        self.socket = self.directory / "run" / "supervisor.sock"
        self.services = SupervisorServices(self.socket)
        self._namespace = namespace
        self._config = self.directory / "supervisor.json"
        self._log = self.directory / "log" / "supervisor.log"

    def configure(self, units: Mapping[str, Mapping[str, Any]]) -> None:
        """Save which services `power_on` starts, in the format of `supervisor.SupervisedUnit`."""
        for path in (self.socket.parent, self._log.parent):
            path.mkdir(mode=0o700, parents=True, exist_ok=True)
        with_logs = {name: {"log": str(self.log_of(name))} | dict(spec) for name, spec in units.items()}
        lock = self.socket.with_name("supervisor.lock")
        self._config.write_text(
            json.dumps({"socket": str(self.socket), "lock": str(lock), "units": with_logs}, indent=1)
        )

    def units(self) -> list[str]:
        return list(json.loads(self._config.read_text())["units"])

    def configured_units(self, *, timeout: float) -> list[Unit]:
        """Return the services that can be started now, because the files that they need exist."""
        present = [unit for unit in Unit if unit.value in self.units()]
        return [unit for unit in present if self.services.is_configured(unit, timeout=timeout)]

    def wait_stopped(self, pid: int, *, timeout: float) -> None:
        wait_stopped(pid, timeout=timeout)

    def log_of(self, unit: str) -> Path:
        """Return the file for a unit's standard output and error."""
        return self._log.with_name(f"{unit}.log")

    def is_on(self) -> bool:
        """Whether the supervisor listens on its socket. True for a frozen host, too."""
        with socket.socket(socket.AF_UNIX) as probe:
            probe.settimeout(1.0)
            try:
                probe.connect(str(self.socket))
            except TimeoutError:  # the supervisor is frozen, and its queue of connections is full
                return True
            except OSError:
                return False
            return True

    def is_frozen(self) -> bool:
        """Whether a signal has stopped the supervisor."""
        pids = self.pids()
        return bool(pids) and _state(pids[0])[0] in _STOPPED

    def power_on(self, *, timeout: float, environment: Mapping[str, str] | None = None) -> None:
        """Start the host's supervisor process, which starts the host's services.

        This is a new boot: all processes of the host get a `boot_id` that it never had, and `environment`.
        The caller must first make sure that no process of this host is running.
        Raises HostError if the supervisor does not start within `timeout` seconds."""
        deadline = Deadline(timeout)
        enter = ["nsenter", f"--net=/run/netns/{self._namespace}"] if self._namespace else []
        # -S skips site-packages, which saves memory: the supervisor needs only the standard library
        python = [sys.executable, "-I", "-S", raftctl.sandbox.supervisor.__file__, str(self._config)]
        own = {**(environment or {}), _MARK: str(self.directory), SANDBOX_BOOT: secrets.token_hex(8)}
        with self._log.open("ab") as log:
            # setsid forks, so the supervisor is not a child of this process and survives it
            subprocess.run(
                ["setsid", "--fork", *enter, *python],
                env=os.environ | own,
                cwd="/",
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                timeout=timeout,
                check=True,
            )
        if not wait_until(self.is_on, timeout=deadline.left, every=SANDBOX_POLL_SECONDS):
            last = "".join(self._log.read_text(errors="replace").splitlines()[-1:]) or "no output"
            raise HostError(f"host {self.name} does not start: {last}", hint=f"see {self._log}")

    def power_off(self, *, timeout: float) -> None:
        """Send SIGKILL to all processes of the host and wait until their ports and locks are free."""
        deadline = Deadline(timeout)
        dying: dict[int, HeldProcess] = {}
        for _ in deadline.tries(SANDBOX_POLL_SECONDS):
            if not (held := self.processes()):
                break
            for process in held:  # stop all first: in a power cut, no process can react to the death of another
                process.send(signal.SIGSTOP)
            for process in held:
                process.send(signal.SIGKILL)
                dying[process.pid] = process
        else:
            raise HostError(f"processes of {self.name} survive SIGKILL: pid {', '.join(str(p.pid) for p in held)}")
        # Wait for each one: a dying process loses its environment, so it is not found while its files are still open.
        for process in dying.values():
            process.kill(timeout=deadline.left)

    def freeze(self, *, timeout: float) -> None:
        """Send SIGSTOP to all processes of the host, the supervisor first, and wait until they have stopped."""
        for _ in Deadline(timeout).tries(SANDBOX_POLL_SECONDS):
            if not (running := [one for one in self.processes() if _state(one.pid)[0] not in _STOPPED]):
                return
            for process in running:
                process.send(signal.SIGSTOP)
        raise HostError(f"processes of {self.name} do not freeze: pid {', '.join(str(p.pid) for p in running)}")

    def thaw(self) -> None:
        for process in self.processes():
            process.send(signal.SIGCONT)

    def pids(self) -> list[int]:
        """Return the host's running processes, the oldest (its supervisor) first."""
        marked = [int(entry.name) for entry in os.scandir("/proc") if entry.name.isdigit() and self._owns(entry.name)]
        found = [(*_state(pid), pid) for pid in marked]
        return [pid for state, _, pid in sorted(found, key=lambda one: one[1:]) if state not in _ENDED]

    def processes(self) -> list[HeldProcess]:
        """Return handles of the host's processes.

        Each process is checked again after its handle is opened: another process may have reused its pid."""
        found = []
        for pid in self.pids():
            with contextlib.suppress(ProcessLookupError):
                process = HeldProcess(pid)
                if self._owns(pid):
                    found.append(process)
        return found

    def _owns(self, pid: int | str) -> bool:
        try:
            return f"{_MARK}={self.directory}".encode() in Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
        except OSError:  # it has ended, or belongs to another user
            return False


def stop_together(hosts: Iterable[SandboxHost]) -> None:
    """Send SIGSTOP to all processes of these hosts. Finding them takes far longer than that, so it comes first."""
    found = [process for host in hosts for process in host.processes()]
    for process in found:
        process.send(signal.SIGSTOP)


def wait_stopped(pid: int, *, timeout: float) -> None:
    """Wait until a process that received SIGSTOP has stopped.

    Raises HostError after `timeout` seconds."""
    if not wait_until(lambda: _state(pid)[0] in (*_STOPPED, *_ENDED), timeout=timeout, every=SANDBOX_POLL_SECONDS):
        raise HostError(f"process {pid} does not stop")


def _state(pid: int) -> tuple[str, int]:
    """Return state letter and start time of a process; "X" if it is gone.

    The time is in clock ticks since boot (proc(5), fields 3 and 22)."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return "X", 0
    return fields[0], int(fields[19])
