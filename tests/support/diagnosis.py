"""Diagnose a cluster in which writes do not continue."""

from __future__ import annotations

from raftctl.client.mysql_login import admin_endpoint, admin_secret
from raftctl.errors import MySQLError
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.mysql.connection.client import connect

_CALL_SECONDS = 5.0

# Of a statement only the beginning: what follows may be a password.
_SESSIONS = """
SELECT CONCAT_WS(' ', USER, COMMAND, TIME, 's:', STATE, LEFT(INFO, 40)) AS line FROM performance_schema.processlist
WHERE COMMAND NOT IN ('Sleep', 'Daemon') AND ID <> CONNECTION_ID()
UNION ALL
SELECT CONCAT_WS(' ', VARIABLE_NAME, VARIABLE_VALUE) FROM performance_schema.global_status
WHERE VARIABLE_NAME REGEXP '^Rpl_semi_sync_(source_(status|clients|wait_sessions|no_tx|yes_tx)|replica_status)$'
"""


def busy_sessions(cluster: ClusterInventory) -> list[str]:
    """List the active sessions and the semi-sync status of every mysqld."""
    return [f"{host.name}: {line}" for host in cluster.hosts if host.has_mysql for line in _ask(cluster, host)]


def _ask(cluster: ClusterInventory, host: InventoryHost) -> list[str]:
    endpoint = admin_endpoint(host, cluster.admin, admin_secret(cluster.admin))
    try:
        with connect(endpoint, connect_timeout=_CALL_SECONDS, timeout=_CALL_SECONDS) as conn:
            return [str(row["line"]) for row in conn.query(_SESSIONS)]
    except MySQLError as error:
        return [str(error)]
