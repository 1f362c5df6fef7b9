"""A cluster whose inventory has host names, with a name service that a test controls."""

from __future__ import annotations

import contextlib
import ipaddress
import socket
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.member_files.addresses import FILE, ProvenAddresses
from raftctl.sandbox import layout as layouts
from tests.support.stage import start_stage
from tests.support.waiting import wait_until


class NameService:
    """Serves the hosts. The test's own process always gets `addresses`, as a machine with another name server would."""

    def __init__(self, directory):
        self.directory, self.addresses = directory, {}

    def register(self, member, address):
        (self.directory / "new").symlink_to(address)
        (self.directory / "new").replace(self.directory / f"{member}.test")

    def move(self, member, address):
        """Register the address for the test's own process too."""
        self.addresses[f"{member}.test"] = address
        self.register(member, address)

    @contextlib.contextmanager
    def silent(self):
        (self.directory / "silent").touch()
        try:
            yield
        finally:
            (self.directory / "silent").unlink()

    def furnish(self, sandbox):
        for member in sandbox.layout.members:
            self.move(member.name, member.address)
        named = tuple(replace(member, address=f"{member.name}.test") for member in sandbox.layout.members)
        layouts.save(sandbox.directory, replace(sandbox.layout, members=named))

    def furnish_ipv6(self, sandbox):
        """Take each host's IPv4 address away. A data member gets a name with an AAAA record, and a witness no name."""
        layout, network = sandbox.layout, sandbox.layout.network()
        prefix, members = f"fd72:{layout.tag[:3]}:{layout.tag[3:]}:1", []
        network.ensure()
        ip("address", "add", f"{prefix}::fe/64", "dev", f"rc{layout.tag}", "nodad")
        for number, member in enumerate(layout.members, 1):
            address, space = str(ipaddress.ip_address(f"{prefix}::{number}")), network.namespace(member.name)
            ip("-n", space, "-4", "address", "flush", "dev", "eth0")
            ip("-n", space, "address", "add", f"{address}/64", "dev", "eth0", "nodad")
            if not member.witness:
                self.move(member.name, address)
            members.append(replace(member, address=address if member.witness else f"{member.name}.test"))
        layouts.save(sandbox.directory, replace(layout, members=tuple(members)))


def ip(*arguments):
    subprocess.run(["ip", *arguments], check=True, timeout=30)


def add_addresses(stage):
    """Return each member's first address, and its new one."""
    network = stage.sandbox.layout.network()
    first = {name: network.address(name) for name in stage.sandbox.layout.names}
    second = {name: str(ipaddress.ip_address(address) + 40) for name, address in first.items()}
    for name, address in second.items():
        ip("-n", network.namespace(name), "address", "add", f"{address}/24", "dev", "eth0")
    return first, second


def remove_addresses(stage, addresses):
    network = stage.sandbox.layout.network()
    for name, address in addresses.items():
        ip("-n", network.namespace(name), "address", "del", f"{address}/24", "dev", "eth0")


def wait_until_stored(stage, addresses, of_mysqld=()):
    wanted = ProvenAddresses(
        by_name={f"{name}.test": address for name, address in addresses.items()},
        of_mysqld={f"{name}.test": address for name, address in dict(of_mysqld).items()},
    )
    files = [stage.sandbox.directory / name / "state" for name in addresses]
    wait_until(lambda: all(FILE.load(one) == wanted for one in files), what=f"each member has {wanted}", timeout=90)


@contextlib.contextmanager
def stage_with_names(directory, *, only_ipv6=False, **shape):
    names, library, look_up = NameService(directory), directory / "names.so", socket.getaddrinfo
    source = Path(__file__).with_suffix(".c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True, timeout=120)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("LD_PRELOAD", str(library))
        patch.setenv("TEST_NAMES", str(directory))
        patch.setattr(socket, "getaddrinfo", lambda host, *a, **k: look_up(names.addresses.get(host, host), *a, **k))
        with start_stage(furnish=names.furnish_ipv6 if only_ipv6 else names.furnish, **shape) as stage:
            yield stage, names
