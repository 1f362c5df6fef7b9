"""Start, stop and redirect the replication of one server (rules R3 and R5).

Each function verifies its result before it returns. Each statement and each wait may take `timeout` seconds.
Each statement names the default channel: without that, it would act on all channels or be refused."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from raftctl.advice import Advice, Verbatim
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, Row
from raftctl.mysql.connection.errors import NotApplied, NotVerified
from raftctl.mysql.connection.sessions import end_own_sessions, end_sessions
from raftctl.mysql.connection.variables import gtid_executed
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.erasing import NOTHING, Clearance, clear, erase
from raftctl.mysql.replication import flusher_address
from raftctl.mysql.replication.relay_log import sync_each_event, sync_relay_logs
from raftctl.reports.error_texts import applier_failure
from raftctl.secret import Secret
from raftctl.waiting import Deadline

_WAIT_SLICE_SECONDS = 1.0
_POLL_SECONDS = 0.01
LATE_START_SECONDS = 0.2  # a killed START REPLICA can still start the receiver within this time
HEARTBEAT_SECONDS = 0.05  # how often an idle source sends a heartbeat; `Settings.deaf_seconds` depends on this
STOP_RECEIVER = "STOP REPLICA IO_THREAD FOR CHANNEL ''"

# MySQL keeps every option that a CHANGE REPLICATION SOURCE does not name. So these two lists name all that a DBA may
# have set for another source or account.
_RECEIVER_OPTIONS = (
    "SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 4294967295",  # reconnect every second for ever
    f"SOURCE_HEARTBEAT_PERIOD = {HEARTBEAT_SECONDS}",  # missing heartbeats reveal a silent source
    "SOURCE_BIND = '', NETWORK_NAMESPACE = ''",
    "SOURCE_SSL = 1, SOURCE_SSL_VERIFY_SERVER_CERT = 0",  # MySQL's own certificates have no host name
    "SOURCE_SSL_CAPATH = '', SOURCE_SSL_CERT = '', SOURCE_SSL_KEY = '', SOURCE_SSL_CRL = '', SOURCE_SSL_CRLPATH = ''",
    "SOURCE_SSL_CIPHER = '', SOURCE_TLS_VERSION = '', SOURCE_TLS_CIPHERSUITES = NULL",
    "GET_SOURCE_PUBLIC_KEY = 0",
    "IGNORE_SERVER_IDS = ()",  # any member may become the primary
)
# MySQL accepts these only while the applier is stopped.
_APPLIER_OPTIONS = (
    "SOURCE_AUTO_POSITION = 1, ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS = OFF",
    "SOURCE_CONNECTION_AUTO_FAILOVER = 0 /*!80027 , GTID_ONLY = 0 */",  # only the Raft log chooses the source
    # the applier must accept whatever the primary has committed
    "PRIVILEGE_CHECKS_USER = NULL, REQUIRE_ROW_FORMAT = 0, REQUIRE_TABLE_PRIMARY_KEY_CHECK = STREAM",
)
_CONFIGURED = """
SELECT COMPRESSION_ALGORITHM AS compression, HOST AS host, PORT AS port, PUBLIC_KEY_PATH AS note,
       AUTO_POSITION = '1' AS by_gtid,
       AUTO_POSITION = '1' AND SOURCE_CONNECTION_AUTO_FAILOVER = '0' /*!80027 AND GTID_ONLY = '0' */
       AND PRIVILEGE_CHECKS_USER IS NULL AND REQUIRE_ROW_FORMAT = 'NO' AND REQUIRE_TABLE_PRIMARY_KEY_CHECK = 'STREAM'
       AND SSL_ALLOWED = 'YES' AND CONNECTION_RETRY_INTERVAL = 1 AND CONNECTION_RETRY_COUNT = 4294967295
       AND ROUND(HEARTBEAT_INTERVAL, 3) = %s AS is_ours
