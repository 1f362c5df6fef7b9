"""Find mysqld's administrative port, and see whether mysqld listens. Standard library only, for the watchdog."""

from __future__ import annotations

import contextlib
import json
import socket
import sys
from itertools import takewhile
from pathlib import Path

FILES = "mysqld.json"  # where mysqld's files are (mysql.files.ServerFiles)
_LOOPBACK = f"{int.from_bytes(socket.inet_aton('127.0.0.1'), sys.byteorder):08X}"  # as in /proc/net/tcp
_LISTENS = "0A"  # the state of a listening socket


def remembered(directory: str | Path) -> int:
    """Return mysqld's administrative port. Return 0 if it is unknown or not safe to use.

    The port is safe only if the listening socket belongs to mysqld's Linux user. Another user who listens there would
    receive the password."""
    try:
        known = json.loads((Path(directory) / FILES).read_bytes())
        port = int(known.get("admin_port", 0))
        return port if port and _listeners("tcp").get(f"{_LOOPBACK}:{port:04X}") == known["owner"] else 0
    except OSError, ValueError, KeyError:
        return 0


def mysqld_listens(directory: str | Path, port: int) -> bool:
    """Whether mysqld may be listening on this TCP port. True in case of doubt: nobody fences a dead mysqld.

    A listener of another Linux user does not count, nor one at an address that mysqld did not use. It may be a proxy
    or a second server on the same port."""
    try:
        listeners = _listeners("tcp") | _listeners("tcp6")
        users = {address: user for address, user in listeners.items() if address.endswith(f":{port:04X}")}
        if not users:
            return False
        known = json.loads((Path(directory) / FILES).read_bytes())
        own = {f"{_in_proc(ip)}:{port:04X}" for ip, at in known.get("listeners", ()) if at == port}
        return any(users.get(address) == known["owner"] for address in own or users)
    except OSError, ValueError, KeyError, TypeError:
        return True


def _in_proc(ip: str) -> str:
    """Return an IP address as /proc/net/tcp and tcp6 show it. Raises OSError."""
    packed = socket.inet_pton(socket.AF_INET6 if ":" in ip else socket.AF_INET, ip)
    return "".join(f"{int.from_bytes(packed[at : at + 4], sys.byteorder):08X}" for at in range(0, len(packed), 4))


def _listeners(table: str) -> dict[str, int]:
    """Map each listening address in /proc/net/`table` to the id of its user. Raises OSError."""
    with contextlib.suppress(FileNotFoundError), Path("/proc/net", table).open() as sockets:  # IPv6 may be off
        next(sockets)
        # The file lists listening sockets first, and may be very long.
        rows = takewhile(lambda row: row[3] == _LISTENS, map(str.split, sockets))
        return {row[1]: int(row[7]) for row in rows}
    return {}
