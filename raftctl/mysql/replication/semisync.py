"""Set which replicas acknowledge commits, and how many must (rules R2, R6, R8).

Only the primary may have rpl_semi_sync_source_enabled = ON: on a replica the applier itself would wait for
acknowledgements. Turning it OFF releases every waiting commit: the client gets OK, although maybe no replica has the
transaction. So only two functions turn it off:

- `stop_waiting`, after the Raft log says that commits need no acknowledgement
- `source_off_if_idle`, while no commit waits

Manual: https://dev.mysql.com/doc/refman/8.4/en/replication-semisync.html
"""

from __future__ import annotations

import contextlib
import dataclasses
import threading
from collections.abc import Callable, Collection, Iterator

from raftctl.errors import MySQLError
from raftctl.mysql.binlog.events import EMPTY_TRANSACTION
from raftctl.mysql.connection.client import Connection, Endpoint, Row, connect
from raftctl.mysql.connection.errors import NotVerified
from raftctl.mysql.connection.sessions import WATCHER, end_own_sessions, kill, sessions_of
from raftctl.mysql.replication.relay_log import sync_each_event, sync_relay_logs
from raftctl.mysql.replication.replica import STOP_RECEIVER, receiver_state, start_receiver
from raftctl.mysql.server_config import SEMI_SYNC_TIMEOUT_MS

UNREACHABLE_ACKS = 1000  # more acknowledgements than any cluster has replicas
_SET_BEGINS_SECONDS = 0.015

_SOURCE_STATE = """
SELECT @@GLOBAL.rpl_semi_sync_source_enabled AS enabled,
       @@GLOBAL.rpl_semi_sync_source_wait_for_replica_count AS required_acks,
       @@GLOBAL.rpl_semi_sync_source_timeout AS timeout_ms,
       @@GLOBAL.rpl_semi_sync_source_wait_point AS wait_point,
       @@GLOBAL.rpl_semi_sync_source_wait_no_replica AS wait_no_replica,
       VARIABLE_VALUE = 'ON' AS in_force
FROM performance_schema.session_status WHERE VARIABLE_NAME = 'Rpl_semi_sync_source_status'
"""


def become_source(conn: Connection, required_acks: int, *, spare: Collection[int], timeout: float) -> None:
    """Make every commit wait for `required_acks` replicas (at least 1). Raises NotVerified.

    The Raft log must never promise more acknowledgements than the primary waits for (rule R6).
    To lower the number, change the Raft log first. To raise the number, call this function first.
    This may kill old sessions of raftctl, except the thread ids in `spare`."""
    assert required_acks >= 1, required_acks
    state = conn.query(_SOURCE_STATE, timeout=timeout)[0]
    if required_acks > _waits_for(state):
        end_own_sessions(conn, spare=spare, timeout=timeout)  # a delayed SET of an old session could undo the increase
        if state["enabled"]:  # read again: it may have fallen back to asynchronous replication meanwhile
            state = conn.query(_SOURCE_STATE, timeout=timeout)[0]
    if _has_fallen_back(state):
        _end_fallback(conn, timeout=timeout)
    _set_up_source(conn, required_acks, timeout=timeout)
    state = conn.query(_SOURCE_STATE, timeout=timeout)[0]
    wanted = {
        "enabled": 1,
        "required_acks": required_acks,
        "timeout_ms": SEMI_SYNC_TIMEOUT_MS,
        "wait_point": "AFTER_SYNC",
        "wait_no_replica": 1,
        "in_force": 1,
    }
    if state | {"in_force": 1} != wanted:
        wrong = ", ".join(f"{k} is {state[k]} instead of {v}" for k, v in wanted.items() if state[k] != v)
        raise NotVerified(f"{conn.endpoint}: the semi-sync settings did not take effect ({wrong})")
    if state != wanted:
        conn.wait_until("semi-sync to be active", lambda: _status(conn, "source_status") == "ON", timeout)


def raise_acks(conn: Connection, required_acks: int, *, timeout: float) -> None:
    """Make commits wait for at least `required_acks` replicas. Never lowers the number."""
    count = "rpl_semi_sync_source_wait_for_replica_count"
    conn.execute(
        f"SET GLOBAL {count} = GREATEST(CAST(@@GLOBAL.{count} AS SIGNED), %s)", (required_acks,), timeout=timeout
    )


