"""Notice the tables that a statement has rewritten. Each server then computes the new rows in its own way.

Every ALTER TABLE gives a table a new CREATE_TIME. Reading that neither opens nor locks the table."""

from __future__ import annotations

from collections.abc import Set
from typing import Final

import msgspec

from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.watching import scan
from raftctl.mysql.table_definitions import SYSTEM_SCHEMAS, TableName

# The time has whole seconds. So one of the last two may yet belong to a further statement, and is read as negative.
_TABLES: Final = """SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name,
TO_SECONDS(CREATE_TIME) * IF(TIMESTAMPDIFF(SECOND, CREATE_TIME, NOW()) IN (0, 1), -1, 1) AS made
FROM information_schema.TABLES WHERE TABLE_TYPE = 'BASE TABLE'"""
_ALTERS: Final = "SHOW GLOBAL STATUS LIKE 'Com\\_alter\\_table'"


class Listing(msgspec.Struct, frozen=True):
    """`made`: when each table was created or altered. `alters`: the count of ALTER TABLE, now and last time."""

    server_uuid: str
    made: dict[str, int]
    alters: tuple[int, int]

    @property
    def is_settled(self) -> bool:
        return all(time >= 0 for time in self.made.values())

    def rewritten_since(self, earlier: Listing) -> list[str]:
        """A table that is new, or was so a moment ago, counts only if an ALTER TABLE has run since."""
        if earlier.server_uuid != self.server_uuid:
            return []  # a CLONE has replaced all
        has_altered = self.alters[0] != earlier.alters[1]

        def is_rewritten(before: int | None, now: int) -> bool:
            return has_altered if before is None or before < 0 else before != abs(now)

        return sorted(name for name, made in self.made.items() if is_rewritten(earlier.made.get(name), made))

    def moved_since(self, earlier: Listing, tables: Set[str], seen_since: Set[str] = frozenset()) -> list[str]:
        """Return those of `tables` that are gone, and then the new tables too: they may be the same, renamed.

        `seen_since`: tables that may have been created and renamed between the two listings."""
        new = self.made.keys() - earlier.made.keys()
        known = earlier.made.keys() | (seen_since if new else set())
        gone = (known - self.made.keys()) & tables
        return sorted(gone | new) if gone else []


def list_tables(conn: Connection, earlier: Listing | None) -> Listing:
    """Raises MySQLError."""
    conn.execute("SET SESSION time_zone = '+00:00'")
    rows = [row for row in scan(conn, _TABLES) if row["db"] not in SYSTEM_SCHEMAS]
    made = {str(TableName(row["db"], row["name"])): int(row["made"] or 0) for row in rows}
    alters = int(conn.query(_ALTERS)[0]["Value"])
    return Listing(variables.read(conn, "server_uuid"), made, (alters, earlier.alters[0] if earlier else alters))


def list_older_tables(conn: Connection, seconds: float) -> Listing:
    """Stand in for a listing that was not made so long ago. Raises MySQLError."""
    listing, now = list_tables(conn, None), int(conn.scalar("SELECT TO_SECONDS(NOW())"))
    older = {name: made for name, made in listing.made.items() if abs(made) < now - seconds - 1}
    return Listing(listing.server_uuid, older, (0, 0))
