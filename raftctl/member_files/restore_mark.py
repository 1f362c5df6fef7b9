"""The files that say how far `raftctl restore` has come. While HOLD exists, the controller decides and does nothing.

A masked unit would not do: after a reboot, the controllers would go on with data that are half replaced."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.member_files.state_file import StateFile


class Mark(msgspec.Struct, frozen=True, kw_only=True):
    """The restore that `command` has begun in this `incarnation` of the Raft log. The next log will have `branch`.

    `plan`: as JSON, from the point of no return on. `installed`: the UUID of the server that has the restored data.
    `attempted`: the highest incarnation that a host may have got. `notes`: what to tell the operator at the end."""

    command: str = "raftctl restore"
    incarnation: int = 0
    branch: str = ""
    primary: str = ""
    plan: str = ""
    installed: str = ""
    attempted: int = 0
    notes: tuple[str, ...] = ()


HOLD: Final = StateFile("restoring.json", Mark, if_damaged=Mark())
RELEASED: Final = "restored.json"  # the same file, until the command has seen all members work
