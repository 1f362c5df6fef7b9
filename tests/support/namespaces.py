"""Look at and change the addresses in a network namespace that the test has made."""

from __future__ import annotations

import contextlib
import ctypes
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

FOREVER = 0xFFFFFFFF


def ip(space: str, command: str) -> str:
    done = subprocess.run(
        ["ip", "-n", space, *command.split()], capture_output=True, text=True, timeout=30, check=False
    )
    assert done.returncode == 0, f"ip {command}: {done.stderr}"
    return done.stdout


def entries(space: str) -> dict[str, dict[str, Any]]:
    """Return what `ip address` shows, by address."""
    links = json.loads(ip(space, "-json address"))
    return {one["local"]: one | {"dev": link["ifname"]} for link in links for one in link["addr_info"]}


@contextlib.contextmanager
def inside(space: str) -> Iterator[None]:
    """Move this thread into the namespace. Sockets stay in the one in which they were made."""
    libc = ctypes.CDLL(None, use_errno=True)
    with Path("/proc/thread-self/ns/net").open() as home, Path("/run/netns", space).open() as there:
        assert libc.setns(there.fileno(), 0) == 0
        try:
            yield
        finally:
            assert libc.setns(home.fileno(), 0) == 0