def _set_up_source(conn: Connection, required_acks: int, *, timeout: float) -> None:
    """Set `required_acks`, then enable semi-sync, so that no commit uses an old count."""
    conn.execute(
        "SET GLOBAL rpl_semi_sync_source_timeout = %s, GLOBAL rpl_semi_sync_source_wait_point = AFTER_SYNC,"
        " GLOBAL rpl_semi_sync_source_wait_no_replica = ON,"
        " GLOBAL rpl_semi_sync_source_wait_for_replica_count = %s, GLOBAL rpl_semi_sync_source_enabled = ON",
        (SEMI_SYNC_TIMEOUT_MS, required_acks),
        timeout=timeout,
    )


def _has_fallen_back(state: Row) -> bool:
    """Whether the source has fallen back to asynchronous replication.

    That happens if somebody has shortened rpl_semi_sync_source_timeout and the timeout expires.
    MySQL returns to semi-sync only when a replica has caught up."""
    return bool(state["enabled"] and not state["in_force"])


def _end_fallback(conn: Connection, *, timeout: float) -> None:
    """Switch semi-sync on again after MySQL has fallen back to asynchronous replication.

    For this, it makes commits wait for an impossible number of replicas. The caller must then set the real number."""
    # With this count, MySQL cannot return to semi-sync by itself between the check and the SET below.
    _set_up_source(conn, UNREACHABLE_ACKS, timeout=timeout)
    if _has_fallen_back(conn.query(_SOURCE_STATE, timeout=timeout)[0]):
        # This SET also releases waiting commits. That is safe only because no commit waits in asynchronous replication.
        conn.execute(
            "SET GLOBAL rpl_semi_sync_source_wait_no_replica = OFF, GLOBAL rpl_semi_sync_source_wait_no_replica = ON",
            timeout=timeout,
        )


def require_acks(conn: Connection, required_acks: int, *, timeout: float) -> None:
    """Raise NotVerified unless commits wait for exactly `required_acks` replicas.

    0 means that commits must not wait."""
    waits = waits_for(conn, timeout=timeout)
    if waits != required_acks:
        raise NotVerified(f"{conn.endpoint}: commits wait for {waits} acknowledgements, not for {required_acks}")


def waits_for(conn: Connection, *, timeout: float) -> int:
    """Return how many acknowledgements a commit needs now.

    Returns 0 if the server is not a semi-sync source, or has fallen back to asynchronous replication."""
    return _waits_for(conn.query(_SOURCE_STATE, timeout=timeout)[0])


def _waits_for(state: Row) -> int:
    return int(state["required_acks"]) if state["enabled"] and state["in_force"] else 0


def stop_waiting(conn: Connection, *, timeout: float, needless: Collection[str] = ()) -> None:
    """Commit without acknowledgements from now on, and release all waiting commits.

    The waiting clients get OK even if no replica has their transactions. So call this only after the Raft log says that
    commits need no acknowledgement: from then on, no other member may be promoted (rule R6). Raises NotVerified.

    Replicas with the accounts `needless` must reconnect. Otherwise MySQL would hold up all logins for a second."""
    dump_threads = sessions_of(conn, *needless) if needless and waits_for(conn, timeout=timeout) else ()
    with _waking_ack_receiver(conn.endpoint, dump_threads) as wake_soon:
        wake_soon()
        conn.execute("SET GLOBAL rpl_semi_sync_source_enabled = OFF", timeout=timeout)
    conn.wait_until("semi-sync to be off", lambda: waits_for(conn, timeout=timeout) == 0, timeout)


def source_off_if_idle(conn: Connection, *, timeout: float, needless: str = "") -> bool:
    """Turn rpl_semi_sync_source_enabled off if the server is read-only and no commit waits.

    Turning it off while a commit waits would give the client an OK without a replica's acknowledgement.
    Returns whether the setting is off now. Takes up to a second, unless a replica with the account `needless` is
    connected: that one is disconnected."""
    with _waking_ack_receiver(conn.endpoint, sessions_of(conn, needless) if needless else ()) as wake_soon:
        return _source_off_if_idle(conn, timeout, wake_soon)


def _source_off_if_idle(conn: Connection, timeout: float, before_set: Callable[[], None]) -> bool:
    # Check read_only too: super_read_only already reads ON while its SET GLOBAL still waits for a commit.
    state = conn.query(
        "SELECT @@GLOBAL.rpl_semi_sync_source_enabled AS enabled, @@GLOBAL.gtid_owned AS owned,"
        " @@GLOBAL.read_only AND @@GLOBAL.super_read_only AS read_only",
        timeout=timeout,
    )[0]
    if not state["enabled"]:
        return True
    if not state["read_only"] or state["owned"] or waiting_sessions(conn):
        return False
    before_set()
    conn.execute("SET GLOBAL rpl_semi_sync_source_enabled = OFF", timeout=timeout)
    return True


