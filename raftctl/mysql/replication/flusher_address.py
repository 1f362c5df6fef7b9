"""How a channel names its flusher and its true source. Standard library only.

SOURCE_HOST and SOURCE_PORT are the flusher's. The source stands in SOURCE_PUBLIC_KEY_PATH, which MySQL stores and shows
with the channel, and does not use on a connection with TLS. So whoever can ask mysqld learns the source."""

from __future__ import annotations

import re
import zlib
from typing import Final

PORT: Final = 63132  # SELinux lets mysqld connect to it (mysqld_port_t), and it is above Linux's ephemeral ports
_NOTE: Final = re.compile(r"raftctl-source=(\S+):([0-9]{1,5})")


def address_for(directory: str, host: str, port: int) -> str:
    """Return the loopback address at which the flusher with this `directory` stands for a source.

    An address never comes to mean another source, so a stopped channel cannot wake up at the wrong server."""
    number = zlib.crc32(f"{directory} {host} {port}".encode(errors="surrogateescape"))
    return f"127.{128 + (number >> 16) % 127}.{number >> 8 & 255}.{1 + (number & 255) % 254}"


def note_for(host: str, port: int) -> str:
    return f"raftctl-source={host}:{port}"


def source_behind(host: str, port: int, note: str | None) -> tuple[str, int] | None:
    """Return the true source of a channel with these three options, None if it does not go through a flusher.

    MySQL keeps the note if a DBA changes only the host and the port."""
    found = _NOTE.fullmatch(note or "") if port == PORT and host.startswith("127.") else None
    return (found[1], int(found[2])) if found else None
