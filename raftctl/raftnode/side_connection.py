"""A further connection to a peer's Raft port, for bulk data. Raft's own messages never wait behind it.

Only the process that is connected as that peer may open one (rule R24). The end that accepts runs on the event loop.
The end that dials blocks, and belongs to one thread."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections import deque
from typing import Final, NamedTuple

from raftctl.raftnode.connection import MAX_QUEUED_BYTES, PeerConnection, set_options
from raftctl.raftnode.wire import (
    MAX_FRAME_BYTES,
    AppMessage,
    FrameReader,
    Identity,
    PeerMessage,
    ProtocolViolation,
    SideHandshake,
    encode_message,
    frame,
    pack,
    unpack,
)
from raftctl.tls import Subject, peer_subject

DEAD_AFTER_SECONDS: Final = 4.0
_READ_BYTES: Final = 64 << 10  # more than a TLS record, so that OpenSSL keeps nothing back from `select`


class AcceptedSide:
    """`peer`: the member that has dialled."""

    def __init__(self, peer: str, connection: PeerConnection) -> None:
        self.peer = peer
        self._connection = connection
        self._bodies: list[bytes] = []
        self._bytes = 0
        self._arrived = asyncio.Event()
        self._why_closed = ""

    async def receive(self) -> list[bytes]:
        """Return all messages that have arrived, at least one. Raises ConnectionError once the connection has ended."""
        while not (self._bodies or self._why_closed):
            self._arrived.clear()
            await self._arrived.wait()
        if self._why_closed:
            raise ConnectionError(self._why_closed)
        bodies, self._bodies, self._bytes = self._bodies, [], 0
        return bodies

    def send(self, body: bytes) -> None:
        """Never blocks. After the connection's end, the message is lost."""
        if self._connection.queue(encode_message(AppMessage(body))):
            self._connection.flush()

    def close(self) -> None:
        """Send what is queued, and hang up. `receive` raises from now on."""
        self.closed("closed")
        self._connection.close("closed")

    def arrived(self, messages: list[PeerMessage]) -> None:
        bodies = [message.body for message in messages if isinstance(message, AppMessage)]
        self._bodies += bodies
        self._bytes += sum(map(len, bodies))
        self._arrived.set()
        if self._bytes > MAX_QUEUED_BYTES:
            self._connection.abort("queue-full")

    def closed(self, reason: str) -> None:
        self._why_closed, self._bodies = self._why_closed or reason, []
        self._arrived.set()


class SideRoute(NamedTuple):
    """All that a thread needs to dial a peer."""

    host: str
    port: int
    tls: ssl.SSLContext
    me: Identity
    peer: Subject


class DialledSide:
    """Each call raises OSError, at the latest after `timeout` seconds without progress."""

    def __init__(self, route: SideRoute, *, timeout: float) -> None:
        self._frames = FrameReader(MAX_FRAME_BYTES)
        self._bodies: deque[bytes] = deque()
        with contextlib.ExitStack() as failing:
            plain = failing.enter_context(socket.create_connection((route.host, route.port), timeout))
            set_options(plain, DEAD_AFTER_SECONDS)
            self._socket = failing.enter_context(route.tls.wrap_socket(plain, server_hostname=route.peer.name))
            try:
                self._shake_hands(SideHandshake(me=route.me, peer=route.peer))
            except ProtocolViolation as violation:
                raise ConnectionRefusedError(str(violation)) from None
            failing.pop_all()

    def _shake_hands(self, handshake: SideHandshake) -> None:
        self._socket.sendall(handshake.begin(peer_subject(self._socket)))
        while not (frames := self._read()):
            pass
        handshake.answer(frames[0])

    def send(self, body: bytes) -> None:
        self._socket.sendall(frame(pack([encode_message(AppMessage(body))])))

    def receive(self) -> bytes:
        """Wait for the next message."""
        while not self._bodies:
            self._bodies.extend(self.read())
        return self._bodies.popleft()

    def read(self) -> list[bytes]:
        """Read once, as after `select`, and return the messages that this completes."""
        try:
            return [one.body for body in self._read() for one in unpack(body) if isinstance(one, AppMessage)]
        except ProtocolViolation as violation:
            raise ConnectionAbortedError(str(violation)) from None

    def _read(self) -> list[bytes]:
        if not (data := self._socket.recv(_READ_BYTES)):
            raise ConnectionResetError("the peer has closed the connection")
        return list(self._frames.feed(data))

    def fileno(self) -> int:
        return self._socket.fileno()

    def hang_up(self) -> None:
        """Make the running call fail. Unlike all other methods, this one is for another thread."""
        with contextlib.suppress(OSError):
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)  # TLS's own method would change the reader's state

    def close(self) -> None:
        self._socket.close()
