"""Record which Raft log this host uses after `raftctl force-members` (rule R10).

Each run of `force-members` starts a new Raft log in its own directory. The number of that log is the incarnation.
`incarnation.json` names the current log, so a single write switches to another log. The old logs are kept. A member
that `force-members` excluded starts with an empty log, so its earlier Raft votes no longer count."""

from __future__ import annotations

import contextlib
import shutil
from pathlib import Path
from typing import Final

import msgspec

from raftctl import presence
from raftctl.durable_file import write_durably
from raftctl.errors import CorruptLogError
from raftctl.formats import from_stored, to_stored
from raftctl.member_files.state_file import StateFile
from raftctl.raftnode.wal import FILE_NAME

FILE: Final = "incarnation.json"
OWNER_FILE: Final = "log.json"
FIRST: Final = 1


class CurrentIncarnation(msgspec.Struct, frozen=True):
    """Identifies the Raft log that this host uses.

    Each `force-members` creates a new log with a higher number, the `incarnation`. Two independent runs
    can choose the same number, so each log also has a random id, the `branch`."""

    incarnation: int = FIRST
    branch: str = ""


class LogOwner(msgspec.Struct, frozen=True):
    """`log.json`: the proof that this host has had a Raft log. `uid` is the member's id."""

    incarnation: int
    uid: str


_OWNER: Final = StateFile(OWNER_FILE, LogOwner)


def current(directory: Path) -> int:
    """Return the number of the Raft log in use. Each `force-members` starts a new log.

    Raises CorruptLogError, OSError."""
    return read(directory).incarnation


def read(directory: Path) -> CurrentIncarnation:
    """Return the id of the Raft log that this host uses. Raises CorruptLogError, OSError."""
    path = directory / FILE
    try:
        return from_stored(path.read_bytes(), CurrentIncarnation, name=str(path))
    except FileNotFoundError:
        return CurrentIncarnation()
    except msgspec.DecodeError as error:
        raise CorruptLogError(f"{path} is damaged: {error}", hint="copy it from another host of the cluster") from None


def log_directory(directory: Path, incarnation: int) -> Path:
    return directory / ("raft" if incarnation == FIRST else f"raft-{incarnation}")


def adopt(directory: Path, incarnation: int, branch: str) -> None:
    """Make the controller use Raft log number `incarnation` from its next start. Raises OSError."""
    assert incarnation > current(directory), "incarnations only grow"
    write_durably(directory / FILE, to_stored(CurrentIncarnation(incarnation, branch)))


def join_with_empty_log(directory: Path, incarnation: int, branch: str) -> None:
    """Make the controller use a new, empty Raft log with the number `incarnation`. Raises OSError."""
    assert incarnation > current(directory), "never delete the current log"
    # An unfinished run of `force-members` may have left another branch's log in this directory.
    shutil.rmtree(log_directory(directory, incarnation), ignore_errors=True)
    adopt(directory, incarnation, branch)


def remember_log(directory: Path, owner: LogOwner) -> None:
    """Record that this host has a log, so that `require_log` notices if it is gone."""
    if _OWNER.load(directory) != owner:
        with contextlib.suppress(OSError):  # the file is optional: it only protects against a person's mistake
            _OWNER.save(directory, owner)


def require_log(directory: Path, owner: LogOwner) -> None:
    """Raise CorruptLogError if this host's log was deleted.

    With an empty log the host could vote twice in one term, and would lack entries that it has acknowledged."""
    log = log_directory(directory, owner.incarnation) / FILE_NAME
    if _OWNER.load(directory) == owner and not presence.exists(log):
        raise CorruptLogError(
            f"{log} is missing. This file records the host's votes and the decisions that the host acknowledged",
            hint="if the file was moved, move it back. Otherwise, replace the host: `raftctl member remove NAME`, "
            "then `raftctl member add NAME`. Never restore an older copy of the file",
        )
