"""Copies of mysqld's files that raftctl keeps before it erases the originals (rule R15).

The controller leaves a request and kills mysqld. The pre-start check then copies the data directory, while nothing
changes it. It copies with the rights of mysqld's user, because that user can put links there."""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
import subprocess
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from raftctl import presence, untrusted_files
from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.mysqld_unit.pre_start_protocol import SAVED
from raftctl.durable_file import sync_directory
from raftctl.member_files.state_file import StateFile
from raftctl.mysql import erasing
from raftctl.mysql.observe.files import ServerFiles
from raftctl.waiting import Deadline, Patience

DIRECTORY: Final = "kept"  # in the controller's directory: the records, and most copies
WITH_ROWS: Final = (DIRECTORY, SAVED)  # there, these outlive the member and an uninstall
IN_DATADIR: Final = ".raftctl-kept"  # InnoDB does not search hidden directories
ELSEWHERE: Final = "raftctl-elsewhere"  # in a copy: the files from outside the data directory, with their whole paths
STALL_SECONDS: Final = 3600.0  # for a copy that does not grow; its final sync shows no progress
_RESERVE_BYTES_MIN: Final = 64 << 20
_POLL_SECONDS: Final = 0.05
_COPY: Final = ("cp", "-RH", "--preserve=mode,timestamps", "--reflink=auto")
_PATHS_AT_ONCE: Final = 500  # a command line has a limit, and a server may have very many schemas


class KeptCopy(msgspec.Struct, frozen=True):
    """The record of a copy. `until`: when it may be deleted, in Unix seconds; 0 means never.

    `is_needed`: it has a backlog, or somebody has written to the member. So it stays on a disk that is getting full.
    `backlog`: the transactions for which a source's relay log is kept. It goes when this member has executed them,
    or when a later copy has them and stays as long."""

    path: str
    bytes: int
    why: str
    until: int = 0
    is_missed: bool = False
    is_needed: bool = False
    backlog: str = ""


class Request(msgspec.Struct, frozen=True):
    """Asks the pre-start check for `copy`. It sets `error` if it fails.

    `inside`: names in the data directory. `outside`: other paths. `gtids`: the transactions that it secures.
    `executed`: all that the server has, also those for which the copy is only a precaution."""

    copy: KeptCopy
    inside: tuple[str, ...]
    outside: tuple[str, ...]
    gtids: str
    error: str = ""
    executed: str = ""


class Covered(msgspec.Struct, frozen=True):
    """Says that nobody could write to this server since it was kept. See `Request`."""

    gtids: str = ""
    executed: str = ""


def _file[T](name: str, kind: type[T]) -> StateFile[T]:
    return StateFile(name, kind, must_be_readable=True, mode=0o600)


REQUEST: Final = _file("keep-request.json", Request)
COVERED: Final = _file("covered.json", Covered)
WRITTEN: Final = "written"  # exists if somebody has written to this replica, or opened it, since its last CLONE


# --- room ---------------------------------------------------------------------------------------------


