"""A cluster whose inventory has host names, with a name service that a test controls."""

from __future__ import annotations

import contextlib
import socket
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.sandbox import layout as layouts
from tests.support.stage import start_stage


class NameService:
    """Serves the hosts. The test's own process always gets `addresses`, as a machine with another name server would."""

    def __init__(self, directory):
        self.directory, self.addresses = directory, {}

    def register(self, member, address):
        (self.directory / "new").symlink_to(address)
        (self.directory / "new").replace(self.directory / f"{member}.test")

    @contextlib.contextmanager
    def silent(self):
        (self.directory / "silent").touch()
        try:
            yield
        finally:
            (self.directory / "silent").unlink()

    def furnish(self, sandbox):
        for member in sandbox.layout.members:
            self.addresses[f"{member.name}.test"] = member.address
            self.register(member.name, member.address)
        named = tuple(replace(member, address=f"{member.name}.test") for member in sandbox.layout.members)
        layouts.save(sandbox.directory, replace(sandbox.layout, members=named))


@contextlib.contextmanager
def stage_with_names(directory, **shape):
    names, library, look_up = NameService(directory), directory / "names.so", socket.getaddrinfo
    source = Path(__file__).with_suffix(".c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True, timeout=120)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("LD_PRELOAD", str(library))
        patch.setenv("TEST_NAMES", str(directory))
        patch.setattr(socket, "getaddrinfo", lambda host, *a, **k: look_up(names.addresses.get(host, host), *a, **k))
        with start_stage(furnish=names.furnish, **shape) as stage:
            yield stage, names
