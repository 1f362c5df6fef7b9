"""Compare what results depend on beside the rows, between the source and each member. Only reads, and prepares."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftctl.errors import RaftctlError
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.variables import column, pairs
from raftctl.mysql.sources.differences import Difference
from raftctl.mysql.sources.expressions import Expressions
from raftctl.mysql.sources.functions import Functions, function_differences
from raftctl.mysql.sources.programs import Findings
from raftctl.mysql.sources.session_defaults import variable_differences
from raftctl.mysql.sources.zones import Zones, zone_differences

LogIn = Callable[[], Connection]

_CHANGED: Final = "SELECT VARIABLE_NAME FROM performance_schema.variables_info WHERE VARIABLE_SOURCE = 'DYNAMIC'"


class ServerEnvironment:
    """One server's. `conn` has no default database. Raises MySQLError."""

    def __init__(self, conn: Connection) -> None:
        self._conn, self._functions, self._zones = conn, Functions(conn), Zones(conn)
        self._variables = pairs(conn, "SHOW GLOBAL VARIABLES")

    def differences(self, member: ServerEnvironment, found: Expressions) -> list[Difference]:
        """Return where `member` differs from this source, in the order in which the fixes work."""
        return [
            *zone_differences(found, self._zones, member._zones),
            *variable_differences(found, self._variables, member._variables, column(member._conn, _CHANGED)),
            *function_differences(found, self._functions, member._functions),
        ]


def compare_environments(source: LogIn, members: Mapping[str, LogIn], databases: Sequence[str]) -> Findings:
    """Any member may become the primary, and each applies the source's statements."""
    result, where = Findings(), defaultdict[Difference, list[str]](list)
    try:
        with source() as reader, source() as without_database:
            found, there = Expressions(reader, databases), ServerEnvironment(without_database)
            for name, log_in in members.items():
                try:
                    with log_in() as conn:
                        for difference in there.differences(ServerEnvironment(conn), found):
                            where[difference].append(name)
                except RaftctlError as error:
                    result.unchecked.append(_not_compared(f" of {name}", error))
    except RaftctlError as error:
        result.unchecked.append(_not_compared("", error))
    for difference, names in where.items():
        some = "" if len(names) == len(members) else f"{', '.join(names)}: "
        (result.broken if difference.is_certain else result.warnings).append(f"{some}{difference}")
    return result


def _not_compared(whose: str, error: RaftctlError) -> str:
    return f"the time zones, functions and session defaults{whose} are not compared with the source's ({error})"
