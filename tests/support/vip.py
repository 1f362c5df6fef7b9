"""An application that knows only the virtual IP, and what the kernels of a sandbox say about that address."""

from __future__ import annotations

import contextlib
import dataclasses
import socket
import struct
from collections.abc import Iterator

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.sandbox.writer import Writer
from tests.support.namespaces import entries, inside
from tests.support.stage import Stage, connect_soon
from tests.support.waiting import wait_until

SECONDS = 45.0
RTMGRP_IPV4_IFADDR, RTM_DELADDR, SO_RCVBUFFORCE = 0x10, 21, 33


def space(sandbox, name: str) -> str:
    return sandbox.layout.network().namespace(name)


def address_of(sandbox) -> str:
    return sandbox.layout.cluster_settings["vip.address"].partition("/")[0]


def holders(sandbox, address: str = "") -> list[str]:
    return [name for name in sandbox.layout.names if (address or address_of(sandbox)) in entries(space(sandbox, name))]


def wait_for_holders(sandbox, *names: str, address: str = "") -> None:
    what = f"the VIP is on {', '.join(names) or 'no host'}, and on no other"
    wait_until(lambda: holders(sandbox, address) == list(names), what=what, timeout=SECONDS, pause_max=0.5)


@contextlib.contextmanager
def released_by(sandbox, name: str) -> Iterator[None]:
    """Require that a program on this host removes the VIP.

    That the address is gone proves nothing: its lifetime ends a few seconds later anyway. But the kernel's notice of a
    removal names the socket that asked for it, and none if the address has expired."""
    with inside(space(sandbox, name)):
        notices = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE)
    with notices:
        notices.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 16 << 20)  # each renewal is a notice, too
        notices.bind((0, RTMGRP_IPV4_IFADDR))
        yield
        wait_until(lambda: name not in holders(sandbox), what=f"the VIP leaves {name}", timeout=SECONDS)
        askers = []
        with contextlib.suppress(BlockingIOError):
            while notice := notices.recv(1 << 16):
                _, kind, _, _, asker = struct.unpack_from("IHHII", notice)
                if kind == RTM_DELADDR and socket.inet_aton(address_of(sandbox)) in notice:
                    askers.append(asker)
    assert any(askers), f"{name} has not released the VIP: it has only expired"


def endpoint(stage: Stage, address: str = "") -> Endpoint:
    return dataclasses.replace(stage.login, host=address or address_of(stage.sandbox), port=3306)


def session(stage: Stage, address: str = "") -> Connection:
    def attempt() -> Connection | None:
        with contextlib.suppress(MySQLError):
            return connect(endpoint(stage, address), connect_timeout=5.0, timeout=20.0)
        return None

    return wait_until(attempt, what="a session at the VIP", timeout=SECONDS)


def wait_until_ended(idle: Connection) -> None:
    """The client sends nothing, so only the old host can tell it."""
    wait_until(idle.has_hung_up, what="the end of an idle connection", timeout=SECONDS)


@contextlib.contextmanager
def writing(stage: Stage, address: str = "", *, patience: float = 2.0) -> Iterator[Writer]:
    with connect_soon(stage) as conn:
        conn.execute("DROP TABLE IF EXISTS raftctl_written")
    login = endpoint(stage, address)
    writer = Writer(lambda: login, database=stage.database, patience=patience, pause=0.02, retry=0.02)
    writer.start(SECONDS)
    try:
        assert writer.wait_for(5, SECONDS), writer.errors[-3:]
        yield writer
        assert writer.wait_for(5, SECONDS), (writer.errors[-3:], stage.story())
    finally:
        writer.stop()