@contextlib.contextmanager
def _waking_ack_receiver(endpoint: Endpoint, dump_threads: Collection[int]) -> Iterator[Callable[[], None]]:
    """MySQL's thread notices that it must end only after a second, or when something happens on a replica's socket."""

    def wake() -> None:
        with contextlib.suppress(MySQLError):
            for session in dump_threads:
                kill(other, session)

    def wake_soon() -> None:
        if dump_threads:
            timer = threading.Timer(_SET_BEGINS_SECONDS, wake)
            timer.start()
            stack.callback(timer.join)

    with contextlib.ExitStack() as stack:
        try:
            if dump_threads:
                other = stack.enter_context(connect(dataclasses.replace(endpoint, program=WATCHER), timeout=1.0))
        except MySQLError:
            dump_threads = ()
        yield wake_soon


def become_replica(conn: Connection, *, acknowledging: bool, timeout: float) -> None:
    """Switch this replica's acknowledgements on or off.

    A replica begins to acknowledge with a relay log that it syncs after every event (rule R2). That may be too slow
    for a busy primary. A replica that does not acknowledge leaves the syncing to Linux, so it can catch up.

    MySQL reads rpl_semi_sync_replica_enabled when the receiver connects, so this restarts a receiver that has the old
    value. If `acknowledging` is true, everything that the replica has received is on disk when this returns. The
    replica then acknowledges as soon as it is connected to a semi-sync source. Raises NotVerified."""
    synced = conn.scalar("SELECT @@GLOBAL.sync_relay_log") == 1
    was_told = bool(conn.scalar("SELECT @@GLOBAL.rpl_semi_sync_replica_enabled"))
    receives = receiver_state(conn) != "OFF"
    if not acknowledging or not synced:
        conn.execute("SET GLOBAL rpl_semi_sync_replica_enabled = OFF", timeout=timeout)
    acknowledges = _status(conn, "replica_status") == "ON"
    as_wanted = was_told == acknowledges == acknowledging and (synced or not acknowledging)
    # If the receiver was connecting when rpl_semi_sync_replica_enabled changed, it may have read the old value. It then
    # acknowledges anyway, or fails a moment later (error 13117). So its current status alone proves nothing.
    restart = receives and not as_wanted
    if restart:
        conn.execute(STOP_RECEIVER, timeout=timeout)
        conn.wait_until("the receiver to stop", lambda: receiver_state(conn) == "OFF", timeout)
    if acknowledging:
        # Enable semi-sync last: if the sync times out on a slow disk, the replica must not look ready to acknowledge.
        sync_each_event(conn, on=True, timeout=timeout)
        sync_relay_logs(conn, timeout=timeout)
        conn.execute("SET GLOBAL rpl_semi_sync_replica_enabled = ON", timeout=timeout)
    else:
        sync_each_event(conn, on=False, timeout=timeout)
    if restart:
        start_receiver(conn, timeout=timeout)
    if not acknowledging and _status(conn, "replica_status") == "ON":
        raise NotVerified(f"{conn.endpoint}: semi-sync was turned off, but this replica still acknowledges writes")


def flush_pending_acks(conn: Connection, *, timeout: float) -> None:
    """Write an empty transaction, so that replicas acknowledge earlier ones.

    A replica can receive a transaction and never acknowledge it, for example if the connection breaks.
    The source does not resend it. So the commit waits until a replica acknowledges a later transaction.

    Call this on the primary when all of these are true: commits are waiting; enough semi-sync replicas are
    connected; `gtid_owned` does not change. Like any other commit, the call can block `conn`."""
    conn.execute(EMPTY_TRANSACTION, timeout=timeout)


def release_waiting_commits(conn: Connection, *, timeout: float) -> None:
    """Call this on a primary without a controller, after its replicas have connected again. It may close `conn`.

    A commit that began to wait under raftctl's timeout would otherwise wait for the application's next one."""
    if waiting_sessions(conn):
        with contextlib.suppress(MySQLError):  # it waits too, until a replica is back
            flush_pending_acks(conn, timeout=timeout)


def waiting_sessions(conn: Connection) -> int:
    """Return how many sessions wait for an acknowledgement.

    Sessions queued behind them in the commit do not count."""
    return int(_status(conn, "source_wait_sessions") or 0)


def _status(conn: Connection, name: str) -> str | None:
    """Return the status variable Rpl_semi_sync_`name`, None without the plugin."""
    value: str | None = conn.scalar(
        "SELECT VARIABLE_VALUE FROM performance_schema.session_status WHERE VARIABLE_NAME = %s",
        (f"Rpl_semi_sync_{name}",),
    )
    return value
