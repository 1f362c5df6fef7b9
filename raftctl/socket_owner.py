"""Check who listens at mysqld's socket, before a password is sent there.

While mysqld is down, every user of the host can create /tmp/mysql.sock. The SSH relay carries this source to hosts
without raftctl, so it uses only the standard library and the syntax of Python 3.6."""

import contextlib
import os
import pwd
import socket
import stat
import struct
from pathlib import Path

_CREDENTIALS = struct.Struct("3i")  # ucred: process, user, group
_USUAL_USER = "mysql"


class ForeignSocket(ConnectionRefusedError):
    """Another user's program listens at mysqld's socket. To the caller, mysqld does not listen there."""


def peer_credentials(connection: socket.socket) -> "tuple[int, int, int]":
    """Return pid, uid and gid of the process at the other end of a unix socket."""
    return _CREDENTIALS.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))


def require_mysqld(connection: socket.socket, path: str, unit: str) -> None:
    """Raise ForeignSocket unless the listener behind `connection` can be the mysqld of the systemd unit `unit`.

    If only chosen users can create `path`, each of them is accepted. Otherwise only root, the caller's user, the user
    mysql, and a process of `unit` are."""
    pid, user, _ = peer_credentials(connection)
    if not (user in (0, os.geteuid()) or _is_protected(path) or _runs_in(unit, pid, user) or _is_usual(user)):
        raise ForeignSocket(0, f"a program of another user (uid {user}, pid {pid}) listens there, not mysqld")


def _is_protected(path: str) -> bool:
    """Whether no part of `path` can be an arbitrary user's choice."""
    try:
        for socket_file in {Path(path), Path(os.path.realpath(path))}:
            for part in (socket_file, *socket_file.parents):
                around = part.parent.stat().st_mode
                is_ours = part != socket_file and around & stat.S_ISVTX and part.lstat().st_uid in (0, os.geteuid())
                if around & stat.S_IWOTH and not is_ours:
                    return False
    except OSError:
        return False
    return True


def _runs_in(unit: str, pid: int, user: int) -> bool:
    """Whether the process belongs to the system's `unit`. Each user can have a unit of that name, too."""
    with contextlib.suppress(OSError):
        # A socket still names a pid after another process has got it, so compare the user.
        status = Path(f"/proc/{pid}/status").read_bytes().split(b"\nUid:")[1].split()
        for line in os.fsdecode(Path(f"/proc/{pid}/cgroup").read_bytes()).splitlines():
            # Below another service or scope, somebody else may choose the names.
            units = [name for name in line.split("/") if name.endswith((".service", ".scope"))]
            if _inside_host(units) == [unit] and int(status[1]) == user:
                return True
    return False


def _inside_host(units: "list[str]") -> "list[str]":
    """Remove the units that contain this whole host, if it is a container."""
    first = os.fsdecode(Path("/proc/1/cgroup").read_bytes()).replace("\n", "/").split("/")
    return [name for name in units if name not in first]


def _is_usual(user: int) -> bool:
    try:
        return pwd.getpwnam(_USUAL_USER).pw_uid == user
    except KeyError:
        return False
