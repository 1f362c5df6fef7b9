"""Read the components, plugins and other objects of a server on which an application can depend. Changes nothing."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, Row
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.mysql.connection.version import ServerVersion
from raftctl.reports.server_objects import Kind, ServerObjects

_Objects = dict[str, str] | None

# A session that waits for a lock would outlast its client.
_SELECT: Final = "SELECT /*+ MAX_EXECUTION_TIME(1500) */"
_NOT_SUPPORTED: Final = 3658  # ER_FEATURE_UNSUPPORTED: resource groups with a thread pool
# These serve the host, replication or a tool, and may well be on one member only.
_FOR_OPERATION: Final = re.compile(
    r"log_(sink|filter)_|(percona_)?telemetry|mysqlbackup|(group_)?replication_|asynchronous_connection_|innodb_"
    r"|connection_control|auth_socket"
)
_RETURNS: Final = {"char": "STRING", "double": "REAL", "integer": "INTEGER", "decimal": "DECIMAL"}


def read_objects(conn: Connection) -> ServerObjects:
    """Leave out the kinds that the session's account may not see. Raises MySQLError."""
    found: dict[str, dict[str, str]] = {}
    for kind, read in _READERS.items():
        try:
            if (objects := read(conn)) is not None:
                found[kind] = objects
        except MySQLError as error:
            if not isinstance(error, AccessDenied) and error.code != _NOT_SUPPORTED:
                raise
    return ServerObjects(ServerVersion.parse(conn.scalar("SELECT VERSION()"))[:], found)


def _components(conn: Connection) -> _Objects:
    rows = conn.query(f"{_SELECT} component_urn AS urn, QUOTE(component_urn) AS quoted FROM mysql.component")
    return _for_applications({row["urn"].rpartition("/")[2]: f"INSTALL COMPONENT {row['quoted']}" for row in rows})


def _plugins(conn: Connection) -> _Objects:
    """Which built-in plugins are active depends on the series."""
    rows = conn.query(
        f"{_SELECT} PLUGIN_NAME AS name, QUOTE(PLUGIN_LIBRARY) AS file FROM information_schema.PLUGINS"
        " WHERE PLUGIN_STATUS = 'ACTIVE' AND PLUGIN_TYPE IN ('STORAGE ENGINE', 'AUTHENTICATION', 'FTPARSER')"
        " AND PLUGIN_LIBRARY IS NOT NULL"
    )
    return _for_applications({row["name"]: f"INSTALL PLUGIN {row['name']} SONAME {row['file']}" for row in rows})


def _loadable_functions(conn: Connection) -> _Objects:
    if not (rows := _loaded_functions(conn)):
        return None
    return {row["name"]: _create_function(row) for row in rows if row["has_file"]}


def _provided_functions(conn: Connection) -> _Objects:
    rows = _loaded_functions(conn)
    return _for_applications({row["name"]: "" for row in rows if not row["has_file"]}) if rows else None


def _loaded_functions(conn: Connection) -> list[Row]:
    """mysql.func also lists those whose library is gone. Each server has some, unless performance_schema hides them."""
    return conn.query(
        f"{_SELECT} LOWER(UDF_NAME) AS name, UDF_RETURN_TYPE AS returns, UDF_TYPE AS type, QUOTE(UDF_LIBRARY) AS file,"
        " UDF_LIBRARY IS NOT NULL AS has_file FROM performance_schema.user_defined_functions"
    )


def _create_function(row: Row) -> str:
    if not re.fullmatch(r"\w+", row["name"]) or row["returns"] not in _RETURNS:
        return ""
    what = "AGGREGATE FUNCTION" if row["type"] == "aggregate" else "FUNCTION"
    return f"CREATE {what} {row['name']} RETURNS {_RETURNS[row['returns']]} SONAME {row['file']}"


def _servers(conn: Connection) -> _Objects:
    """Read only the names: the other columns hold a login."""
    return {row["name"]: "" for row in conn.query(f"{_SELECT} LOWER(Server_name) AS name FROM mysql.servers")}


def _resource_groups(conn: Connection) -> _Objects:
    """Without RESOURCE_GROUP_USER, even the default group is hidden. Processors and priorities depend on the host."""
    rows = conn.query(
        f"{_SELECT} LOWER(RESOURCE_GROUP_NAME) AS name FROM information_schema.RESOURCE_GROUPS"
        " WHERE RESOURCE_GROUP_TYPE = 'USER'"
    )
    return {row["name"]: "" for row in rows} or None


def _time_zones(conn: Connection) -> _Objects:
    """Only whether any are loaded: their names and rules change with each release of a host's tzdata."""
    return {"": ""} if conn.query(f"{_SELECT} 1 FROM mysql.time_zone_name LIMIT 1") else {}


def _for_applications(objects: dict[str, str]) -> dict[str, str]:
    return {name: one for name, one in objects.items() if not _FOR_OPERATION.match(name.removeprefix("component_"))}


_READERS: Final[dict[Kind, Callable[[Connection], _Objects]]] = {
    Kind.COMPONENT: _components,
    Kind.PLUGIN: _plugins,
    Kind.FUNCTION: _loadable_functions,
    Kind.PROVIDED_FUNCTION: _provided_functions,
    Kind.SERVER: _servers,
    Kind.RESOURCE_GROUP: _resource_groups,
    Kind.TIME_ZONES: _time_zones,
}
