"""Read which transaction a server has under a GTID. Only reads; raises MySQLError."""

from __future__ import annotations

import contextlib
from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.source_findings import Stamp
from raftctl.errors import MySQLError
from raftctl.mysql.binlog.events import EventType, MalformedEvent, parse_gtid
from raftctl.mysql.binlog.segments import HEADER
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.variables import gtid_executed, gtid_purged, read
from raftctl.mysql.observe.probe import parse_owned
from raftctl.mysql.replication.dump_request import binary_log
from raftctl.waiting import Deadline

_SEARCH_SECONDS: Final = 600.0  # the server reads one file from its start
_HEARTBEAT_NANOSECONDS: Final = 10**9
_CANNOT_SERVE: Final = 1236
_LAST_RECEIVED: Final = """SELECT LAST_QUEUED_TRANSACTION AS gtid,
UNIX_TIMESTAMP(LAST_QUEUED_TRANSACTION_ORIGINAL_COMMIT_TIMESTAMP) AS seconds
FROM performance_schema.replication_connection_status
WHERE CHANNEL_NAME = %s AND LAST_QUEUED_TRANSACTION LIKE '%%:%%'"""


def logged(conn: Connection) -> GTIDSet:
    """A server sends a transaction before it counts it as executed."""
    committing = parse_owned(read(conn, "gtid_owned"))
    return committing | gtid_executed(conn)


def last_received(conn: Connection, channel: str) -> Stamp | None:
    """Return None if the channel has received nothing since mysqld has started."""
    for row in conn.query(_LAST_RECEIVED, (channel,)):
        if row["seconds"]:
            return Stamp(row["gtid"], int(row["seconds"] * 10**6))
    return None


def stamp(conn: Connection, gtid: GTIDSet, *, server_id: int | None = None) -> Stamp | None:
    """Return None if the binary log does not tell. `conn` is of no use afterwards.

    `server_id`: who must have written it. A DBA skips a transaction by committing an empty one on a member."""
    if gtid <= gtid_purged(conn):
        return None
    conn.execute("SET @source_heartbeat_period = %s, @master_heartbeat_period = %s", [_HEARTBEAT_NANOSECONDS] * 2)
    deadline = Deadline(_SEARCH_SECONDS)
    try:
        with contextlib.closing(binary_log(conn, gtid_executed(conn) - gtid)) as events:
            for event in events:
                _, kind, writer, *_ = HEADER.unpack_from(event)
                if kind in (EventType.GTID, EventType.GTID_TAGGED):
                    found = parse_gtid(kind, event[HEADER.size :])
                    is_wanted = GTIDSet([found.gtid]) == gtid and server_id in (None, writer)
                    return Stamp(str(gtid), found.microseconds[-1]) if is_wanted else None
                if deadline.has_passed:
                    raise MySQLError(f"{conn.endpoint}: it has not found {gtid} in its binary log after {deadline}")
    except MalformedEvent:  # MySQL 5.7 logs no time
        return None
    except MySQLError as error:
        if error.code != _CANNOT_SERVE:
            raise
    return None
