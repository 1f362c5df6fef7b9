from __future__ import annotations

import socket

import pytest

from raftctl.hosts.tcp_sockets import confirmed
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
