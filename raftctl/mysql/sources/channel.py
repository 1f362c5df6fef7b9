"""Read, start and remove the channels from outside sources. No statement waits for a source."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator, Sequence
from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import OutsideSource, SourceTLS
from raftctl.mysql.connection.client import Connection, Row, connect
from raftctl.mysql.connection.errors import NotVerified
from raftctl.mysql.connection.sessions import end_sessions, sessions_of
from raftctl.mysql.connection.variables import gtid_executed, read
from raftctl.mysql.erasing import NOTHING, clear, erase
from raftctl.mysql.sources.threads import IS_SOURCE
from raftctl.reports.error_numbers import told
from raftctl.reports.error_texts import applier_failure
from raftctl.reports.observation import ReceiverState, SourceChannel
from raftctl.secret import Secret

# This also drops all account statements, whichever account they name, and the heartbeats of RDS.
SYSTEM_TABLES: Final = ("mysql.%", "sys.%")

_SET_WORKERS: Final = "SET GLOBAL replica_parallel_workers = %s"
_OWN: Final = "WHERE CHANNEL_NAME = receiver.CHANNEL_NAME"
_FAILURE: Final = "JSON_ARRAY(LAST_ERROR_NUMBER, LAST_ERROR_MESSAGE)"
_APPLIER: Final = "performance_schema.replication_applier_status"
_CHANNELS: Final = f"""
SELECT JSON_OBJECT(
  'name', CHANNEL_NAME,
  'receiver', SERVICE_STATE,
  'applier', (SELECT SERVICE_STATE FROM {_APPLIER} {_OWN}),
  'receiver_error', LAST_ERROR_MESSAGE,
  'receiver_error_code', LAST_ERROR_NUMBER,
  'worker_error', (SELECT {_FAILURE} FROM {_APPLIER}_by_worker {_OWN} AND LAST_ERROR_NUMBER
                   ORDER BY LAST_ERROR_TIMESTAMP LIMIT 1),
  'coordinator_error', (SELECT {_FAILURE} FROM {_APPLIER}_by_coordinator {_OWN} AND LAST_ERROR_NUMBER),
  'received', RECEIVED_TRANSACTION_SET,
  'verifies', (SELECT SSL_CA_FILE <> '' FROM performance_schema.replication_connection_configuration {_OWN}),
  'all_applied', GTID_SUBSET(RECEIVED_TRANSACTION_SET, @@GLOBAL.gtid_executed),
  'applying_s', (SELECT MIN(UNIX_TIMESTAMP(APPLYING_TRANSACTION_IMMEDIATE_COMMIT_TIMESTAMP))
                 FROM {_APPLIER}_by_worker {_OWN} AND APPLYING_TRANSACTION <> ''),
  'processing_s', (SELECT UNIX_TIMESTAMP(PROCESSING_TRANSACTION_IMMEDIATE_COMMIT_TIMESTAMP)
                   FROM {_APPLIER}_by_coordinator {_OWN} AND PROCESSING_TRANSACTION <> ''),
  'committed_s', UNIX_TIMESTAMP(LAST_QUEUED_TRANSACTION_IMMEDIATE_COMMIT_TIMESTAMP),
  'queued_s', UNIX_TIMESTAMP(LAST_QUEUED_TRANSACTION_END_QUEUE_TIMESTAMP),
  'heartbeat_s', UNIX_TIMESTAMP(LAST_HEARTBEAT_TIMESTAMP),
  'now_s', UNIX_TIMESTAMP(NOW(6))) AS found
