"""A host behind SSH.

Commands run in an SSH session, as root through sudo. Files are copied through the standard input and output of such
commands. The host needs a POSIX shell, GNU coreutils, and sudo without a password unless the login is root.
SFTP is not used, because sudo does not apply to it."""

from __future__ import annotations

import functools
import select
import shlex
import socket
import threading
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final

import paramiko

from raftctl.errors import HostError
from raftctl.hosts.base import CommandResult, python_command
from raftctl.hosts.bundle import find_python
from raftctl.hosts.programs import program_source
from raftctl.hosts.ssh.connection import SSHConnection, SSHConnections
from raftctl.inventory.model import PYTHON, SSHAccess
from raftctl.waiting import COMMAND_SECONDS, Deadline

TRANSFER_SECONDS_PER_MEGABYTE: Final = 5.0
_GRACE_SECONDS: Final = 2.0  # extra time for the network, on top of the command's own deadline
_ABSENT: Final = 44
_SUDO_FAILED: Final = 1
_NO_STATUS: Final = -1  # sshd reported a signal, or the connection ended
_KILLED: Final = (137, _NO_STATUS)

# Runs a command, then reads the rest of its input. So sshd closes the channel only after our last data and EOF. If it
# closed first, paramiko's reply could overtake them, and sshd would end the whole connection.
_TO_END_OF_INPUT: Final = '"$@"; status=$?; cat > /dev/null; exit $status'
# sudo may warn and still run the command, as on a host whose name does not resolve. This line tells the two apart.
_STARTED: Final = "raftctl-started"
_ANNOUNCE: Final = ("sh", "-c", f'echo {_STARTED} >&2; exec "$@"', "sh")
_READ: Final = f'test -e "$1" || exit {_ABSENT}; exec cat -- "$1"'
# Atomic and durable, as Host.write_file requires.
_WRITE: Final = """set -eu
new=$(mktemp -- "$(dirname -- "$1")/.raftctl.XXXXXXXX")
trap 'rm -f -- "$new"' EXIT
cat > "$new"
test "$(wc -c < "$new")" = "$3"
chmod -- "$2" "$new"
sync -- "$new"
mv -T -- "$new" "$1"
trap - EXIT
sync -- "$(dirname -- "$1")"
"""
_MAKE_DIR: Final = """set -eu
test -d "$1" && exit 0
umask 022
mkdir -p -- "$(dirname -- "$1")"
mkdir -m "$2" -- "$1"
"""
_RELAY: Final = program_source("relay")

_CHUNK = 1 << 16


@functools.cache
def shared_connections() -> SSHConnections:
    """The SSH connections of this process, one per host."""
    return SSHConnections()


