"""Find reports of damaged data in mysqld's error log, read through SQL.

Manual: https://dev.mysql.com/doc/refman/8.4/en/performance-schema-error-log-table.html
"""

from __future__ import annotations

from raftctl.mysql.connection.client import Connection

# The table also holds messages from earlier starts, so skip those before the last "mysqld ... starting as process"
# (MY-010116). If the table is full, that message may be gone; then all rows are from this start. LOGGED is the table's
# key and always grows, even if the clock is set back (measured). PRIO excludes failures of IMPORT TABLESPACE, which are
# only warnings. Two codes report damage without the word "corrupt": a page that is newer than the redo log
# (ER_IB_MSG_146), and a redo log that ends before the newest page (ER_IB_MSG_737).
_CORRUPTION = """
SELECT ERROR_CODE AS code, DATA AS text FROM performance_schema.error_log
WHERE SUBSYSTEM = 'InnoDB' AND PRIO = 'Error'
  AND (ERROR_CODE IN ('MY-011971', 'MY-012562') OR DATA LIKE '%%corrupt%%')
  AND LOGGED >= COALESCE((SELECT MAX(LOGGED) FROM performance_schema.error_log WHERE ERROR_CODE = 'MY-010116'), 0)
ORDER BY LOGGED LIMIT 1
"""
_TEXT_MAX = 300


def innodb_corruption(conn: Connection) -> str:
    """Return InnoDB's first report of damaged data since mysqld's start, else "".

    This reads only the error log, so it finds only damage that some query has already hit. Raises MySQLError."""
    rows = conn.query(_CORRUPTION)
    if not rows:
        return ""
    text = " ".join(str(rows[0]["text"]).split())
    return f"{rows[0]['code']}: {text[:_TEXT_MAX]}"