FROM performance_schema.replication_connection_configuration
JOIN performance_schema.replication_applier_configuration USING (CHANNEL_NAME) WHERE CHANNEL_NAME = ''
"""


@dataclass(frozen=True, kw_only=True)
class Source:
    """The address of a source, and the account with which the replica logs in to it.

    `authority`: the CA file for the source's certificate, relative to the data directory. mysqld reads the file at each
    connect and sends no password to a server with another issuer. "" disables this check.
    `flusher`: the loopback address at which the flusher stands for this source, "" to connect directly."""

    host: str
    port: int
    user: str
    password: Secret
    authority: str
    flusher: str = ""

    @property
    def channel_options(self) -> tuple[str, int, str]:
        """SOURCE_HOST, SOURCE_PORT and SOURCE_PUBLIC_KEY_PATH."""
        if not self.flusher:
            return self.host, self.port, ""
        return self.flusher, flusher_address.PORT, flusher_address.note_for(self.host, self.port)


def stop_receiver(conn: Connection, *, spare: Collection[int], timeout: float) -> None:
    """Stop the receiver (I/O thread) and sync the relay log, for a failover (rule R3).

    Call this only on mysqld's own host. It may kill old sessions of raftctl, except the thread ids in `spare`."""
    stop_receiving(conn, spare=spare, timeout=timeout)
    try:
        sync_relay_logs(conn, timeout=timeout)  # the reported transactions must survive a power failure
    except MySQLError as error:
        # A running applier still reads a deleted file, and what it has applied is on disk.
        if not isinstance(error.__cause__, FileNotFoundError) or applier_state(conn) != "ON" or unapplied(conn):
            raise


def stop_receiving(conn: Connection, *, spare: Collection[int], timeout: float) -> None:
    """Stop the receiver (I/O thread). The applier continues.

    This function first kills the other sessions of `conn`'s account, because one of them may still run START REPLICA.
    `spare`: thread ids not to kill. Raises NotVerified if a session or the receiver does not end in time."""
    # A killed START REPLICA can still start the receiver, even after STOP REPLICA. So repeat the STOP for a while.
    late = LATE_START_SECONDS if end_own_sessions(conn, spare=spare, timeout=timeout) else 0.0
    for _ in Deadline(late).tries(_POLL_SECONDS):
        conn.execute(STOP_RECEIVER, timeout=timeout)
        conn.wait_until("the receiver to stop", lambda: receiver_state(conn) == "OFF", timeout)


def start_receiver(conn: Connection, *, timeout: float) -> None:
    """Start receiving from the configured source. Does not wait for the connection."""
    conn.execute("START REPLICA IO_THREAD FOR CHANNEL ''", timeout=timeout)
    conn.wait_until("the receiver to start", lambda: receiver_state(conn) != "OFF", timeout)


def start_applier(conn: Connection, *, timeout: float) -> None:
    conn.execute("START REPLICA SQL_THREAD FOR CHANNEL ''", timeout=timeout)
    conn.wait_until("the applier to start", lambda: applier_state(conn) == "ON", timeout)


def flusher_in_use(conn: Connection) -> tuple[str, tuple[str, int]] | None:
    """Return the channel's loopback address and the source behind it, None if it does not go through a flusher."""
    for row in conn.query(_CONFIGURED, (HEARTBEAT_SECONDS,)):
        if source := flusher_address.source_behind(row["host"], row["port"], row["note"]):
            return row["host"], source
    return None


def leave_flusher(conn: Connection, *, timeout: float) -> None:
    """Connect directly to the source behind the flusher, on a server whose controller has stopped. Can be repeated.

    mysqld syncs each event from before the change (rule R13). The relay log and the login stay, and so does each
    thread that runs. Raises NotApplied if the relay log would go (rule R5); the channel is then as it was."""
    if (in_use := flusher_in_use(conn)) is None:
        return
    sync_each_event(conn, on=True, timeout=timeout)
    was_receiving, was_applying = receiver_state(conn) != "OFF", applier_state(conn) == "ON"
    if not was_applying and (was_receiving or unapplied(conn)) and not replica_status(conn)["Last_SQL_Errno"]:
        with contextlib.suppress(MySQLError):  # if it stops at the first transaction, that shows below
            start_applier(conn, timeout=timeout)
            wait_applied(conn, unapplied(conn), timeout=_WAIT_SLICE_SECONDS)
    conn.execute(STOP_RECEIVER, timeout=timeout)  # this syncs the relay log
    try:
        _go_direct(conn, in_use[1], timeout=timeout)
    finally:
        if was_receiving and conn.is_open:
            start_receiver(conn, timeout=timeout)
    if not was_applying:
        end_applier(conn, timeout=timeout)


