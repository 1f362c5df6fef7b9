"""Find the tables outside InnoDB and their files, and lock them. The functions with SQL raise MySQLError.

Manual: https://dev.mysql.com/doc/refman/8.4/en/flush.html#flush-tables-with-read-lock-with-list"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import AccessDenied, LockWaitTimeout
from raftctl.mysql.connection.watching import scan
from raftctl.mysql.table_definitions import WITHOUT_DURABLE_ROWS, quoted
from raftctl.reports.table_files import Table

WITH_FILES: Final = frozenset({"MYISAM", "CSV", "ARCHIVE"})
SUFFIXES: Final = frozenset({".MYD", ".MYI", ".CSV", ".CSM", ".ARZ", ".MRG"})
MERGE: Final = "MRG_MYISAM"  # it has no rows, but a file that names its parts
IDLE_SECONDS: Final = 5  # mysqld then ends a session that holds the lock, whatever has happened to raftctl

_ROWS_SUFFIXES: Final = frozenset({".MYD", ".CSV", ".ARZ"})
_EMPTY_ARCHIVE_BYTES_MAX: Final = 100
_BROKEN: Final = frozenset({29, 130, 144, 145, 1016, 1017, 1034, 1194, 1195})
_DEFINITION: Final = re.compile(r"(.+)_\d+\.sdi")
_LOG_TABLE: Final = re.compile(r"mysql/(general|slow)_log(_\d+)?\.\w+")
_TABLES: Final = """
SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name, UPPER(ENGINE) AS engine, UNIX_TIMESTAMP(CREATE_TIME) AS created
FROM information_schema.TABLES
WHERE TABLE_TYPE = 'BASE TABLE' AND ENGINE NOT IN ('InnoDB', 'PERFORMANCE_SCHEMA')
  AND (TABLE_SCHEMA, TABLE_NAME) NOT IN (('mysql', 'general_log'), ('mysql', 'slow_log'))
