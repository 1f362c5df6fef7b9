"""Replace a server's data with a copy from another server (the CLONE plugin).

From a replica, CLONE copies the replication channel but not the relay logs: see `forget_copied_channel`.

Manual: https://dev.mysql.com/doc/refman/8.4/en/clone-plugin-remote.html"""

from __future__ import annotations

import contextlib
import enum
import re
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.accounts import changing_accounts, stored_form
from raftctl.mysql.connection.client import Connection, Row, connect
from raftctl.mysql.connection.errors import AccessDenied, ConnectionLost, NotVerified
from raftctl.mysql.erasing import NOTHING, Clearance, clear, erase
from raftctl.mysql.fencing import end_client_sessions
from raftctl.mysql.option_files import read_options
from raftctl.mysql.replication.replica import Source, end_replication
from raftctl.secret import Secret

_RESTART_FAILED = 3707  # ER_RESTART_SERVER_FAILED: cloned, but nothing restarts mysqld
_XA_REFUSED = 1401  # ER_XAER_RMERR: the answer of XA RECOVER to an account without XA_RECOVER_ADMIN
_STATEMENT_SECONDS = 5.0
_DONOR_ERROR = 3862  # ER_CLONE_DONOR
_TOO_MANY_CLONES = 3634  # ER_CLONE_TOO_MANY_CONCURRENT_CLONES
# From ER_CLONE_DONOR_VERSION to ER_CLONE_ENCRYPTION, and ER_CLONE_NETWORK_PACKET
_MISMATCHES: Final = frozenset({*range(3864, 3873), 3957})
_CANNOT_CREATE: Final = 1006  # ER_CANT_CREATE_DB
_NOWHERE: Final = "/dev/null/raftctl-only-checks"
DROP_DATA = "DROP DATA"  # the first stage
BANDWIDTH_MAX: Final = 4095  # MiB a second. MySQL accepts more, but converts it to bytes in 32 bits

_DEBIAN_FILE: Final = Path("/etc/mysql/debian.cnf")
DEBIAN_USER: Final = "debian-sys-maint"


class AfterClone(enum.Enum):
    """Whether mysqld restarts by itself after a CLONE, to use the donor's data."""

    RESTARTS = "restarts"  # mysqld exits with status 16, and its supervisor restarts it
    MUST_BE_STARTED = "must-be-started"  # it has shut down, or is about to


@dataclass(frozen=True)
class CloneProgress:
    """The progress of a CLONE.

    `state`: "In Progress", "Completed", "Failed" or "Interrupted". `stage`: the latest one, such as "FILE COPY" or
        "RECOVERY".
    `bytes_done`, `bytes_estimated`: the sum of all stages so far, so the estimate grows with each stage.
    `began`: the server's time at the start. It identifies a CLONE, also after restarts.
    `dropped_tables`: since mysqld's start, rounded. It shows the progress of the first stage, which has no bytes."""

    state: str
    stage: str
    bytes_done: int
    bytes_estimated: int
    error: str = ""
    began: str = ""
    dropped_tables: int = 0


class Mismatch(MySQLError):
    """MySQL cannot CLONE between these two servers, until somebody changes one of them."""


def check_clone(conn: Connection, donor: Source, *, timeout: float) -> None:
    """Let MySQL make its checks for a CLONE from `donor`, while this server goes on working.

    MySQL logs in, and compares versions, plugins and settings, before it creates the target directory. So a CLONE into
    a directory that cannot exist only checks. It hides the last CLONE from `clone_progress` until mysqld restarts.

    Raises Mismatch, or another MySQLError for an obstacle that may pass."""
    host = _allow(conn, donor)
    try:
        conn.execute(
            "CLONE INSTANCE FROM %s@%s:%s IDENTIFIED BY %s DATA DIRECTORY = %s REQUIRE SSL",
            (donor.user, host, donor.port, donor.password, _NOWHERE),
            timeout=timeout,
        )
    except MySQLError as error:
        if error.code in _MISMATCHES:
            raise Mismatch(str(error).removeprefix(f"{conn.endpoint}: "), code=error.code) from None
        if error.code != _CANNOT_CREATE:
            raise


def _allow(conn: Connection, donor: Source) -> str:
    """Allow a CLONE from `donor`, and return its host as the statement must name it."""
    host = donor.host.lower()  # MySQL compares it with the list in lower case
    if ":" in host:  # MySQL splits each entry of clone_valid_donor_list at its first colon
        raise Mismatch(
            f"MySQL cannot CLONE from an IPv6 address such as {host}, but only from a host name for it",
            hint="give each member a host name as its address",
        )
    conn.execute("SET GLOBAL clone_valid_donor_list = %s", (f"{host}:{donor.port}",), timeout=_STATEMENT_SECONDS)
    conn.execute("SET GLOBAL clone_ssl_ca = %s", (donor.authority or None,), timeout=_STATEMENT_SECONDS)
    return host


