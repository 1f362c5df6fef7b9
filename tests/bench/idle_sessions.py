"""Open thousands of sessions that never send a statement. A driver would wait for several answers in each login."""

from __future__ import annotations

import contextlib
import select
import socket
import struct
from typing import Final

from pymysql._auth import scramble_caching_sha2
from pymysql.constants import CLIENT

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Endpoint, connect

BATCH: Final = 100  # less than mysqld's back_log
_SECONDS: Final = 30.0
_HEAD: Final = struct.pack("<IIB23x", CLIENT.PROTOCOL_41 | CLIENT.SECURE_CONNECTION | CLIENT.PLUGIN_AUTH, 1 << 24, 255)
_PASSWORD_IS_RIGHT: Final = b"\x01\x03"


def open_batch(endpoint: Endpoint, count: int) -> list[socket.socket]:
    """Log in up to BATCH times at the unix socket, side by side. Raises MySQLError or OSError."""
    connect(endpoint, connect_timeout=_SECONDS).close()  # then mysqld has the password in its cache
    with contextlib.ExitStack() as stack:
        sessions = [stack.enter_context(socket.socket(socket.AF_UNIX)) for _ in range(min(count, BATCH))]
        for session in sessions:
            session.settimeout(_SECONDS)
            session.connect(endpoint.unix_socket)
        for session in sessions:
            greeting = _packet(session).partition(b"\0")[2]  # after the version
            proof = scramble_caching_sha2(endpoint.password.reveal().encode(), greeting[4:12] + greeting[31:43])
            login = b"%s%s\0%c%scaching_sha2_password\0" % (_HEAD, endpoint.user.encode(), len(proof), proof)
            session.sendall(len(login).to_bytes(3, "little") + b"\x01" + login)
        for session in sessions:
            if _packet(session) != _PASSWORD_IS_RIGHT or not _packet(session).startswith(b"\0"):
                raise MySQLError(f"{endpoint} refuses an idle session")
        stack.pop_all()
    return sessions


def still_open(sessions: list[socket.socket]) -> list[socket.socket]:
    """Close those that mysqld has ended, and return the others."""
    poll = select.poll()
    for session in sessions:
        poll.register(session, select.POLLIN)
    ended = dict(poll.poll(0))
    for session in sessions:
        if session.fileno() in ended:
            session.close()
    return [session for session in sessions if session.fileno() >= 0]


def _packet(session: socket.socket) -> bytes:
    """At a unix socket, so small a packet arrives in one piece."""
    return session.recv(int.from_bytes(session.recv(4)[:3], "little"))
