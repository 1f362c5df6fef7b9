"""What the holder of the virtual IP asks of its mysqld. The watchdog uses it, so it has no heavy imports."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final, NamedTuple

from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.sessions import kill

Peer = tuple[str, int]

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


class Peers:
    """IP addresses and ports of clients."""

    def __init__(self, peers: Collection[Peer]) -> None:
        self._by_text = {f"{ip}:{port}": (ip, port) for ip, port in peers}
        self._by_port = {str(port): (ip, port) for ip, port in peers}

    def find(self, shown: str) -> Peer | None:
        """Return the one that mysqld's process list shows so. If it shows a name, only the port counts."""
        host, _, port = shown.rpartition(":")
        return self._by_text.get(shown) if re.fullmatch(r"[0-9.]+|.*:.*", host) else self._by_port.get(port)


def end_sessions_from(conn: Connection, peers: Collection[Peer]) -> None:
    """Kill the sessions of these clients. Raises MySQLError."""
    known = Peers(peers)
    for row in conn.query(_SESSIONS):
        if known.find(row["host"]):
            kill(conn, row["id"])
