"""Create a database and an account for an application, in sandboxes and tests."""

from __future__ import annotations

from raftctl.client.dial import api_of
from raftctl.client.mysql_login import CALL_SECONDS, admin_endpoint, admin_secret
from raftctl.errors import NoQuorumError, UsageError
from raftctl.inventory.model import ClusterInventory
from raftctl.mysql.application import create_database
from raftctl.mysql.connection.client import connect
from raftctl.secret import Secret
from raftctl.status.model import ClusterStatus

_STATEMENT_SECONDS = 30.0  # a commit may wait for its acknowledgement


def create_application(cluster: ClusterInventory, *, database: str, user: str, password: Secret) -> None:
    """Create a database on the primary, and an account with all rights on it.

    If the account exists, set its password. Raises MySQLError, or NoQuorumError if there is no primary."""
    if "`" in database:
        raise UsageError(f"{database!r} cannot be the name of a database")
    api = api_of(cluster)
    primary = api.fetch(cluster.members(), "/v1/status", CALL_SECONDS, ClusterStatus).primary
    if not primary:
        raise NoQuorumError(f"{cluster.name} has no primary", hint="see `raftctl status`")
    endpoint = admin_endpoint(cluster.host(primary), cluster.admin, admin_secret(cluster.admin))
    with connect(endpoint, connect_timeout=CALL_SECONDS, timeout=_STATEMENT_SECONDS) as conn:
        create_database(conn, database, user=user, password=password)