def _go_direct(conn: Connection, source: tuple[str, int], *, timeout: float) -> None:
    backlog = unapplied(conn)
    if backlog and applier_state(conn) != "ON":
        raise NotApplied(
            f"{conn.endpoint}: MySQL would delete the relay log, because the applier has stopped: "
            + _applier_error(conn),
            hint=Advice(
                "fix what stops the applier, and start it. Or give up the relay log with ",
                Verbatim("STOP REPLICA; RESET REPLICA"),
            ),
        )
    options = "SOURCE_HOST = %s, SOURCE_PORT = %s, SOURCE_PUBLIC_KEY_PATH = ''"
    erase(conn, clear(NOTHING), f"CHANGE REPLICATION SOURCE TO {options} FOR CHANNEL ''", source, timeout=timeout)
    _require_kept(conn, backlog)


def _require_kept(conn: Connection, backlog: GTIDSet) -> None:
    if dropped := backlog - unapplied(conn) - gtid_executed(conn):
        raise NotVerified(f"{conn.endpoint}: the applier stopped, and MySQL deleted {dropped.count()} transactions")


def stop_replica(conn: Connection, *, timeout: float) -> None:
    """Stop receiving and applying. In a failover, use `stop_receiver` instead (rule R3).

    Skips an applier that is not running: during a backup lock, MySQL would refuse to stop it (error 3857)."""
    both = "" if applier_state(conn) == "ON" else " IO_THREAD"
    conn.execute(f"STOP REPLICA{both} FOR CHANNEL ''", timeout=timeout)
    stopped = ("OFF", "OFF")
    conn.wait_until("replication to stop", lambda: (receiver_state(conn), applier_state(conn)) == stopped, timeout)


def receiver_state(conn: Connection) -> str:
    """Return ON, CONNECTING or OFF; OFF also without a source."""
    query = "SELECT SERVICE_STATE FROM performance_schema.replication_connection_status WHERE CHANNEL_NAME = ''"
    return conn.scalar(query) or "OFF"


def applier_state(conn: Connection) -> str:
    """Return ON or OFF. A server that has no replication source counts as OFF."""
    query = "SELECT SERVICE_STATE FROM performance_schema.replication_applier_status WHERE CHANNEL_NAME = ''"
    return conn.scalar(query) or "OFF"


def replica_status(conn: Connection) -> Row:
    """Return the default channel's row of SHOW REPLICA STATUS; an empty one if the server has no source."""
    return next((row for row in conn.query("SHOW REPLICA STATUS") if not row["Channel_Name"]), {})


def unapplied(conn: Connection) -> GTIDSet:
    """Return the received transactions that are not executed yet.

    The answer stays true only while the receiver is stopped."""
    row = conn.query(
        "SELECT (SELECT RECEIVED_TRANSACTION_SET FROM performance_schema.replication_connection_status"
        " WHERE CHANNEL_NAME = '') AS received, @@GLOBAL.gtid_executed AS executed"
    )[0]
    return GTIDSet.parse(row["received"] or "") - GTIDSet.parse(row["executed"])


def wait_applied(conn: Connection, gtids: GTIDSet, *, timeout: float) -> bool:
    """Wait until `gtids` are executed here. Returns False after `timeout` seconds.

    Raises MySQLError with the applier's error if the applier stops."""
    deadline = Deadline(timeout)
    while True:
        wait_seconds = min(_WAIT_SLICE_SECONDS, deadline.left)  # never 0, which means no limit
        timed_out = conn.scalar(
            "SELECT WAIT_FOR_EXECUTED_GTID_SET(%s, %s)", (str(gtids), wait_seconds), timeout=wait_seconds + conn.timeout
        )
        if not timed_out:
            return True
        if deadline.has_passed:
            return False
        if applier_state(conn) == "OFF":
            raise MySQLError(f"{conn.endpoint}: the applier has stopped: {_applier_error(conn)}")


def point_to(conn: Connection, source: Source, *, timeout: float, first_delay: int = 0) -> None:
    """Stop the receiver thread and change the source. The receiver stays stopped. `first_delay`: for a new channel.

    All received transactions must already be applied, because CHANGE REPLICATION SOURCE may discard them (rule R5).
    Otherwise this raises NotApplied. To save time, the applier keeps running if only the address or account changes.
    MySQL rolls back a partly received transaction when the new source's first event arrives. Manual:
    https://dev.mysql.com/doc/refman/8.4/en/change-replication-source-to.html"""
    configured = conn.query(_CONFIGURED, (HEARTBEAT_SECONDS,))
    has_our_options = bool(configured and configured[0]["is_ours"])
    conn.execute(STOP_RECEIVER, timeout=timeout)
    clearance = _all_applied(conn)
    if not has_our_options:
        end_replication(conn, timeout=timeout)
    if applier_state(conn) == "OFF":
        # All relay logs are applied, so RESET REPLICA loses nothing. If mysqld was killed while it deleted relay logs,
        # their index lists missing files. Replication then starts only after a reset (errors 1871, 1872).
        _reset(conn, clearance, timeout=timeout)
    options = _RECEIVER_OPTIONS + (() if has_our_options else _APPLIER_OPTIONS)
    if first_delay and not any(row["host"] for row in configured):
        options += (f"SOURCE_DELAY = {first_delay:d}",)
    _change_source(conn, clearance, source, configured, options, timeout=timeout)


