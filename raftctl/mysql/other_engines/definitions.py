"""Give a copy's tables outside InnoDB the definitions that they have on a member. All raises MySQLError."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.binlog.statements import Name
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.watching import scan
from raftctl.mysql.erasing import NOTHING, clear, erase
from raftctl.mysql.table_definitions import quoted

_SESSION: Final = """SET SESSION sql_mode = '', time_zone = '+00:00', explicit_defaults_for_timestamp = ON,
  sql_quote_show_create = ON, show_create_table_verbosity = OFF, lock_wait_timeout = 1"""
_TABLES: Final = "SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name FROM information_schema.TABLES"
_TRIGGERS: Final = "SELECT EVENT_OBJECT_SCHEMA AS db, EVENT_OBJECT_TABLE AS name FROM information_schema.TRIGGERS"
_COUNTER: Final = re.compile(r"(?m)(^\) ENGINE=\w+) AUTO_INCREMENT=\d+")  # the table's files have it


def schemas(conn: Connection) -> frozenset[str]:
    return frozenset(variables.column(conn, "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA"))


def tables_and_views(conn: Connection) -> frozenset[Name]:
    return frozenset(Name(row["db"], row["name"]) for row in scan(conn, _TABLES))


def with_triggers(conn: Connection) -> frozenset[Name]:
    return frozenset(Name(row["db"], row["name"]) for row in scan(conn, _TRIGGERS))


def drops(conn: Connection) -> int:
    """Return how often a session or an applier has begun to drop tables."""
    return int(conn.query("SHOW GLOBAL STATUS LIKE 'Com_drop_table'")[0]["Value"])


def prepare(conn: Connection) -> None:
    """Call it before `read` and `replace`, so that a text means the same on both servers."""
    conn.execute(_SESSION)


def read(conn: Connection, table: Name) -> str:
    conn.execute("SET character_set_results = binary")  # an ENUM may have any bytes
    (row,) = conn.query(f"SHOW CREATE TABLE {_quoted(table)}")
    conn.execute("SET character_set_results = utf8mb4")
    text = row.get("Create Table", "")
    return _COUNTER.sub(r"\1", text.decode(errors="replace") if isinstance(text, bytes) else text)


def is_exact(definition: str) -> bool:
    """MySQL prints `?` for a character beyond utf8mb3, as in an ENUM, and only six digits of a FLOAT's default."""
    return not re.search(r"[?\ufffd]|` float(?!\()[^\n]* DEFAULT '-?[\d.]{6}", definition)


def replace(conn: Connection, old: Collection[Name], new: Iterable[tuple[Name, str]], gtids: GTIDSet) -> None:
    """On a copy, put empty `new` tables in the place of the `old` ones, and count `gtids` as executed."""
    for table in old:
        erase(conn, clear(NOTHING), f"DROP TABLE IF EXISTS {_quoted(table)}")  # the CLONE has emptied it
    for table, definition in new:
        conn.execute(f"USE {quoted(table.schema)}")
        conn.execute(definition)
    conn.execute("USE mysql")
    conn.execute("SET GLOBAL gtid_purged = %s", (f"+{gtids}",))


def _quoted(table: Name) -> str:
    return ".".join(map(quoted, table))
