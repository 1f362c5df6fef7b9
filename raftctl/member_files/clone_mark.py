"""A file in the controller's directory that marks an incomplete CLONE.

The controller creates and removes the file. The file also counts mysqld's starts since the CLONE began."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from raftctl.member_files.state_file import StateFile

FILE: Final = "rebuilding"


class CloneMark(msgspec.Struct, frozen=True):
    """The record of an incomplete CLONE from `donor`.

    `before`: the last CLONE start time that MySQL showed before this CLONE began, "" if MySQL showed none.
        The value is None as long as this CLONE has not begun.
    `starts`: how often mysqld has started since this CLONE began. More than one start means that the CLONE failed.
    `replica_epoch`: if the donor is a replica, the epoch in which it was chosen.
    `is_cleared`: what only this member had is secured (rule R15). False if a power cut has left the data incomplete."""

    donor: str
    before: str | None = None
    starts: int = 0
    replica_epoch: int = 0
    is_cleared: bool = True


_MARK: Final = StateFile(FILE, CloneMark, if_damaged=CloneMark(donor="", is_cleared=False), must_be_readable=True)
load, save, remove = _MARK.load, _MARK.save, _MARK.remove


def count_start(directory: Path) -> bool:
    """Count a start of mysqld, but only if its last CLONE is incomplete.

    Return True if the CLONE is incomplete. Raises OSError."""
    mark = load(directory)
    if mark is None:
        return False
    save(directory, msgspec.structs.replace(mark, starts=mark.starts + 1))
    return True