def point_receiver_to(conn: Connection, source: Source, *, timeout: float) -> None:
    """Like `point_to`, but keep the relay log. `source` must have everything that is in it.

    MySQL keeps the relay log only while the applier runs (rule R5). Raises NotApplied if it does not, and NotVerified
    if it stopped at the last moment. The receiver must then stay off until a probe has seen the loss (rule R16)."""
    configured = conn.query(_CONFIGURED, (HEARTBEAT_SECONDS,))
    conn.execute(STOP_RECEIVER, timeout=timeout)
    if applier_state(conn) != "ON":
        raise NotApplied(f"{conn.endpoint}: the applier has stopped, so MySQL would delete the relay log")
    if any(not row["by_gtid"] and (row["host"], row["port"]) != source.channel_options[:2] for row in configured):
        raise NotApplied(f"{conn.endpoint}: SOURCE_AUTO_POSITION is off, and stays so until the relay log is applied")
    backlog = unapplied(conn)
    _change_source(conn, clear(NOTHING), source, configured, _RECEIVER_OPTIONS, timeout=timeout)
    _require_kept(conn, backlog)


def discard_relay_log(conn: Connection, elsewhere: GTIDSet, *, timeout: float) -> None:
    """Stop replication, and delete what was received but not applied. Raises OnlyCopy unless that is `elsewhere`.

    In the sync set, only a member that has forgotten may do this (rules R5, R13)."""
    end_replication(conn, timeout=timeout)
    _reset(conn, clear(unapplied(conn), elsewhere=elsewhere), timeout=timeout)


def set_delay(conn: Connection, seconds: int, *, timeout: float) -> None:
    """Change SOURCE_DELAY while the receiver runs, so that the relay log stays (rule R5). Raises NotApplied if not."""
    conn.execute("STOP REPLICA SQL_THREAD FOR CHANNEL ''", timeout=timeout)
    try:
        if receiver_state(conn) == "OFF":
            raise NotApplied(f"{conn.endpoint}: the receiver has stopped, so MySQL would delete the relay log")
        erase(conn, clear(NOTHING), "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = %s FOR CHANNEL ''", (seconds,))
    finally:
        start_applier(conn, timeout=timeout)


def clear_delay(conn: Connection, *, timeout: float) -> None:
    """Set SOURCE_DELAY to 0 and start the applier. The relay log stays (rule R5).

    While both threads are stopped, MySQL keeps it only if the statement names a position in it. That turns
    SOURCE_AUTO_POSITION off, so only a new primary may call this with a stopped receiver."""
    conn.execute("STOP REPLICA SQL_THREAD FOR CHANNEL ''", timeout=timeout)
    if receiver_state(conn) != "OFF":
        erase(conn, clear(NOTHING), "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 0 FOR CHANNEL ''", timeout=timeout)
    else:
        (status,) = conn.query("SHOW REPLICA STATUS FOR CHANNEL ''", timeout=timeout)
        erase(
            conn,
            clear(NOTHING),
            "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 0, SOURCE_AUTO_POSITION = 0, RELAY_LOG_FILE = %s,"
            " RELAY_LOG_POS = %s FOR CHANNEL ''",
            (status["Relay_Log_File"], status["Relay_Log_Pos"]),
            timeout=timeout,
        )
    start_applier(conn, timeout=timeout)


def read_delay(conn: Connection) -> int:
    sql = "SELECT DESIRED_DELAY FROM performance_schema.replication_applier_configuration WHERE CHANNEL_NAME = ''"
    return int(conn.scalar(sql) or 0)


def _reset(conn: Connection, clearance: Clearance, *, timeout: float) -> None:
    """Delete the relay log. RESET REPLICA also clears SOURCE_DELAY, so set that again."""
    delay = read_delay(conn)
    erase(conn, clearance, "RESET REPLICA FOR CHANNEL ''", timeout=timeout)
    if delay:
        erase(
            conn, clearance, "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = %s FOR CHANNEL ''", (delay,), timeout=timeout
        )


