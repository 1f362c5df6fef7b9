"""Let root safely open files in directories that mysqld's user can write to.

That user can replace any file with a link, a FIFO or a device at any moment. So this module never follows a link to a
file and never opens a special file. It checks a file once and then uses only its descriptor. Before it opens an
existing file for writing, it switches to mysqld's user, so root's rights cannot be abused. Standard library only."""

from __future__ import annotations

import contextlib
import errno
import os
import pwd
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

_NEW_FILE: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_KINDS: Final = {
    stat.S_IFLNK: "a symbolic link",
    stat.S_IFIFO: "a FIFO",
    stat.S_IFDIR: "a directory",
    stat.S_IFSOCK: "a socket",
    stat.S_IFCHR: "a device",
    stat.S_IFBLK: "a device",
}


class UnexpectedFile(OSError):
    """A file is not what was expected. For example, it is a link or belongs to another user."""

    def __init__(self, path: Path, found: str) -> None:
        super().__init__(errno.EINVAL, found, str(path))

    def __str__(self) -> str:
        return f"{self.filename}: {self.strerror}"


@contextlib.contextmanager
def opened(path: Path, *, owner: int | None, write: bool = False) -> Iterator[int]:
    """Open a regular file and yield its descriptor. Never blocks. Raises OSError.

    The file must belong to the user id `owner`, unless `owner` is None. With `write`, there are two more conditions:
    the file has only one hard link, and `owner` has permission to write to it."""
    with acting_as(owner) if write and owner is not None else contextlib.nullcontext():
        place = os.open(path, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
        try:
            _check(path, os.fstat(place), owner, alone=write)
            descriptor = _reopen(path, place, os.O_RDWR if write else os.O_RDONLY)
        finally:
            os.close(place)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def read(path: Path, *, owner: int | None, limit: int) -> bytes:
    """Read a regular file of the user `owner` (None: any user).

    Raises OSError for anything else, such as a symbolic link, and for a file of more than `limit` bytes."""
    with opened(path, owner=owner) as descriptor, open(descriptor, "rb", closefd=False) as file:
        data = file.read(limit + 1)
    if len(data) > limit:
        raise UnexpectedFile(path, f"is longer than {limit} bytes")
    return data


def put(directory: Path, name: str, data: bytes, *, owner: int) -> os.stat_result:
    """Write a world-readable file to a directory of the user `owner`.

    Replaces any file of this name. Returns the new file's `stat`, which identifies it. Raises OSError."""
    draft = f".{name}.tmp"
    with owned_directory(directory, owner) as place:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(draft, dir_fd=place)
        descriptor = os.open(draft, _NEW_FILE, dir_fd=place)
        with os.fdopen(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            os.fchmod(descriptor, 0o644)
            os.rename(draft, name, src_dir_fd=place, dst_dir_fd=place)
            return os.fstat(descriptor)


def create(directory: Path, name: str, data: bytes, *, owner: int) -> None:
    """Durably give the user `owner` a new, private file in a directory of that user. Raises OSError."""
    with owned_directory(directory, owner) as place:
        draft = f".{name}.tmp"
        with contextlib.suppress(FileNotFoundError):
            os.unlink(draft, dir_fd=place)
        descriptor = os.open(draft, _NEW_FILE, 0o600, dir_fd=place)
        with os.fdopen(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            os.fchown(descriptor, owner, -1)
            os.fsync(descriptor)
        try:
            os.link(draft, name, src_dir_fd=place, dst_dir_fd=place, follow_symlinks=False)  # it replaces nothing
        finally:
            os.unlink(draft, dir_fd=place)
        os.fsync(place)


@contextlib.contextmanager
def owned_directory(directory: Path, owner: int) -> Iterator[int]:
    """Yield the descriptor of a directory of the user `owner`. A link may lead to it. Raises OSError."""
    place = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        if os.fstat(place).st_uid != owner:
            raise UnexpectedFile(directory, f"does not belong to mysqld's user (uid {owner})")
        yield place
    finally:
        os.close(place)


@contextlib.contextmanager
def acting_as(user: int) -> Iterator[None]:
    """Run the body of the `with` statement with the rights of `user`, not root's.

    Only for a process with one working thread."""
    if os.geteuid() != 0 or user == 0:
        yield
        return
    group, groups = os.getegid(), os.getgroups()
    theirs = groups_of(user)
    try:
        os.setgroups(theirs)
        os.setegid(theirs[0])
        os.seteuid(user)
        yield
    finally:
        os.seteuid(0)
        os.setegid(group)
        os.setgroups(groups)


def groups_of(user: int) -> list[int]:
    """Return the user's groups, the primary one first. Raises OSError."""
    try:
        account = pwd.getpwuid(user)
    except KeyError:
        raise PermissionError(errno.EPERM, f"the system has no user with uid {user}") from None
    return list(dict.fromkeys([account.pw_gid, *os.getgrouplist(account.pw_name, account.pw_gid)]))


def _reopen(path: Path, place: int, how: int) -> int:
    """Open the file that the O_PATH descriptor `place` refers to, with the flags `how`.

    `path` is only for error messages: it may name another file by now."""
    try:
        # O_NONBLOCK: do not wait for a process that holds a file lease (F_SETLEASE in fcntl(2)).
        return os.open(f"/proc/self/fd/{place}", how | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError as error:
        raise UnexpectedFile(path, f"cannot be opened: {error.strerror}") from None


def _check(path: Path, found: os.stat_result, owner: int | None, *, alone: bool) -> None:
    if kind := _KINDS.get(stat.S_IFMT(found.st_mode)):
        raise UnexpectedFile(path, f"is {kind}, expected a regular file")
    if owner not in (None, found.st_uid):
        raise UnexpectedFile(path, f"belongs to user {found.st_uid}, expected mysqld's user {owner}")
    if alone and found.st_nlink != 1:
        raise UnexpectedFile(path, f"has {found.st_nlink} names (hard links), expected one")
