"""Fence a mysqld with SQL: make sure that it can no longer acknowledge writes (rule R8).

Each function tries one step. `raftctl.controller.fencing` chooses the next step, up to SIGKILL.

While commits wait for a replica's acknowledgement:
- SET GLOBAL super_read_only hangs.
- Never use SHUTDOWN or SIGTERM, or turn semi-sync off. Clients would get OK for unreplicated writes.
- offline_mode is safe, because the waiting clients get an error."""

from __future__ import annotations

import contextlib

from raftctl.cluster.names import ADMIN_USER, FENCER_USER, REPLICATION_USERS_LIKE
from raftctl.mysql.connection.client import Connection, temporarily
from raftctl.mysql.connection.errors import LockWaitTimeout, NotVerified
from raftctl.mysql.connection.session_settings import LOCK_WAIT_SECONDS
from raftctl.mysql.connection.sessions import kill
from raftctl.mysql.sources import threads
from raftctl.waiting import Deadline

# Replicas are excluded by account, because they look like clients until their dump starts.
_CLIENTS = """
SELECT ID AS id FROM performance_schema.processlist
WHERE USER NOT IN ('system user', 'event_scheduler', 'unauthenticated user', %s, %s) AND USER NOT LIKE %s
  AND COMMAND <> 'Daemon'
"""
_WAITING_COMMITS = """
SELECT VARIABLE_VALUE FROM performance_schema.session_status WHERE VARIABLE_NAME = 'Rpl_semi_sync_source_wait_sessions'
"""
_SHORT_WAIT_SECONDS = 1


def is_read_only(conn: Connection, *, timeout: float) -> bool:
    """Whether both read_only and super_read_only are ON.

    super_read_only alone is not enough: it already shows ON while its SET GLOBAL statement is still blocked."""
    return bool(conn.scalar("SELECT @@GLOBAL.read_only AND @@GLOBAL.super_read_only", timeout=timeout))


def set_offline(conn: Connection, *, timeout: float) -> None:
    """Set offline_mode: disconnect and refuse all users who lack CONNECTION_ADMIN.

    Clients get an error, and so do replicas unless `accounts.lift_limits` gave them that privilege.
    But mysqld does not cancel commits that wait for a replica.
    These commits must never be acknowledged. So the caller must then kill mysqld or promote another member.
    Raises StatementTimeout if the SET hangs, for example because a waiting CREATE USER blocks it."""
    conn.execute("SET GLOBAL offline_mode = ON", timeout=timeout)
    if not conn.scalar("SELECT @@GLOBAL.offline_mode", timeout=timeout):
        raise NotVerified(f"{conn.endpoint}: offline_mode is not ON")


def stay_offline(conn: Connection, *, timeout: float) -> None:
    """Like `set_offline`, and it outlasts a restart."""
    conn.execute("SET PERSIST offline_mode = ON", timeout=timeout)


def end_client_sessions(conn: Connection, *, timeout: float) -> int:
    """Kill all current client sessions and return their number.

    Sessions of controllers and replicas are not killed, nor are MySQL's internal threads. A killed session
    that waits for an acknowledgement remains in the server without its client. The next call counts it again.
    Raises NotVerified if killing the sessions takes more than `timeout` seconds."""
    deadline = Deadline(timeout)
    spared = (ADMIN_USER, FENCER_USER, REPLICATION_USERS_LIKE)
    sessions = [row["id"] for row in conn.query(_CLIENTS, spared, timeout=timeout)]
    for done, session in enumerate(sessions):
        if deadline.has_passed:
            raise NotVerified(f"{conn.endpoint}: killed only {done} of {len(sessions)} sessions in {timeout:g} s")
        kill(conn, session)
    return len(sessions)


def end_sources(conn: Connection, *, timeout: float) -> None:
    """End the channels from outside sources, which write to a read-only server too (rule R22). Raises NotVerified.

    `timeout` is for the appliers. The queries have the connection's own, because a busy server answers slowly."""
    if threads.applies(conn) and not threads.end_channels(conn, seconds=timeout):
        raise NotVerified(f"{conn.endpoint}: the applier of a source has not ended within {timeout:g} s")


def set_super_read_only(conn: Connection, *, timeout: float) -> bool:
    """Make the server read-only, unless a statement or commit is still running.

    Returns True if no change of data is in progress and none can start. Returns False if something is still running
    after a second; then nothing has changed. `timeout` must be longer than that second."""
    try:
        with _short_lock_wait(conn, timeout):
            _refuse_writes(conn, timeout)
    except LockWaitTimeout:
        return False
    return is_read_only(conn, timeout=timeout)


def require_no_waiting_commit(conn: Connection, *, timeout: float) -> None:
    """Raise NotVerified if a session still waits for a replica's acknowledgement after `timeout` seconds.

    A read-only server can have such a session: FLUSH statements go to the binary log without the lock that
    super_read_only waits for. raftctl's own empty transaction is one of them. KILL does not end the wait."""
    conn.wait_until(
        "a statement that no replica acknowledges",
        lambda: not int(conn.scalar(_WAITING_COMMITS, timeout=timeout) or 0),
        timeout,
    )


def stop_writes(conn: Connection, *, timeout: float, wait: int = _SHORT_WAIT_SECONDS) -> None:
    """Make the server read-only, and prove that no commit is in progress.

    Raises LockWaitTimeout if a commit or statement still runs after `wait` seconds. `timeout` must be longer."""
    with _short_lock_wait(conn, timeout, wait):
        _refuse_writes(conn, timeout)
        # SET GLOBAL proves nothing: it returns at once if another session is still setting super_read_only.
        # This lock waits for every commit, and for every statement that may still write.
        try:
            conn.execute("FLUSH TABLES WITH READ LOCK", timeout=timeout)
        finally:
            if conn.is_open:  # MySQL keeps the lock if the statement gives up waiting for an open table
                conn.execute("UNLOCK TABLES", timeout=timeout)


def allow_writes(conn: Connection, *, timeout: float | None = None) -> None:
    """Turn read_only off, and with it super_read_only."""
    conn.execute("SET GLOBAL read_only = OFF", timeout=timeout)


def set_online(conn: Connection) -> None:
    conn.execute("SET GLOBAL offline_mode = OFF")


def _refuse_writes(conn: Connection, timeout: float) -> None:
    """Turn on both super_read_only and read_only.

    After SET PERSIST read_only = OFF, mysqld can start with only super_read_only on. Such a server accepts writes, and
    setting super_read_only again changes nothing."""
    conn.execute("SET GLOBAL super_read_only = ON", timeout=timeout)
    conn.execute("SET GLOBAL read_only = ON", timeout=timeout)


def _short_lock_wait(
    conn: Connection, timeout: float, wait: int = _SHORT_WAIT_SECONDS
) -> contextlib.AbstractContextManager[None]:
    assert timeout > wait, timeout
    sql = "SET SESSION lock_wait_timeout = %s"
    return temporarily(conn, sql, (wait,), (LOCK_WAIT_SECONDS,), timeout=timeout)
