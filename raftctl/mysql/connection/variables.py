"""Read single global variables. Each function raises MySQLError."""

from __future__ import annotations

from typing import Any

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.connection.client import Connection


def read(conn: Connection, name: str) -> Any:
    return conn.scalar(f"SELECT @@GLOBAL.{name}")


def gtid_executed(conn: Connection) -> GTIDSet:
    return GTIDSet.parse(read(conn, "gtid_executed"))
