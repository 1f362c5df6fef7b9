"""A private directory on a host, for programs that a command tries or needs before it has installed anything.

A shell on the host removes the directory when its input ends, so even a killed command leaves nothing behind.
The directory is on the file system of the installation: what has room and may run here will do so there, too."""

from __future__ import annotations

import atexit
import contextlib
import dataclasses
import socket
import threading
from collections.abc import Hashable
from typing import Final

from raftctl.errors import HostError
from raftctl.hosts.base import RUNTIME_DIRECTORY, Host
from raftctl.waiting import COMMAND_SECONDS, Deadline

PREFIX: Final = ".raftctl-scratch."
SEND_SECONDS: Final = 300.0
SPARE_BYTES: Final = 64 << 20  # mysqld may write to the same file system
_REMOVE_SECONDS: Final = 10.0

# Prints the directory, or why there is none. One whose flock is free was left by a power cut.
# The removal is repeated because an interrupted `tar` may still add files.
_KEEP: Final = """parent=$1
printf +
until [ -d "$parent" ]; do parent=$(dirname "$parent"); done
if [ -n "$(find -H "$parent" -maxdepth 0 ! -uid 0 ! -uid "$(id -u)" \\
    -o ! -perm -1000 '(' -perm -002 -o -perm -020 ! -gid "$(id -g)" ')')" ]; then
  echo "other users can write to $parent"; exit
fi
find -H "$parent" "$(dirname "$1")" -maxdepth 1 -type d -name "$2*" -uid "$(id -u)" -mmin +1 \\
  -exec flock -n {} rm -rf {} ';' 2>/dev/null
own=$(mktemp -d "$parent/$2XXXXXXXX" 2>&1) || { echo "$own"; exit; }
trap 'for try in 1 2 3 4 5 6 7 8; do rm -rf "$own" 2>/dev/null && break; sleep 1; done' EXIT
trap exit HUP INT TERM PIPE
exec 9< "$own"
flock 9
touch "$own/.x" && chmod 700 "$own/.x" && [ ! -x "$own/.x" ] && { echo "the mount of $parent has noexec"; exit; }
echo "$own"
read -r end
"""
# Not `cp -a`: the copy must get the SELinux label of its new place.
_FILL: Final = """set -eu
umask 022
rm -rf "$1"
mkdir "$1"
needed=$2
[ -z "$3" ] || needed=$(($2 + $(du -sk "$3/" | cut -f1) * 1024))
free=$(($(stat -f -c '%a * %S' "$1")))
[ "$free" -ge "$needed" ] || { echo "$((free >> 20)) MiB are free, and $((needed >> 20)) MiB are needed" >&2; exit 1; }
if [ -n "$3" ]; then cp -RP --preserve=mode,timestamps "$3/." "$1"; else tar -xz -C "$1" -f -; fi ||
  { rm -rf "$1"; exit 1; }
"""


@dataclasses.dataclass(frozen=True)
class Archive:
    data: bytes = dataclasses.field(repr=False)  # a .tar.gz
    disk_bytes: int


@dataclasses.dataclass
class _Scratch:
    lock: threading.Lock = dataclasses.field(default_factory=threading.Lock)
    keeper: socket.socket | None = None
    path: str = ""
    names: set[str] = dataclasses.field(default_factory=set)


_SCRATCHES: Final[dict[Hashable, _Scratch]] = {}


def stage(machine: Host, name: str, source: Archive | str, *, near: str = RUNTIME_DIRECTORY) -> str:
    """Return a directory `name` on the host with the files of `source`: an archive, or a directory of that host.

    They are sent once, and again only if the connection has ended since. Raises HostError."""
    scratch = _SCRATCHES.setdefault(machine.identity, _Scratch())
    with scratch.lock:
        if not _is_there(machine, scratch):
            _create(machine, scratch, near)
        path = f"{scratch.path}/{name}"
        if name not in scratch.names:
            archive, directory = (Archive(b"", 0), source) if isinstance(source, str) else (source, "")
            argv = ["sh", "-c", _FILL, "sh", path, str(archive.disk_bytes + SPARE_BYTES), directory]
            done = machine.run(argv, data=archive.data, timeout=SEND_SECONDS, check=False)
            if done.status != 0:
                raise _refusal(machine, near, done.last_error)
            scratch.names.add(name)
        return path


def _is_there(machine: Host, scratch: _Scratch) -> bool:
    if scratch.keeper is None or machine.run(["test", "-d", scratch.path], timeout=COMMAND_SECONDS, check=False).status:
        return False
    try:
        scratch.keeper.recv(1)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def _create(machine: Host, scratch: _Scratch, near: str) -> None:
    if scratch.keeper is not None:
        scratch.keeper.close()
    scratch.keeper, scratch.names = None, set()
    argv, said = ["sh", "-c", _KEEP, "sh", near, PREFIX], ""
    keeper = machine.dial_program(argv, what="cannot create a temporary directory", timeout=COMMAND_SECONDS)
    keeper.settimeout(COMMAND_SECONDS)
    with contextlib.suppress(OSError), keeper.makefile("rb") as lines:
        said = lines.readline().decode(errors="replace")
    if not (said.startswith("/") and said.endswith("\n")):
        _end([keeper])
        raise _refusal(machine, near, said.strip() or "no answer")
    keeper.setblocking(False)
    scratch.keeper, scratch.path = keeper, said.strip()
    atexit.unregister(remove_all)
    atexit.register(remove_all)  # the last one runs first: before paramiko ends its connections


def _refusal(machine: Host, near: str, why: str) -> HostError:
    hint = f"{near} needs free space, a mount without noexec, and no writer but root. The host needs tar and gzip"
    return HostError(f"{machine.name}: cannot put raftctl into {near}", causes=[why], hint=hint)


def remove_all() -> None:
    """Remove this command's directory on every host, and wait for that."""
    _end([keeper for key in list(_SCRATCHES) if (keeper := _SCRATCHES.pop(key).keeper)])


def _end(keepers: list[socket.socket]) -> None:
    deadline = Deadline(_REMOVE_SECONDS)
    for keeper in keepers:
        with contextlib.suppress(OSError):
            keeper.sendall(b"\n")
    for keeper in keepers:
        with keeper, contextlib.suppress(OSError):
            keeper.settimeout(deadline.left)
            keeper.recv(1)
