"""Read the lines of SHOW GRANTS."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.variables import column, pairs
from raftctl.mysql.table_definitions import quoted

_GRANT: Final = re.compile(r"(GRANT|REVOKE) ([A-Z_, ]+) ON (?:\*|`((?:[^`]|``)+)`)\.\* ")
_ALL_ON_A_DATABASE: Final = (
    *("SELECT", "INSERT", "UPDATE", "DELETE", "CREATE", "DROP", "ALTER", "REFERENCES", "LOCK TABLES", "EXECUTE"),
    *("CREATE VIEW", "SHOW VIEW", "CREATE ROUTINE", "ALTER ROUTINE", "TRIGGER", "EVENT", "CREATE TEMPORARY TABLES"),
)


class OwnGrants:
    """Those of the session's account."""

    def __init__(self, conn: Connection) -> None:
        conn.execute("SET SESSION sql_quote_show_create = ON")
        self._lines = column(conn, "SHOW GRANTS")
        self._has_wildcards = "ON" not in pairs(conn, "SHOW GLOBAL VARIABLES LIKE 'partial_revokes'").values()

    def on(self, database: str = "") -> set[str]:
        return privileges(self._lines, database, has_wildcards=self._has_wildcards)


def may_allow(grants: Iterable[str], privilege: str, database: str, name: str) -> bool:
    """Whether any line gives the privilege for this table or routine, or for a part of it. Only a no is certain."""
    for line in grants:
        given, is_for_it, _ = line.lower().partition(f" {quoted(database)}.{quoted(name)} to ".lower())
        if is_for_it and (privilege.lower() in given or "all privileges" in given):
            return True
        if privilege in privileges([line], database, has_wildcards=True):
            return True
    return False


def privileges(grants: Iterable[str], database: str, *, has_wildcards: bool) -> set[str]:
    """Return what the lines of SHOW GRANTS allow on the whole database; for "", on all of them.

    MySQL uses only one of the patterns that match, so only what they all give is certain."""
    everywhere, revoked, matching = set(), set(), []
    for verb, names, scope in (found.groups("") for found in map(_GRANT.match, grants) if found):
        given = set(_ALL_ON_A_DATABASE if names == "ALL PRIVILEGES" else map(str.strip, names.split(",")))
        name = scope.replace("``", "`")
        pattern = "".join({"%": ".*", "_": "."}.get(part, re.escape(part[-1])) for part in re.findall(r"\\?.", name))
        if not scope:
            everywhere |= given
        elif verb == "REVOKE":
            revoked |= given if name == database else set()
        elif database and (re.fullmatch(pattern, database) if has_wildcards else name == database):
            matching.append(given)
    return (everywhere - revoked) | (set.intersection(*matching) if matching else set())
