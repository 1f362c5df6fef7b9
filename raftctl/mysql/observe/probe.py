"""Observe a mysqld in two or three round trips, and return a `MySQLObservation`.

This runs twice a second, so it must be cheap. It reads only system variables and performance_schema,
without locks. The queries pack all values into one JSON column, because PyMySQL is slow with many columns.

A statement like CREATE USER locks the privilege tables while it waits for an acknowledgement. These queries then
wait too, as all logins do. `controller/watchers/health/pulse.py` finds out whether that commit advances. It never does
if the replicas are disconnected, because they cannot log in to acknowledge it."""

from __future__ import annotations

import functools
import json
import re
import ssl
from collections.abc import Callable, Sequence
from typing import Any, Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.blockers import owned_by, owners
from raftctl.mysql.connection.client import Connection, Row
from raftctl.mysql.connection.errors import UNKNOWN_SYSTEM_VARIABLE
from raftctl.mysql.kept_settings import NEVER_PERSISTED, changed
from raftctl.mysql.observe.readers import DUMP_THREADS, dump_thread
from raftctl.mysql.replication.flusher_address import source_behind
from raftctl.mysql.sources.channel import read_channels
from raftctl.mysql.sources.threads import IS_SOURCE
from raftctl.reports.error_numbers import told
from raftctl.reports.error_texts import applier_failure
from raftctl.reports.observation import Channel, MySQLObservation, ReceiverState, SemiSync

PURGED_SECONDS: Final = 0.4  # less than the pause between two probes while nothing changes
_LONG_GTIDS: Final = 4000  # characters: about 100 UUIDs

# Use only tables of performance_schema, and no derived table (a subquery in FROM). While a group changes its primary,
# MySQL refuses or delays all other queries.
# The order of the queries matters: gtid_owned first, gtid_executed last. A transaction leaves gtid_owned only after it
# has entered gtid_executed. So everything that was in the binary log at the first query is in one of the two sets.
# Read session_status, which also has the server-wide variables: MySQL sums global_status over all sessions.
_CHANNEL = f"""
SELECT JSON_OBJECT(
         'gtid_owned', @@GLOBAL.gtid_owned,
         'has_sources', EXISTS (SELECT 1 FROM performance_schema.replication_applier_status WHERE {IS_SOURCE}),
         'channel', (
           SELECT JSON_OBJECT(
             'now_s', UNIX_TIMESTAMP(NOW(6)),
             'source_host', source.HOST,
             'source_port', source.PORT,
             'source_note', source.PUBLIC_KEY_PATH,
             'source_user', source.USER,
             'source_uuid', receiver.SOURCE_UUID,
             'receiver_state', receiver.SERVICE_STATE,
             'receiver_error_code', receiver.LAST_ERROR_NUMBER,
             'receiver_error', receiver.LAST_ERROR_MESSAGE,
             'gtid_received', receiver.RECEIVED_TRANSACTION_SET,
             'queued_s', UNIX_TIMESTAMP(receiver.LAST_QUEUED_TRANSACTION_IMMEDIATE_COMMIT_TIMESTAMP),
             'heard_s', UNIX_TIMESTAMP(GREATEST(receiver.LAST_HEARTBEAT_TIMESTAMP,
                                                receiver.LAST_QUEUED_TRANSACTION_END_QUEUE_TIMESTAMP)),
             'heard_mark', CONCAT_WS(' ', receiver.LAST_HEARTBEAT_TIMESTAMP,
                                     receiver.LAST_QUEUED_TRANSACTION_END_QUEUE_TIMESTAMP),
             'is_in_transaction', receiver.QUEUEING_TRANSACTION <> '',
             'applier_state', applier.SERVICE_STATE,
             'coordinator_error_code', coordinator.LAST_ERROR_NUMBER,
             'coordinator_error', coordinator.LAST_ERROR_MESSAGE,
             'processing_s', IF(coordinator.PROCESSING_TRANSACTION = '', NULL,
                                UNIX_TIMESTAMP(coordinator.PROCESSING_TRANSACTION_IMMEDIATE_COMMIT_TIMESTAMP)))
           FROM performance_schema.replication_connection_status AS receiver
           LEFT JOIN performance_schema.replication_connection_configuration AS source ON source.CHANNEL_NAME = ''
           LEFT JOIN performance_schema.replication_applier_status AS applier ON applier.CHANNEL_NAME = ''
           LEFT JOIN performance_schema.replication_applier_status_by_coordinator AS coordinator
                  ON coordinator.CHANNEL_NAME = ''
           WHERE receiver.CHANNEL_NAME = ''),
         'workers', (
           SELECT JSON_ARRAYAGG(JSON_OBJECT(
             'worker_error_code', LAST_ERROR_NUMBER,
             'worker_error', LAST_ERROR_MESSAGE,
             'applying_s', IF(APPLYING_TRANSACTION = '', NULL,
                              UNIX_TIMESTAMP(APPLYING_TRANSACTION_IMMEDIATE_COMMIT_TIMESTAMP))))
           FROM performance_schema.replication_applier_status_by_worker
           WHERE CHANNEL_NAME = '' AND (APPLYING_TRANSACTION <> '' OR LAST_ERROR_NUMBER <> 0))
       ) AS found
"""  # noqa: S608 (contains only constants)
_OWNERS: Final = "SELECT ID AS id FROM performance_schema.processlist FORCE INDEX (PRIMARY) WHERE ID IN ({}) AND {}"
_IDLE: Final = "COMMAND = 'Sleep' AND USER <> 'system user'"
# An applier owns a GTID from the beginning of its transaction, whose rest a dead source may never send.
_BEFORE_COMMIT: Final = "IFNULL(STATE, '') NOT REGEXP 'handler commit|semi-sync'"
_AFTER_ANOTHER_WORKER: Final = 3030  # ER_REPLICA_WORKER_STOPPED_PREVIOUS_THD_ERROR names no cause
_NO_CHANNEL: Final = {"source_host": None, "gtid_received": None}
_NO_WORKER: Final = {"worker_error_code": None, "applying_s": None}

