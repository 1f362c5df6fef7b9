"""What gives the demo's application one address: network namespaces for a VIP, or an installed HAProxy."""

from __future__ import annotations

import contextlib
import os
import secrets
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftctl.errors import HostError
from raftctl.sandbox.network import NamespaceNetwork, free_subnet, require_namespaces

_CALL_SECONDS: Final = 30.0
_CONNECTIONS: Final = "100"  # without a limit, HAProxy takes memory for as many as it may open files


def has_namespaces() -> bool:
    """Whether a sandbox can have network namespaces. It tries, because root in a container often may not."""
    tag = secrets.token_hex(3)
    try:
        require_namespaces()
        network = NamespaceNetwork(tag, free_subnet(int(tag, 16)), ())
        try:
            network.ensure()
        finally:
            network.remove()
    except HostError:
        return False
    return True


def find_haproxy() -> str | None:
    """Return the installed HAProxy. Only root has its directory on the PATH."""
    return shutil.which("haproxy") or shutil.which("haproxy", path="/usr/sbin:/usr/local/sbin")


def accepts(program: str, configuration: Path) -> bool:
    """Whether this HAProxy can run the configuration. An old one cannot, nor one without Lua."""
    command = [program, "-c", "-n", _CONNECTIONS, "-f", os.fspath(configuration)]
    try:
        return subprocess.run(command, capture_output=True, timeout=_CALL_SECONDS, check=False).returncode == 0
    except OSError, subprocess.TimeoutExpired:
        return False


@contextlib.contextmanager
def running_haproxy(program: str, configuration: Path) -> Iterator[None]:
    """Run HAProxy, with its log beside the configuration. It listens a moment later."""
    command = [program, "-db", "-n", _CONNECTIONS, "-f", os.fspath(configuration)]
    with configuration.with_suffix(".log").open("wb") as log:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        yield
    finally:
        process.kill()
        process.wait(_CALL_SECONDS)
