"""Find out whether the writes that have begun on a server can finish (rule R18).

A statement that runs for long proves nothing: it may be at work. So raftctl tries a write of its own."""

from __future__ import annotations

from typing import Final, NamedTuple

from raftctl.mysql.binlog_events import EMPTY_TRANSACTION
from raftctl.mysql.client import Connection
from raftctl.mysql.users import ADMIN_USER

_FOR_A_LOCK: Final = "('Waiting for global read lock', 'Waiting for commit lock')"
# A test that waits at its beginning says nothing about this server: another member of the group must first apply.
_SESSIONS: Final = f"""
SELECT COUNT(IF(USER <> %s AND TIME >= 1, 1, NULL)) AS slow,
       MAX(IF(USER <> %s AND TIME >= 1, STATE, NULL)) AS state,
       COUNT(IF(USER <> %s AND TIME >= 1 AND STATE = 'waiting for handler commit', 1, NULL)) AS committing,
       COUNT(IF(USER <> %s AND STATE IN {_FOR_A_LOCK} AND INFO NOT REGEXP '^ *(FLUSH|SET) ', 1, NULL)) AS locked,
       COUNT(IF(USER = %s AND INFO = '{EMPTY_TRANSACTION}', 1, NULL)) AS tests,
       COUNT(IF(USER = %s AND INFO = '{EMPTY_TRANSACTION}' AND STATE NOT LIKE '%% lock'
                AND STATE NOT LIKE '%%hook on transaction begin%%', 1, NULL)) AS hanging_tests
FROM performance_schema.processlist
WHERE COMMAND IN ('Query', 'Execute', 'Killed') AND USER <> 'system user'
"""  # noqa: S608 (only constants)
_LOCK_HOLDERS: Final = """
SELECT GROUP_CONCAT(PROCESSLIST_ID, ' (', PROCESSLIST_USER, '@', PROCESSLIST_HOST, ')' SEPARATOR ', ')
FROM performance_schema.threads WHERE THREAD_ID IN (
  SELECT OWNER_THREAD_ID FROM performance_schema.metadata_locks WHERE OBJECT_TYPE = 'GLOBAL' AND LOCK_TYPE = 'SHARED')
"""


class Sessions(NamedTuple):
    """`slow`: clients' statements that have run for a second, with the `state` of one. `committing`: those in a commit.

    `locked`: writes that wait for a global read lock. `tests`: raftctl's empty transactions that have not finished."""

    slow: int = 0
    state: str | None = None
    committing: int = 0
    locked: int = 0
    tests: int = 0
    hanging_tests: int = 0


def read_sessions(conn: Connection) -> Sessions:
    return Sessions(**conn.query(_SESSIONS, (ADMIN_USER,) * 6)[0])


def lock_holders(conn: Connection) -> str:
    """Return the ids and accounts of the sessions that hold or want the global read lock."""
    return str(conn.scalar(_LOCK_HOLDERS) or "")


def write_to_innodb(conn: Connection) -> None:
    """Write a row that waits for InnoDB as a client's does, for example for room in the redo log. Raises MySQLError.

    A temporary table needs no lock and no GTID, works on a read-only server, and is gone with the session."""
    conn.execute("SET SESSION sql_log_bin = 0")
    conn.execute("CREATE TEMPORARY TABLE mysql.raftctl_test (id INT PRIMARY KEY) ENGINE = InnoDB")
    conn.execute("INSERT INTO mysql.raftctl_test VALUES (1)")
