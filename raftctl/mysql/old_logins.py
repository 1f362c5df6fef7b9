"""End the sessions of raftctl's accounts that somebody else may hold. A new password ends no session."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from raftctl.cluster.names import ADMIN_USER, FENCER_USER, READER_USER, REPLICATION_USERS_LIKE
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.sessions import end_sessions, sessions_of, watchers
from raftctl.mysql.observe.readers import read_all

_REMOTE: Final = """SELECT PROCESSLIST_ID AS id, PROCESSLIST_USER AS user, PROCESSLIST_COMMAND AS command
FROM performance_schema.threads WHERE PROCESSLIST_USER IN (%s, %s) OR PROCESSLIST_USER LIKE %s"""
_GROUP_STREAM: Final = "Group Replicatio"  # MySQL cuts the command's name


def end_old_logins(
    conn: Connection, *, replicas: Mapping[str, str], cloning: Collection[str], local: bool, timeout: float
) -> None:
    """End the sessions that exist now, but for those that replication needs. Raises MySQLError.

    These are the connections of a MySQL group, the dump threads of `replicas`, given as {account: server UUID}, and all
    sessions of the accounts in `cloning`. `local`: also end those of the controller's account, except the ones that a
    controller itself spares, such as a backup's. The controller logs in again."""
    rows = conn.query(_REMOTE, (FENCER_USER, READER_USER, REPLICATION_USERS_LIKE))
    rows = [row for row in rows if row["user"] not in cloning and not (row["command"] or "").startswith(_GROUP_STREAM)]
    old = {row["id"] for row in rows}
    old -= {reader.session for reader in read_all(conn) if replicas.get(reader.user) == reader.server_uuid}
    if local and (own := sessions_of(conn, ADMIN_USER) - {conn.thread_id}):
        old |= own - watchers(conn, own)
    users = {ADMIN_USER, *(row["user"] for row in rows)}
    end_sessions(conn, lambda: sessions_of(conn, *users) & old, timeout=timeout)