def clone_from(conn: Connection, donor: Source, clearance: Clearance, *, timeout: float) -> AfterClone:
    """Replace this server's data, including accounts, with the donor's.

    Stops replication and leaves it stopped. `timeout` limits the CLONE statement. `donor.user` needs BACKUP_ADMIN on
    the donor. If the result is RESTARTS, wait until mysqld is up, then check the outcome with `clone_progress`.

    Raises NotVerified if replication does not stop. The server then stays in offline_mode, and the caller must kill it.
    Raises MySQLError if MySQL refuses the CLONE. The server is then read-only and accepts clients again."""
    host = _allow(conn, donor)
    # CLONE needs super_read_only off, so offline_mode must keep the clients out
    conn.execute("SET GLOBAL offline_mode = ON", timeout=_STATEMENT_SECONDS)
    try:
        # CLONE's own STOP REPLICA can wait for ever for a partly received transaction (MySQL 9.7.4)
        end_replication(conn, timeout=_STATEMENT_SECONDS)
    except MySQLError as error:  # for example, MySQL refuses to stop the applier during a backup lock
        raise NotVerified(f"cannot stop replication: {error}") from None
    # offline_mode spares accounts like root. Their new sessions start read-only, until the restart that ends a CLONE.
    try:
        conn.execute("SET GLOBAL transaction_read_only = ON", timeout=_STATEMENT_SECONDS)
        with contextlib.suppress(NotVerified):
            end_client_sessions(conn, timeout=_STATEMENT_SECONDS)
        conn.execute("SET GLOBAL super_read_only = OFF", timeout=_STATEMENT_SECONDS)
    except MySQLError:
        _reopen(conn)
        raise
    try:
        erase(
            conn,
            clearance,
            "CLONE INSTANCE FROM %s@%s:%s IDENTIFIED BY %s REQUIRE SSL",
            (donor.user, host, donor.port, donor.password),
            timeout=timeout,
        )
    except ConnectionLost:
        return AfterClone.RESTARTS
    except MySQLError as error:
        if error.code == _RESTART_FAILED:
            return AfterClone.MUST_BE_STARTED
        _reopen(conn)
        raise
    return AfterClone.RESTARTS


def bandwidth(conn: Connection) -> int:
    """Return what `limit_bandwidth` changes."""
    return int(conn.scalar("SELECT @@GLOBAL.clone_max_network_bandwidth"))


def limit_bandwidth(conn: Connection, mebibytes: int) -> None:
    """Limit what this server receives in each second of a CLONE, until it restarts. 0 means no limit.

    A running CLONE follows within seconds. clone_max_data_bandwidth would also slow a backup's local CLONE."""
    conn.execute("SET GLOBAL clone_max_network_bandwidth = %s", (mebibytes,))


def _reopen(conn: Connection) -> None:
    """Undo the preparations for a CLONE that has failed. Without a connection, the next CLONE's restart does it."""
    if conn.is_open:
        conn.execute("SET GLOBAL transaction_read_only = OFF, GLOBAL super_read_only = ON", timeout=_STATEMENT_SECONDS)
        conn.execute("SET GLOBAL offline_mode = OFF", timeout=_STATEMENT_SECONDS)


def forget_copied_channel(conn: Connection, *, timeout: float, every: bool = False) -> None:
    """After a completed CLONE from a replica, remove the channel before anything looks at it.

    It has the donor's account, whose lock would not keep this member out (rule R6), and the donor's positions in this
    server's old relay log. MySQL 9.7.4 may also crash (std::bad_alloc) if a query reads it in performance_schema.
    `every`: also the named channels, such as those of a primary's sources."""
    which = "" if every else " FOR CHANNEL ''"
    erase(conn, clear(NOTHING), f"RESET REPLICA ALL{which}", timeout=timeout)  # the CLONE's clearance covers it


def clone_progress(conn: Connection) -> CloneProgress | None:
    """Return the running or the last CLONE into this server, None if there was none."""
    rows = conn.query(
        # After a restart of mysqld, an interrupted CLONE is still "In Progress", but has no session.
        "SELECT IF(status.STATE = 'In Progress' AND status.PID = 0, 'Interrupted', status.STATE) AS state,"
        " status.ERROR_MESSAGE AS error, CAST(status.BEGIN_TIME AS CHAR) AS began,"
        " stage.STAGE AS stage,"
        " stage.DATA AS bytes_done, stage.ESTIMATE AS bytes_estimated"
        " FROM performance_schema.clone_status AS status"
        " JOIN performance_schema.clone_progress AS stage USING (ID)"
        " WHERE status.DESTINATION = 'LOCAL INSTANCE'"  # a backup's CLONE into a directory shows here, too
        " AND stage.STATE <> 'Not Started' ORDER BY stage.BEGIN_TIME"
    )
    if not rows:
        return None
    is_dropping = (rows[-1]["state"], rows[-1]["stage"]) == ("In Progress", DROP_DATA)
    dropped = int(conn.query("SHOW GLOBAL STATUS LIKE 'Com_drop_table'")[0]["Value"]) if is_dropping else 0
    return CloneProgress(
        state=rows[-1]["state"],
        stage=rows[-1]["stage"],
        bytes_done=int(sum(row["bytes_done"] or 0 for row in rows)),
        bytes_estimated=int(sum(row["bytes_estimated"] or 0 for row in rows)),
        error=rows[-1]["error"],
        began=rows[-1]["began"] or "",
        dropped_tables=dropped // 100 * 100,
    )