class SSHHost:
    """A host behind SSH. raftctl.hosts.base.Host describes the methods."""

    def __init__(self, name: str, access: SSHAccess, connections: SSHConnections, *, python: str = PYTHON) -> None:
        self.name = name
        self.identity: Hashable = access
        self._named_python = python
        self._access = access
        self._connections = connections

    @property
    def python(self) -> str:
        found = self._connection().pythons
        if self._named_python not in found:
            found[self._named_python] = find_python(self, self._named_python)
        return found[self._named_python]

    # --- commands --------------------------------------------------------------------------------------

    def run(self, argv: Sequence[str], *, data: bytes = b"", timeout: float, check: bool = True) -> CommandResult:
        program = argv[0]
        # `timeout` kills the command and its children even if the connection is gone
        guarded = [*_ANNOUNCE, "timeout", "--signal=KILL", f"{timeout:.3f}", *argv]
        with self._translated(f"cannot run {program}"):
            self._connection()  # a login has its own deadlines, and takes no time from the command
        allowed = Deadline(timeout)
        result = self._exec(guarded, data=data, deadline=Deadline(timeout + _GRACE_SECONDS), what=program)
        if result.status in _KILLED and allowed.has_passed:
            raise HostError(f"{self.name}: {program} did not finish within {timeout:g} s")
        if result.status == _NO_STATUS:  # also without `check`: a caller would take it for the program's "no"
            raise HostError(f"{self.name}: the SSH session ended while {program} ran", hint="run the command again")
        if check and result.status != 0:
            causes = filter(None, [result.last_error])
            raise HostError(f"{self.name}: {program} failed with status {result.status}", causes=causes)
        return result

    def _exec(self, argv: Sequence[str], *, data: bytes, deadline: Deadline, what: str) -> CommandResult:
        with self._translated(f"cannot run {what}"):
            connection, channel = self._open_session(deadline, what)
            try:
                channel.settimeout(deadline.left)
                channel.exec_command(shlex.join(["sh", "-c", _TO_END_OF_INPUT, "sh", *self._prefix(connection), *argv]))
                threading.Thread(target=_send, args=(channel, data), daemon=True, name="ssh-stdin").start()
                result = _collect(channel, deadline)
            finally:
                channel.close()
                connection.sessions.release()
        if result is None:
            raise HostError(f"{self.name}: {what} did not answer in time")
        return self._of_the_command(result)

    def _open_session(self, deadline: Deadline, what: str) -> tuple[SSHConnection, paramiko.Channel]:
        """Open a session. If the shared connection has ended, reconnect and retry once.

        The retry is safe because no command was sent yet. The caller releases the connection's `sessions` semaphore.
        Raises SSHException, OSError, EOFError and HostError."""
        for may_try_again in (True, False):
            connection = self._connection()
            if not connection.sessions.acquire(timeout=deadline.left):
                break
            try:
                return connection, connection.transport.open_session(timeout=deadline.left)
            except paramiko.SSHException, OSError, EOFError:
                connection.sessions.release()
                if connection.transport.is_active() or not may_try_again:
                    raise
        raise HostError(f"{self.name}: cannot run {what}: all SSH sessions to this host are busy")

    def _prefix(self, connection: SSHConnection) -> list[str]:
        """Return `sudo`, except for a login as root or with `ansible_become: false`."""
        needed = self._access.become and connection.user != "root"
        return ["sudo", "-n", "--"] if needed else []

    def _of_the_command(self, result: CommandResult) -> CommandResult:
        """Leave out what the login and sudo have said. Raises HostError if sudo has refused."""
        _, started, errors = result.stderr.partition(f"{_STARTED}\n".encode())
        if started:
            return CommandResult(result.status, result.stdout, errors)
        if result.status == _SUDO_FAILED:
            raise HostError(
                f"{self.name}: {result.last_error or 'the login runs no commands'}",
                hint="raftctl needs sudo without a password (NOPASSWD: ALL), or a login as root",
            )
        return result

    # --- files -----------------------------------------------------------------------------------------

    def read_file(self, path: str) -> bytes | None:
        result = self._shell(_READ, path, what=f"cannot read {path}", accept=(0, _ABSENT))
        return None if result.status == _ABSENT else result.stdout

    def write_file(self, path: str, data: bytes, *, mode: int) -> None:
        self._shell(_WRITE, path, f"{mode:o}", str(len(data)), data=data, what=f"cannot write {path}")

    def make_dir(self, path: str, *, mode: int) -> None:
        self._shell(_MAKE_DIR, path, f"{mode:o}", what=f"cannot create {path}")

    def _shell(
        self, script: str, *args: str, what: str, data: bytes = b"", accept: Sequence[int] = (0,)
    ) -> CommandResult:
        timeout = COMMAND_SECONDS + TRANSFER_SECONDS_PER_MEGABYTE * len(data) / 1e6
        result = self.run(["sh", "-c", script, "sh", *args], data=data, timeout=timeout, check=False)
        if result.status not in accept:
            raise HostError(f"{self.name}: {what}", causes=[result.last_error or f"exit status {result.status}"])
        return result

    # --- sockets ---------------------------------------------------------------------------------------

    def dial_tcp(self, host: str, port: int, *, timeout: float) -> socket.socket:
        with self._translated(f"this host cannot connect to {host}:{port}"):
            return as_socket(self._connection().forward(host, port, timeout=timeout))

    def dial_unix(self, path: str, *, timeout: float, unit: str = "") -> socket.socket:
        """Connect through a small Python program, which runs in its own SSH session."""
        return self.dial_script(_RELAY, path, unit, what=f"cannot reach {path}", timeout=timeout)

    def dial_script(self, script: str, *arguments: str, what: str, timeout: float) -> socket.socket:
        return self.dial_program(python_command(self.python, script, *arguments), what=what, timeout=timeout)

    def dial_program(self, argv: Sequence[str], *, what: str, timeout: float) -> socket.socket:
        connection = self._connection()
        deadline = Deadline(timeout)
        command = shlex.join([*self._prefix(connection), *argv])
        with self._translated(what):
            channel = connection.transport.open_session(timeout=deadline.left)
            channel.settimeout(deadline.left)
            channel.exec_command(command)
            if channel.recv(1) != b"+":
                reason = CommandResult(-1, b"", channel.makefile_stderr("rb").read(4096)).last_error
                channel.close()
                raise HostError(f"{self.name}: {what}", causes=[reason])
            channel.settimeout(None)
            return as_socket(channel)

    # --- pieces ----------------------------------------------------------------------------------------

    def _connection(self) -> SSHConnection:
        try:
            return self._connections.get(self._access)
        except HostError as error:
            if str(error).startswith(f"{self.name}: "):
                raise
            raise HostError(f"{self.name}: {error.what}", causes=error.causes, hint=error.hint) from None

    @contextmanager
    def _translated(self, what: str) -> Iterator[None]:
        try:
            yield
        except (paramiko.SSHException, OSError, EOFError) as error:
            reason = "no answer in time" if isinstance(error, TimeoutError) else str(error) or "the connection ended"
            raise HostError(f"{self.name}: {what}", causes=[reason]) from None


