"""Read who uses a server, and whom it would let in. Each function raises MySQLError."""

from __future__ import annotations

import fnmatch
from collections.abc import Collection
from typing import Final

from raftctl.cluster.names import ADMIN_USER, FENCER_USER, READER_USER, REPLICATION_USER_PREFIX
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import AccessDenied

Account = tuple[str, ...]  # user and host

_SESSIONS: Final = """SELECT CAST(PROCESSLIST_USER AS BINARY) AS user, PROCESSLIST_HOST AS host, COUNT(*) AS count
FROM performance_schema.threads WHERE CONNECTION_TYPE IS NOT NULL AND PROCESSLIST_USER IS NOT NULL
  AND PROCESSLIST_COMMAND <> 'Connect' GROUP BY 1, 2"""


def limits(conn: Connection) -> tuple[int, int]:
    packet, sessions = conn.query("SELECT @@GLOBAL.max_allowed_packet, @@GLOBAL.max_user_connections")[0].values()
    return packet, sessions


def sessions(conn: Connection) -> dict[Account, int]:
    """Count those that are not raftctl's, by user and client host."""
    found = {(row["user"].decode(errors="replace"), row["host"] or ""): row["count"] for row in conn.query(_SESSIONS)}
    own = (ADMIN_USER, FENCER_USER, READER_USER)
    return {who: n for who, n in found.items() if who[0] not in own and not who[0].startswith(REPLICATION_USER_PREFIX)}


def open_accounts(conn: Connection, users: Collection[str]) -> set[Account] | None:
    """Return the accounts of `users` that are not locked. None if raftctl may not see them."""
    marks = ", ".join(["%s"] * len(users))
    query = f"SELECT user AS u, host AS h FROM mysql.user WHERE account_locked = 'N' AND user IN ({marks})"  # noqa: S608
    try:
        return {(row["u"], row["h"]) for row in conn.query(query, list(users))} if users else set()
    except AccessDenied:
        return None


def used_by(clients: Collection[Account], accounts: Collection[Account]) -> set[Account]:
    """MySQL does not tell another session's account. So take its user's that fit its host, or else all of them."""
    hosts: dict[str, list[str]] = {}
    for user, host in accounts:
        hosts.setdefault(user, []).append(host)
    used: set[Account] = set()
    for user, client in clients:
        own = hosts.get(user, [])
        fitting = [host for host in own if fnmatch.fnmatch(client, host.replace("%", "*").replace("_", "?"))]
        used.update((user, host) for host in fitting or own)
    return used
