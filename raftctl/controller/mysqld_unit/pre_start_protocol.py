"""The protocol between mysqld's pre-start check and the controller on its host.

The check asks and the controller answers, with one JSON object per line, on a unix socket in the controller's
directory. For a controller that does not answer, or that starts later, the check leaves a notice in a file."""

from __future__ import annotations

import contextlib
import shlex
from pathlib import Path

import msgspec

from raftctl import presence
from raftctl.cluster.gtid import GTIDSet
from raftctl.formats import to_stored
from raftctl.hosts.boot import boot_id
from raftctl.member_files.state_file import StateFile
from raftctl.mysql.connection.admin_port import FILES
from raftctl.mysql.observe.files import ServerFiles
from raftctl.planner.plans import Start, Wait

SOCKET = "pre-start.sock"
OPEN = "skip-pre-start"  # a person creates this file to skip the wait once
NEW_UUID = "new-server-uuid"  # if this file exists, the next check only gives the server a new UUID
SAVED = "saved-transactions"  # where removed transactions are saved
NOTICE = "starts-read-only"  # holds the boot id, from a read-only start until mysqld answers or ends
LINE_BYTES_MAX = 16 << 20  # GTID sets of very old clusters are long


class MayStart(msgspec.Struct, frozen=True, tag="may-start"):
    """May mysqld start? Answered with Start, Wait or Compared.

    `read_only`: mysqld will start read-only, because no SET PERSIST overrides raftctl's option file."""

    read_only: bool = False


class Starts(msgspec.Struct, frozen=True, tag="starts"):
    """mysqld starts without asking. If it will be `read_only`, a slow start is no reason to fence it."""

    read_only: bool


class MayCut(msgspec.Struct, frozen=True, tag="may-cut"):
    """A request to the controller for permission to truncate the binary log.

    The controller grants it by answering `Start`. It refuses with `Wait`, for example if the primary has changed.
    `epoch` says which primary the sender knows."""

    epoch: int


class AddHistory(msgspec.Struct, frozen=True, tag="add-history"):
    """Asks the controller to add an entry to the history. The sender ignores the reply."""

    kind: str
    why: str
    detail: dict[str, str | int | float | bool] = {}


class Compared(msgspec.Struct, frozen=True, tag="compared"):
    """Tells the pre-start check to keep only the transactions in `held`.

    `held` is the union of the primary's GTID set and the cluster's `required_gtids`.
    `fetched_again`: those of them that the new primary may have got from an outside source, as this member had.
    `only_own`: the primary is lost, and `held` may lack what this member has applied from it."""

    primary: str
    epoch: int
    held: GTIDSet
    fetched_again: GTIDSet = GTIDSet()
    only_own: bool = False


class Damage(msgspec.Struct, frozen=True):
    """What InnoDB reported (`text`) about the data of the server with this UUID."""

    server_uuid: str
    text: str


DAMAGE = StateFile("corruption.json", Damage, names_format=False)  # `CorruptionWatch` writes it


def how_to_skip(directory: Path) -> str:
    command = shlex.join(["touch", str(directory / OPEN)])
    return f"To start it now, which may cost a full copy later, run `{command}` on its host"


def remember(directory: Path, files: ServerFiles, *, sync: bool = False) -> None:
    """Save where mysqld's files are, for the next pre-start check. Raises OSError."""
    StateFile(FILES, ServerFiles).save(directory, files, sync=sync)


def is_remembered(directory: Path, files: ServerFiles) -> bool:
    """Whether this release has saved just that. Raises OSError."""
    return presence.exists(directory / FILES) and (directory / FILES).read_bytes() == to_stored(files)


def remembered(directory: Path) -> ServerFiles | None:
    """Return the saved paths of mysqld's files, or None if they are missing or damaged. Any format will do."""
    return StateFile(FILES, ServerFiles, must_be_readable=True, names_format=False).load(directory)


def leave_notice(directory: Path) -> None:
    """Record that mysqld starts read-only. Without the file, as on a full disk, a new controller assumes the worst."""
    with contextlib.suppress(OSError):
        (directory / NOTICE).write_text(boot_id())


def withdraw_notice(directory: Path) -> bool:
    """Return whether the notice is gone. While that fails, no controller can start: it must replace its sockets."""
    try:
        if presence.exists(directory / NOTICE):  # on a frozen file system, unlink(2) blocks even without the file
            (directory / NOTICE).unlink(missing_ok=True)
    except OSError:
        return False
    return True


def has_notice(directory: Path) -> bool:
    """Whether mysqld has started read-only since the host's boot, and no controller has reached it yet.

    Only this program is known to withdraw the notice, so another writer's name in `mysqld.json` voids it."""
    try:
        is_there = (directory / NOTICE).read_bytes() == boot_id().encode()
        return is_there and (files := remembered(directory)) is not None and is_remembered(directory, files)
    except OSError:
        return False


Question = Starts | MayStart | MayCut | AddHistory
PreStartAnswer = Start | Wait | Compared
