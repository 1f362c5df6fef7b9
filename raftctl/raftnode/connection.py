"""One TCP connection between two controllers, with a handshake and failure detection.

Each of these failures closes the connection and calls `on_closed(connection, reason)` exactly once:

- The peer's process ends. The kernel reports that at once (EOF or reset).
- The peer is unreachable, or it is frozen and its buffers are full. The kernel gives up after
  `dead_after` seconds. It uses TCP_USER_TIMEOUT, or keep-alive if the connection is idle.
- The peer is too slow: the send queue exceeds `MAX_QUEUED_BYTES`. Raft resends on the next connection.
- The peer breaks the protocol.
- The peer does not finish the handshake within `HANDSHAKE_TIMEOUT` seconds after TLS is set up."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable
from typing import Final

from raftctl.listener import unmapped
from raftctl.raftnode.wire import (
    MAX_FRAME_BYTES,
    MAX_HANDSHAKE_BYTES,
    FrameReader,
    Handshake,
    Identity,
    PeerMessage,
    PeerRefusal,
    ProtocolViolation,
    Refused,
    frame,
    pack,
    unpack,
)
from raftctl.tls import peer_subject

HANDSHAKE_TIMEOUT: Final = 5.0
MAX_QUEUED_BYTES: Final = 32 << 20
# A frame is sent as soon as it holds this much. A single message may be larger, up to MAX_MESSAGE_BYTES.
_FRAME_FULL_BYTES: Final = 1 << 20
_READ_BYTES: Final = 64 << 10
MAX_MESSAGE_BYTES: Final = MAX_FRAME_BYTES - _FRAME_FULL_BYTES - 64

# Close reasons that mean: the peer's own process or kernel ended the connection.
EOF: Final = "eof"
RESET: Final = "reset"

OnOpened = Callable[["PeerConnection"], None]
OnMessages = Callable[["PeerConnection", list[PeerMessage]], None]
OnClosed = Callable[["PeerConnection", str], None]


class PeerConnection(asyncio.BufferedProtocol):
    """A connection to a peer.

    `peer` is None until the handshake is done. `failure` says why the handshake failed."""

    def __init__(
        self,
        handshake: Handshake,
        *,
        dead_after: float,
        on_opened: OnOpened,
        on_messages: OnMessages,
        on_closed: OnClosed,
    ) -> None:
        self.peer: Identity | None = None
        self.dialled = handshake.dialled
        self.failure: ProtocolViolation | None = None
        self._handshake = handshake
        self._dead_after = dead_after
        self._on_opened = on_opened
        self._on_messages = on_messages
        self._on_closed = on_closed
        self._loop = asyncio.get_running_loop()
        self._reader = FrameReader(MAX_HANDSHAKE_BYTES)
        self._received = memoryview(bytearray(_READ_BYTES))
        self._transport: asyncio.Transport | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self._close_reason = ""
        self._closed = False
        self._outbox: list[bytes] = []
        self._outbox_bytes = 0
        self._flush_handle: asyncio.Handle | None = None

    # --- use ------------------------------------------------------------------------------------------

    @property
    def host(self) -> str:
        """The other side's address. Only valid once connected."""
        assert self._transport is not None
        return unmapped(self._transport.get_extra_info("peername")[0])

    @property
    def own_host(self) -> str:
        """This side's address. Only valid once connected."""
        assert self._transport is not None
        return unmapped(self._transport.get_extra_info("sockname")[0])

    def send(self, message: bytes) -> bool:
        """Queue a message, and write it at the end of this iteration of the event loop.

        Returns False if the connection is closing, or was dropped because the peer is too slow."""
        if not self.queue(message):
            return False
        if self._flush_handle is None:
            self._flush_handle = self._loop.call_soon(self.flush)
        return True

    def queue(self, message: bytes) -> bool:
        """Queue one encoded message for the next `flush`.

        Returns False if the connection is closing, or was dropped because the peer is too slow."""
        assert self.peer is not None
        if self._closed or self._close_reason or self._transport is None:
            return False
        if len(message) > MAX_MESSAGE_BYTES:
            raise ValueError(f"a message of {len(message)} bytes is larger than {MAX_MESSAGE_BYTES}")
        self._outbox.append(message)
        self._outbox_bytes += len(message)
        if self._outbox_bytes + self._transport.get_write_buffer_size() > MAX_QUEUED_BYTES:
            self.abort("queue-full")
            return False
        return True

    def flush(self) -> None:
        """Write all queued messages now."""
        if self._flush_handle is not None:
            self._flush_handle.cancel()
            self._flush_handle = None
        if not self._outbox or self._transport is None or self._transport.is_closing():
            return
        data = b"".join(frame(pack(batch)) for batch in _batches(self._outbox))
        self._outbox = []
        self._outbox_bytes = 0
        self._transport.write(data)

    def close(self, reason: str) -> None:
        """Send everything that is queued, then close the connection."""
        self.flush()
        self._close_reason = self._close_reason or reason
        # A TLS transport that is closed twice can no longer be aborted.
        if self._transport is not None and not self._transport.is_closing():
            self._transport.close()

    def abort(self, reason: str) -> None:
        """Close at once and drop unsent data."""
        self._close_reason = self._close_reason or reason
        if self._transport is not None:
            self._transport.abort()
        else:
            self._finish()

    # --- asyncio.BufferedProtocol (`Protocol` would allocate 256 KB for each read) --------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        if self._close_reason:
            transport.abort()
            return
        self._deadline = self._loop.call_later(HANDSHAKE_TIMEOUT, self._handshake_timed_out)
        set_options(transport.get_extra_info("socket"), self._dead_after)
        try:
            transport.write(self._handshake.begin(peer_subject(transport.get_extra_info("ssl_object"))))
        except Refused as refused:
            self._refuse(refused)

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002
        return self._received

    def buffer_updated(self, nbytes: int) -> None:
        try:
            for body in self._reader.feed(self._received[:nbytes]):
                if self._close_reason:
                    return
                if self.peer is None:
                    self._shake_hands(body)
                else:
                    self._on_messages(self, unpack(body))
        except Refused as refused:
            self._refuse(refused)
        except ProtocolViolation as violation:
            self.failure = violation
            self.abort(violation.reason)

    def eof_received(self) -> None:
        self._close_reason = self._close_reason or EOF

    def connection_lost(self, exc: Exception | None) -> None:
        reset = isinstance(exc, (ConnectionResetError, BrokenPipeError))
        self._close_reason = self._close_reason or (RESET if reset else str(exc) if exc else EOF)
        self._finish()

    # --- internals ------------------------------------------------------------------------------------

    def _shake_hands(self, body: bytes) -> None:
        assert self._transport is not None
        assert self._deadline is not None
        reply, self.peer = self._handshake.answer(body)
        self._transport.write(reply)
        self._deadline.cancel()
        self._reader.limit = MAX_FRAME_BYTES
        self._on_opened(self)

    def _refuse(self, refused: Refused) -> None:
        assert self._transport is not None
        self.failure = refused
        self._transport.write(refused.reply)
        self.close(refused.reason)

    def _handshake_timed_out(self) -> None:
        self.failure = ProtocolViolation(PeerRefusal.SLOW)
        self.abort(PeerRefusal.SLOW)

    def _finish(self) -> None:
        if self._closed:
            return
        self._closed = True
        if self._deadline is not None:
            self._deadline.cancel()
        if self._flush_handle is not None:
            self._flush_handle.cancel()
        self._on_closed(self, self._close_reason)


def _batches(messages: list[bytes]) -> list[list[bytes]]:
    """Split messages into lists that each fit into one frame."""
    batches: list[list[bytes]] = [[]]
    size = 0
    for message in messages:
        if size > _FRAME_FULL_BYTES:
            batches.append([])
            size = 0
        batches[-1].append(message)
        size += len(message)
    return batches


def set_options(sock: socket.socket, dead_after: float) -> None:
    """Set TCP options, see tcp(7).

    asyncio sets TCP_NODELAY itself, but may miss sockets that `raftctl.listener` accepted."""
    seconds = max(1, round(dead_after / 2))
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, seconds)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, seconds)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 2)
    with contextlib.suppress(AttributeError, OSError):  # without it, a dead peer is only noticed later
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, round(dead_after * 1000))