ORDER BY 1, 2"""
_MAY_LOCK: Final = """SELECT COUNT(DISTINCT PRIVILEGE_TYPE) = 2 FROM information_schema.USER_PRIVILEGES
WHERE PRIVILEGE_TYPE IN ('SELECT', 'LOCK TABLES') AND REPLACE(GRANTEE, '''', '') = CURRENT_USER()"""
_LONG_IN_USE: Final = """SELECT DISTINCT OBJECT_SCHEMA AS db, OBJECT_NAME AS name FROM performance_schema.metadata_locks
JOIN performance_schema.threads ON THREAD_ID = OWNER_THREAD_ID
WHERE OBJECT_TYPE = 'TABLE' AND LOCK_STATUS = 'GRANTED' AND PROCESSLIST_TIME >= 2
  AND NAME NOT LIKE 'thread/sql/replica%' AND (PROCESSLIST_COMMAND <> 'Sleep' OR LOCK_TYPE <> 'SHARED_READ')"""


def durable(conn: Connection) -> tuple[Table, ...]:
    """Return the tables outside InnoDB that keep anything on disk. This reads the whole data dictionary."""
    if not conn.scalar(_MAY_LOCK):  # it might see only some of them
        raise AccessDenied(
            "raftctl's account lacks SELECT or LOCK TABLES. "
            "`raftctl bootstrap` grants them, if it can log in with the DBA's account"
        )
    rows = (row for row in scan(conn, _TABLES) if row["engine"] not in WITHOUT_DURABLE_ROWS - {MERGE})
    return tuple(Table(row["db"], row["name"], row["engine"], int(row["created"] or 0)) for row in rows)


def with_files(tables: Collection[Table]) -> list[Table]:
    """Return those that raftctl can carry. The rows of any other engine, such as MyRocks, stay behind."""
    return [table for table in tables if table.engine in WITH_FILES]


def _listed(tables: Collection[Table]) -> str:
    return ", ".join(f"{quoted(table.db)}.{quoted(table.name)}" for table in tables)


def require_free(conn: Connection, tables: Collection[Table]) -> None:
    """Once a flush has begun, even readers wait for each earlier statement on the table, also after a timeout.

    So raise LockWaitTimeout if there is a long one."""
    in_use = {(row["db"], row["name"]) for row in conn.query(_LONG_IN_USE)}
    if busy := next((table for table in tables if (table.db, table.name) in in_use), None):
        raise LockWaitTimeout(f"a long statement or a lock holds {busy}")


def is_broken(error: MySQLError) -> bool:
    return error.code in _BROKEN


def broken(conn: Connection, tables: Collection[Table]) -> tuple[Table, ...]:
    """Return those that mysqld cannot open, because a file is crashed or missing."""

    def opens(table: Table) -> bool:
        try:
            conn.query(f"SELECT 1 FROM {_listed([table])} LIMIT 0")  # noqa: S608 (quoted)
        except MySQLError as error:
            if not is_broken(error):
                raise
            return False
        return True

    return tuple(table for table in tables if not opens(table))


def lock(conn: Connection, tables: Collection[Table], *, idle_seconds: int = IDLE_SECONDS) -> None:
    """Write the tables to their files, and hold back their writers until `conn` ends or is idle for `idle_seconds`.

    It waits for others for a second at most. Call `require_free` first."""
    if not tables:
        return
    conn.execute("SET SESSION lock_wait_timeout = 1, wait_timeout = %s", (idle_seconds,))
    conn.execute(f"FLUSH TABLES {_listed(tables)} WITH READ LOCK", timeout=conn.timeout + len(tables) / 50)


def reopen_after_lock(conn: Connection, tables: Collection[Table]) -> None:
    """While another session has locked the tables, make mysqld open their files again when that lock ends.

    The flush marks the open tables as outdated at once. Then it waits for the lock, and gives up."""
    conn.execute("SET SESSION lock_wait_timeout = 1")
    try:
        conn.execute(f"FLUSH LOCAL TABLES {_listed(tables)}")
    except LockWaitTimeout:
        return
    raise MySQLError("the lock on the tables has ended too early")


def newest_in_innodb(conn: Connection) -> int:
    """Return a number that grows when an InnoDB table is created, or converted from another engine."""
    return int(scan(conn, "SELECT MAX(TABLE_ID) AS id FROM information_schema.INNODB_TABLES")[0]["id"])


class FileFinder:
    """Finds these tables without SQL, by their files. It lists a schema's directory only if that has changed."""

    def __init__(self) -> None:
        self._listed: dict[str, tuple[int, list[str]]] = {}

    def names(self, datadir: str) -> list[str]:
        """Return their files and .sdi files, relative to `datadir`. Raises OSError."""
        listed = {}
        with os.scandir(datadir) as entries:
            for entry in entries:
                if entry.name != "performance_schema" and entry.name[0] not in "#." and entry.is_dir():
                    stamp, known = entry.stat().st_mtime_ns, self._listed.get(entry.name)
                    listed[entry.name] = known if known and known[0] == stamp else (stamp, list(_in(Path(entry.path))))
        self._listed = listed
        return sorted(name for _, names in listed.values() for name in names)

    def sizes(self, datadir: str) -> dict[str, int]:
        """Return {table: the bytes of its rows}, with the names of the files. ARCHIVE has 1 or 0. Raises OSError."""
        names = self.names(datadir)
        sizes = {name[:-4]: _size(Path(datadir, name)) for name in names if name[-4:] in _ROWS_SUFFIXES}
        starts = {stem[: stem.index("/") + 17] for stem in sizes}  # an .sdi file has only the first 16 characters
        defined = {match[1] for name in names if (match := _DEFINITION.fullmatch(name))}
        sizes |= dict.fromkeys(defined - starts - sizes.keys(), 0)
        return {stem.replace("/", "."): size for stem, size in sorted(sizes.items())}


def _in(schema: Path) -> Iterator[str]:
    """MySQL writes each name of a table's file in ASCII."""
    try:
        names = os.listdir(schema)  # noqa: PTH208 (a schema may have very many files)
    except PermissionError, FileNotFoundError:  # lost+found; a schema that has just been dropped
        return
    for name in names:
        if name[0] != "#" and (name[-4:] in SUFFIXES or name.endswith(".sdi")):
            relative = f"{schema.name}/{name}"
            if relative.isascii() and not _LOG_TABLE.fullmatch(relative):
                yield relative


def _size(file: Path) -> int:
    try:
        size = file.stat().st_size
    except FileNotFoundError:
        return 0
    if file.suffix == ".ARZ":  # its size depends on when the server has flushed it
        return int(size > _EMPTY_ARCHIVE_BYTES_MAX)
    return size
