"""One connection between the receiver and its source. Standard library only.

The source's bytes pass at once. Whatever the receiver sends waits for a sync of the relay log that began after it
arrived. MySQL writes an event before it acknowledges it, so that is enough, and TLS stays end to end."""

from __future__ import annotations

import contextlib
import os
import socket
import struct
import threading
from typing import Final

from raftctl.controller.flusher.protocol import Source
from raftctl.controller.flusher.relay_tail import RelayTail

CONNECT_SECONDS: Final = 5.0
# Without replies, the flusher looks for a rotation after these times (struct timeval). mysqld rotates when the dump
# begins, and a failover's first write should not wait for that sync. Later, a trailing replica is asked for no reply.
_IDLE_AT_FIRST: Final = struct.pack("ll", 0, 2000)
_FIRST_LOOKS: Final = 100
_IDLE: Final = struct.pack("ll", 5, 0)
_CHUNK_BYTES: Final = 1 << 16
_FIRST_PACKET_BYTES_MAX: Final = 64  # the request for TLS
_TLS_RECORD_TYPES: Final = range(20, 24)


class NotTLSError(OSError):
    def __init__(self) -> None:
        super().__init__("the receiver does not use TLS")


def whole_records(data: bytes) -> int:
    """Return how many bytes at the start of `data` are whole TLS records. Raises NotTLSError.

    One thread of the source reads the replies of all replicas, and half a reply would block it."""
    whole, size = 0, len(data)
    while whole + 5 <= size:
        if data[whole] not in _TLS_RECORD_TYPES:
            raise NotTLSError
        end = whole + 5 + (data[whole + 3] << 8 | data[whole + 4])
        if end > size:
            break
        whole = end
    return whole


class Connection:
    """`run` serves it, with a second thread for the source's bytes. Any thread may call `hang_up`."""

    def __init__(self, receiver: socket.socket, source: Source, relay_log: RelayTail) -> None:
        self._receiver = receiver
        self._address = source
        self._relay_log = relay_log
        self._sockets = [receiver]
        self._closing = threading.Lock()
        self._has_hung_up = False

    def run(self) -> None:
        """Return when the connection has ended. Raises OSError unless one of its ends has closed it."""
        try:
            self._relay_log.open()  # first: a source blocks a host whose logins break off again and again
            source = self._connect()
            events = threading.Thread(target=self._pass_events, args=(source,), daemon=True)
            events.start()
            try:
                with contextlib.suppress(ConnectionError):
                    self._pass_replies(source)
            finally:
                self.hang_up()
                events.join()
        finally:
            with self._closing:
                while self._sockets:
                    self._sockets.pop().close()
            self._relay_log.close()

    def hang_up(self) -> None:
        """After this, the source's bytes are no longer confirmed (rule R14), and nothing more is sent to it."""
        with self._closing:
            self._has_hung_up = True
            for one in self._sockets:
                with contextlib.suppress(OSError):
                    one.shutdown(socket.SHUT_RDWR)

    def _connect(self) -> socket.socket:
        try:
            source = socket.create_connection(self._address, CONNECT_SECONDS)
        except OSError as error:
            raise OSError(f"cannot connect to {self._address[0]}: {error.strerror or error}") from None
        with self._closing:
            self._sockets.append(source)
        if self._has_hung_up:
            self.hang_up()
        for one in (source, self._receiver):
            one.settimeout(None)  # the receiver has the deadline: it hangs up after `replica_net_timeout`
            one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return source

    def _pass_events(self, source: socket.socket) -> None:
        buffer = memoryview(bytearray(4 * _CHUNK_BYTES))
        receive, send = source.recv_into, self._receiver.sendall
        try:
            while size := receive(buffer):
                try:
                    send(buffer[:size])
                except OSError:  # the receiver has stopped, and the other thread may be waiting for a disk
                    self.hang_up()
                    return
        except OSError:
            pass
        with contextlib.suppress(OSError):  # the receiver still gets all that has arrived
            self._receiver.shutdown(socket.SHUT_WR)

    def _pass_replies(self, source: socket.socket) -> None:
        self._pass_first_packet(source)
        self._receiver.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, _IDLE_AT_FIRST)
        receiver, sync, held, looks = self._receiver.fileno(), self._relay_log.sync, b"", 0
        while True:
            try:
                arrived = os.read(receiver, _CHUNK_BYTES)
            except BlockingIOError:
                self._relay_log.follow()
                if (looks := looks + 1) == _FIRST_LOOKS:
                    self._receiver.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, _IDLE)
                continue
            if not arrived:
                return
            held += arrived
            if whole := whole_records(held):
                sync()
                try:  # noqa: SIM105 (it is in each commit)
                    source.sendall(held[:whole])
                except OSError:  # the source is gone, and its last events may still be on their way to the receiver
                    pass
                held = held[whole:]

    def _pass_first_packet(self, source: socket.socket) -> None:
        header = self._receiver.recv(4, socket.MSG_WAITALL)
        if len(header) < 4:
            raise ConnectionAbortedError
        if (size := int.from_bytes(header[:3], "little")) > _FIRST_PACKET_BYTES_MAX:
            raise NotTLSError
        source.sendall(header + self._receiver.recv(size, socket.MSG_WAITALL))
