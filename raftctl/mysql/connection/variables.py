"""Read variables, lists and privileges. Each function raises MySQLError."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.connection.client import Argument, Connection

_GLOBAL_GRANT: Final = re.compile(r"GRANT ([A-Z_, ]+) ON \*\.\* TO ")


def read(conn: Connection, name: str) -> Any:
    return conn.scalar(f"SELECT @@GLOBAL.{name}")


def gtid_executed(conn: Connection) -> GTIDSet:
    return GTIDSet.parse(read(conn, "gtid_executed"))


def gtid_purged(conn: Connection) -> GTIDSet:
    return GTIDSet.parse(read(conn, "gtid_purged"))


def pairs(conn: Connection, sql: str) -> dict[str, str]:
    """Return the result of a query with two columns: name and value."""
    return dict(tuple(row.values()) for row in conn.query(sql))


def column(conn: Connection, sql: str, args: Sequence[Argument] = ()) -> frozenset[str]:
    return frozenset(next(iter(row.values())) for row in conn.query(sql, args))


def global_privileges(conn: Connection, account: Sequence[str] = ()) -> dict[str, bool]:
    """Return the privileges on *.* of `account` (user and host; default: the current), each with its grant option."""
    held: dict[str, bool] = {}
    for line in column(conn, "SHOW GRANTS FOR %s@%s" if account else "SHOW GRANTS", account):
        if grant := _GLOBAL_GRANT.match(line):
            for privilege in map(str.strip, grant[1].split(",")):
                held[privilege] = held.get(privilege, False) or line.endswith(" WITH GRANT OPTION")
    return held
