"""Turn an SSH channel into a real socket, which TLS and PyMySQL need."""

from __future__ import annotations

import contextlib
import select
import socket
import threading
from collections.abc import Callable

import paramiko

_CHUNK = 1 << 16


def as_socket(stream: paramiko.Channel) -> socket.socket:
    """Return a socket that is connected to `stream` until either side closes.

    This is safer than a forwarded port, because other local processes cannot connect to the socket."""
    ours, theirs = socket.socketpair()

    def outwards() -> None:
        _copy(ours.recv, stream.sendall)
        hung_up = select.poll()
        hung_up.register(ours, select.POLLHUP)
        with contextlib.suppress(OSError, EOFError):
            # Another thread's close can overtake a separate EOF, and sshd then ends the whole connection.
            (stream.close if hung_up.poll(0) else stream.shutdown_write)()

    def inwards() -> None:
        _copy(stream.recv, ours.sendall)
        with contextlib.suppress(OSError):
            ours.shutdown(socket.SHUT_RDWR)  # ends `outwards`, which waits in recv
        with contextlib.suppress(OSError, EOFError):  # the connection may be gone already
            stream.close()
        outward.join()
        ours.close()

    outward = threading.Thread(target=outwards, daemon=True, name="ssh-bridge-out")
    outward.start()
    threading.Thread(target=inwards, daemon=True, name="ssh-bridge-in").start()
    return theirs


def _copy(read: Callable[[int], bytes], write: Callable[[bytes], None]) -> None:
    with contextlib.suppress(OSError, EOFError):
        while data := read(_CHUNK):
            write(data)
