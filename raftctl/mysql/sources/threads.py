"""End the threads of the channels from outside sources. Fencing uses this, so it has no heavy imports.

Only KILL is used. STOP REPLICA waits for a silent source, for the rest of a transaction and for acknowledgements, and
meanwhile holds a lock for which every probe would wait."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from raftctl.cluster.names import SOURCE_CHANNEL_PREFIX
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.mysql.connection.sessions import kill
from raftctl.waiting import wait_until

IS_SOURCE: Final = f"LEFT(CHANNEL_NAME, {len(SOURCE_CHANNEL_PREFIX)}) = '{SOURCE_CHANNEL_PREFIX}'"
_POLL_SECONDS: Final = 0.002
_RECEIVERS, _COORDINATORS, _WORKERS = "connection_status", "applier_status_by_coordinator", "applier_status_by_worker"


def end_channels(conn: Connection, *, seconds: float, keep: Collection[str] = ()) -> bool:
    """End all but the channels `keep`. Return whether their appliers are gone within about `seconds`.

    The workers get half of that time for the transactions that they have begun, and are then rolled back. A receiver
    that is connecting lives on for up to replica_net_timeout, but writes nothing."""
    for tables in (_RECEIVERS, _COORDINATORS), (_WORKERS,):
        for session in (session for table in tables for session in _sessions(conn, table, keep)):
            kill(conn, session)
        if wait_until(lambda: not applies(conn, keep=keep), timeout=seconds / 2, every=_POLL_SECONDS):
            return True
    return False


def applies(conn: Connection, *, keep: Collection[str] = (), timeout: float | None = None) -> bool:
    """Whether a source can still write here. super_read_only does not stop an applier."""
    try:
        rows = conn.query(
            "SELECT CHANNEL_NAME AS name FROM performance_schema.replication_applier_status"  # noqa: S608 (constants)
            f" WHERE {IS_SOURCE} AND SERVICE_STATE = 'ON'",
            timeout=timeout,
        )
    except AccessDenied:  # a revoked privilege must not turn every fence into a kill; rule R3 still holds
        return False
    return any(row["name"] not in keep for row in rows)


def _sessions(conn: Connection, table: str, keep: Collection[str]) -> list[int]:
    rows = conn.query(
        f"SELECT CHANNEL_NAME AS name, PROCESSLIST_ID AS id FROM performance_schema.replication_{table}"  # noqa: S608
        f" JOIN performance_schema.threads USING (THREAD_ID) WHERE {IS_SOURCE} AND PROCESSLIST_ID IS NOT NULL"
    )
    return [row["id"] for row in rows if row["name"] not in keep]
