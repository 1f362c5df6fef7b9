"""Kill a process, and notice that it has ended. `MysqldKiller` is the only way in which raftctl kills mysqld (rule R8).

Standard library only: the watchdog imports this module, and `force-members` sends it to the hosts."""

from __future__ import annotations

import contextlib
import errno
import os
import select
import signal
import socket
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

import raftctl.hosts.pidfds  # noqa: F401
from raftctl.errors import HostError
from raftctl.hosts.services import ServiceManager, Unit
from raftctl.socket_owner import peer_credentials, require_mysqld
from raftctl.waiting import wait_until

KILL_SECONDS: Final = 5.0
QUERY_SECONDS: Final = 0.5
POLL_SECONDS: Final = 0.05
_EXIT_POLL_SECONDS: Final = 0.005
_PIDFD_THREAD: Final = os.O_EXCL  # pidfd_open(2), since Linux 6.9
_STATE, _FLAGS, _THREADS, _PENDING_SIGNALS = 0, 6, 17, 28  # in proc_pid_stat(5); 0 is the field after the process name
_EXITING: Final = 0x4 | 0x400  # PF_EXITING, PF_SIGNALED


class StillExiting(HostError):
    """The process has received SIGKILL, but has not ended yet. A large one needs time to free its memory."""


class HeldProcess:
    """A process handle that never refers to a later process with the same pid.

    Checking and killing the process needs neither a service manager nor a disk, so it works even if both hang. See
    pidfd_open(2). Before Linux 5.3, the handle is the process's directory in /proc, which is read just before each
    signal. Raises OSError if there is no such process."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        try:
            self._descriptor, self._is_pidfd = os.pidfd_open(pid), True
        except OSError:  # an older systemd's filter may also forbid the call
            self._descriptor, self._is_pidfd = _open_in_proc(pid), False

    def __del__(self) -> None:
        if hasattr(self, "_descriptor"):
            os.close(self._descriptor)

    def has_ended(self) -> bool:
        return self._ends_within(0.0)

    def send(self, number: signal.Signals) -> None:
        """Send a signal. Does nothing if the process has ended."""
        with contextlib.suppress(ProcessLookupError):
            self._signal(number)

    def kill(self, *, timeout: float) -> None:
        """Send SIGKILL and wait until the process exits. Raises HostError on failure or timeout."""
        try:
            self._signal(signal.SIGKILL)
        except ProcessLookupError:
            return
        except OSError as error:
            raise HostError(f"cannot kill process {self.pid}: {error.strerror}") from None
        if not self._ends_within(timeout):
            raise StillExiting(f"process {self.pid} still runs after SIGKILL")

    def _signal(self, number: signal.Signals) -> None:
        if self._is_pidfd:
            signal.pidfd_send_signal(self._descriptor, number)
        elif not self._is_gone():
            os.kill(self.pid, number)

    def _is_gone(self) -> bool:
        """Whether /proc shows that all threads have ended. The main thread can be a zombie before the others."""
        try:
            with open("stat", "rb", opener=partial(os.open, dir_fd=self._descriptor)) as file:
                fields = file.read().rpartition(b")")[2].split()
        except ProcessLookupError, FileNotFoundError:
            return True
        except OSError:
            return False
        return fields[_STATE] in (b"Z", b"X") and int(fields[_THREADS]) <= 1

    def _ends_within(self, seconds: float) -> bool:
        if not self._is_pidfd:
            return wait_until(self._is_gone, timeout=seconds, every=_EXIT_POLL_SECONDS)
        end = select.poll()
        end.register(self._descriptor, select.POLLIN)
        return bool(end.poll(seconds * 1000))


def _open_in_proc(pid: int) -> int:
    try:
        return os.open(f"/proc/{pid}", os.O_RDONLY | os.O_DIRECTORY)
    except FileNotFoundError:
        raise ProcessLookupError(errno.ESRCH, "No such process") from None


@dataclass
class MysqldKiller:
    """Kills this host's mysqld, even if it runs below a wrapper such as mysqld_safe, or outside its service.

    `listens` says whether mysqld listens on its TCP port. Each step of a kill may take `timeout`. Thread-safe."""

    services: ServiceManager
    unix_socket: str
    listens: Callable[[], bool]
    timeout: float = KILL_SECONDS
    unit: str = ""  # the name of its systemd unit
    _held: tuple[HeldProcess, bool] | None = field(default=None, init=False)  # True: the service's main process

    @property
    def is_holding(self) -> bool:
        """Whether it has a handle of a mysqld that has not ended."""
        return self._held is not None and not self._held[0].has_ended()

    def hold(self, pid: int | None, user: int | None) -> None:
        """Open a handle of the process that mysqld's socket names. `kill` then needs no socket, disk or systemd."""
        with contextlib.suppress(OSError):
            if pid:
                process, is_main = HeldProcess(pid), pid == self._main_pid()
                # A socket still names a pid after another process has got it. Never kill a process of another user.
                if is_main or Path(f"/proc/{pid}").stat().st_uid == user:
                    self._held = process, is_main

    def runs(self) -> bool:
        """Whether a mysqld is held, or listens on the socket or the port."""
        return self.is_holding or self._peer() is not None or self.listens()

    def kill(self) -> None:
        """Return only if the mysqld that ran before has ended, or none ran. Else raises HostError."""
        self.aim()()

    def aim(self) -> Callable[[], None]:
        """Return a `kill` for the mysqld that runs now. It spares a restarted mysqld, because that one is read-only."""
        if not self.is_holding and (peer := self._peer()):
            self.hold(*peer)
        held = self._held
        if held is None or held[0].has_ended():
            return partial(self._kill_service, self._main_pid())
        return partial(self._kill_held, *held)

    def _kill_held(self, process: HeldProcess, is_main: bool) -> None:
        if not is_main:
            # A wrapper would restart mysqld without the pre-start check. So freeze mysqld, and kill the wrapper first.
            with contextlib.suppress(HostError, OSError):
                process.send(signal.SIGSTOP)
                self.services.kill(Unit.MYSQLD, timeout=self.timeout)
        try:
            process.kill(timeout=self.timeout)
        except HostError:  # this process may lack the permission, so ask the service manager
            with contextlib.suppress(HostError):
                self.services.kill(Unit.MYSQLD, timeout=self.timeout)
            if not process.has_ended():
                raise

    def _kill_service(self, pid: int | None) -> None:
        if pid is not None and self._main_pid() not in (pid, None):
            return  # it has ended, and its service has started another one
        self.services.kill(Unit.MYSQLD, timeout=self.timeout)
        # The service manager reports success even if it had nothing to kill.
        if not wait_until(lambda: not self.runs(), timeout=self.timeout, every=POLL_SECONDS):
            raise HostError("mysqld still listens, and its process is unknown; if you started it by hand, kill it")

    def _main_pid(self) -> int | None:
        try:
            return self.services.main_pid(Unit.MYSQLD, timeout=QUERY_SECONDS)
        except HostError:
            return None

    def _peer(self) -> tuple[int | None, int | None] | None:
        """Return pid and user of the listener at the socket, None if there is none. Needs no answer from mysqld."""
        try:
            with contextlib.ExitStack() as stack, socket.socket(socket.AF_UNIX) as probe:
                # Follow no link: mysqld's user could point one at the socket of any other program.
                file = os.open(self.unix_socket, os.O_PATH | os.O_NOFOLLOW)
                stack.callback(os.close, file)
                probe.setblocking(False)
                probe.connect(f"/proc/self/fd/{file}")
                require_mysqld(probe, self.unix_socket, self.unit)
                return peer_credentials(probe)[:2]
        except BlockingIOError:  # its queue of connections is full
            return None, None
        except OSError:
            return None


