"""Where a mysqld keeps its files."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

if TYPE_CHECKING:  # the pre-start check needs no connection, and starts faster without importing PyMySQL
    from raftctl.mysql.connection.client import Connection

_REDO_BYTES = 128 << 20  # of a server that starts on the copy
_FILES = """
SELECT @@GLOBAL.datadir AS datadir, @@GLOBAL.log_bin_index AS binlog_index,
       COALESCE(@@GLOBAL.innodb_data_home_dir, '') AS innodb_home, @@GLOBAL.innodb_data_file_path AS innodb_files,
       @@GLOBAL.admin_address AS admin_address, @@GLOBAL.admin_port AS admin_port,
       COALESCE(@@GLOBAL.innodb_doublewrite_dir, '') AS doublewrite, @@GLOBAL.innodb_log_group_home_dir AS redo,
       @@GLOBAL.log_error AS error_log, COALESCE(@@GLOBAL.relay_log_index, '') AS relay_log_index
"""
_LISTENERS = """
SELECT IP AS ip, PORT AS port FROM performance_schema.socket_instances
WHERE EVENT_NAME = 'wait/io/socket/sql/server_tcpip_socket'
"""


class ServerFiles(msgspec.Struct, frozen=True):
    """The files of a server, as absolute paths.

    `system_tablespace` is locked while the server runs. `owner`: user id of mysqld. `admin_port`: its administrative
    port on loopback, 0 if there is none. `listeners`: its IP addresses and ports, empty if unknown."""

    datadir: str
    binlog_index: str
    system_tablespace: str
    owner: int
    admin_port: int = 0
    listeners: tuple[tuple[str, int], ...] = ()
    doublewrite_dir: str = ""  # "": the data directory
    redo_dir: str = ""
    error_log: str = ""  # "": standard error. `raftctl logs` reads this while mysqld is down
    relay_log_index: str = ""


def server_files(conn: Connection, *, timeout: float) -> ServerFiles | None:
    """Ask a running mysqld for the paths of its files, and find its Linux user id.

    Returns None for a TCP connection, because only a unix socket reveals that id. Raises MySQLError."""
    owner = conn.server_user()
    if owner is None:
        return None
    row = conn.query(_FILES, timeout=timeout)[0]
    datadir = Path(row["datadir"])
    first = row["innodb_files"].split(":")[0]
    doublewrite = row["doublewrite"]
    if doublewrite[:1] not in ("", ".", "/", "#"):
        doublewrite = f"#{doublewrite}"  # as InnoDB does, to tell it from a schema
    return ServerFiles(
        datadir=str(datadir),
        binlog_index=str(datadir / row["binlog_index"]),
        system_tablespace=str(datadir / row["innodb_home"] / first),
        owner=owner,
        admin_port=row["admin_port"] if row["admin_address"] == "127.0.0.1" else 0,
        listeners=tuple(sorted((one["ip"], one["port"]) for one in conn.query(_LISTENERS, timeout=timeout))),
        doublewrite_dir=doublewrite and str(datadir / doublewrite),
        redo_dir=str(datadir / (row["redo"] or "")),
        error_log="" if row["error_log"] == "stderr" else str(datadir / row["error_log"]),
        relay_log_index=str(datadir / row["relay_log_index"]),
    )


def directories_of(files: ServerFiles) -> tuple[Path, ...]:
    """Return the data directory and, if different, the binary log's directory."""
    return tuple(dict.fromkeys((Path(files.datadir), Path(files.binlog_index).parent)))


def redo_files(directory: Path) -> list[Path]:
    """Return the files of the redo log, as MySQL names them from 8.0.30 on, and before."""
    return [*directory.glob("#innodb_redo/#ib_redo*"), *directory.glob("ib_logfile*")]


def innodb_paths(conn: Connection) -> list[Path]:
    """Return InnoDB's tablespaces and its redo log, wherever they are. Raises MySQLError."""
    from raftctl.mysql.connection.watching import scan

    (row,) = conn.query("SELECT @@GLOBAL.datadir AS datadir, @@GLOBAL.innodb_log_group_home_dir AS redo")
    datadir = Path(row["datadir"])
    spaces = scan(conn, "SELECT FILE_NAME AS name FROM information_schema.FILES WHERE FILE_TYPE <> 'TEMPORARY'")
    redo = datadir / (row["redo"] or "")
    logs = [*redo.glob("#innodb_redo"), *redo.glob("ib_logfile*")]  # the second kind before MySQL 8.0.30
    return [*(datadir / space["name"] for space in spaces if space["name"]), *logs]


def innodb_bytes(conn: Connection) -> int:
    """Return about the size of a CLONE of this server. Raises MySQLError."""
    from raftctl.mysql.connection.watching import scan

    spaces = scan(conn, "SELECT SUM(ALLOCATED_SIZE) AS size FROM information_schema.INNODB_TABLESPACES")[0]["size"]
    system = (
        "SELECT SUM(TOTAL_EXTENTS * EXTENT_SIZE) FROM information_schema.FILES WHERE TABLESPACE_NAME = 'innodb_system'"
    )
    return int(spaces or 0) + int(conn.scalar(system) or 0) + _REDO_BYTES
