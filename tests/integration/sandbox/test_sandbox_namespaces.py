"""A sandbox in network namespaces: addresses, partitions, no leftovers."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.sandbox.cluster import Sandbox, Target, open_sandbox
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.sandbox.layout import Shape
from tests.support.sandboxes import planned_sandbox, wait_for_mysqld

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")
pytestmark = [pytest.mark.mysql, pytest.mark.netns]

GREETING = "import socket,sys; print(len(socket.create_connection((sys.argv[1], 3306), 20).recv(64)) > 4)"


@pytest.fixture(scope="module")
def separated(distribution: MySQLDistribution) -> Iterator[Sandbox]:
    """A sandbox with db1, db2 and w1, each in its own namespace."""
    with planned_sandbox(Shape(nodes=2, witnesses=1, namespaces=True)) as sandbox:
        sandbox.start_all()
        yield sandbox


def greets_from(sandbox: Sandbox, member: str, other: str, *, within: float) -> bool:
    """Whether `other`'s mysqld answers in the namespace of `member`.

    With "" the client is outside of all namespaces."""
    network = sandbox.layout.network()
    assert network
    enter = ["nsenter", f"--net=/run/netns/{network.namespace(member)}"] if member else []
    try:
        result = subprocess.run(
            [*enter, sys.executable, "-I", "-S", "-c", GREETING, network.address(other)],
            capture_output=True,
            text=True,
            timeout=within,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return False
    return result.stdout.strip() == "True"


@needs_root
def test_partitions_add_up_until_healed_and_spare_the_machine_itself(separated: Sandbox) -> None:
    assert greets_from(separated, "db1", "db2", within=20)
    separated.partition([["db1"], ["db2"]], one_way=True)
    assert not greets_from(separated, "db1", "db2", within=1)
    assert greets_from(separated, "w1", "db2", within=20)
    separated.partition([["w1"]], one_way=False)
    assert not greets_from(separated, "w1", "db2", within=1)
    assert not greets_from(separated, "db1", "db2", within=1)
    assert greets_from(separated, "", "db2", within=20)
    separated.heal()
    separated.heal()
    assert greets_from(separated, "db1", "db2", within=20)
    assert greets_from(separated, "w1", "db2", within=20)


@needs_root
def test_a_host_keeps_its_address_after_the_network_was_lost(separated: Sandbox) -> None:
    address = separated.layout.member("db1").address
    pid = wait_for_mysqld(separated, "db1")
    for name in separated.layout.names:
        separated.kill(name, Target.HOST)
    network = separated.layout.network()
    assert network
    network.remove()  # like a reboot of the machine
    reopened = open_sandbox(separated.directory)
    reopened.start("db1", Target.HOST)
    wait_for_mysqld(reopened, "db1", other_than=pid)
    assert reopened.layout.member("db1").address == address
    assert greets_from(reopened, "w1", "db1", within=20)
    reopened.start_all()


@needs_root
def test_down_leaves_no_namespace(separated: Sandbox) -> None:
    separated.down(purge=False)
    network = separated.layout.network()
    assert network
    assert not [name for name in separated.layout.names if Path("/run/netns", network.namespace(name)).exists()]
    separated.start_all()


def test_without_root_the_error_says_so() -> None:
    code = (
        "import os; from raftctl.sandbox.network import require_namespaces\n"
        "os.geteuid() or os.seteuid(65534)\n"
        "require_namespaces()"
    )
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=False)
    assert "HostError: network namespaces need root" in result.stderr
