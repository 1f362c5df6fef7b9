"""Run `raftctl controller COMMAND` on a host, to work on the files there."""

from __future__ import annotations

import sys
from typing import Final

from raftctl.bootstrap.install import runtime
from raftctl.hosts.reach import reach
from raftctl.inventory.model import InventoryHost
from raftctl.member_files.layout import HostLayout

COMMAND_SECONDS: Final = 30.0


def run_on_host(host: InventoryHost, command: str, *arguments: str, data: bytes = b"") -> bytes:
    """Run `raftctl controller COMMAND` on the host and return its output.

    `data` is the command's standard input. Raises HostError."""
    program = [sys.executable, "-m", "raftctl"] if host.services else [runtime.PROGRAM]
    argv = [*program, "controller", command, "--config", HostLayout(host.directory).config, *arguments]
    return reach(host).run(argv, data=data, timeout=COMMAND_SECONDS).stdout
