"""Ask a server for its binary log as a replica does. A rehearsal reads no more than the first event (rule R17).

By then the server has checked the account, that it still has every transaction that the replica lacks, and that it
can open the first file to send. The request does no harm:
- It has no server UUID and the server id 0, so the server ends no other dump thread.
- It does not ask for semi-sync, so it acknowledges nothing.
- It asks for a heartbeat for each event that the server skips. So the server answers at once, and stops when it finds
  the connection closed. Without heartbeats, it would read the whole file first.

https://dev.mysql.com/doc/dev/mysql-server/latest/page_protocol_com_binlog_dump_gtid.html"""

from __future__ import annotations

import contextlib
import itertools
import struct
import uuid
from collections.abc import Generator
from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection

_DUMP_GTID: Final = 0x1E
_NON_BLOCKING: Final = 1
_FIRST_EVENT: Final = 4
_PACKETS: Final = 2  # the first one only names the file, before the server opens it
_BEYOND_EVERY_FILE: Final = 1 << 62
_CANNOT_SERVE: Final = 1236  # ER_SOURCE_FATAL_ERROR_READING_BINLOG, whatever the reason
_TAGGED_FORMAT: Final = 1 << 56 | 1


def ask_for_binary_log(conn: Connection, has: GTIDSet, *, offset: int = _FIRST_EVENT) -> None:
    """Raise MySQLError if the server would not serve a replica that `has` these transactions. Closes `conn`."""
    conn.execute("SET @source_heartbeat_period = 1, @master_heartbeat_period = 1")  # in nanoseconds
    with contextlib.closing(binary_log(conn, has, ("", offset))) as events:
        for _ in range(_PACKETS):
            next(events, None)


def surely_serves(conn: Connection, has: GTIDSet) -> bool:
    """Whether the server passes all checks of `ask_for_binary_log`, which must decide if this says no. Closes `conn`.

    A server that finds the connection closed while it sends counts that in `Aborted_clients`. So this asks for an
    offset that no file has. MySQL checks the offset last, and ends the session in good order. Only the error's text
    tells that refusal from the others."""
    try:
        ask_for_binary_log(conn, has, offset=_BEYOND_EVERY_FILE)
    except MySQLError as error:
        if error.code != _CANNOT_SERVE:
            raise
        return "position > file size" in str(error)
    return False


def binary_log(conn: Connection, has: GTIDSet, start: tuple[str, int] | None = None) -> Generator[bytes]:
    """Yield the events of all other transactions, up to the log's present end. `start`: a file and an offset."""
    conn.execute(
        "SET @source_binlog_checksum = @@GLOBAL.binlog_checksum, @master_binlog_checksum = @@GLOBAL.binlog_checksum"
    )
    file, offset = start or ("", _FIRST_EVENT)
    name, gtids = file.encode(errors="surrogateescape"), encode(has)
    head = struct.pack(f"<HII{len(name)}sQI", _NON_BLOCKING, 0, len(name), name, offset, len(gtids))
    return conn.command(_DUMP_GTID, head + gtids)


def wait_for_index(conn: Connection, file: str) -> None:
    """Return when nobody holds the index of the binary logs, as a purge does. No commit waits behind this statement."""
    conn.query("SHOW BINLOG EVENTS IN %s LIMIT 1", (file,))


def rotate_binary_log(conn: Connection) -> None:
    """Begin a new file, so that later requests have less to skip. This takes no GTID, and hangs while commits wait.

    While it waits for the index, it holds up all commits: call `wait_for_index` first."""
    conn.execute("FLUSH LOCAL BINARY LOGS")


def encode(gtids: GTIDSet) -> bytes:
    """Return the set in MySQL's binary form. The form with tags exists from 8.3 on."""
    sources = [(key, list(spans)) for key, spans in itertools.groupby(gtids.intervals(), lambda i: (i.uuid, i.tag))]
    is_tagged = any(tag for (_, tag), _ in sources)
    parts = [struct.pack("<Q", len(sources) << 8 | _TAGGED_FORMAT if is_tagged else len(sources))]
    for (server, tag), spans in sources:
        parts.append(uuid.UUID(server).bytes + (bytes([len(tag) << 1]) + tag.encode() if is_tagged else b""))
        parts.append(struct.pack("<Q", len(spans)))
        parts += (struct.pack("<QQ", span.first, span.last + 1) for span in spans)
    return b"".join(parts)
