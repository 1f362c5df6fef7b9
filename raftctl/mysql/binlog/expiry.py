"""Pause MySQL's expiry of binary logs, and purge in its place. Each function raises MySQLError."""

from __future__ import annotations

from pathlib import Path
from typing import Final, NamedTuple

from raftctl import presence
from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql import erasing
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.log_index import read_index
from raftctl.mysql.observe.files import ServerFiles

SWITCH: Final = "binlog_expire_logs_auto_purge"
PURGE_SECONDS: Final = 60.0
_SWITCH: Final = f"""
SELECT @@GLOBAL.{SWITCH} AS is_on,
       (SELECT SET_USER FROM performance_schema.variables_info WHERE VARIABLE_NAME = '{SWITCH}') AS set_by,
       (SELECT VARIABLE_VALUE FROM performance_schema.persisted_variables WHERE VARIABLE_NAME = '{SWITCH}') AS persisted
"""  # noqa: S608 (a constant)


class Switch(NamedTuple):
    """`is_own`: this session's account has set it last, also before a restart. `persisted`: ON, OFF or ""."""

    is_on: bool
    is_own: bool
    persisted: str


def _version(conn: Connection) -> ServerVersion:
    return ServerVersion.parse(variables.read(conn, "version"))


def expiry_seconds(conn: Connection) -> int:
    """Return how long a file is kept after its last write, 0 if forever."""
    seconds = int(variables.read(conn, "binlog_expire_logs_seconds"))
    if seconds or _version(conn) >= (8, 2, 0):
        return seconds
    return 86400 * int(variables.read(conn, "expire_logs_days"))


def read_switch(conn: Connection) -> Switch | None:
    """Return None if this version has none."""
    if _version(conn) < (8, 0, 29):
        return None
    (row,) = conn.query(_SWITCH)
    return Switch(bool(row["is_on"]), row["set_by"] == conn.endpoint.user, row["persisted"] or "")


def may_purge(conn: Connection) -> bool:
    return "BINLOG_ADMIN" in variables.global_privileges(conn)


def pause(conn: Connection, *, was_persisted: str) -> None:
    """This outlasts a restart. If the DBA has stored OFF for the next start, that stays under the DBA's name."""
    conn.execute(f"SET {'GLOBAL' if was_persisted == 'OFF' else 'PERSIST'} {SWITCH} = OFF")


def resume(conn: Connection, *, was_persisted: str) -> None:
    """Undo `pause`. The first statement works on a full disk, too."""
    conn.execute(f"SET GLOBAL {SWITCH} = ON")
    if was_persisted != "OFF":
        conn.execute(f"SET PERSIST {SWITCH} = ON" if was_persisted else f"RESET PERSIST IF EXISTS {SWITCH}")


def purge_oldest(conn: Connection, files: ServerFiles, *, archived: GTIDSet, now: float) -> bool:
    """Purge the oldest file if it is expired and archived. Return whether it is gone. Also raises OSError.

    Only one, because mysqld can neither begin a file nor serve a new replica while it deletes."""
    logs, seconds = _two_oldest(files), expiry_seconds(conn)
    if len(logs) < 2 or not seconds or (presence.exists(logs[0]) and logs[0].stat().st_mtime >= now - seconds):
        return False
    head = conn.query("SHOW BINLOG EVENTS IN %s LIMIT 2", (logs[1].name,))
    before = next((GTIDSet.parse(row["Info"]) for row in head if row["Event_type"] == "Previous_gtids"), None)
    if before is None:
        return False
    try:
        clearance = erasing.clear(before - variables.gtid_purged(conn), elsewhere=archived)
    except erasing.OnlyCopy:
        return False
    erasing.erase(conn, clearance, "PURGE BINARY LOGS TO %s", (logs[1].name,), timeout=PURGE_SECONDS)
    return logs[0] not in _two_oldest(files)  # MySQL spares a file that a replica reads


def _two_oldest(files: ServerFiles) -> list[Path]:
    """SHOW BINARY LOGS would open every file, and takes a lock that commits need."""
    return [Path(files.datadir, name) for name in read_index(Path(files.binlog_index), owner=files.owner)[:2]]
