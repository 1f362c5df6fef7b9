"""Collect the facts about a server that bootstrap checks. Changes nothing."""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from raftctl.cluster.group_view import GroupState, GroupView
from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.accounts import ADMIN_PRIVILEGES, is_own, policy_privileges
from raftctl.mysql.certificates import read_certificate
from raftctl.mysql.client import Connection
from raftctl.mysql.clone import is_cloning
from raftctl.mysql.errors import AccessDenied
from raftctl.mysql.group import read_view

_SYSTEM_SCHEMAS = frozenset({"mysql", "sys", "performance_schema", "information_schema"})
_INSTALLED_ACCOUNTS = frozenset({"root", "mysql.sys", "mysql.session", "mysql.infoschema", "debian-sys-maint"})


class ReplicationChannel(msgspec.Struct, frozen=True):
    name: str
    source_host: str
    source_port: int


class UserTables(msgspec.Struct, frozen=True):
    """The number of non-system tables, and the names of some that are unsafe to replicate."""

    total: int
    not_innodb: tuple[str, ...] = ()
    without_key: tuple[str, ...] = ()  # without a primary key, and without a unique key that replaces it


class ServerFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The state of one MySQL server."""

    version: str
    server_uuid: str
    variables: dict[str, str]  # system variables, by name in lower case
    dynamic: frozenset[str]  # the variables set at run time: their value at the next start is unknown
    plugins: frozenset[str]
    gtid_executed: GTIDSet
    gtid_purged: GTIDSet
    tables: UserTables | None  # None if only raftctl's account could log in: that account cannot see user tables
    tls: bool
    verifiable: bool = True  # replicas can verify its certificate
    channels: tuple[ReplicationChannel, ...] = ()
    missing_privileges: tuple[str, ...] = ()  # privileges that the DBA's account lacks to create raftctl's account
    own_account: bool = False  # raftctl's account works
    cloning: bool = False  # a running CLONE is replacing this server's data
    unused: bool = False  # it contains nothing except what its installation created
    data_bytes: int = 0  # estimated size of a CLONE from this server; 0 if unknown
    group: GroupView | None = None  # the MySQL group that it is in
    group_received: GTIDSet = GTIDSet()  # GTIDs received from a MySQL group, even if the server has left the group


def mysql_facts(conn: Connection, *, is_admin: bool, own_account: bool) -> ServerFacts:
    """Collect the facts about one server. Raises MySQLError.

    Set `is_admin` if `conn` uses the DBA's account. Set `own_account` if raftctl's MySQL account works."""
    variables = _named(conn, "SELECT VARIABLE_NAME, VARIABLE_VALUE FROM performance_schema.global_variables")
    dynamic = _column(
        conn, "SELECT VARIABLE_NAME FROM performance_schema.variables_info WHERE VARIABLE_SOURCE = 'DYNAMIC'"
    )
    plugins = _column(conn, "SELECT PLUGIN_NAME FROM information_schema.PLUGINS WHERE PLUGIN_STATUS = 'ACTIVE'")
    tables = user_tables(conn) if is_admin else None
    channels = conn.query(
        "SELECT CHANNEL_NAME, HOST, PORT FROM performance_schema.replication_connection_configuration"
        " WHERE CHANNEL_NAME NOT LIKE 'group\\_replication\\_%'"
    )
    channel = _named(
        conn, "SELECT PROPERTY, VALUE FROM performance_schema.tls_channel_status WHERE CHANNEL = 'mysql_main'"
    )
    tls = channel.get("Enabled", "").lower() == "yes"
    view = read_view(conn)
    return ServerFacts(
        version=variables["version"],
        server_uuid=variables["server_uuid"],
        variables=variables,
        dynamic=dynamic,
        plugins=plugins,
        # performance_schema.global_variables truncates values to 1024 characters
        gtid_executed=GTIDSet.parse(conn.scalar("SELECT @@GLOBAL.gtid_executed")),
        gtid_purged=GTIDSet.parse(conn.scalar("SELECT @@GLOBAL.gtid_purged")),
        tables=tables,
        tls=tls,
        verifiable=tls and bool(read_certificate(conn.endpoint, None, timeout=conn.timeout).authority),
        channels=tuple(ReplicationChannel(row["CHANNEL_NAME"], row["HOST"], row["PORT"]) for row in channels),
        missing_privileges=missing_privileges(conn, ADMIN_PRIVILEGES) if is_admin else (),
        own_account=own_account,
        cloning="clone" in plugins and is_cloning(conn),
        unused=is_admin and not channels and _is_unused(conn),
        data_bytes=_data_bytes(conn) if is_admin else 0,
        group=None if view.state is GroupState.OFFLINE else view,
        group_received=view.gtid_received,
    )


def _data_bytes(conn: Connection) -> int:
    try:
        return int(conn.scalar("SELECT COALESCE(SUM(FILE_SIZE), 0) FROM information_schema.INNODB_TABLESPACES"))
    except AccessDenied:  # the account lacks the PROCESS privilege
        return 0


_USER_TABLES = (
    "information_schema.TABLES WHERE TABLE_TYPE = 'BASE TABLE'"
    " AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema')"
)
_NOT_INNODB = "ENGINE <> 'InnoDB'"
_WITHOUT_KEY = """(TABLE_SCHEMA, TABLE_NAME) NOT IN (
  SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.STATISTICS WHERE NON_UNIQUE = 0
  GROUP BY TABLE_SCHEMA, TABLE_NAME, INDEX_NAME HAVING SUM(NULLABLE = 'YES') = 0)"""


def user_tables(conn: Connection) -> UserTables:
    """Count and check the non-system tables. `conn` must use the DBA's account to see them."""

    def some(condition: str) -> tuple[str, ...]:
        names = f"SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) AS name FROM {_USER_TABLES}"  # noqa: S608
        return tuple(row["name"] for row in conn.query(f"{names} AND {condition} ORDER BY name LIMIT 5"))

    total = int(conn.scalar(f"SELECT COUNT(*) FROM {_USER_TABLES}"))  # noqa: S608
    return UserTables(total, not_innodb=some(_NOT_INNODB), without_key=some(_WITHOUT_KEY))


def _is_unused(conn: Connection) -> bool:
    """Whether the server contains only what its installation created.

    A new server can have GTIDs: MySQL 9.7 starts with gtid_mode ON, and a package's script creates an account."""
    schemas = _column(conn, "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA")
    users = _column(conn, "SELECT user AS user FROM mysql.user")
    return schemas <= _SYSTEM_SCHEMAS and {user for user in users if not is_own(user)} <= _INSTALLED_ACCOUNTS


def missing_privileges(conn: Connection, needed: Collection[str]) -> tuple[str, ...]:
    """Return the `needed` privileges that this account cannot grant.

    A privilege that the account has only through a role counts as missing."""
    grantable = _column(
        conn,
        "SELECT PRIVILEGE_TYPE FROM information_schema.USER_PRIVILEGES WHERE IS_GRANTABLE = 'YES'"
        " AND GRANTEE = CONCAT('\\'', REPLACE(CURRENT_USER(), '@', '\\'@\\''), '\\'')",
    )
    return tuple(privilege for privilege in (*needed, *policy_privileges(conn)) if privilege not in grantable)


def _named(conn: Connection, sql: str) -> dict[str, str]:
    return dict(tuple(row.values()) for row in conn.query(sql))


def _column(conn: Connection, sql: str) -> frozenset[str]:
    return frozenset(next(iter(row.values())) for row in conn.query(sql))
