"""The servers that `restore --into` has left on a member's host. The job notes them for the controller."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Final

import msgspec

from raftctl.member_files.state_file import StateFile
from raftctl.reports.backups import SideServer


class _Noted(msgspec.Struct, frozen=True):
    servers: tuple[SideServer, ...] = ()


_FILE: Final = StateFile("side-servers.json", _Noted, mode=0o600)


def note(directory: Path, server: SideServer) -> None:
    """`directory` is the controller's. A failure is only logged, because the server runs anyway."""
    _FILE.try_save(directory, _Noted((*running(directory), server)))


def running(directory: Path) -> tuple[SideServer, ...]:
    return tuple(filter(_runs, (_FILE.load(directory) or _Noted()).servers))


def _runs(server: SideServer) -> bool:
    """Another process may have the pid by now, but not with this option."""
    with contextlib.suppress(OSError):
        arguments = Path(f"/proc/{server.pid}/cmdline").read_bytes().split(b"\0")
        return os.fsencode(f"--tmpdir={server.directory}") in arguments
    return False
