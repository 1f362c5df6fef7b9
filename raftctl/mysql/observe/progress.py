"""The statements that show whether writes can finish on a server (rule R18; see `planner/local/stalls.py`)."""

from __future__ import annotations

from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import ADMIN_USER
from raftctl.errors import MySQLError
from raftctl.mysql.binlog.events import EMPTY_TRANSACTION
from raftctl.mysql.connection.client import Connection, Row

_FOR_A_LOCK: Final = "('Waiting for global read lock', 'Waiting for commit lock')"
_TEXT: Final = "CONVERT(LEFT(CAST(INFO AS BINARY), 1000) USING latin1)"  # a statement may contain any bytes
_AT_BEGIN: Final = "'%%hook on transaction begin%%'"
_A_WRITE: Final = "^([[:space:]]|/[*][^*]*[*]/)*(INSERT|UPDATE|DELETE|REPLACE)"
# A test that waits at its beginning says nothing about this server: another member of the group must first apply.
# One that waits in its commit has the command Connect.
_SESSIONS: Final = f"""
SELECT COUNT(IF(USER <> %s AND TIME >= 1, 1, NULL)) AS slow,
       MAX(IF(USER <> %s AND TIME >= 1, STATE, NULL)) AS state,
       COUNT(IF(USER <> %s AND TIME >= 1 AND STATE = 'waiting for handler commit', 1, NULL)) AS committing,
       COUNT(IF(USER <> %s AND STATE IN {_FOR_A_LOCK} AND {_TEXT} NOT REGEXP '^ *(FLUSH|SET) ', 1, NULL)) AS locked,
       COUNT(IF(STATE REGEXP '^Waiting for (table|schema) ' AND {_TEXT} REGEXP '{_A_WRITE}', 1, NULL))
         AS blocked,
       COUNT(IF(USER = %s AND INFO = '{EMPTY_TRANSACTION}', 1, NULL)) AS tests,
       COUNT(IF(USER = %s AND INFO = '{EMPTY_TRANSACTION}' AND STATE NOT LIKE '%% lock'
                AND STATE NOT LIKE {_AT_BEGIN}, 1, NULL)) AS hanging_tests,
       COUNT(IF(TIME >= 1 AND STATE LIKE {_AT_BEGIN}, 1, NULL)) AS held,
       (SELECT COUNT(*) FROM performance_schema.threads
        WHERE NAME = 'thread/group_rpl/THD_primary_election_primary_process') AS elections
FROM performance_schema.processlist
WHERE (COMMAND IN ('Query', 'Execute', 'Killed') OR INFO = '{EMPTY_TRANSACTION}') AND USER <> 'system user'
"""  # noqa: S608 (only constants)
# A wait for a lock is somebody's choice, and one in a commit has rules of its own.
_IN_INIT_CONNECT: Final = """
WITH sessions AS (
  SELECT USER, ID, TIME, STATE,
         (LOCATE(NULLIF(CAST(INFO AS BINARY), ''), CAST(@@init_connect AS BINARY)) > 0) IS TRUE AS is_inside
  FROM performance_schema.processlist)
SELECT ID AS id, TIME AS seconds
FROM sessions JOIN (SELECT USER, MAX(IF(is_inside, 0, ID)) AS last_through FROM sessions GROUP BY USER) u USING (USER)
WHERE ID > last_through AND STATE NOT REGEXP ' lock$|commit|ACK'
"""
_LOCK_HOLDERS: Final = """
SELECT GROUP_CONCAT(PROCESSLIST_ID, ' (', PROCESSLIST_USER, '@', PROCESSLIST_HOST, ')' SEPARATOR ', ')
FROM performance_schema.threads WHERE THREAD_ID IN (
  SELECT OWNER_THREAD_ID FROM performance_schema.metadata_locks WHERE OBJECT_TYPE = 'GLOBAL' AND LOCK_TYPE = 'SHARED')
"""


def count_sessions(conn: Connection) -> Row:
    """Return the fields of `planner.local.stalls.Sessions`."""
    return conn.query(_SESSIONS, (ADMIN_USER,) * _SESSIONS.count("%s"))[0]


def in_init_connect(conn: Connection) -> dict[int, int]:
    """Return the seconds of each session in `init_connect`, unless a later one of its account has got through."""
    rows = conn.query(_IN_INIT_CONNECT) if conn.scalar("SELECT @@init_connect <> ''") else ()
    return {row["id"]: row["seconds"] for row in rows}


def commits_finish(conn: Connection, gtids: GTIDSet) -> bool:
    """Whether these transactions commit within a second."""
    return not conn.scalar("SELECT WAIT_FOR_EXECUTED_GTID_SET(%s, 1)", (str(gtids),))


def lock_holders(conn: Connection) -> str:
    """Return the ids and accounts of the sessions that hold or want the global read lock."""
    return str(conn.scalar(_LOCK_HOLDERS) or "")


def write_to_innodb(conn: Connection, *, in_group: bool) -> None:
    """Write a row that waits for InnoDB as a client's does, for example for room in the redo log. Raises MySQLError.

    A temporary table needs no lock and no GTID, and works on a read-only server. After an error, end the session."""
    # A group checks only the writes that are logged.
    if in_group and (found := conn.scalar("SELECT @@GLOBAL.binlog_format")) != "ROW":
        raise MySQLError(f"binlog_format is {found}, and a group accepts only ROW")
    conn.execute("SET SESSION sql_log_bin = 0, SESSION transaction_read_only = DEFAULT")
    conn.execute("CREATE TEMPORARY TABLE mysql.raftctl_test (id INT PRIMARY KEY) ENGINE = InnoDB")
    conn.execute("INSERT INTO mysql.raftctl_test VALUES (1)")
    conn.execute("DROP TEMPORARY TABLE mysql.raftctl_test")
    conn.execute("COMMIT")  # a switchover of a group waits for an idle session whose last statement was DDL
