"""Run the programs of a backup job. They end with the job, and when they make no progress."""

from __future__ import annotations

import contextlib
import ctypes
import os
import re
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO, Any, Final

from raftctl import presence
from raftctl.errors import HostError, RefusedError
from raftctl.hosts.activity import BLIND_SECONDS, moved_bytes
from raftctl.hosts.hook_process import memory_file
from raftctl.untrusted_files import groups_of
from raftctl.waiting import Deadline, Patience

Tick = Callable[[], object]  # called often during a wait. It may raise. A result that changes is progress
Stream = IO[bytes] | int

STALL_SECONDS: Final = 90.0
_PROGRESS_BYTES: Final = 256 << 10
_END_SECONDS: Final = 5.0
_POLL_SECONDS: Final = 0.2
_PR_SET_PDEATHSIG: Final = 1
_RESERVE_BYTES: Final = 256 << 20, 20 << 30  # the limits of the 5 % of a disk that a job leaves free
_prctl = ctypes.CDLL(None).prctl


def as_user(owner: int | None) -> dict[str, Any]:
    """Return the arguments of Popen that run a program as this user."""
    if owner is None or owner == os.geteuid():
        return {}
    groups = groups_of(owner)
    return {"user": owner, "group": groups[0], "extra_groups": groups}


class Child:
    """A running program. Use it in a `with` block, and in one thread. `ending` is the signal that ends it early.

    `errors`: a readable file for its standard error, which is closed with it. `inherits`: further descriptors."""

    def __init__(
        self,
        argv: Sequence[str],
        *,
        owner: int | None = None,
        environment: Mapping[str, str] | None = None,
        stdin: Stream = subprocess.DEVNULL,
        stdout: Stream = subprocess.DEVNULL,
        errors: IO[bytes] | None = None,
        ending: signal.Signals = signal.SIGKILL,
        directory: Path = Path("/"),
        inherits: Sequence[int] = (),
    ) -> None:
        self.name, self._ending = Path(argv[0]).name, ending
        self._errors = errors or in_memory()
        self._moved, self._blind = 0, Deadline(BLIND_SECONDS)
        try:
            self.process = subprocess.Popen(
                argv,
                stdin=stdin,
                stdout=stdout,
                stderr=self._errors,
                env=environment,
                cwd=directory,
                pass_fds=inherits,
                umask=0o077,
                start_new_session=True,  # no terminal: ssh must not ask anything
                preexec_fn=lambda: _prctl(_PR_SET_PDEATHSIG, int(ending), 0, 0, 0),  # noqa: PLW1509 (takes no lock)
                **as_user(owner),
            )
        except OSError as error:
            self._errors.close()
            raise HostError(f"cannot run {argv[0]}: {error.strerror}", hint=f"install {self.name}") from None

    def __enter__(self) -> Child:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.end()
        self._errors.close()

    def end(self) -> None:
        for number in (self._ending, signal.SIGKILL):
            if self.process.poll() is None:
                os.killpg(self.process.pid, number)
                self._has_ended(_END_SECONDS)

    @property
    def errors(self) -> str:
        """The end of its standard error."""
        return self.last_errors(4096)

    def last_errors(self, limit_bytes: int) -> str:
        size = os.fstat(self._errors.fileno()).st_size
        start = max(0, size - limit_bytes)
        return os.pread(self._errors.fileno(), size - start, start).decode(errors="replace").strip()

    def moved(self, direction: str) -> int | None:
        """Return the bytes that it has read (`r`) or written (`w`). None if the kernel does not tell."""
        found = re.search(rf"{direction}char: (\d+)", self._counters())
        return int(found[1]) if found else None

    def _counters(self) -> str:
        try:
            return Path(f"/proc/{self.process.pid}/io").read_text()
        except OSError:
            return ""

    def look(self, deadline: Deadline) -> None:
        """Renew `deadline` if it has moved more than a little data."""
        if (now := moved_bytes(self._counters())) is None:
            if not self._blind.has_passed:
                deadline.renew()
        elif now - self._moved >= _PROGRESS_BYTES:
            self._moved = now
            deadline.renew()

    def watch(self, stall_seconds: float = STALL_SECONDS, every: float = _POLL_SECONDS) -> Iterator[Deadline]:
        """Yield for as long as it runs. Raises HostError once it has moved almost no data for `stall_seconds`."""
        deadline = Deadline(Patience(stall_seconds))
        self._blind.restart(BLIND_SECONDS)
        while not self._has_ended(every):
            yield deadline
            self.look(deadline)
            if deadline.has_passed:
                raise HostError(f"{self.name} has made no progress for {stall_seconds:g} s")

    def wait(self, tick: Tick = lambda: None, stall_seconds: float = STALL_SECONDS) -> int:
        for deadline in self.watch(stall_seconds):
            deadline.note(tick())
        return self.process.returncode

    def _has_ended(self, seconds: float) -> bool:
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(seconds)
        return self.process.returncode is not None


def in_memory(content: bytes = b"") -> IO[bytes]:
    """Return a file for a program's short input or output. Unlike a pipe, it never blocks."""
    return os.fdopen(memory_file(content), "w+b")


def reserve_of(total_bytes: int) -> int:
    return min(max(total_bytes // 20, _RESERVE_BYTES[0]), _RESERVE_BYTES[1])


def require_room(directory: Path, needed: int = 0, *, hint: str = "free some space") -> None:
    """Raise RefusedError unless `needed` more bytes leave a reserve: a working mysqld may use the same disk."""
    disk = shutil.disk_usage(next(path for path in (directory, *directory.parents) if presence.exists(path)))
    reserve = reserve_of(disk.total)
    if disk.free < needed + reserve:
        text = (
            f"{directory} has {disk.free >> 20} MiB free, and needs {needed >> 20} MiB and a reserve of {reserve >> 20}"
        )
        raise RefusedError(text, reason="no-room", hint=hint)
