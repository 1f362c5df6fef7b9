"""Ask a server for its binary log as a replica does. A rehearsal reads no more than the first event (rule R17).

By then the server has checked the account, that it still has every transaction that the replica lacks, and that it
can open the first file to send. That request does no harm:
- It has no server UUID and the server id 0, so the server ends no other dump thread.
- It does not ask for semi-sync, so it acknowledges nothing.
- It asks for a heartbeat for each event that the server skips. So the server answers at once, and stops when it finds
  the connection closed. Without heartbeats, it would read the whole file first.

https://dev.mysql.com/doc/dev/mysql-server/latest/page_protocol_com_binlog_dump_gtid.html"""

from __future__ import annotations

import contextlib
import itertools
import socket
import struct
import uuid
from collections.abc import Generator
from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import SHIPPER_SERVER_ID, SHIPPER_UUID
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection

_DUMP_GTID: Final = 0x1E
_NON_BLOCKING: Final = 1
_FIRST_EVENT: Final = 4
_PACKETS: Final = 2  # the first one only names the file, before the server opens it
_BEYOND_EVERY_FILE: Final = 1 << 62
_CANNOT_SERVE: Final = 1236  # ER_SOURCE_FATAL_ERROR_READING_BINLOG, whatever the reason
_TAGGED_FORMAT: Final = 1 << 56 | 1
_HEARTBEAT_NANOSECONDS: Final = 100_000_000  # a dump thread notices that its reader has gone when it next sends
_WITH_CHECKSUMS: Final = (
    "@source_binlog_checksum = @@GLOBAL.binlog_checksum, @master_binlog_checksum = @@GLOBAL.binlog_checksum"
)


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
    conn.execute(f"SET {_WITH_CHECKSUMS}")
    return conn.command(_DUMP_GTID, _request(has, start, flags=_NON_BLOCKING, server_id=0))


def acknowledging_dump(conn: Connection, has: GTIDSet, start: tuple[str, int] | None) -> socket.socket:
    """Ask for all other transactions as the shipper, with semi-sync. Return the socket on which they arrive.

    `has` must include all before `start`, because MySQL takes the request as an acknowledgement of that position."""
    conn.execute(
        f"SET {_WITH_CHECKSUMS}, @rpl_semi_sync_replica = 1, @rpl_semi_sync_slave = 1, @replica_uuid = %s,"
        " @slave_uuid = %s, @source_heartbeat_period = %s, @master_heartbeat_period = %s",
        (SHIPPER_UUID, SHIPPER_UUID, _HEARTBEAT_NANOSECONDS, _HEARTBEAT_NANOSECONDS),
    )
    return conn.stream(_DUMP_GTID, _request(has, start, flags=0, server_id=SHIPPER_SERVER_ID))


def _request(has: GTIDSet, start: tuple[str, int] | None, *, flags: int, server_id: int) -> bytes:
    file, offset = start or ("", _FIRST_EVENT)
    name, gtids = file.encode(errors="surrogateescape"), encode(has)
    return struct.pack(f"<HII{len(name)}sQI", flags, server_id, len(name), name, offset, len(gtids)) + gtids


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