def spare_bytes(directory: Path, size: int, *, share: float = 1.0) -> int:
    """Return the free space at `directory` beyond the reserve that a copy of `size` bytes must leave. Raises OSError.

    The reserve is four times the size, but at most a tenth of the file system."""
    disk = os.statvfs(directory)
    reserve = min(disk.f_blocks * disk.f_frsize // 10, max(4 * size, _RESERVE_BYTES_MIN))
    return disk.f_bavail * disk.f_frsize - int(share * reserve)


def is_crowded(directory: Path, size: int) -> bool:
    """Whether half of the reserve is gone. Raises OSError."""
    return spare_bytes(directory, size, share=0.5) < 0


def choose_place(directory: Path, datadir: Path, size: int) -> Path | None:
    """Return the directory for a copy of `size` bytes, None if no disk has room. Raises OSError."""
    own = spare_bytes(directory, size)
    beside_data = own if directory.stat().st_dev == datadir.stat().st_dev else spare_bytes(datadir, size)
    if max(own, beside_data) < size:
        return None
    return directory / DIRECTORY if own >= beside_data else datadir / IN_DATADIR


def size_of(paths: Iterable[Path]) -> int:
    """Return the bytes that these files and directories take on disk."""
    total = 0
    for path in paths:
        below = (Path(root, name) for root, _, names in os.walk(path) for name in names)
        for file in below if presence.is_dir(path) else (path,):
            with contextlib.suppress(FileNotFoundError):
                total += file.stat().st_blocks * 512
    return total


def names_in(files: ServerFiles) -> list[str]:
    """Return the files and directories in the data directory that belong to the data. Raises OSError."""
    names = []
    for path in Path(files.datadir).iterdir():
        with contextlib.suppress(FileNotFoundError):
            found = path.stat()
            is_data = stat.S_ISREG(found.st_mode) or stat.S_ISDIR(found.st_mode)
            is_readable = found.st_uid == files.owner or found.st_mode & stat.S_IROTH
            if is_data and is_readable and path.name not in (IN_DATADIR, "lost+found") and path.name[0] != ".":
                names.append(path.name)
    return sorted(names)


# --- copying and removing -----------------------------------------------------------------------------


def record_of(directory: Path, copy: KeptCopy) -> Path:
    return directory / DIRECTORY / f"{Path(copy.path).name}.json"


def record(directory: Path, copy: KeptCopy) -> None:
    """Raises OSError."""
    (directory / DIRECTORY).mkdir(mode=0o700, exist_ok=True)
    _file(record_of(directory, copy).name, KeptCopy).save(directory / DIRECTORY, copy)
    sync_directory(directory)


def recorded(directory: Path) -> list[KeptCopy]:
    """Return the copies, oldest first."""
    paths = sorted((directory / DIRECTORY).glob("*.json"))
    return [copy for path in paths if (copy := _file(path.name, KeptCopy).load(path.parent))]


def backlog_in(directory: Path) -> GTIDSet:
    """Return the sources' transactions that the kept relay logs have."""
    return backlog_of(recorded(directory))


def backlog_of(copies: Iterable[KeptCopy]) -> GTIDSet:
    kept = (copy for copy in copies if copy.backlog and presence.exists(Path(copy.path)))
    return GTIDSet.union_of(GTIDSet.parse(copy.backlog) for copy in kept)


def carry_out(directory: Path, files: ServerFiles, request: Request, *, is_cancelled: Callable[[], bool]) -> bool:
    """Make the requested copy, and remove the request. mysqld must be down.

    Return whether the copy is complete. A failure is noted in the request."""
    target = Path(request.copy.path)
    try:
        _remove_draft(target)  # what an interrupted attempt has left
        _copy_data(directory, files, request, is_cancelled)
        record(directory, request.copy)
        COVERED.save(directory, Covered(request.gtids, request.executed))
    except OSError as error:
        with contextlib.suppress(OSError):
            _remove_draft(target)
        REQUEST.save(directory, msgspec.structs.replace(request, error=str(error)))
        return False
    (directory / REQUEST.name).unlink()
    return True


def _copy_data(directory: Path, files: ServerFiles, request: Request, is_cancelled: Callable[[], bool]) -> None:
    target, deadline = Path(request.copy.path), Deadline(Patience(STALL_SECONDS))
    is_own = target.parent == directory / DIRECTORY
    with contextlib.nullcontext() if is_own else untrusted_files.acting_as(files.owner):
        target.parent.mkdir(mode=0o700, exist_ok=True)
        target.mkdir(mode=0o700)
    if is_own and os.geteuid() == 0:
        os.chown(target, files.owner, -1)

    def why_to_stop() -> str:
        if deadline.has_passed:  # only then, because it visits every file
            deadline.note(size_of([target]))
            if deadline.has_passed:
                return f"the copy was given up after {deadline}"
        if is_crowded(target, request.copy.bytes):
            return f"the disk of {target} is getting full"
        return "the copy was cancelled" if is_cancelled() else ""

    places = {".": [str(Path(files.datadir, name)) for name in request.inside]}
    for path in request.outside:  # `cp --parents` of coreutils 9.1 fails for absolute paths
        places.setdefault(f"{ELSEWHERE}{Path(path).parent}", []).append(path)
    for place, paths in places.items():
        _run(["mkdir", "-p", place], target, files.owner, why_to_stop)
        present = [path for path in paths if os.path.lexists(path)]
        for at in range(0, len(present), _PATHS_AT_ONCE):
            _run([*_COPY, "-t", place, "--", *present[at : at + _PATHS_AT_ONCE]], target, files.owner, why_to_stop)
    _run(["sync", "--file-system", "."], target, files.owner, why_to_stop)


def _run(command: Sequence[str], cwd: Path, owner: int, why_to_stop: Callable[[], str]) -> None:
    """Run `command` as `owner`. Raises OSError if it fails, or if `why_to_stop` gives a reason."""
    user, groups = (owner, untrusted_files.groups_of(owner)) if os.geteuid() == 0 and owner else (None, None)
    with subprocess.Popen(
        command, cwd=cwd, user=user, group=groups[0] if groups else None, extra_groups=groups, stderr=subprocess.PIPE
    ) as process:
        while True:
            try:
                said = process.communicate(timeout=_POLL_SECONDS)[1]
                break
            except subprocess.TimeoutExpired:
                if why := why_to_stop():
                    process.kill()
                    raise OSError(why) from None
    if process.returncode:
        raise OSError(said.decode(errors="replace").partition("\n")[0] or f"{command[0]} has failed")


def copy_logs(logs: Sequence[Path], target: Path, *, owner: int | None) -> None:
    """Durably copy log files of a running mysqld into the new directory `target`. Raises OSError."""
    target.mkdir(mode=0o700, parents=True)
    try:
        for path in logs:
            with (
                untrusted_files.opened(path, owner=owner) as descriptor,
                open(descriptor, "rb", closefd=False) as source,
                os.fdopen(os.open(target / path.name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as out,
            ):
                shutil.copyfileobj(source, out)
                out.flush()
                os.fsync(out.fileno())
        sync_directory(target)
        sync_directory(target.parent)
    except OSError:
        _remove_draft(target)
        raise


def _remove_draft(copy: Path) -> None:
    """Delete a copy that has no record yet, and whose originals are still there. Raises OSError."""
    erasing.delete_copy(copy, erasing.clear(erasing.NOTHING))
