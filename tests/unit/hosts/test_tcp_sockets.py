from __future__ import annotations

import contextlib
import socket

import pytest

from raftctl.hosts.tcp_sockets import confirmed, connections_with, plain
from tests.support.waiting import wait_until


@pytest.mark.parametrize(
    ("family", "listens", "peer"),
    [
        (socket.AF_INET, "127.0.0.1", "127.0.0.1"),
        (socket.AF_INET, "127.0.0.1", "a.name"),
        (socket.AF_INET6, "::ffff:127.0.0.1", "127.0.0.1"),  # as with mysqld's bind_address = *
    ],
)
def test_it_counts_what_the_peer_confirms_while_its_socket_is_open(family, listens: str, peer: str) -> None:
    with socket.socket(family) as server:
        server.bind((listens, 0))
        server.listen()
        port = server.getsockname()[1]
        with socket.create_connection(("127.0.0.1", port), 5) as client, server.accept()[0] as accepted:
            which = {"port": port, "peer_port": client.getsockname()[1]}
            connection, before = confirmed(peer=peer, **which)
            accepted.sendall(b"heartbeat")
            wait_until(lambda: confirmed(peer=peer, **which) == (connection, before + 9), what="nine bytes more")
            assert confirmed(peer="127.0.0.2", **which) is None
            client.close()
            wait_until(lambda: confirmed(peer=peer, **which) is None, what="the connection counts no more")


@pytest.mark.parametrize("wanted", [["127.0.0.72"], ["127.0.0.71", "::2", "127.0.0.73"], []])
def test_the_kernel_selects_the_connections_with_some_hosts(wanted):
    with contextlib.ExitStack() as stack:
        for number in (71, 72, 73):
            server = stack.enter_context(socket.create_server((f"127.0.0.{number}", 0)))
            stack.enter_context(socket.create_connection(server.getsockname(), timeout=10)).sendall(b"x")
        found = connections_with({plain(ip) for ip in wanted})
    assert sorted(str(one.peer) for one in found) == [ip for ip in wanted if ":" not in ip]
    for one in found:
        assert (one.traffic.segments - one.traffic.resent, one.traffic.confirmed_bytes) == (1, one.confirmed_bytes)
        assert 0 < one.traffic.least_round_trip_seconds <= one.traffic.round_trip_seconds < 10
