"""A file in the controller's directory that says: mysqld may have committed without fsyncs (rule R21)."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from raftctl.durable_file import sync_directory
from raftctl.member_files import clone_mark
from raftctl.member_files.state_file import StateFile


class Relaxed(clone_mark.CloneMark, frozen=True):
    """`boot`: the boot of the host whose memory has these commits. `first`: the first binary log with one of them.

    The other fields say where mysqld's logs are, so that they can be synced while it does not answer."""

    boot: str = ""
    first: str = ""
    datadir: str = ""
    index: str = ""
    redo: str = ""
    owner: int | None = None


FILE: Final = StateFile("relaxed", Relaxed, if_damaged=Relaxed(donor=""), must_be_readable=True)


def give_up(directory: Path) -> None:
    """Turn the mark into that of an incomplete CLONE. A rename also works on a full disk. Raises OSError."""
    (directory / FILE.name).replace(directory / clone_mark.FILE)
    sync_directory(directory)
