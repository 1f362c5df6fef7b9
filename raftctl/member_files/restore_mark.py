"""The files that say how far `raftctl restore` has come. While HOLD exists, the controller decides and does nothing.

A masked unit would not do: after a reboot, the controllers would go on with data that are half replaced."""

from __future__ import annotations

import enum
from typing import Final

import msgspec

from raftctl.member_files.state_file import StateFile


class RestorePhase(enum.IntEnum):
    """How far a restore has come, in this order."""

    REVERSIBLE = enum.auto()  # no data are changed, and the cluster goes on as before once the marks are gone
    REPLACING = enum.auto()  # past the point of no return: the plan is fixed, and the restore must be finished
    INSTALLED = enum.auto()  # a server has got the restored data. Nobody has written, so each step may be repeated
    REOPENED = enum.auto()  # the primary's controller is released. Installing again would erase the writes since


class RestoreMark(msgspec.Struct, frozen=True, kw_only=True):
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

    @property
    def phase(self) -> RestorePhase:
        """The phase in which this mark was written. It is not stored, so it cannot contradict the fields.

        Never REOPENED: a host may have missed that, so only `restore_plan.opened` can tell."""
        if not self.plan:
            return RestorePhase.REVERSIBLE
        return RestorePhase.INSTALLED if self.installed else RestorePhase.REPLACING


HOLD: Final = StateFile("restoring.json", RestoreMark, if_damaged=RestoreMark())
RELEASED: Final = "restored.json"  # the same file, until the command has seen all members work
