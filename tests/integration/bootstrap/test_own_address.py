"""A mysqld on loopback gets the address at which the other members reach it."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator, Sequence

import pytest

from raftctl.bootstrap.checks.host_facts import own_addresses
from raftctl.hosts.base import CommandResult
from raftctl.hosts.local import LocalHost
from raftctl.sandbox.network import NamespaceNetwork, free_subnet
from tests.support.mysqld import MySQLFactory

TAG = "ow"


class Inside(LocalHost):
    """Runs programs in the host's network namespace."""

    def __init__(self, namespace: str) -> None:
        super().__init__("db1")
        self._enter = ["nsenter", f"--net=/run/netns/{namespace}"]

    def run(self, argv: Sequence[str], *, data: bytes = b"", timeout: float, check: bool = True) -> CommandResult:
        return super().run([*self._enter, *argv], data=data, timeout=timeout, check=check)


@pytest.fixture(scope="module")
def network() -> Iterator[NamespaceNetwork]:
    if os.geteuid() != 0:
        pytest.skip("network namespaces need root")
    made = NamespaceNetwork(TAG, free_subnet(7), ("db1", "db2"))
    made.ensure()
    try:
        yield made
    finally:
        made.remove()


@pytest.mark.netns
@pytest.mark.parametrize("member", ["own", "localhost", "203.0.113.9", "no-such-host.invalid"])
def test_a_host_knows_at_which_address_the_others_reach_it(network: NamespaceNetwork, member: str) -> None:
    """The address is its own, or its name means loopback, or the host is behind a NAT."""
    own, other = network.address("db1"), network.address("db2")
    machine = Inside(network.namespace("db1"))
    assert own_addresses(machine, own if member == "own" else member, [other]) == (own,)
    assert own_addresses(machine, "localhost", []) == ()


@pytest.mark.mysql
def test_mysqld_listens_at_several_addresses_and_at_no_other(mysqld_factory: MySQLFactory) -> None:
    server = mysqld_factory("db1", bind_address="127.0.0.1,127.0.0.2")
    for address in ("127.0.0.1", "127.0.0.2"):
        with socket.create_connection((address, server.port), timeout=30.0):
            pass
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.3", server.port), timeout=30.0)
