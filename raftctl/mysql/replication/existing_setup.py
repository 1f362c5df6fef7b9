"""Read and change what a DBA has set up by hand on a server: variables, plugins and replication.

Bootstrap uses this to adopt a running server, and to put it back if that fails. It works with the semi-sync plugins of
both generations. Each function raises MySQLError."""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, Final

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.accounts import changing_accounts, changing_plugins, is_own, unlogged_and_writable
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.sessions import kill
from raftctl.mysql.connection.variables import column, pairs
from raftctl.mysql.erasing import NOTHING, clear, erase
from raftctl.mysql.observe.server_facts import global_variables
from raftctl.mysql.option_files import current_name
from raftctl.mysql.replication.replica import (
    STOP_RECEIVER,
    applier_state,
    receiver_state,
    replica_status,
    start_applier,
    start_receiver,
    stop_replica,
    unapplied,
    wait_applied,
)
from raftctl.mysql.server_config import PLUGINS
from raftctl.mysql.write_gate import WriteGate
from raftctl.reports.error_texts import applier_failure
from raftctl.secret import Secret
from raftctl.waiting import Deadline

# The semi-sync plugins from before MySQL 8.0.26. A server cannot have both generations.
FORMER_PLUGINS: Final = {"rpl_semi_sync_master": "semisync_master.so", "rpl_semi_sync_slave": "semisync_slave.so"}
CURRENT_NAMES: Final = dict(zip(FORMER_PLUGINS, ("rpl_semi_sync_source", "rpl_semi_sync_replica"), strict=True))
LIBRARIES: Final = PLUGINS | FORMER_PLUGINS | {"group_replication": "group_replication.so"}
SOURCE_SWITCH: Final = "rpl_semi_sync_source_enabled"
STOP_SECONDS: Final = 120.0  # an applier first finishes its transactions
_ON: Final = (SOURCE_SWITCH, "ON")
_BUSY_SECONDS: Final = 5.0
_RETRY_SECONDS: Final = 0.005
_NEED_NO_APPLIER: Final = frozenset(
    {"binlog_format", "replica_parallel_workers", "replica_parallel_type", "replica_preserve_commit_order"}
)
# Options of CHANGE REPLICATION SOURCE, and their columns in mysql.slave_master_info.
_SOURCE_COLUMNS: Final = {
    "SOURCE_HOST": "Host",
    "SOURCE_PORT": "Port",
    "SOURCE_USER": "User_name",
    "SOURCE_PASSWORD": "User_password",
    "SOURCE_BIND": "Bind",
    "SOURCE_CONNECT_RETRY": "Connect_retry",
    "SOURCE_RETRY_COUNT": "Retry_count",
    "SOURCE_HEARTBEAT_PERIOD": "Heartbeat",
    "SOURCE_SSL": "Enabled_ssl",
    "SOURCE_SSL_CA": "Ssl_ca",
    "SOURCE_SSL_CAPATH": "Ssl_capath",
    "SOURCE_SSL_CERT": "Ssl_cert",
    "SOURCE_SSL_KEY": "Ssl_key",
    "SOURCE_SSL_CIPHER": "Ssl_cipher",
    "SOURCE_SSL_VERIFY_SERVER_CERT": "Ssl_verify_server_cert",
    "SOURCE_SSL_CRL": "Ssl_crl",
    "SOURCE_SSL_CRLPATH": "Ssl_crlpath",
    "SOURCE_TLS_VERSION": "Tls_version",
    "SOURCE_COMPRESSION_ALGORITHMS": "Master_compression_algorithm",
    "NETWORK_NAMESPACE": "Network_namespace",
    "SOURCE_PUBLIC_KEY_PATH": "Public_key_path",
    "GET_SOURCE_PUBLIC_KEY": "Get_public_key",
}
SourceOptions = dict[str, Any]


class RunState(msgspec.Struct, frozen=True, kw_only=True):
    """A running server's state that its option files do not show. Variables have their current names."""

    variables: dict[str, str]
    dynamic: frozenset[str] = frozenset()  # set since the start
    persisted: dict[str, str] = {}  # by the name that SET PERSIST stored
    plugins: frozenset[str] = frozenset()  # the loaded ones among LIBRARIES
    has_source: bool = False
    receiver: str = "OFF"  # ON, CONNECTING or OFF
    applies: bool = False
    applier_error: str = ""
    acknowledges: bool = False
    semi_sync_clients: int = 0

    def is_on(self, name: str) -> bool:
        return self.variables.get(name) == "ON"

    @property
    def replicates(self) -> bool:
        return self.receiver == "ON" and self.applies

    @property
    def semi_sync(self) -> dict[str, str]:
        return {name: value for name, value in self.variables.items() if name.startswith("rpl_semi_sync_")}


