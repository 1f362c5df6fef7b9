"""Read who uses a server, and whom it would let in. Each function raises MySQLError."""

from __future__ import annotations

import contextlib
import fnmatch
from collections.abc import Collection
from typing import Final

from raftctl.cluster.names import ADMIN_USER, FENCER_USER, READER_USER, REPLICATION_USER_PREFIX
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.mysql.connection.variables import column

Account = tuple[str, ...]  # user and host

_SESSIONS: Final = """SELECT CAST(PROCESSLIST_USER AS BINARY) AS user, PROCESSLIST_HOST AS host, COUNT(*) AS count
FROM performance_schema.threads WHERE CONNECTION_TYPE IS NOT NULL AND PROCESSLIST_USER IS NOT NULL
  AND PROCESSLIST_COMMAND <> 'Connect' GROUP BY 1, 2"""
_WITHOUT_TLS: Final = """SELECT DISTINCT CAST(PROCESSLIST_USER AS BINARY) AS user FROM performance_schema.threads
WHERE CONNECTION_TYPE = 'TCP/IP' AND PROCESSLIST_USER IS NOT NULL
  AND PROCESSLIST_COMMAND IN ('Sleep', 'Query', 'Execute')"""


def limits(conn: Connection) -> tuple[int, int]:
    packet, sessions = conn.query("SELECT @@GLOBAL.max_allowed_packet, @@GLOBAL.max_user_connections")[0].values()
    return packet, sessions


def sessions(conn: Connection) -> dict[Account, int]:
    """Count those that are not raftctl's, by user and client host."""
    found = {(row["user"].decode(errors="replace"), row["host"] or ""): row["count"] for row in conn.query(_SESSIONS)}
    return {who: count for who, count in found.items() if not _is_own(who[0])}


def _is_own(user: str) -> bool:
    return user in (ADMIN_USER, FENCER_USER, READER_USER) or user.startswith(REPLICATION_USER_PREFIX)


def users_without_tls(conn: Connection) -> tuple[str, ...]:
    """Return the applications' users that are connected without TLS, and may have `caching_sha2_password`.

    raftctl's own account may not see an account's plugin."""
    users = {row["user"].decode(errors="replace") for row in conn.query(_WITHOUT_TLS)}
    with contextlib.suppress(AccessDenied):
        if users:
            users &= column(conn, "SELECT user FROM mysql.user WHERE plugin = 'caching_sha2_password'")
    return tuple(sorted(user for user in users if not _is_own(user)))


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