# True while a statement like CREATE USER locks MySQL's privileges, which it does until it has committed. Reading
# global_variables or persisted_variables would wait for that lock. For the test of DATABASE(), see Observer._connect.
ACCOUNTS_LOCKED: Final = """
DATABASE() <=> 'performance_schema' AND EXISTS (
  SELECT 1 FROM performance_schema.metadata_locks WHERE OBJECT_TYPE = 'ACL CACHE' AND LOCK_TYPE = 'EXCLUSIVE')
"""

# Three JSON arrays, not a UNION: a UNION needs a temporary table, which may fail when the disk is full.
_STATUS = f"""
  (SELECT JSON_ARRAYAGG(JSON_OBJECT('name', VARIABLE_NAME, 'value', VARIABLE_VALUE))
   FROM performance_schema.session_status
   WHERE VARIABLE_NAME IN ('Uptime', 'Threads_connected', 'Rpl_semi_sync_source_status', 'Rpl_semi_sync_source_clients',
                           'Rpl_semi_sync_source_wait_sessions', 'Rpl_semi_sync_replica_status',
                           'Rpl_semi_sync_source_tx_waits', 'Rpl_semi_sync_source_tx_wait_time',
                           'Ssl_server_not_after')),
  IFNULL((SELECT JSON_ARRAYAGG(JSON_OBJECT('name', IF(COMMAND = 'clone', 'clone', 'dump thread'), 'value', USER,
                                           'id', ID, 'host', HOST))
          {DUMP_THREADS} OR COMMAND = 'clone'), '[]'),
  IFNULL(IF({ACCOUNTS_LOCKED}, NULL, (SELECT JSON_ARRAYAGG(JSON_OBJECT('name', 'persisted', 'value', VARIABLE_NAME))
          FROM performance_schema.persisted_variables
          WHERE VARIABLE_NAME IN ({", ".join(f"'{name}'" for name in NEVER_PERSISTED)}))), '[]')
"""  # noqa: S608 (contains only constants)

