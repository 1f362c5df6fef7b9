"""Restore the settings that acknowledged writes depend on (rules R2, R8).

A DBA may change these settings, for example to load data faster. Nothing looks wrong until a write is lost. A change
with SET PERSIST also survives a restart, because mysqld-auto.cnf overrides every option file.

If mysqld ends before the controller has undone a SET PERSIST, the pre-start check does that (`data_directory.py`).
Manual: https://dev.mysql.com/doc/refman/8.4/en/persisted-system-variables.html
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final

from raftctl.cluster.names import RELAXED
from raftctl.mysql.connection.client import Connection, Row
from raftctl.mysql.connection.errors import LockWaitTimeout
from raftctl.mysql.fencing import set_super_read_only
from raftctl.mysql.server_config import SEMI_SYNC_TIMEOUT_MS

FSYNCS: Final = ("sync_binlog", "innodb_flush_log_at_trx_commit")
IN_FORCE: Final[Mapping[str, str]] = {
    **dict.fromkeys(FSYNCS, "1"),
    "rpl_semi_sync_source_timeout": str(SEMI_SYNC_TIMEOUT_MS),
    "rpl_semi_sync_source_wait_point": "AFTER_SYNC",
    "rpl_semi_sync_source_wait_no_replica": "1",
}
# IN_FORCE, plus the settings that the controller manages. With a persisted value, a restarted mysqld could discard
# received transactions. Or it could accept writes, replicate or acknowledge before its controller allows it.
NEVER_PERSISTED: Final = (
    *IN_FORCE,
    "read_only",
    "super_read_only",
    "offline_mode",
    "rpl_semi_sync_source_enabled",
    "rpl_semi_sync_source_wait_for_replica_count",
    "rpl_semi_sync_replica_enabled",
    "sync_relay_log",
    "skip_replica_start",
    "skip_slave_start",  # the old name of skip_replica_start; MySQL persists both names
    "relay_log_recovery",
)


def changed(settings: Mapping[str, Any]) -> tuple[str, ...]:
    """Return each variable that has an unsafe value, as `name = value`.

    `settings` holds the server's global variables. The constant IN_FORCE lists the safe values. A variable that the
    server does not have is skipped, for example if its plugin is not loaded."""
    return tuple(
        f"{name} = {settings[name]}"
        for name, value in IN_FORCE.items()
        if name in settings and str(settings[name]) != value
    )


def restore(conn: Connection, settings: Collection[str], persisted: Collection[str], *, timeout: float) -> None:
    """Set each of `settings` to its safe value. Run RESET PERSIST for `persisted`.

    The constant IN_FORCE lists the safe values. For super_read_only, the safe value is ON.
    Raises LockWaitTimeout if a running statement blocks super_read_only, and MySQLError for other failures."""
    for name in settings:
        if name != "super_read_only":
            conn.execute(f"SET GLOBAL {name} = {IN_FORCE[name]}", timeout=timeout)
        elif not set_super_read_only(conn, timeout=timeout):
            raise LockWaitTimeout(f"{conn.endpoint}: a running statement blocks SET GLOBAL super_read_only = ON")
    for name in sorted(set(persisted) & set(NEVER_PERSISTED), key=NEVER_PERSISTED.index):
        conn.execute(f"RESET PERSIST IF EXISTS {name}", timeout=timeout)


def skip_fsyncs(conn: Connection, *, timeout: float) -> None:
    """Let commits end before they are on disk. The caller must first write the mark of rule R21."""
    conn.execute(f"SET GLOBAL {', GLOBAL '.join(RELAXED)}", timeout=timeout)


def resume_fsyncs(conn: Connection, *, timeout: float) -> None:
    """Make commits durable again, and sync the redo log. MySQL syncs the binary log only at the next commit."""
    restore(conn, FSYNCS, (), timeout=timeout)
    conn.execute("FLUSH NO_WRITE_TO_BINLOG ENGINE LOGS", timeout=timeout)


def log_places(conn: Connection) -> Row:
    """Return `datadir`, the `index` of the binary logs, and the home of the `redo` log."""
    return conn.query(
        "SELECT @@GLOBAL.datadir AS datadir, @@GLOBAL.log_bin_index AS `index`,"
        " COALESCE(@@GLOBAL.innodb_log_group_home_dir, '') AS redo"
    )[0]