def cpu_ns(pid: int) -> int | None:
    """Return the CPU time of all threads of a process, None if it has ended or is dying. It needs no privilege."""
    try:
        return None if is_dying(pid) else time.clock_gettime_ns(~pid << 3 | 2)  # as clock_getcpuclockid(3) computes it
    except OSError:
        return None


def is_dying(pid: int) -> bool:
    """Whether the process has been killed or has begun to exit. False if that is unknown.

    Linux first frees the memory of a dead process. Only then does it close the process's sockets and report the exit.
    For mysqld that takes a tenth of a second, and with a large buffer pool many seconds."""
    try:
        with open(f"/proc/{pid}/task/{pid}/stat", "rb", buffering=0) as file:  # noqa: PTH123 (it is polled)
            fields = file.read().rpartition(b")")[2].split()
        return bool(int(fields[_FLAGS]) & _EXITING or int(fields[_PENDING_SIGNALS]) & 1 << signal.SIGKILL - 1)
    except OSError, ValueError, IndexError:
        return False


def watch_threads(pid: int) -> list[int]:
    """Return file descriptors that signal a process's death early. The caller closes them.

    Each descriptor becomes readable when one thread of the process ends. Before Linux 6.9, the list is empty."""
    descriptors = []
    with contextlib.suppress(OSError):
        # The list is sorted oldest first. Skip the main thread: Linux reports its end only after all other threads.
        # The last thread ends late, because it frees the memory. Of two threads, at least one is not the last.
        for thread in list(Path(f"/proc/{pid}/task").iterdir())[1:3]:
            descriptors.append(os.pidfd_open(int(thread.name), _PIDFD_THREAD))  # noqa: PERF401 (keeps partial results)
    return descriptors
