"""Authenticated SSH connections, one per host, reused."""

from __future__ import annotations

import contextlib
import logging
import shlex
import socket
import subprocess
import threading
from collections import defaultdict

import msgspec
import paramiko

from raftctl.errors import HostError
from raftctl.host_port import join_address
from raftctl.hosts.ssh.identities import identities
from raftctl.hosts.ssh.known_hosts import KnownHost
from raftctl.hosts.ssh.route import Route, resolve, written_hops
from raftctl.inventory.model import SSHAccess
from raftctl.waiting import ANSWER_SECONDS

CONNECT_SECONDS = 10.0  # for TCP, which the kernel answers even on a slow host
KEEPALIVE_SECONDS = 15
DEAD_MILLISECONDS = 30_000  # the connection ends if sent data is unacknowledged for this long
SESSIONS_MAX = 5  # sshd usually allows 10 (MaxSessions); the rest is for `dial_program`

# paramiko logs the errors that it raises. Without a handler, Python would print these log records to the terminal.
logging.getLogger("paramiko").addHandler(logging.NullHandler())


class SSHConnection:
    """An open connection. Several threads may open channels on it."""

    def __init__(self, transport: paramiko.Transport, route: Route) -> None:
        self.transport = transport
        self.user = route.user
        self.sessions = threading.BoundedSemaphore(SESSIONS_MAX)
        self.pythons: dict[str, str] = {}  # by the inventory's name; one that was sent goes with the connection

    def forward(self, host: str, port: int, *, timeout: float) -> paramiko.Channel:
        """Open a stream from the remote host to `host`:`port`. Raises SSHException."""
        return self.transport.open_channel("direct-tcpip", (host, port), ("127.0.0.1", 0), timeout=timeout)


class SSHConnections:
    """The SSH connections of this process, one per host. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._locks: dict[SSHAccess, threading.Lock] = defaultdict(threading.Lock)
        self.open: dict[SSHAccess, SSHConnection] = {}

    def get(self, access: SSHAccess, *, towards: tuple[SSHAccess, ...] = ()) -> SSHConnection:
        """Return a working connection to the host; open one if needed. Raises HostError.

        `towards`: the hosts for which this one is a jump host."""
        if access in towards:
            raise HostError(
                f"{access.host}: its jump hosts form a loop", hint="correct ProxyJump in the SSH configuration"
            )
        with self._lock:
            lock = self._locks[access]
        with lock:
            connection = self.open.get(access)
            if connection is None or not connection.transport.is_active():
                connection = self.open[access] = self._connect(access, towards)
            return connection

    def _connect(self, access: SSHAccess, towards: tuple[SSHAccess, ...]) -> SSHConnection:
        route = resolve(access)
        known = KnownHost(access.host, route)
        transport = paramiko.Transport(self._stream(access, route, towards))
        transport.banner_timeout = transport.handshake_timeout = ANSWER_SECONDS
        transport.auth_timeout = transport.channel_timeout = ANSWER_SECONDS
        try:
            security = transport.get_security_options()
            security.key_types = known.preferred(security.key_types)
            transport.start_client(timeout=2 * ANSWER_SECONDS)
            known.verify(transport.get_remote_server_key())
            _log_in(transport, access, route)
        except (HostError, paramiko.SSHException, OSError, EOFError) as error:
            transport.close()
            transport.sock.close()
            if isinstance(error, HostError):
                raise
            raise HostError(
                f"{access.host}: SSH as {route.user} failed",
                causes=[str(error) or "the connection ended"],
                hint=_check_address(route),
            ) from None
        transport.set_keepalive(KEEPALIVE_SECONDS)
        return SSHConnection(transport, route)

    def _stream(
        self, access: SSHAccess, route: Route, towards: tuple[SSHAccess, ...]
    ) -> socket.socket | paramiko.Channel:
        if route.proxy_command:
            return _program(route.proxy_command)
        if not route.jumps:
            return _tcp(access, route)
        *before, last = route.jumps
        through = msgspec.structs.replace(last, jump=written_hops(before))
        try:
            jump_host = self.get(through, towards=(*towards, access))
            return jump_host.forward(route.address, route.port, timeout=ANSWER_SECONDS)
        except (paramiko.SSHException, EOFError) as error:
            raise HostError(
                f"{access.host}: jump host {last.host} cannot reach {join_address(route.address, route.port)}",
                causes=[error],
            ) from None


def _tcp(access: SSHAccess, route: Route) -> socket.socket:
    try:
        stream = socket.create_connection((route.address, route.port), CONNECT_SECONDS)
    except OSError as error:
        reason = f"no answer within {CONNECT_SECONDS:g} s" if isinstance(error, TimeoutError) else error.strerror
        where = join_address(route.address, route.port)
        alias = "" if access.host == route.address else f"{access.host}: "
        raise HostError(
            f"{alias}no SSH connection to {where}", causes=[reason or error], hint=_check_address(route)
        ) from None
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with contextlib.suppress(AttributeError, OSError):  # only Linux has it
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, DEAD_MILLISECONDS)
    return stream


def _check_address(route: Route) -> str:
    hint = "check that the host is up, and its ansible_host and ansible_port"
    if route.jumps or route.proxy_command:
        return hint
    return f"{hint}: try `{shlex.join(['ssh', '-p', str(route.port), '-l', route.user, route.address])}`"


def _program(command: str) -> socket.socket:
    """Start a ProxyCommand, as ssh does. It ends when the socket is closed."""
    ours, its = socket.socketpair()
    with its:
        process = subprocess.Popen(["sh", "-c", f"exec {command}"], stdin=its.fileno(), stdout=its.fileno())
    threading.Thread(target=process.wait, daemon=True, name="ssh-proxy").start()
    return ours


def _log_in(transport: paramiko.Transport, access: SSHAccess, route: Route) -> None:
    """Try each identity. Raises HostError if none is accepted, and SSHException."""
    usable, locked = identities(route)
    for identity in usable:
        with contextlib.suppress(paramiko.AuthenticationException):
            transport.auth_publickey(route.user, identity)
        if transport.is_authenticated():
            return
        if not transport.is_active():  # sshd's MaxAuthTries
            break
    what = f"{access.host}: SSH as {route.user}: no key was accepted"
    if locked:
        raise HostError(
            f"{what}, and {locked[0]} has a passphrase or needs an agent",
            hint=f"add the key to an SSH agent: `ssh-add {shlex.quote(str(locked[0]))}`",
        )
    raise HostError(
        what,
        hint="use a key that is listed in authorized_keys on the host. Name the key in "
        "ansible_ssh_private_key_file or in the SSH configuration, or add it to an agent",
    )
