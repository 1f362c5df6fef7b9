"""What controller, watchdog and the administrator's commands tell each other about the VIP. Standard library only.

No file is synced: after a loss of power, mysqld starts read-only and the host has no VIP."""

from __future__ import annotations

import contextlib
import json
import re
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.cluster.settings.vip import INTERFACE_NAME, Vip, parse_address
from raftctl.controller.process import clock

NOTE_FILE: Final = "vip.json"
INTERFACE_FILE: Final = "vip-interface"  # the host's `raftctl_vip_interface`
_LEFT_FOR_GOOD_FILE: Final = "vip-handed-over"
_LEFT_FOR_GOOD_SECONDS: Final = 900.0  # if raftctl still runs then, its removal was given up


class Note(NamedTuple):
    """The VIP by the controller's last confirmed state. `is_holder`: this member was the one to have it."""

    vip: Vip
    is_group: bool
    is_holder: bool


def parse_note(data: bytes) -> Note | None:
    """Return None for a damaged file: the controller writes it anew when it has a majority."""
    with contextlib.suppress(ValueError, KeyError, TypeError):
        found = json.loads(data)
        return Note(Vip(parse_address(found["address"]), str(found["interface"])), found["group"], found["holder"])
    return None


class VipFiles:
    """The files in the controller's `directory`."""

    def __init__(self, directory: str | Path) -> None:
        self._directory = Path(directory)

    def note(self) -> Note | None:
        return parse_note(self._read(NOTE_FILE))

    def write_note(self, note: Note | None) -> None:
        """None: the cluster has no VIP. Raises OSError."""
        if note is None:
            (self._directory / NOTE_FILE).unlink(missing_ok=True)
            return
        where = {"address": str(note.vip.address), "interface": note.vip.interface}
        self._write(NOTE_FILE, json.dumps(where | {"group": note.is_group, "holder": note.is_holder}))

    def interface(self) -> str:
        name = self._read(INTERFACE_FILE).decode(errors="replace").strip()
        return name if re.fullmatch(INTERFACE_NAME, name) else ""

    def mark_left_for_good(self) -> None:
        """Tell controller and watchdog not to give the address a lifetime again. Raises OSError."""
        self._write(_LEFT_FOR_GOOD_FILE, str(clock.now()))

    def is_left_for_good(self) -> bool:
        with contextlib.suppress(ValueError):
            return 0 <= clock.now() - float(self._read(_LEFT_FOR_GOOD_FILE)) < _LEFT_FOR_GOOD_SECONDS
        return False

    def _read(self, name: str) -> bytes:
        with contextlib.suppress(OSError):
            return (self._directory / name).read_bytes()
        return b""

    def _write(self, name: str, text: str) -> None:
        draft = self._directory / f"{name}.tmp"
        draft.write_text(text)
        draft.replace(self._directory / name)