FROM performance_schema.replication_connection_status AS receiver WHERE {IS_SOURCE}
"""  # noqa: S608 (only constants)


def read_channels(conn: Connection, *, timeout: float | None = None) -> tuple[SourceChannel, ...]:
    return tuple(
        SourceChannel(
            name=row["name"],
            receiver=ReceiverState(row["receiver"]),
            applies=row["applier"] == "ON",
            receiver_error=_receiver_error(row["receiver_error_code"], row["receiver_error"]),
            applier_error=_applier_error(row["worker_error"] or row["coordinator_error"]),
            lag_seconds=_lag(row),
            receiver_error_code=row["receiver_error_code"],
            received=GTIDSet.parse(row["received"] or ""),
            verifies=bool(row["verifies"]),
        )
        for row in (json.loads(one["found"]) for one in conn.query(_CHANNELS, timeout=timeout))
    )


def _receiver_error(code: int, message: str) -> str:
    return f"{told(code, message)} (MySQL error {code})" if code else ""


def _applier_error(found: tuple[int, str] | None) -> str:
    return str(applier_failure(*found)) if found else ""


def _lag(row: Row) -> float | None:
    """If the applier keeps up, the receiver can still be behind. A heartbeat says that the source has sent all."""
    if (row["receiver"], row["applier"]) != ("ON", "ON"):
        return None
    if oldest := row["applying_s"] or row["processing_s"]:
        return max(0.0, float(row["now_s"] - oldest))
    if row["all_applied"] and (row["heartbeat_s"] or 0) >= (row["queued_s"] or 0):
        return 0.0
    until = row["queued_s"] if row["all_applied"] else row["now_s"]
    return max(0.0, float(until - row["committed_s"])) if row["committed_s"] else None


def follow(
    conn: Connection, source: OutsideSource, password: Secret, authority: str, *, receives: bool, in_group: bool
) -> None:
    """Start the threads that do not run, or only the applier. `authority`: the CA file, "" for none.

    The password goes with START REPLICA, so MySQL does not store it, and no clone or backup has it. The receiver gives
    up soon, because nothing ends it while it connects: the controller starts it again when the source answers."""
    if conn.scalar("SELECT @@GLOBAL.read_only OR @@GLOBAL.offline_mode OR @@GLOBAL.rpl_semi_sync_replica_enabled"):
        raise NotVerified(f"{conn.endpoint}: it is closed to writes, or would acknowledge to the source")
    name, login = source.channel, source.login
    now = next((one for one in read_channels(conn) if one.name == name), None)
    if now is None:
        erase(
            conn,
            clear(backlog(conn, name)),
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST = %s, SOURCE_PORT = %s, SOURCE_AUTO_POSITION = 1, SOURCE_SSL = 1,"
            " SOURCE_SSL_CA = %s, SOURCE_SSL_VERIFY_SERVER_CERT = %s, SOURCE_HEARTBEAT_PERIOD = 0.5,"
            " SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 1 FOR CHANNEL %s",
            (login.host, login.port, authority, int(login.tls is SourceTLS.VERIFY_IDENTITY), name),
        )
    if now is None or not now.applies:
        wanted = patterns(source.databases)
        conn.execute(  # MySQL forgets a filter at a restart
            f"CHANGE REPLICATION FILTER REPLICATE_WILD_DO_TABLE = ({', '.join(['%s'] * len(wanted))}),"
            " REPLICATE_WILD_IGNORE_TABLE = (%s, %s) FOR CHANNEL %s",
            (*wanted, *SYSTEM_TABLES, name),
        )
    with one_worker(conn) if in_group else contextlib.nullcontext():
        if receives:
            conn.execute("START REPLICA USER = %s PASSWORD = %s FOR CHANNEL %s", (login.user, password, name))
        else:
            conn.execute("START REPLICA SQL_THREAD FOR CHANNEL %s", (name,))


@contextlib.contextmanager
def one_worker(conn: Connection) -> Iterator[None]:
    """Give an applier that starts in the `with` block a single worker. MySQL has no such option for one channel.

    Each of several workers sends its transaction to the group first, and then waits for its turn to commit. If it is
    killed in that wait, this server rolls back what the other members commit, and never gets it again."""
    before, session = read(conn, "replica_parallel_workers"), conn.thread_id
    try:
        conn.execute(_SET_WORKERS, (1,))
        yield
    finally:
        if conn.is_open:
            conn.execute(_SET_WORKERS, (before,))
        else:
            with connect(conn.endpoint, connect_timeout=conn.timeout, timeout=conn.timeout) as other:
                # A START REPLICA that has timed out may still run, and must not find the old value.
                end_sessions(other, lambda: sessions_of(other, conn.endpoint.user) & {session}, timeout=conn.timeout)
                other.execute(_SET_WORKERS, (before,))


def patterns(databases: Sequence[str]) -> list[str]:
    """REPLICATE_DO_DB would judge a statement by its default database, and skip `USE other; ALTER TABLE shop.t`."""
    return [re.sub(r"([\\%_])", r"\\\1", name) + ".%" for name in databases]


def backlog(conn: Connection, channel: str) -> GTIDSet:
    """Return what the channel has received and not applied."""
    received = next((one.received for one in read_channels(conn) if one.name == channel), NOTHING)
    return received - gtid_executed(conn)


def forget(conn: Connection, channel: str, elsewhere: GTIDSet) -> None:
    """Remove a channel that has ended, with its relay log. Raises OnlyCopy unless its backlog is `elsewhere`."""
    clearance = clear(backlog(conn, channel), elsewhere=elsewhere)
    erase(conn, clearance, "RESET REPLICA ALL FOR CHANNEL %s", (channel,))


def record_copy(conn: Connection, gtids: GTIDSet) -> None:
    if lacking := gtids - gtid_executed(conn):
        conn.execute("SET GLOBAL gtid_purged = %s", (f"+{lacking}",))
