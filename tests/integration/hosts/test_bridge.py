"""An SSH channel as a socket: the socket ends when the channel does."""

from __future__ import annotations

import queue
import threading

from raftctl.hosts.ssh.host import as_socket


class LostStream:
    """A channel with a lost connection, behaving like paramiko's."""

    def __init__(self) -> None:
        self.closed = threading.Event()

    def recv(self, size: int, /) -> bytes:
        return b""

    def sendall(self, data: bytes, /) -> None:
        raise OSError("Socket is closed")

    def shutdown_write(self) -> None:
        raise EOFError

    def close(self) -> None:
        self.closed.set()
        raise EOFError


def test_a_lost_connection_ends_the_socket_without_an_exception() -> None:
    raised: list[threading.ExceptHookArgs] = []
    before, threading.excepthook = threading.excepthook, raised.append
    try:
        stream = LostStream()
        with as_socket(stream) as socket:
            socket.settimeout(30.0)
            assert socket.recv(1) == b""
            assert stream.closed.wait(30.0)
            for thread in threading.enumerate():
                if thread.name == "ssh-bridge-in":
                    thread.join(30.0)
    finally:
        threading.excepthook = before
    assert raised == []


class OpenStream:
    """A channel whose other side is silent. `calls` gets the ways in which this side ends it."""

    def __init__(self) -> None:
        self.calls: queue.SimpleQueue[str] = queue.SimpleQueue()
        self._ended = threading.Event()

    def recv(self, size: int, /) -> bytes:
        self._ended.wait(30.0)
        return b""

    def sendall(self, data: bytes, /) -> None:
        pass

    def shutdown_write(self) -> None:
        self.calls.put("eof")

    def close(self) -> None:
        self.calls.put("close")
        self._ended.set()


def test_a_closed_socket_closes_the_channel_without_a_separate_eof() -> None:
    stream = OpenStream()
    as_socket(stream).close()
    assert stream.calls.get(timeout=30.0) == "close"
