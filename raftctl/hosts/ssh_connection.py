"""Authenticated SSH connections, one per host, reused.

This module decides which hosts to trust. A host whose key is not in known_hosts is refused, and the error shows the
key's fingerprint. raftctl never adds a key."""

from __future__ import annotations

import contextlib
import logging
import socket
import subprocess
import threading
from collections import defaultdict
from pathlib import Path
from typing import NoReturn

import msgspec
import paramiko
from paramiko.hostkeys import HostKeyEntry, InvalidHostKey

from raftctl.errors import HostError
from raftctl.hosts.ssh_route import Route, resolve
from raftctl.inventory.model import SSHAccess, join_address

CONNECT_SECONDS = 10.0  # applies separately to TCP connect, SSH banner, authentication and opening a channel
KEEPALIVE_SECONDS = 15
DEAD_MILLISECONDS = 30_000  # the connection ends if sent data is unacknowledged for this long
_REVOKED = "@revoked "
SESSIONS_MAX = 6  # sshd usually allows 10 (MaxSessions); the rest is for `dial_unix`

# paramiko logs the errors that it raises. Without a handler, Python would print these log records to the terminal.
logging.getLogger("paramiko").addHandler(logging.NullHandler())


class SSHConnection:
    """An open connection. Several threads may open channels on it."""

    def __init__(self, transport: paramiko.Transport, route: Route) -> None:
        self.transport = transport
        self.user = route.user
        self.sessions = threading.BoundedSemaphore(SESSIONS_MAX)

    def forward(self, host: str, port: int, *, timeout: float) -> paramiko.Channel:
        """Open a stream from the remote host to `host`:`port`. Raises SSHException."""
        return self.transport.open_channel("direct-tcpip", (host, port), ("127.0.0.1", 0), timeout=timeout)


class SSHConnections:
    """The SSH connections of this process, one per host. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._locks: dict[SSHAccess, threading.Lock] = defaultdict(threading.Lock)
        self.open: dict[SSHAccess, SSHConnection] = {}

    def get(self, access: SSHAccess) -> SSHConnection:
        """Return a working connection to the host; open one if needed. Raises HostError."""
        with self._lock:
            lock = self._locks[access]
        with lock:
            connection = self.open.get(access)
            if connection is None or not connection.transport.is_active():
                connection = self.open[access] = self._connect(access)
            return connection

    def _connect(self, access: SSHAccess) -> SSHConnection:
        route = resolve(access)
        stream = self._stream(access, route)
        client = paramiko.SSHClient()
        client.set_missing_host_key_policy(_Refuse(access, route))
        try:
            _load_known_hosts(client, route)
            client.connect(
                route.key_name,
                username=route.user,
                key_filename=list(route.key_files),  # type: ignore[arg-type]  # the stubs allow only one file
                look_for_keys=not route.only_these_keys and not route.key_files,
                allow_agent=not route.only_these_keys,
                sock=stream,
                timeout=CONNECT_SECONDS,
                banner_timeout=CONNECT_SECONDS,
                auth_timeout=CONNECT_SECONDS,
                channel_timeout=CONNECT_SECONDS,
            )
        except (HostError, paramiko.SSHException, OSError, EOFError) as error:
            client.close()
            stream.close()
            raise _translated(error, access, route) from None
        transport = client.get_transport()
        assert transport is not None
        transport.set_keepalive(KEEPALIVE_SECONDS)
        return SSHConnection(transport, route)

    def _stream(self, access: SSHAccess, route: Route) -> socket.socket | paramiko.Channel:
        if route.proxy_command:
            return _program(route.proxy_command)
        if not route.jumps:
            return _tcp(access, route)
        *before, last = route.jumps
        through = msgspec.structs.replace(last, jump=",".join(_written(hop) for hop in before))
        try:
            return self.get(through).forward(route.address, route.port, timeout=CONNECT_SECONDS)
        except (paramiko.SSHException, EOFError) as error:
            raise HostError(
                f"{access.host}: jump host {last.host} cannot reach {join_address(route.address, route.port)}: {error}"
            ) from None


def _written(hop: SSHAccess) -> str:
    place = join_address(hop.host, hop.port)
    return f"{hop.user}@{place}" if hop.user else place


def _tcp(access: SSHAccess, route: Route) -> socket.socket:
    try:
        stream = socket.create_connection((route.address, route.port), CONNECT_SECONDS)
    except OSError as error:
        reason = f"no answer within {CONNECT_SECONDS:g} s" if isinstance(error, TimeoutError) else error.strerror
        where = join_address(route.address, route.port)
        alias = "" if access.host == route.address else f"{access.host}: "
        raise HostError(f"{alias}no SSH connection to {where}: {reason or error}") from None
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, DEAD_MILLISECONDS)
    return stream


def _program(command: str) -> socket.socket:
    """Start a ProxyCommand, as ssh does. It ends when the socket is closed."""
    ours, its = socket.socketpair()
    with its:
        process = subprocess.Popen(["sh", "-c", f"exec {command}"], stdin=its.fileno(), stdout=its.fileno())
    threading.Thread(target=process.wait, daemon=True, name="ssh-proxy").start()
    return ours


def _load_known_hosts(client: paramiko.SSHClient, route: Route) -> None:
    """Read known_hosts as ssh does. Raises HostError.

    Lines that are invalid or name a certificate authority are ignored. A key that is revoked in any file is never
    accepted."""
    lines: list[str] = []
    for file in map(Path, route.known_hosts):
        try:
            lines += file.read_text(errors="replace").splitlines()
        except FileNotFoundError:
            continue
        except OSError as error:
            raise HostError(f"cannot read {file}: {error.strerror or error}") from None
    revoked = [key for line in lines if line.startswith(_REVOKED) for _, key in _read_line(line.removeprefix(_REVOKED))]
    known = client.get_host_keys()
    for line in lines:
        for name, key in _read_line(line):
            if key not in revoked and key.get_name() not in (known.lookup(name) or {}):  # the first entry wins
                known.add(name, key.get_name(), key)


def _read_line(line: str) -> list[tuple[str, paramiko.PKey]]:
    """Return the line's host names with their key, nothing if the line is invalid."""
    if line.startswith(("@", "#")):
        return []
    with contextlib.suppress(paramiko.SSHException, InvalidHostKey, ValueError):
        entry = HostKeyEntry.from_line(" ".join(line.split()))
        if entry is not None and entry.key is not None:
            return [(name, entry.key) for name in entry.hostnames or []]
    return []


