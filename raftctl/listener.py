"""Accept TCP connections, and protect the controller from connection floods.

Anybody can connect, but a flood must not delay Raft's heartbeats. So each port has these limits:

- At most `PLACES` connections are open. To make room, the listener closes an old connection of the busiest host in the
  busiest subnet. Hosts that have shown a certificate are protected: each may keep `PLACES_RESERVED` connections.
- The listener sees a new connection only when the client sends data. So silent clients cost no CPU time.
- TLS handshakes start one at a time, PACE_SECONDS apart. Subnets and hosts take turns.
- The listener closes a connection if its handshake takes longer than OPEN_SECONDS.
- If the process runs out of file descriptors or memory, it accepts no connections for a short time."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import functools
import ipaddress
import socket
import ssl
from collections import Counter
from collections.abc import Callable
from typing import Final

PLACES: Final = 128  # connections per port, up to 0.3 MB each; two ports stay far below the usual 1024 descriptors
PLACES_RESERVED: Final = 16
PACE_SECONDS: Final = 0.005  # between the starts of two handshakes; one takes 1 to 2 ms
OPEN_SECONDS: Final = 5.0
SWEEP_SECONDS: Final = 1.0
CLOSE_SECONDS: Final = 1.0  # how long to wait for the client to confirm the TLS shutdown
BACKLOG: Final = 4096  # connections that wait in the kernel while the loop is busy; limited by net.core.somaxconn
PAUSE_SECONDS: Final = 0.5
_BATCH: Final = 32  # connections to accept before the loop does other work
_HOSTS_KNOWN_MAX: Final = 100
_IP_FREEBIND: Final = 15
_EXHAUSTED: Final = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})


@functools.lru_cache(1000)
def network(host: str) -> str:
    """Return an IPv4 address unchanged, or the /64 subnet of an IPv6 address.

    One machine can use all addresses of its IPv6 subnet."""
    address = ipaddress.ip_address(host)
    return host if isinstance(address, ipaddress.IPv4Address) or address.ipv4_mapped else hex(int(address) >> 64)


def listen_at(host: str, port: int) -> socket.socket:
    """Return a listening socket. The IP address `::` stands for every address of both families. Raises OSError."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return socket.create_server((host, port), family=family, dualstack_ipv6=host == "::")


def listen_ahead_at(ip: str, port: int) -> socket.socket:
    """Return a listening socket for an address that this host may get later, or lose. Raises OSError."""
    with contextlib.ExitStack() as undo:
        listening = undo.enter_context(socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET))
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listening.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)  # it holds for IPv6 too
        listening.bind((ip, port))
        listening.listen()
        undo.pop_all()
    return listening


def unmapped(host: str) -> str:
    """A socket for both families shows an IPv4 address as ::ffff:192.0.2.1."""
    return host.removeprefix("::ffff:") if "." in host else host


class Incoming(socket.socket):
    """An accepted socket. Closing it calls the callback `closed`."""

    __slots__ = ("authenticated", "closed", "handshake", "host", "since", "spoke", "transport")

    def __init__(self, accepted: socket.socket, host: str, since: float, closed: Callable[[Incoming], None]) -> None:
        super().__init__(accepted.family, accepted.type, accepted.proto, accepted.detach())
        self.setblocking(False)
        self.host = host
        self.since = since
        self.closed = closed
        self.spoke = False
        self.handshake: asyncio.Task[None] | None = None
        self.transport: asyncio.Transport | None = None
        self.authenticated = False

    def close(self) -> None:
        super().close()
        self.closed(self)