_SETTINGS = f"""
         'status', JSON_MERGE_PRESERVE({_STATUS}),
         'server_uuid', @@server_uuid,
         'server_id', @@server_id,
         'version', @@version,
         'read_only', @@GLOBAL.read_only,
         'super_read_only', @@GLOBAL.super_read_only,
         'offline_mode', @@GLOBAL.offline_mode,
         'relay_log_synced', @@GLOBAL.sync_relay_log = 1,
         'connections_max', @@GLOBAL.max_connections,
         'sync_binlog', @@GLOBAL.sync_binlog,
         'innodb_flush_log_at_trx_commit', @@GLOBAL.innodb_flush_log_at_trx_commit,
         'admin_address', @@GLOBAL.admin_address <> '',
         'log_replica_updates', @@GLOBAL.log_replica_updates,
         'gtid_executed', @@GLOBAL.gtid_executed
"""

_PURGED = "'gtid_purged', @@GLOBAL.gtid_purged,"

_SEMI_SYNC = """,
         'source_enabled', @@GLOBAL.rpl_semi_sync_source_enabled,
         'required_acks', @@GLOBAL.rpl_semi_sync_source_wait_for_replica_count,
         'replica_enabled', @@GLOBAL.rpl_semi_sync_replica_enabled,
         'rpl_semi_sync_source_timeout', @@GLOBAL.rpl_semi_sync_source_timeout,
         'rpl_semi_sync_source_wait_point', @@GLOBAL.rpl_semi_sync_source_wait_point,
         'rpl_semi_sync_source_wait_no_replica', @@GLOBAL.rpl_semi_sync_source_wait_no_replica
"""

_OWNER = re.compile(r"#[0-9]+")
# No separator follows the thread id. Match as few digits as possible: the remaining digits belong to the next UUID.
_OWNER_BEFORE_UUID = re.compile(r"#[0-9]+?(?=[0-9a-f]{8}-)", re.IGNORECASE)


def observe(conn: Connection, *, timeout: float | None = None, purged: GTIDSet | None = None) -> MySQLObservation:
    """Observe the server. `timeout` seconds apply to each round trip.

    Without the semi-sync plugins, semi-sync is reported as off. `readers.identify` completes the field `readers`.
    `purged`: take this as `gtid_purged`, and do not read it. Raises MySQLError."""
    try:
        return _observe(conn, timeout, purged)
    except (LookupError, TypeError, ValueError) as error:
        # MySQL reads its tables one by one. Their rows can be inconsistent while replication is reset or mysqld stops.
        raise MySQLError(f"{conn.endpoint}: mysqld answered, but its status is inconsistent ({error})") from None


def _observe(conn: Connection, timeout: float | None, purged: GTIDSet | None) -> MySQLObservation:
    (found,) = _query(conn, _CHANNEL, timeout)
    found["idle_owners"] = _owners(conn, found["gtid_owned"], _IDLE, timeout)
    if found.get("has_sources"):
        found["sources"] = read_channels(conn, timeout=timeout)
        if not (found["channel"] or _NO_CHANNEL)["source_host"]:
            found["applying_owners"] = _owners(conn, found["gtid_owned"], _BEFORE_COMMIT, timeout)
    channel = found | (found["channel"] or _NO_CHANNEL)
    channel_rows = [channel | worker for worker in found["workers"] or (_NO_WORKER,)]
    wanted = _PURGED + _SETTINGS if purged is None else _SETTINGS
    try:
        (settings,) = _query(conn, f"SELECT JSON_OBJECT({wanted}{_SEMI_SYNC}) AS found", timeout)
    except MySQLError as error:
        if error.code != UNKNOWN_SYSTEM_VARIABLE:
            raise
        (settings,) = _query(conn, f"SELECT JSON_OBJECT({wanted}) AS found", timeout)
    return parse_observation(channel_rows, settings["status"], settings, purged=purged)


