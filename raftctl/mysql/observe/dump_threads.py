"""What the failsafe reads from a primary (rule R14). The watchdog uses it, so it has no heavy imports."""

from __future__ import annotations

from typing import Final, NamedTuple

from raftctl.mysql.connection.client import Connection

_SEMI_SYNC: Final = ("rpl_semi_sync_replica", "rpl_semi_sync_slave")
_DAY_MS: Final = 86_400_000
# A reader introduces itself with user variables, before it asks for the binary log.
_INTRODUCTIONS: Final = """
SELECT STRAIGHT_JOIN p.ID AS id, p.HOST AS host, LOWER(v.VARIABLE_NAME) AS name,
       CONVERT(v.VARIABLE_VALUE USING latin1) AS value
FROM performance_schema.processlist p
JOIN performance_schema.threads t ON t.PROCESSLIST_ID = p.ID
JOIN performance_schema.user_variables_by_thread v ON v.THREAD_ID = t.THREAD_ID
WHERE p.COMMAND LIKE 'Binlog Dump%'
"""
_WAITS_FOR: Final = f"""
SELECT @@GLOBAL.port AS port, @@GLOBAL.rpl_semi_sync_source_wait_for_replica_count * (
  VARIABLE_VALUE = 'ON' AND @@GLOBAL.rpl_semi_sync_source_enabled AND @@GLOBAL.rpl_semi_sync_source_wait_no_replica
  AND @@GLOBAL.rpl_semi_sync_source_timeout > {_DAY_MS} AND @@GLOBAL.rpl_semi_sync_source_wait_point = 'AFTER_SYNC'
  AND @@GLOBAL.sync_binlog = 1 AND @@GLOBAL.innodb_flush_log_at_trx_commit = 1
  AND NOT @@GLOBAL.read_only AND NOT @@GLOBAL.offline_mode) AS acks
FROM performance_schema.session_status WHERE VARIABLE_NAME = 'Rpl_semi_sync_source_status'
"""  # noqa: S608 (a constant)


class DumpThread(NamedTuple):
    """A reader of the binary log. `port` is 0 if it does not use TCP."""

    server_uuid: str
    acknowledges: bool
    address: str
    port: int


class Source(NamedTuple):
    """`waits_for`: the acknowledgements that a commit needs. 0 without writes, or if rule R2 does not hold."""

    port: int
    waits_for: int
    dump_threads: list[DumpThread]


def read_source(conn: Connection) -> Source:
    """Raises MySQLError."""
    readers: dict[tuple[int, str], dict[str, str]] = {}
    for row in conn.query(_INTRODUCTIONS):
        readers.setdefault((row["id"], row["host"] or ""), {})[row["name"]] = row["value"] or ""
    threads = []
    for (_session, host), told in readers.items():
        address, _, port = host.rpartition(":")
        threads.append(DumpThread(server_uuid(told), acknowledges(told), address, int(port) if port.isdigit() else 0))
    rows = conn.query(_WAITS_FOR)
    return Source(rows[0]["port"], int(rows[0]["acks"]), threads) if rows else Source(0, 0, [])


def server_uuid(told: dict[str, str]) -> str:
    """Return the UUID in a reader's user variables, "" if there is none."""
    return (told.get("replica_uuid") or told.get("slave_uuid", ""))[:36].lower()


def acknowledges(told: dict[str, str]) -> bool:
    """Whether a reader's user variables ask for semi-sync."""
    return any(told.get(name, "") not in ("", "0") for name in _SEMI_SYNC)