def fingerprint(key: paramiko.PKey) -> str:
    """Return the fingerprint in the format of `ssh-keygen -l`."""
    return f"{key.fingerprint} ({key.get_name()})"


class _Refuse(paramiko.MissingHostKeyPolicy):
    def __init__(self, access: SSHAccess, route: Route) -> None:
        self._access, self._route = access, route

    def missing_host_key(self, _client: paramiko.SSHClient, _hostname: str, key: paramiko.PKey) -> NoReturn:
        port = f"-p {self._route.port} " if self._route.port != 22 else ""
        raise HostError(
            f"{self._access.host}: its host key is not known: {fingerprint(key)}",
            hint="on that host, run `ssh-keygen -lf FILE` for each file /etc/ssh/ssh_host_*_key.pub. "
            "If one fingerprint matches, accept the key: run "
            f"`ssh {port}{self._route.user}@{self._access.host}`, which writes {self._route.known_hosts[0]}",
        )


def _translated(error: Exception, access: SSHAccess, route: Route) -> HostError:
    """Turn paramiko's error into a HostError with a hint, and without any secret."""
    who = f"{access.host}: SSH as {route.user}"
    match error:
        case HostError():
            return error
        case paramiko.BadHostKeyException():
            return HostError(
                f"{access.host}: its host key has changed to {fingerprint(error.key)}",
                hint="this may be an attack; if the host was reinstalled, remove the old key: "
                f"`ssh-keygen -R '{route.key_name}'`",
            )
        case paramiko.PasswordRequiredException():
            return HostError(f"{who}: the key has a passphrase", hint="add the key to an SSH agent with `ssh-add`")
        case paramiko.AuthenticationException():
            return HostError(
                f"{who}: no key was accepted",
                hint="use a key that is listed in authorized_keys on the host. Name the key in "
                "ansible_ssh_private_key_file or in the SSH configuration, or add it to an agent",
            )
        case _:
            return HostError(f"{who} failed: {str(error) or 'the connection ended'}")