def _send(channel: paramiko.Channel, data: bytes) -> None:
    """Send the command's input. Ignore errors: the exit status says what failed."""
    with suppress(OSError, EOFError):
        channel.sendall(data)
        channel.shutdown_write()


def _collect(channel: paramiko.Channel, deadline: Deadline) -> CommandResult | None:
    """Return the result of the command, None if it still runs at `deadline`."""
    stdout, stderr = bytearray(), bytearray()
    readable = select.poll()  # select(2) knows no descriptor above 1023, which the hosts of many clusters reach
    while True:
        ended = channel.eof_received or channel.closed  # check before reading, or the last output could be lost
        while channel.recv_ready():
            stdout += channel.recv(1 << 20)
        while channel.recv_stderr_ready():
            stderr += channel.recv_stderr(1 << 20)
        if ended:
            break
        if deadline.has_passed:
            return None
        readable.register(channel, select.POLLIN)
        readable.poll(1000 * min(deadline.left, 1.0))
    if not channel.status_event.wait(deadline.left):
        return None
    return CommandResult(channel.exit_status, bytes(stdout), bytes(stderr))


def as_socket(stream: paramiko.Channel) -> socket.socket:
    """Return a socket that is connected to `stream` until either side closes. TLS and PyMySQL need a real one.

    This is safer than a forwarded port, because other local processes cannot connect to the socket."""
    ours, theirs = socket.socketpair()

    def outwards() -> None:
        _copy(ours.recv, stream.sendall)
        hung_up = select.poll()
        hung_up.register(ours, select.POLLHUP)
        with suppress(OSError, EOFError):
            # Another thread's close can overtake a separate EOF, and sshd then ends the whole connection.
            (stream.close if hung_up.poll(0) else stream.shutdown_write)()

    def inwards() -> None:
        _copy(stream.recv, ours.sendall)
        with suppress(OSError):
            ours.shutdown(socket.SHUT_RDWR)  # ends `outwards`, which waits in recv
        with suppress(OSError, EOFError):  # the connection may be gone already
            stream.close()
        outward.join()
        ours.close()

    outward = threading.Thread(target=outwards, daemon=True, name="ssh-bridge-out")
    outward.start()
    threading.Thread(target=inwards, daemon=True, name="ssh-bridge-in").start()
    return theirs


def _copy(read: Callable[[int], bytes], write: Callable[[bytes], None]) -> None:
    with suppress(OSError, EOFError):
        while data := read(_CHUNK):
            write(data)
