"""Keep raftctl's locks from breaking a replica whose tables outside InnoDB are being written.

Parallel appliers commit in order. So a lock that waits for a later one, and holds up an earlier one, is a deadlock, and
MySQL rolls the later transaction back to repeat it. A write outside InnoDB cannot be rolled back: the applier stops,
and would write the row a second time when it starts again."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import AccessDenied, LockWaitTimeout

_BACKUP_LOCK: Final = 3857  # ER_RPL_CANT_STOP_REPLICA_WHILE_LOCKED_BACKUP
# Without a receiver, MySQL might wait a minute for the rest of a transaction.
_IS_AT_RISK: Final = """SELECT @@GLOBAL.replica_parallel_workers > 1 AND EXISTS (
  SELECT 1 FROM performance_schema.replication_applier_status AS applier
  JOIN performance_schema.replication_connection_status AS receiver USING (CHANNEL_NAME)
  WHERE CHANNEL_NAME = '' AND applier.SERVICE_STATE = 'ON' AND receiver.SERVICE_STATE = 'ON') AND EXISTS (
  SELECT 1 FROM performance_schema.file_summary_by_event_name WHERE COUNT_WRITE
  AND EVENT_NAME IN ('wait/io/file/myisam/dfile', 'wait/io/file/csv/data', 'wait/io/file/archive/data'))"""
_IS_BUSY: Final = """SELECT COUNT(*) FROM performance_schema.replication_applier_status_by_worker
WHERE CHANNEL_NAME = '' AND APPLYING_TRANSACTION <> ''
  AND APPLYING_TRANSACTION_START_APPLY_TIMESTAMP < NOW(6) - INTERVAL 1 SECOND"""


@contextlib.contextmanager
def applier_paused(conn: Connection) -> Iterator[None]:
    """Stop such a replica's applier for the `with` block, which must be brief. Elsewhere, do nothing.

    Raises MySQLError: LockWaitTimeout if it would take long. If raftctl ends meanwhile, the controller starts it."""
    is_stopped = _stop(conn)
    try:
        yield
    finally:
        if is_stopped and conn.is_open:
            conn.execute("START REPLICA SQL_THREAD FOR CHANNEL ''")


def _stop(conn: Connection) -> bool:
    try:
        if not conn.scalar(_IS_AT_RISK):
            return False
        if conn.scalar(_IS_BUSY):
            raise LockWaitTimeout(f"{conn.endpoint}: its applier is in a long transaction", hint="try again later")
        conn.execute("STOP REPLICA SQL_THREAD FOR CHANNEL ''")
    except AccessDenied:  # only a DBA's account, during bootstrap
        return False
    except MySQLError as error:
        if error.code == _BACKUP_LOCK:
            raise LockWaitTimeout(f"{conn.endpoint}: a backup holds its lock", hint="try again later") from None
        raise
    return True
