"""What raftctl has kept before it erased data (rule R15)."""

from __future__ import annotations

import msgspec


class Kept(msgspec.Struct, frozen=True):
    """A directory on a member's host. `remove`: the shell command that deletes it there.

    `until`: when raftctl deletes it, in UTC; None if it never does.
    `is_missed`: it has committed transactions that the cluster lacks, so a person should look at it."""

    path: str
    bytes: int
    why: str
    remove: str
    until: str | None = None
    is_missed: bool = False