def read_state(conn: Connection) -> RunState:
    status = _by_current_name(pairs(conn, "SHOW GLOBAL STATUS LIKE 'Rpl\\_semi\\_sync\\_%'"))
    sources = pairs(conn, "SELECT VARIABLE_NAME, VARIABLE_SOURCE FROM performance_schema.variables_info")
    replica = replica_status(conn)
    return RunState(
        variables=_by_current_name(global_variables(conn)),
        dynamic=frozenset(current_name(name) for name, source in sources.items() if source == "DYNAMIC"),
        persisted=pairs(conn, "SELECT VARIABLE_NAME, VARIABLE_VALUE FROM performance_schema.persisted_variables"),
        plugins=loaded_plugins(conn),
        has_source=bool(replica),
        receiver=receiver_state(conn),
        applies=applier_state(conn) == "ON",
        applier_error=str(applier_failure(code, replica["Last_SQL_Error"]))
        if (code := replica and replica["Last_SQL_Errno"])
        else "",
        acknowledges=status.get("Rpl_semi_sync_replica_status") == "ON",
        semi_sync_clients=int(status.get("Rpl_semi_sync_source_clients", 0)),
    )


def set_by_options(conn: Connection) -> frozenset[str]:
    """Return the variables that have their values from an option file or the command line."""
    sources = pairs(conn, "SELECT VARIABLE_NAME, VARIABLE_SOURCE FROM performance_schema.variables_info")
    return frozenset(current_name(name) for name, source in sources.items() if source not in ("COMPILED", "DYNAMIC"))


def _by_current_name(values: Mapping[str, str]) -> dict[str, str]:
    return {current_name(name): value for name, value in values.items()}


def loaded_plugins(conn: Connection) -> frozenset[str]:
    found = pairs(conn, "SELECT PLUGIN_NAME, PLUGIN_STATUS FROM information_schema.PLUGINS")
    return frozenset(name for name in LIBRARIES if found.get(name) == "ACTIVE")


# --- variables ----------------------------------------------------------------------------------------


def set_variables(conn: Connection, wanted: Mapping[str, str]) -> None:
    """Run SET GLOBAL, in this order, for each variable that exists and has another value.

    Stops the applier meanwhile if a variable needs that."""
    found = pairs(conn, "SHOW GLOBAL VARIABLES")
    names = {current_name(name): name for name in found} | {name: name for name in found}
    differing = {names[name]: value for name, value in wanted.items() if found.get(names.get(name, ""), value) != value}
    pauses = bool(_NEED_NO_APPLIER & differing.keys()) and applier_state(conn) == "ON"
    if pauses:
        conn.execute("STOP REPLICA SQL_THREAD FOR CHANNEL ''", timeout=STOP_SECONDS)
    try:
        # Semi-sync goes on last: a commit keeps the timeout with which it began to wait.
        for name, value in sorted(differing.items(), key=lambda one: (current_name(one[0]), one[1]) == _ON):
            _assign(conn, "GLOBAL", name, value)
    finally:
        if pauses and conn.is_open:
            start_applier(conn, timeout=STOP_SECONDS)


def persist(conn: Connection, values: Mapping[str, str]) -> None:
    """Store values for the next start. Skips variables that the server does not have."""
    found = pairs(conn, "SHOW GLOBAL VARIABLES")
    for name, value in values.items():
        if known := next((one for one in (name, current_name(name)) if one in found), None):
            _assign(conn, "PERSIST_ONLY", known, value)


def unpersist(conn: Connection, names: Collection[str]) -> None:
    for name in names:
        conn.execute(f"RESET PERSIST IF EXISTS `{_checked(name)}`")


def as_literal(value: str) -> str:
    """Return a variable's value for a statement that a person is to run."""
    return value if _is_number(value) else "'{}'".format(value.replace("\\", "\\\\").replace("'", "''"))


def _is_number(value: str) -> bool:
    return re.fullmatch(r"-?[0-9]+(\.[0-9]+)?", value) is not None


def _assign(conn: Connection, scope: str, name: str, value: str) -> None:
    number = _is_number(value)
    conn.execute(f"SET {scope} {_checked(name)} = {value if number else '%s'}", () if number else (value,))


def _checked(name: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9_.]+", name):
        raise MySQLError(f"{name!r} is not the name of a variable")
    return name


# --- plugins ------------------------------------------------------------------------------------------


def registered_plugins(conn: Connection) -> frozenset[str]:
    """Return the plugins that mysqld loads because of INSTALL PLUGIN, and not because of an option."""
    return column(conn, "SELECT name AS name FROM mysql.plugin")


def set_plugins(
    conn: Connection,
    wanted: Collection[str],
    *,
    registered: Collection[str],
    is_primary: bool = False,
    gate: WriteGate | None = None,
) -> None:
    """Load and unload plugins of LIBRARIES until exactly `wanted` are loaded.

    A newly loaded one stays in mysql.plugin only if it is in `registered`. MySQL refuses to unload a semi-sync plugin
    that is in use: stop this server's receiver and those of its replicas first. Never unload the source's plugin while
    commits can wait (rule R8). `is_primary`: a write of an administrator would do no harm, so take the quicker way.
    `gate`: see `changing_plugins`."""
    loaded = loaded_plugins(conn)
    if loaded == frozenset(wanted):
        return
    with _unlocked_plugins(conn), unlogged_and_writable(conn) if is_primary else changing_plugins(conn, gate):
        for name in sorted(loaded - frozenset(wanted)):
            _uninstall(conn, name)
        for name in sorted(frozenset(wanted) - loaded):
            conn.execute(f"INSTALL PLUGIN {name} SONAME '{LIBRARIES[name]}'")
            if name not in registered:
                conn.execute("DELETE FROM mysql.plugin WHERE name = %s", (name,))


