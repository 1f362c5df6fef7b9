"""Copy a sandbox member's machine, and boot the copy at another address."""

from __future__ import annotations

import contextlib
import subprocess

from raftctl.sandbox.host import SandboxHost
from raftctl.sandbox.network import NamespaceNetwork

COPY = "cpy"  # its directory in the sandbox
_WITH_PATHS = (".cnf", ".json", ".yaml", ".index")


@contextlib.contextmanager
def copy_of(stage, member):
    """Yield the copy's host, which is off, and its address. The member must be off or frozen."""
    sandbox, layout = stage.sandbox, stage.sandbox.layout
    old, new = sandbox.directory / member, sandbox.directory / COPY
    subprocess.run(["cp", "-a", old, new], check=True, timeout=120)
    for path in new.rglob("*"):
        if path.suffix in _WITH_PATHS and path.is_file():
            path.write_bytes(path.read_bytes().replace(bytes(old), bytes(new)))
    network = NamespaceNetwork(layout.tag, layout.subnet, [*layout.names, COPY])
    network.ensure()
    host = SandboxHost(new, namespace=network.namespace(COPY))
    try:
        yield host, network.address(COPY)
    finally:
        host.power_off(timeout=60)
        subprocess.run(["ip", "netns", "del", network.namespace(COPY)], check=True, timeout=60)