def _owners(conn: Connection, gtid_owned: str, condition: str, timeout: float | None) -> set[int]:
    """Return the sessions that own a GTID and meet `condition`. With their ids, MySQL builds no other rows."""
    if not (sessions := tuple(owners(gtid_owned))):
        return set()
    query = _OWNERS.format(", ".join(["%s"] * len(sessions)), condition)
    return {row["id"] for row in conn.query(query, sessions, timeout=timeout)}


class PurgedCache:
    """Saves reading a long `gtid_purged` again in the quick succession of probes during a change of primary.

    mysqld needs milliseconds to print it, and commits wait meanwhile. Use one object for one connection."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._purged, self._until = GTIDSet(), float("-inf")

    def observe(self, conn: Connection) -> MySQLObservation:
        now = self._clock()
        if now < self._until and (seen := observe(conn, purged=self._purged)).gtid_executed >= self._purged:
            return seen
        seen = observe(conn)
        is_long = len(str(seen.gtid_purged)) >= _LONG_GTIDS
        self._purged, self._until = seen.gtid_purged, now + PURGED_SECONDS if is_long else now
        return seen


def _query(conn: Connection, sql: str, timeout: float | None) -> list[Row]:
    return [json.loads(row["found"]) for row in conn.query(sql, timeout=timeout)]


def parse_observation(
    channel_rows: Sequence[Row], status_rows: Sequence[Row], settings: Row, *, purged: GTIDSet | None = None
) -> MySQLObservation:
    status = {row["name"]: row["value"] for row in status_rows}
    executed = GTIDSet.parse(settings["gtid_executed"])
    received = GTIDSet.parse(channel_rows[0]["gtid_received"] or "")
    threads = [dump_thread(row["id"], row["value"], row["host"]) for row in status_rows if row["name"] == "dump thread"]
    # A session that was idle after the first query has nothing in the binary log that the last one misses.
    idle = channel_rows[0].get("idle_owners")
    reserved = owned_by(channel_rows[0]["gtid_owned"], idle) if idle else GTIDSet()
    if applying := channel_rows[0].get("applying_owners"):
        begun = owned_by(channel_rows[0]["gtid_owned"], applying)
        reserved |= begun - begun.restrict(settings["server_uuid"])
    return MySQLObservation(
        server_uuid=settings["server_uuid"],
        server_id=settings["server_id"],
        version=settings["version"],
        read_only=bool(settings["read_only"]),
        super_read_only=bool(settings["super_read_only"]),
        offline_mode=bool(settings["offline_mode"]),
        gtid_owned=parse_owned(channel_rows[0]["gtid_owned"]) - reserved,
        gtid_reserved=reserved - executed,
        gtid_executed=executed,
        gtid_purged=GTIDSet.parse(settings["gtid_purged"]) if purged is None else purged,
        gtid_received=received,
        channel=_parse_channel(channel_rows, all_applied=received <= executed),
        semi_sync=SemiSync(
            source_enabled=bool(settings.get("source_enabled")),
            source_status=status.get("Rpl_semi_sync_source_status") == "ON",
            required_acks=settings.get("required_acks", 0),
            wait_sessions=int(status.get("Rpl_semi_sync_source_wait_sessions", 0)),
            clients=int(status.get("Rpl_semi_sync_source_clients", 0)),
            replica_enabled=bool(settings.get("replica_enabled")),
            replica_status=status.get("Rpl_semi_sync_replica_status") == "ON",
            waits=int(status.get("Rpl_semi_sync_source_tx_waits", 0)),
            waited_microseconds=int(status.get("Rpl_semi_sync_source_tx_wait_time", 0)),
        ),
        receivers=tuple(sorted(thread.user for thread in threads)),
        readers=tuple(sorted(threads, key=lambda thread: thread.session)),
        donates="clone" in status,
        relay_log_synced=bool(settings["relay_log_synced"]),
        connections=int(status.get("Threads_connected", 0)),
        connections_max=settings["connections_max"],
        changed_settings=changed(settings),
        persisted_settings=tuple(sorted(row["value"] for row in status_rows if row["name"] == "persisted")),
        uptime_seconds=int(status["Uptime"]),
        restart_pending=tuple(name for name in ("admin_address", "log_replica_updates") if not settings.get(name, 1)),
        certificate_expires=_certificate_time(status.get("Ssl_server_not_after") or ""),
        sources=channel_rows[0].get("sources", ()),
    )


@functools.lru_cache(maxsize=8)
def _certificate_time(text: str) -> int | None:
    """Read a time as OpenSSL prints it, like `Apr  8 14:16:39 2035 GMT`. None if there is none."""
    try:
        return int(ssl.cert_time_to_seconds(text))
    except ValueError:
        return None


def parse_owned(text: str) -> GTIDSet:
    """Parse `@@GLOBAL.gtid_owned`.

    It is a GTID set with a thread id after each number, like `uuid:8#16:7#17`. There is no separator between two
    sources: `uuid:8#16uuid:7#17` (MySQL 9.7.4)."""
    return GTIDSet.parse(_OWNER.sub("", _OWNER_BEFORE_UUID.sub(",", text)))


def _parse_channel(rows: Sequence[Row], *, all_applied: bool) -> Channel | None:
    """Return the replication channel, None if no source is configured.

    `rows` has one row per busy or failed applier worker, or a single row if there is no such worker."""
    first = rows[0]
    if not first["source_host"]:
        return None
    code, text = _applier_error(rows)
    failure = applier_failure(code, text) if code else None
    running = first["applier_state"] == "ON"
    behind = source_behind(first["source_host"], first["source_port"], first.get("source_note"))
    host, port = behind or (first["source_host"], first["source_port"])
    return Channel(
        source_host=host,
        source_port=port,
        flusher=behind is not None,
        source_user=first["source_user"],
        source_uuid=first["source_uuid"] or "",
        receiver=ReceiverState(first["receiver_state"]),
        applier_running=running,
        receiver_error_code=first["receiver_error_code"],
        receiver_error=told(first["receiver_error_code"], first["receiver_error"]),
        applier_error_code=code,
        applier_error=str(failure or ""),
        failure=failure,
        apply_lag_seconds=_lag(rows, running=running, all_applied=all_applied),
        heard_seconds=max(0.0, float(first["now_s"] - first["heard_s"])) if first["heard_s"] else None,
        heard_mark=first["heard_mark"],
        is_in_transaction=bool(first.get("is_in_transaction")),
        received_age_seconds=float(first["now_s"] - first["queued_s"]) if first["queued_s"] else None,
    )


def _applier_error(rows: Sequence[Row]) -> tuple[int, str]:
    """Return a worker's error, or else the coordinator's, which has less detail."""
    for row in sorted(rows, key=lambda row: row["worker_error_code"] == _AFTER_ANOTHER_WORKER):
        if row["worker_error_code"]:
            return row["worker_error_code"], row["worker_error"]
    return rows[0]["coordinator_error_code"] or 0, rows[0]["coordinator_error"] or ""


def _lag(rows: Sequence[Row], *, running: bool, all_applied: bool) -> float | None:
    """Return how many seconds the applier is behind, None if unknown.

    The lag is the age of the oldest transaction being applied, measured from its commit on the primary: an outside
    source may have committed it hours earlier. While the applier is between transactions, the last received transaction
    is used. If the applier is stopped with a backlog, the lag is unknown."""
    if all_applied:
        return 0.0
    if not running:
        return None
    under_way = [row[column] for row in rows for column in ("applying_s", "processing_s") if row[column]]
    oldest: Any = min(under_way, default=rows[0]["queued_s"])
    return max(0.0, float(rows[0]["now_s"] - oldest)) if oldest else None