class Listener:
    """Accepts TLS connections on one port. It starts as soon as it is created.

    `protocol(host)` creates the asyncio protocol for a client's address. You may replace `tls` at any time; new
    connections then use it. The listener calls `refused(host, error)` if a handshake fails or takes too long. It calls
    `refused("", error)` if the process runs out of file descriptors or memory."""

    def __init__(
        self,
        listening: socket.socket,
        *,
        protocol: Callable[[str], asyncio.BaseProtocol],
        tls: ssl.SSLContext,
        refused: Callable[[str, OSError], None],
    ) -> None:
        self.tls = tls
        self._listening = listening
        self._protocol = protocol
        self._refused = refused
        self._loop = asyncio.get_running_loop()
        self._open: dict[str, dict[Incoming, None]] = {}  # by host, oldest first
        self._count = 0
        self._known: dict[str, None] = {}  # hosts that showed a certificate, latest last
        self._turns: dict[str, dict[str, None]] = {}  # hosts with a handshake that can start, by network
        self._pace: asyncio.TimerHandle | None = None
        listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, round(OPEN_SECONDS))
        listening.listen(BACKLOG)
        listening.setblocking(False)
        self._accept_again()
        self._sweep: asyncio.TimerHandle | None = None  # None while every connection has finished its handshake

    def know(self, host: str) -> None:
        """Reserve PLACES_RESERVED connections for `host`, which belongs to the cluster."""
        self._known.pop(host, None)
        self._known[host] = None
        if len(self._known) > _HOSTS_KNOWN_MAX:
            del self._known[next(iter(self._known))]

    async def stop(self) -> None:
        """Stop accepting, and end unfinished handshakes. Other connections stay open."""
        if self._listening.fileno() < 0:
            return
        self._loop.remove_reader(self._listening)
        self._listening.close()
        for timer in (self._sweep, self._pace):
            if timer is not None:
                timer.cancel()
        begun = [incoming for incoming in self._everybody() if incoming.transport is None]
        for incoming in begun:
            self._disconnect(incoming)
        await asyncio.gather(*(incoming.handshake for incoming in begun if incoming.handshake is not None))

    # --- accepting ------------------------------------------------------------------------------------

    def _accept_again(self) -> None:
        if self._listening.fileno() >= 0:
            self._loop.add_reader(self._listening, self._accept)

    def _accept(self) -> None:
        for _ in range(_BATCH):
            try:
                accepted, address = self._listening.accept()
            except BlockingIOError:
                return
            except OSError as error:  # any error that is not in _EXHAUSTED affects only this connection
                if error.errno in _EXHAUSTED:
                    self._loop.remove_reader(self._listening)
                    self._loop.call_later(PAUSE_SECONDS, self._accept_again)
                    self._refused("", error)
                return
            self._admit(Incoming(accepted, unmapped(address[0]), self._loop.time(), self._forget))

    def _admit(self, incoming: Incoming) -> None:
        if self._count >= PLACES:
            self._disconnect(self._least_wanted())
        self._open.setdefault(incoming.host, {})[incoming] = None
        self._count += 1
        if self._sweep is None:
            self._sweep = self._loop.call_later(SWEEP_SECONDS, self._disconnect_slow)
        self._look(incoming)

    def _least_wanted(self) -> Incoming:
        counts = {host: len(there) - PLACES_RESERVED * (host in self._known) for host, there in self._open.items()}
        crowds = Counter[str]()
        for host, count in counts.items():
            crowds[network(host)] += max(0, count)
        host = max(counts, key=lambda host: (crowds[network(host)], counts[host]))
        there = self._open[host]
        return next((incoming for incoming in there if not incoming.authenticated), next(iter(there)))

    def _forget(self, incoming: Incoming) -> None:
        there = self._open.get(incoming.host, {})
        if incoming in there:
            del there[incoming]
            self._count -= 1
            if not there:
                del self._open[incoming.host]

    def _everybody(self) -> list[Incoming]:
        return [incoming for there in self._open.values() for incoming in there]

    # --- opening --------------------------------------------------------------------------------------

    def _look(self, incoming: Incoming) -> None:
        """Queue the connection for a handshake once the client has sent something.

        Even with TCP_DEFER_ACCEPT, a connection can arrive without data: after a timeout, or when many are waiting."""
        self._loop.remove_reader(incoming)
        try:
            incoming.spoke = bool(incoming.recv(1, socket.MSG_PEEK))
        except BlockingIOError:
            self._loop.add_reader(incoming, self._look, incoming)
            return
        except OSError:  # the client reset the connection
            pass
        if not incoming.spoke:
            incoming.close()
            return
        self._turns.setdefault(network(incoming.host), {}).setdefault(incoming.host)
        if self._pace is None:
            self._begin_next()

    def _begin_next(self) -> None:
        """Start the next TLS handshake: round-robin by client subnet, then by host."""
        self._pace = None
        while self._turns and self._pace is None:
            place = next(iter(self._turns))
            hosts = self._turns.pop(place)
            host = next(iter(hosts))
            del hosts[host]
            waiting = [i for i in self._open.get(host, ()) if i.spoke and i.handshake is None]
            if waiting:
                waiting[0].since = self._loop.time()
                waiting[0].handshake = self._loop.create_task(self._shake_hands(waiting[0]))
                self._pace = self._loop.call_later(PACE_SECONDS, self._begin_next)
            if len(waiting) > 1:
                hosts[host] = None
            if hosts:
                self._turns[place] = hosts

    async def _shake_hands(self, incoming: Incoming) -> None:
        context = self.tls
        try:
            transport, _ = await self._loop.connect_accepted_socket(
                lambda: self._protocol(incoming.host),
                incoming,
                ssl=context,
                ssl_shutdown_timeout=CLOSE_SECONDS,
            )
        except OSError as error:
            self._refused(incoming.host, error)
            return
        assert isinstance(transport, asyncio.Transport)
        incoming.transport = transport
        if transport.get_extra_info("peercert"):
            incoming.authenticated = True
            self.know(incoming.host)
            if context is not self.tls:  # TLS files changed meanwhile: the client's certificate may now be invalid
                transport.abort()

    # --- disconnecting --------------------------------------------------------------------------------

    def _disconnect_slow(self) -> None:
        unfinished = [incoming for incoming in self._everybody() if incoming.transport is None]
        self._sweep = self._loop.call_later(SWEEP_SECONDS, self._disconnect_slow) if unfinished else None
        latest = self._loop.time() - OPEN_SECONDS
        for incoming in unfinished:
            waits_for_its_turn = incoming.spoke and incoming.handshake is None
            if incoming.since < latest and not waits_for_its_turn:
                self._disconnect(incoming)
                self._refused(incoming.host, TimeoutError(f"no handshake within {OPEN_SECONDS:g} s"))

    def _disconnect(self, incoming: Incoming) -> None:
        self._forget(incoming)
        if incoming.transport is not None and not incoming.transport.is_closing():  # closed twice, it cannot abort
            incoming.transport.abort()
        elif incoming.handshake is not None:
            with contextlib.suppress(OSError):  # asyncio notices the end of the connection and closes it
                incoming.shutdown(socket.SHUT_RDWR)
        else:
            self._loop.remove_reader(incoming)
            incoming.close()