@contextlib.contextmanager
def _unlocked_plugins(conn: Connection) -> Iterator[None]:
    """With this variable, mysqld keeps every replication plugin locked."""
    was_on = conn.scalar("SELECT @@GLOBAL.replication_optimize_for_static_plugin_config")
    if was_on:
        conn.execute("SET GLOBAL replication_optimize_for_static_plugin_config = OFF")
    try:
        yield
    finally:
        if was_on and conn.is_open:
            conn.execute("SET GLOBAL replication_optimize_for_static_plugin_config = ON")


def _uninstall(conn: Connection, name: str) -> None:
    """Unload a plugin. Disconnects the replicas that keep the source's plugin in use; they connect again."""
    deadline = Deadline(_BUSY_SECONDS)
    while True:
        try:
            conn.execute(f"UNINSTALL PLUGIN {name}")
            break
        except MySQLError:
            if not conn.is_open or deadline.has_passed:
                raise
        for row in conn.query("SHOW PROCESSLIST"):
            if row["Command"].startswith("Binlog Dump") and CURRENT_NAMES.get(name, name) == "rpl_semi_sync_source":
                kill(conn, row["Id"])
        time.sleep(_RETRY_SECONDS)
    listed = "SELECT COUNT(*) FROM information_schema.PLUGINS WHERE PLUGIN_NAME = %s"
    conn.wait_until(f"the plugin {name} to be unloaded", lambda: not conn.scalar(listed, (name,)), _BUSY_SECONDS)


# --- replication and accounts -------------------------------------------------------------------------


def read_source(conn: Connection) -> SourceOptions | None:
    """Return how this replica logs in to its source, None if it has none. Needs the DBA's account."""
    rows = conn.query("SELECT * FROM mysql.slave_master_info WHERE Channel_name = '' AND Host <> ''")
    if not rows:
        return None
    options = {name: rows[0][column] for name, column in _SOURCE_COLUMNS.items() if rows[0][column] is not None}
    return options | {"SOURCE_PASSWORD": Secret(options.get("SOURCE_PASSWORD", ""))}


def set_source(conn: Connection, options: SourceOptions | None, of_primary: Callable[[], GTIDSet]) -> None:
    """Give the replica the source that `read_source` returned. Replication stops if that changes anything.

    This deletes the relay log. So it first applies what is not among the transactions `of_primary`, which may have
    died with acknowledged writes. Raises OnlyCopy if that takes too long."""
    now = read_source(conn)
    if _login(now) == _login(options):
        return
    pause_receiver(conn)
    held = of_primary() if unapplied(conn) else NOTHING
    if alone := unapplied(conn) - held:
        start_applier(conn, timeout=STOP_SECONDS)
        wait_applied(conn, alone, timeout=STOP_SECONDS)
    clearance = clear(unapplied(conn), elsewhere=held)
    if now is not None:
        stop_replica(conn, timeout=STOP_SECONDS)
        erase(
            conn, clearance, "RESET REPLICA ALL FOR CHANNEL ''" if options is None else "RESET REPLICA FOR CHANNEL ''"
        )
    if options is not None:
        numbers = [f"{name} = {value}" for name, value in options.items() if isinstance(value, int | float)]
        texts = {name: value for name, value in options.items() if not isinstance(value, int | float)}
        listed = ", ".join([*numbers, *(f"{name} = %s" for name in texts), "SOURCE_AUTO_POSITION = 1"])
        erase(conn, clearance, f"CHANGE REPLICATION SOURCE TO {listed} FOR CHANNEL ''", tuple(texts.values()))


def _login(options: SourceOptions | None) -> list[Any]:
    return [options.get(name) for name in ("SOURCE_HOST", "SOURCE_PORT", "SOURCE_USER")] if options else []


def pause_receiver(conn: Connection) -> None:
    if receiver_state(conn) != "OFF":
        conn.execute(STOP_RECEIVER, timeout=STOP_SECONDS)


def resume_replication(conn: Connection, before: RunState) -> None:
    """Start the replication threads that ran `before`."""
    if before.receiver != "OFF":
        start_receiver(conn, timeout=STOP_SECONDS)
    if before.applies:
        start_applier(conn, timeout=STOP_SECONDS)


def own_accounts(conn: Connection) -> frozenset[tuple[str, str]]:
    """Return user and host of raftctl's accounts."""
    rows = conn.query("SELECT user AS user, host AS host FROM mysql.user")
    return frozenset((row["user"], row["host"]) for row in rows if is_own(row["user"]))


def drop_own_accounts(conn: Connection, *, but: Collection[tuple[str, str]]) -> None:
    if accounts := own_accounts(conn) - frozenset(but):
        with changing_accounts(conn) as change:
            for account in sorted(accounts):
                change.execute("DROP USER IF EXISTS %s@%s", account)
