"""What the holder of the virtual IP asks of its mysqld. The watchdog uses it, so it has no heavy imports."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final, NamedTuple

from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.sessions import kill

_SERVING: Final = """
SELECT NOT (@@GLOBAL.read_only OR @@GLOBAL.offline_mode) AS is_writable, COUNT(*) AS members,
       COUNT(IF(MEMBER_STATE <> 'UNREACHABLE', 1, NULL)) AS reachable,
       COUNT(IF(MEMBER_ROLE = 'PRIMARY', 1, NULL)) AS primaries,
       COUNT(IF(MEMBER_ID = @@server_uuid AND MEMBER_ROLE = 'PRIMARY' AND MEMBER_STATE = 'ONLINE', 1, NULL)) AS own
FROM performance_schema.replication_group_members
"""
_SESSIONS: Final = "SELECT ID AS id, HOST AS host FROM performance_schema.processlist WHERE HOST LIKE '%:%'"


class Serving(NamedTuple):
    """`leads_group`: it is a primary of a group, and reaches a majority. `is_one_of_several`: multi-primary mode."""

    is_writable: bool
    leads_group: bool = False
    is_one_of_several: bool = False


def read_serving(conn: Connection) -> Serving:
    """Raises MySQLError."""
    row = conn.query(_SERVING)[0]
    leads_group = bool(row["own"]) and 2 * row["reachable"] > row["members"]
    return Serving(bool(row["is_writable"]), leads_group, row["primaries"] > 1)


def end_sessions_from(conn: Connection, peers: Collection[tuple[str, int]]) -> None:
    """Kill the sessions whose clients have these IP addresses and ports. Raises MySQLError.

    If mysqld shows a client by its name, only the port counts."""
    ports = {str(port) for _, port in peers}
    for row in conn.query(_SESSIONS):
        host, _, port = row["host"].rpartition(":")
        if port in ports and ((host, int(port)) in peers or not re.fullmatch(r"[0-9.]+|.*:.*", host)):
            kill(conn, row["id"])
