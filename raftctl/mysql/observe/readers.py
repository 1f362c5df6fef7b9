"""Find out who is behind a server's dump threads."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, Row
from raftctl.mysql.observe.dump_threads import acknowledges, server_uuid
from raftctl.reports.observation import Reader

DUMP_THREADS: Final = "FROM performance_schema.processlist WHERE COMMAND LIKE 'Binlog Dump%'"
# A reader introduces itself with user variables, before it asks for the binary log.
_VARIABLES: Final = """
SELECT LOWER(VARIABLE_NAME) AS name, CONVERT(VARIABLE_VALUE USING latin1) AS value
FROM performance_schema.user_variables_by_thread
WHERE THREAD_ID = (SELECT THREAD_ID FROM performance_schema.threads WHERE PROCESSLIST_ID = %s)
"""


def dump_thread(session: int, user: str | None, host: str | None) -> Reader:
    """Return what a row of the process list says about a reader."""
    address, _, port = (host or "").rpartition(":")
    if not port.isdigit():
        return Reader(session, user or "", host or "")
    return Reader(session, user or "", address, port=int(port))


def read_all(conn: Connection) -> tuple[Reader, ...]:
    """Return all readers. Without performance_schema, only those that have registered as replicas."""
    threads = [dump_thread(*row.values()) for row in conn.query(f"SELECT ID, USER, HOST {DUMP_THREADS}")]
    if threads:
        return identify(conn, threads, known=())
    return tuple(Reader(0, "", row["Host"], row["Replica_UUID"], row["Server_Id"]) for row in _registered(conn))


def identify(conn: Connection, threads: Sequence[Reader], *, known: Iterable[Reader]) -> tuple[Reader, ...]:
    """Complete `threads`. Asks only about those that are not in `known`, an earlier result for this mysqld process."""
    before = {reader.session: reader for reader in known}
    if all(thread.session in before for thread in threads):
        return tuple(before[thread.session] for thread in threads)
    readers = [before.get(thread.session) or _introduced(conn, thread) for thread in threads]
    return with_server_ids(readers, _registered(conn))


def _introduced(conn: Connection, thread: Reader) -> Reader:
    told = {row["name"]: row["value"] or "" for row in conn.query(_VARIABLES, (thread.session,))}
    return msgspec.structs.replace(thread, server_uuid=server_uuid(told), acknowledges=acknowledges(told))


def _registered(conn: Connection) -> Sequence[Row]:
    try:
        return conn.query("SHOW REPLICAS")
    except MySQLError:  # a server id is only for display
        if not conn.is_open:
            raise
        return ()


def with_server_ids(readers: Sequence[Reader], registered: Sequence[Row]) -> tuple[Reader, ...]:
    """Add the server ids from SHOW REPLICAS. That list has no thread ids, so a reader may get none."""

    def completed(reader: Reader) -> Reader:
        ids = [row["Server_Id"] for row in registered if (row["Replica_UUID"] or "").lower() == reader.server_uuid]
        alike = [other for other in readers if other.server_uuid == reader.server_uuid]
        ids = [one for one in ids if all(one != other.server_id for other in alike)]
        nameless = [other for other in alike if other.server_id is None]
        return msgspec.structs.replace(reader, server_id=ids[0]) if len(ids) == 1 and nameless == [reader] else reader

    return tuple(map(completed, readers))
