"""Read and set single global variables. Each function raises MySQLError."""

from __future__ import annotations

from typing import Any

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.client import Connection


def read(conn: Connection, name: str) -> Any:
    return conn.scalar(f"SELECT @@GLOBAL.{name}")


def gtid_executed(conn: Connection) -> GTIDSet:
    return GTIDSet.parse(read(conn, "gtid_executed"))


def persisted(conn: Connection) -> list[str]:
    """Return the names of the variables that SET PERSIST has stored."""
    return [
        row["name"] for row in conn.query("SELECT VARIABLE_NAME AS name FROM performance_schema.persisted_variables")
    ]


def set_server_id(conn: Connection, server_id: int) -> None:
    conn.execute("SET GLOBAL server_id = %s", (server_id,))
