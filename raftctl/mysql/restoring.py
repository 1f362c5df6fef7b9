"""The SQL that a restore of the whole cluster runs on its members. All raises MySQLError."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from raftctl.errors import MySQLError
from raftctl.mysql import fencing
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.erasing import clear, erase
from raftctl.mysql.observe.server_facts import Plugin, ServerFacts, bare_facts
from raftctl.mysql.replication.replica import reset_binary_logs

# CLONE compares the first three. With another value of the last, mysqld does not start on the data.
_AS_THE_RECIPIENT: Final = (
    *("character_set_server", "collation_server", "character_set_filesystem"),
    "lower_case_table_names",
)


def close_to_clients(conn: Connection, *, timeout: float) -> None:
    """Fence the server (rule R8). After an error, the caller must kill it."""
    fencing.end_sources(conn, timeout=timeout)
    fencing.set_super_read_only(conn, timeout=timeout)  # running commits need the replicas, which go with the clients
    fencing.set_offline(conn, timeout=timeout)
    fencing.end_client_sessions(conn, timeout=timeout)
    if not fencing.set_super_read_only(conn, timeout=timeout):
        raise MySQLError(f"{conn.endpoint}: running commits did not finish in time")
    fencing.require_no_waiting_commit(conn, timeout=timeout)


def clone_facts(conn: Connection) -> ServerFacts:
    """Return the variables and the active plugins, which CLONE compares. This reads none of the server's data."""
    values = variables.pairs(conn, "SHOW GLOBAL VARIABLES")
    rows = conn.query("SELECT * FROM information_schema.PLUGINS WHERE PLUGIN_STATUS = 'ACTIVE'")
    plugins = {row["PLUGIN_NAME"]: Plugin(row["PLUGIN_TYPE"], row["PLUGIN_LIBRARY"] or "") for row in rows}
    return replace(bare_facts(values["version"], values), plugins=frozenset(plugins), plugin_details=plugins)


def donor_options(conn: Connection) -> list[str]:
    """Return the options that another mysqld needs to be this server's donor."""
    return [f"--{name}={variables.read(conn, name)}" for name in _AS_THE_RECIPIENT]


def forget_transactions(conn: Connection, *, timeout: float) -> None:
    """Delete the binary logs and all channels, a group's too. None may run. The plan of the restore has named that.

    CLONE leaves their relay logs on disk, and a channel of the same name could apply them to the restored data."""
    clearance = clear(variables.gtid_executed(conn), accepted=True)
    for name in variables.column(conn, "SELECT CHANNEL_NAME FROM performance_schema.replication_connection_status"):
        erase(conn, clearance, "RESET REPLICA ALL FOR CHANNEL %s", (name,), timeout=timeout)
    reset_binary_logs(conn, clearance, timeout=timeout)
