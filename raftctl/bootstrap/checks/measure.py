"""Measure a host's clock and free disk space, and try its kernel's `tcp_diag`."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Final

import msgspec

from raftctl.bootstrap.checks.script import run_python
from raftctl.hosts.base import Host

# If a directory does not exist yet, its parent is measured. The request to sock_diag(7) lists no socket.
_MEASURE: Final = """import json, os, socket, struct, sys, time
def space(path):
    found = path
    while not os.path.isdir(found):
        found = os.path.dirname(found)
    disk = os.statvfs(found)
    return {"path": path, "free_bytes": disk.f_bavail * disk.f_frsize, "total_bytes": disk.f_blocks * disk.f_frsize}
def has_tcp_diag():
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 4) as kernel:
            kernel.settimeout(1)
            kernel.send(struct.pack("=IHHIIBB54x", 72, 20, 0x301, 1, 0, socket.AF_INET, socket.IPPROTO_TCP))
            return struct.unpack_from("=4xH10xi", kernel.recv(65536)) == (3, 0)  # NLMSG_DONE, no error
    except (AttributeError, OSError, struct.error):
        return False
spaces = [space(path) for path in sys.argv[1:]]
print(json.dumps({"has_tcp_diag": has_tcp_diag(), "time": time.time(), "spaces": spaces}))
"""


class FreeSpace(msgspec.Struct, frozen=True):
    """Space in the file system of `path`, without the part reserved for root."""

    path: str
    free_bytes: int
    total_bytes: int


class ClockOffset(msgspec.Struct, frozen=True):
    """How many seconds a host's clock is ahead of this machine's.

    The true offset is between `least` and `most`, because the answer takes some time to arrive."""

    least: float
    most: float


class Measures(msgspec.Struct, frozen=True):
    clock: ClockOffset
    spaces: tuple[FreeSpace, ...]
    has_tcp_diag: bool = True


class _Answer(msgspec.Struct):
    time: float
    spaces: tuple[FreeSpace, ...]
    has_tcp_diag: bool = True


def measure(machine: Host, paths: Sequence[str]) -> Measures:
    """Measure the clock, and the free space at each absolute path. Raises HostError."""
    began = time.time()
    answer = run_python(machine, _MEASURE, paths, _Answer)
    ended = time.time()
    return Measures(ClockOffset(answer.time - ended, answer.time - began), answer.spaces, answer.has_tcp_diag)
