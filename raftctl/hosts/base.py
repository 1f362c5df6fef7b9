"""The interface to a host, local or remote. Standard library only."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from typing import NamedTuple, Protocol


class CommandResult(NamedTuple):
    status: int
    stdout: bytes
    stderr: bytes

    @property
    def last_error(self) -> str:
        """The last line on standard error. If raftctl itself failed, this is its error and not the hint below it."""
        text = self.stderr.decode(errors="replace").strip().partition("\nhint: ")[0]
        return "".join(text.splitlines()[-1:]).removeprefix("error: ")


class Host(Protocol):
    """Programs, files and sockets of one host.

    Every method raises HostError, which names the host. Pass secrets as file contents or as `data`, never in `argv`:
    every user of a host can read argument lists."""

    name: str
    python: str  # a Python for small scripts

    def run(self, argv: Sequence[str], *, data: bytes = b"", timeout: float, check: bool = True) -> CommandResult:
        """Run a program without a shell, with `data` as its standard input.

        After `timeout` seconds, kills the program and raises HostError. With `check`, an exit status other than 0 also
        raises HostError."""

    def read_file(self, path: str) -> bytes | None:
        """Return the file's content, None if it does not exist."""

    def write_file(self, path: str, data: bytes, *, mode: int) -> None:
        """Replace or create the file atomically.

        A reader never sees only a part of the file, even after a crash. The file has `mode` from the start and is on
        disk when this returns."""

    def make_dir(self, path: str, *, mode: int) -> None:
        """Create the directory with `mode`, unless it exists. New parents get mode 0755."""

    def dial_tcp(self, host: str, port: int, *, timeout: float) -> socket.socket:
        """Connect from this host to `host`:`port`. The caller closes the socket."""

    def dial_unix(self, path: str, *, timeout: float) -> socket.socket:
        """Connect to the Unix socket `path` on this host. Uses the same system user as `run()`."""
