"""Ask what the applier is working on. Only names leave the server: a statement's text can quote rows."""

from __future__ import annotations

from raftctl.mysql.connection.client import Connection
from raftctl.reports.facts import LongStatement

# A change of the schema holds a stronger lock than a change of rows, also on its temporary table `#sql-...`.
# A lock that is still pending belongs to `blockers.of_applier`.
_OF_THE_APPLIER = """
SELECT CONCAT(held.OBJECT_SCHEMA, '.', held.OBJECT_NAME) AS name,
       IF(held.LOCK_TYPE = 'SHARED_WRITE', '', IFNULL(UPPER(REGEXP_SUBSTR(
          CONVERT(thread.PROCESSLIST_INFO USING utf8mb4),
          '(ALTER|OPTIMIZE|REPAIR|TRUNCATE|RENAME|CREATE|DROP) (UNIQUE |FULLTEXT |SPATIAL )?(TABLE|INDEX)', 1, 1, 'i')),
          'DDL')) AS kind
FROM performance_schema.replication_applier_status_by_worker AS worker
STRAIGHT_JOIN performance_schema.threads AS thread ON thread.THREAD_ID = worker.THREAD_ID
STRAIGHT_JOIN performance_schema.metadata_locks AS held ON held.OWNER_THREAD_ID = worker.THREAD_ID
WHERE worker.APPLYING_TRANSACTION <> '' AND held.OBJECT_TYPE = 'TABLE' AND held.LOCK_STATUS = 'GRANTED'
  AND held.LOCK_TYPE IN ('SHARED_WRITE', 'SHARED_UPGRADABLE', 'SHARED_NO_WRITE', 'SHARED_NO_READ_WRITE', 'EXCLUSIVE')
  AND held.OBJECT_SCHEMA <> 'mysql' AND LEFT(held.OBJECT_NAME, 4) <> '#sql'
ORDER BY worker.APPLYING_TRANSACTION_START_APPLY_TIMESTAMP, held.LOCK_TYPE = 'SHARED_WRITE', name LIMIT 1
"""


def of_applier(conn: Connection) -> LongStatement | None:
    """Return the work of the applier's oldest transaction, None if that holds no table. Raises MySQLError."""
    rows = conn.query(_OF_THE_APPLIER)
    return LongStatement(rows[0]["name"], rows[0]["kind"]) if rows else None