def discard_prepared_xa(conn: Connection) -> int:
    """Roll back the prepared XA transactions, but only while a CLONE drops this server's data. Return their number.

    Their locks block the CLONE for ever, and survive a restart. Nothing is decided for the application: the donor
    keeps its prepared transactions, and the copy has them again. Raises MySQLError. Do not use `conn` afterwards."""
    progress = clone_progress(conn)
    if progress is None or (progress.state, progress.stage) != ("In Progress", DROP_DATA):
        return 0
    try:
        prepared = conn.query("XA RECOVER CONVERT XID")
    except MySQLError as error:
        if error.code != _XA_REFUSED:
            raise
        raise MySQLError(
            "cannot look for prepared XA transactions, which block a CLONE: raftctl's account lacks XA_RECOVER_ADMIN."
            " `raftctl bootstrap` grants it, if it can log in with the DBA's account"
        ) from None
    conn.execute("SET SESSION sql_log_bin = 0")
    clearance = clear(NOTHING)  # that of the running CLONE covers them
    for row in prepared:
        erase(conn, clearance, f"XA ROLLBACK {xid_of(row)}")
    return len(prepared)


def xid_of(row: Row) -> str:
    """Write a row of `XA RECOVER CONVERT XID` as XA statements take it. Plain text stays readable."""
    xid, length = bytes.fromhex(row["data"].removeprefix("0x")), row["gtrid_length"]
    parts = xid[:length], xid[length:]
    texts = (f"'{part.decode()}'" if re.fullmatch(rb"[-\w.:]*", part) else f"X'{part.hex()}'" for part in parts)
    return f"{', '.join(texts)}, {row['formatID']:d}"


def was_refused(conn: Connection) -> bool:
    """Whether the last CLONE into this server failed before it changed any data.

    MySQL begins the first stage, which deletes the data, only after all checks (`Client::set_locators` in
    plugin/clone/src/clone_client.cc)."""
    return clone_progress(conn) is None


def last_clone(conn: Connection) -> str:
    """Return `CloneProgress.began` of the last CLONE, "" if there was none."""
    began = "SELECT CAST(BEGIN_TIME AS CHAR) FROM performance_schema.clone_status WHERE DESTINATION = 'LOCAL INSTANCE'"
    return str(conn.scalar(began) or "")


def is_cloning(conn: Connection) -> bool:
    """Whether a CLONE is replacing this server's data.

    A CLONE continues after the session that started it has ended. The plugin must be loaded."""
    progress = clone_progress(conn)
    return progress is not None and progress.state == "In Progress"


def restore_debian_password(conn: Connection) -> None:
    """Give DEBIAN_USER this host's password again, if a CLONE has brought the donor's. Raises MySQLError.

    Debian's and Ubuntu's packages rotate logs and upgrade MySQL with that account. Each host has another password.
    This sets its hash, because validate_password or the password history may refuse the password itself."""
    try:
        data = _DEBIAN_FILE.read_bytes()
    except OSError:
        return
    options = read_options("", {"client"}, read={"": data}.get, list_directory=lambda _: ())
    login = {option.name: option.value for option in options}
    if login.get("user") != DEBIAN_USER or not login.get("password") or not last_clone(conn):
        return
    if not conn.scalar("SELECT COUNT(*) FROM mysql.user WHERE user = %s AND host = 'localhost'", (DEBIAN_USER,)):
        return
    password = Secret(login["password"])
    try:
        connect(replace(conn.endpoint, user=DEBIAN_USER, password=password, program="")).close()
    except AccessDenied:
        hashed = stored_form(password)
        with changing_accounts(conn) as change:
            change.execute(
                "ALTER USER %s@'localhost' IDENTIFIED WITH caching_sha2_password AS %s", (DEBIAN_USER, hashed)
            )


def is_donor_busy(error: Exception) -> bool:
    """Whether the donor serves another CLONE. MySQL gives the donor's error number only within its message."""
    return isinstance(error, MySQLError) and error.code == _DONOR_ERROR and f": {_TOO_MANY_CLONES} :" in str(error)