def _change_source(
    conn: Connection,
    clearance: Clearance,
    source: Source,
    configured: Sequence[Row],
    options: Sequence[str],
    *,
    timeout: float,
) -> None:
    # The DBA's compression stays, but the new source may not offer it.
    algorithms = {"uncompressed", *(configured[0]["compression"].lower().split(",") if configured else ())} - {""}
    erase(
        conn,
        clearance,
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = %s, SOURCE_PORT = %s, SOURCE_PUBLIC_KEY_PATH = %s,"
        " SOURCE_USER = %s, SOURCE_PASSWORD = %s, SOURCE_SSL_CA = %s, SOURCE_COMPRESSION_ALGORITHMS = %s,"
        f" {', '.join(options)} FOR CHANNEL ''",
        (*source.channel_options, source.user, source.password, source.authority, ",".join(sorted(algorithms))),
        timeout=timeout,
    )


def forget_source(conn: Connection, *, timeout: float) -> None:
    """Stop replication and remove its configuration: a primary has no source.

    Raises NotApplied if received transactions are not applied yet, because this deletes the relay log (rule R5)."""
    conn.execute(STOP_RECEIVER, timeout=timeout)
    clearance = _all_applied(conn)
    end_replication(conn, timeout=timeout)
    erase(conn, clearance, "RESET REPLICA ALL FOR CHANNEL ''", timeout=timeout)


def has_channels(conn: Connection) -> bool:
    return bool(conn.scalar("SELECT COUNT(*) FROM performance_schema.replication_connection_configuration"))


def reset_binary_logs(conn: Connection, clearance: Clearance, *, timeout: float) -> None:
    """Delete all binary logs and GTIDs."""
    erase(conn, clearance, ServerVersion.parse(conn.scalar("SELECT VERSION()")).reset_binary_logs, timeout=timeout)


def end_replication(conn: Connection, *, timeout: float) -> None:
    """Kill the applier with `end_applier`, then stop replication. Raises NotVerified."""
    end_applier(conn, timeout=timeout)
    stop_replica(conn, timeout=timeout)


def end_applier(conn: Connection, *, timeout: float) -> None:
    """Kill the applier and wait until it ends. Raises NotVerified after `timeout`.

    The current transaction is rolled back. If it was received completely, the applier repeats it at its next start.

    STOP REPLICA can be too slow: if the source dies while sending a transaction, STOP REPLICA waits a minute for the
    rest. Meanwhile the applier holds row locks."""
    # Wait until the applier has ended: STOP REPLICA still hangs if the thread has not noticed the kill (1 of 30 runs).
    end_sessions(conn, lambda: _coordinator(conn), timeout=timeout)


def _coordinator(conn: Connection) -> frozenset[int]:
    rows = conn.query(
        "SELECT PROCESSLIST_ID AS id FROM performance_schema.threads WHERE THREAD_ID IN ("
        " SELECT THREAD_ID FROM performance_schema.replication_applier_status_by_coordinator WHERE CHANNEL_NAME = ''"
        # With replica_parallel_workers = 0 there is no coordinator, and the applier is listed as worker 0.
        ") OR THREAD_ID IN (SELECT THREAD_ID FROM performance_schema.replication_applier_status_by_worker"
        " WHERE CHANNEL_NAME = '' AND WORKER_ID = 0)"
    )
    return frozenset(row["id"] for row in rows)


def _all_applied(conn: Connection) -> Clearance:
    if receiver_state(conn) != "OFF":
        raise NotVerified(f"{conn.endpoint}: the receiver did not stop")
    if left := unapplied(conn):
        raise NotApplied(
            f"{conn.endpoint}: {left.count()} received transactions are not applied yet: {left}",
            hint="wait until the applier has executed them, or fix what stops it",
        )
    return clear(left)


def _applier_error(conn: Connection) -> str:
    rows = conn.query(
        "SELECT LAST_ERROR_NUMBER AS code, LAST_ERROR_MESSAGE AS text"
        " FROM performance_schema.replication_applier_status_by_worker"
        " WHERE CHANNEL_NAME = '' AND LAST_ERROR_NUMBER <> 0"
    )
    if not rows:
        return "no error is recorded"
    return str(applier_failure(rows[0]["code"], rows[0]["text"]))
