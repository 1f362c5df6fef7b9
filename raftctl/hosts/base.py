"""The interface to a host, local or remote. Standard library only."""

from __future__ import annotations

import socket
from collections.abc import Hashable, Sequence
from typing import Final, NamedTuple, Protocol

RUNTIME_DIRECTORY: Final = "/opt/raftctl"
PACKAGE_DIRECTORY: Final = "/usr/lib/raftctl"
BUNDLE_PYTHON: Final = "python/bin/python3"
# Arguments for `find -H DIRECTORY`: it prints the directory if another user can put a program there.
OPEN_TO_OTHERS: Final = '-maxdepth 0 ! -uid 0 ! -uid "$(id -u)" -o -perm -002 -o -perm -020 ! -gid "$(id -g)"'
# Words for a shell: the Python of the installed release, and that of the host's package. A relative path means none.
BUNDLED_PYTHONS: Final = (
    f'"$([ -n "$(find -H {RUNTIME_DIRECTORY} {OPEN_TO_OTHERS} 2>&1)" ] && echo . '
    f'|| dirname "$(readlink -m {RUNTIME_DIRECTORY}/raftctl)")/{BUNDLE_PYTHON}" {PACKAGE_DIRECTORY}/{BUNDLE_PYTHON}'
)

# RHEL 8 may have no python3, but only python3.11, or only the Python of its own tools.
_ANY_PYTHON: Final = f"""for python in python3 /usr/bin/python3.[1-9][0-9] /usr/local/bin/python3.[1-9][0-9] \\
    /usr/libexec/platform-python; do
  command -v "$python" >/dev/null && exec "$python" "$@"
done
for python in {BUNDLED_PYTHONS}; do
  case $python in /*) "$python" -I -B -c "import json, socket, subprocess" 2>/dev/null && exec "$python" -B "$@" ;; esac
done
echo "no Python 3 is installed. raftctl's package brings its own: run raftctl from it, or install it there" >&2
exit 127
"""


def python_command(python: str, script: str, *arguments: str) -> list[str]:
    """Return the command that runs `script` with a host's `python`. The script must work with Python 3.6."""
    program = ["sh", "-c", _ANY_PYTHON, "sh"] if python == "python3" else [python]
    # -I: import nothing from the current directory, which may belong to another user
    return [*program, "-I", "-c", script, *arguments]


class CommandResult(NamedTuple):
    status: int
    stdout: bytes
    stderr: bytes

    @property
    def last_error(self) -> str:
        """The last line on standard error. If raftctl itself failed, this is its error with the causes."""
        text = self.stderr.decode(errors="replace").strip().partition("\nhint: ")[0].replace("\ncause: ", ": ")
        return "".join(text.splitlines()[-1:]).removeprefix("error: ")


class Host(Protocol):
    """Programs, files and sockets of one host.

    Every method raises HostError, which names the host. Pass secrets as file contents or as `data`, never in `argv`:
    every user of a host can read argument lists."""

    name: str
    identity: Hashable  # equal for all objects that reach the same host

    @property
    def python(self) -> str:
        """A Python for `python_command`. The first use may have to send one: see `raftctl.hosts.bundle`."""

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

    def dial_unix(self, path: str, *, timeout: float, unit: str = "") -> socket.socket:
        """Connect to mysqld's Unix socket `path` on this host. Uses the same system user as `run()`.

        Refuses a listener that cannot be the mysqld of `unit`, see `raftctl.socket_owner`."""

    def dial_script(self, script: str, *arguments: str, what: str, timeout: float) -> socket.socket:
        """Start a Python script, and connect to its standard input and output. The caller closes the socket.

        The script must first write `+`, and end when its input ends. `what` is the error if it does not start."""

    def dial_program(self, argv: Sequence[str], *, what: str, timeout: float) -> socket.socket:
        """Like `dial_script`, for any program."""
