"""This machine as a host (`ansible_connection: local`)."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import subprocess
import tempfile
import threading
from collections.abc import Hashable, Iterator, Sequence
from pathlib import Path

from raftctl.durable_file import sync_directory
from raftctl.errors import HostError
from raftctl.hosts.base import CommandResult, python_command
from raftctl.inventory.model import PYTHON
from raftctl.socket_owner import require_mysqld


def cache_directory() -> Path:
    """Return the first that is set: $RAFTCTL_CACHE, $XDG_CACHE_HOME/raftctl, ~/.cache/raftctl."""
    if chosen := os.environ.get("RAFTCTL_CACHE"):
        return Path(chosen)
    base = os.environ.get("XDG_CACHE_HOME")
    return (Path(base) if base else Path.home() / ".cache") / "raftctl"


class LocalHost:
    """Runs everything as the current user. raftctl.hosts.base.Host has the details."""

    def __init__(self, name: str, *, python: str = PYTHON) -> None:
        self.name = name
        self.identity: Hashable = name
        self.python = python

    def run(self, argv: Sequence[str], *, data: bytes = b"", timeout: float, check: bool = True) -> CommandResult:
        program = argv[0]
        with self._translated(f"cannot run {program}"):
            process = subprocess.Popen(
                argv,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                start_new_session=True,
            )
        try:
            stdout, stderr = process.communicate(data, timeout=timeout)
        except subprocess.TimeoutExpired:
            raise HostError(f"{self.name}: {program} did not finish within {timeout:g} s") from None
        finally:
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)  # the program and its children
                process.wait()
        result = CommandResult(process.returncode, stdout, stderr)
        if check and result.status != 0:
            causes = filter(None, [result.last_error])
            raise HostError(f"{self.name}: {program} failed with status {result.status}", causes=causes)
        return result

    def read_file(self, path: str) -> bytes | None:
        with self._translated(f"cannot read {path}"):
            try:
                return Path(path).read_bytes()
            except FileNotFoundError:
                return None

    def write_file(self, path: str, data: bytes, *, mode: int) -> None:
        target = Path(path)
        with self._translated(f"cannot write {path}"):
            descriptor, temporary = tempfile.mkstemp(dir=target.parent, prefix=f".{target.name}.")  # mode 0600
            try:
                with os.fdopen(descriptor, "wb") as file:
                    file.write(data)
                    os.fchmod(descriptor, mode)
                    file.flush()
                    os.fsync(descriptor)
                Path(temporary).replace(target)
            except BaseException:
                Path(temporary).unlink(missing_ok=True)
                raise
            sync_directory(target.parent)

    def make_dir(self, path: str, *, mode: int) -> None:
        with self._translated(f"cannot create {path}"):
            Path(path).parent.mkdir(parents=True, exist_ok=True)
            Path(path).mkdir(mode=mode, exist_ok=True)

    def dial_tcp(self, host: str, port: int, *, timeout: float) -> socket.socket:
        with self._translated(f"cannot connect to {host}:{port}"):
            return socket.create_connection((host, port), timeout)

    def dial_unix(self, path: str, *, timeout: float, unit: str = "") -> socket.socket:
        connection = socket.socket(socket.AF_UNIX)
        with self._translated(f"cannot connect to {path}"):
            try:
                connection.settimeout(timeout)
                connection.connect(path)
                require_mysqld(connection, path, unit)
            except BaseException:
                connection.close()
                raise
        return connection

    def dial_script(self, script: str, *arguments: str, what: str, timeout: float) -> socket.socket:
        return self.dial_program(python_command(self.python, script, *arguments), what=what, timeout=timeout)

    def dial_program(self, argv: Sequence[str], *, what: str, timeout: float) -> socket.socket:
        ours, its = socket.socketpair()
        with ours, self._translated(what):
            with its:  # in a session of its own, so that Ctrl-C does not reach it
                end = its.fileno()
                child = subprocess.Popen(argv, stdin=end, stdout=end, stderr=subprocess.DEVNULL, start_new_session=True)
            threading.Thread(target=child.wait, daemon=True, name="script").start()
            ours.settimeout(timeout)
            if ours.recv(1) != b"+":
                raise HostError(f"{self.name}: {what}")
            return ours.dup()

    @contextlib.contextmanager
    def _translated(self, what: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise HostError(f"{self.name}: {what}", causes=[error.strerror or error]) from None
