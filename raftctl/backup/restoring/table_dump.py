"""Write a table of a restored copy as statements that store the same values. mysqldump would round some."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from raftctl.errors import RefusedError
from raftctl.hosts.programs.inserts import PIECE_BYTES, Inserts, TooLarge, encoded
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.copies import LONG_SECONDS
from raftctl.mysql.sources import copy_load, copy_tables, zones
from raftctl.mysql.table_definitions import TableName, definition

_PACKET_BYTES_MAX: Final = 1 << 30
_LIMITS: Final = {"value_bytes": _PACKET_BYTES_MAX, "row_bytes": _PACKET_BYTES_MAX}
# The loader joins a long value from pieces, and CONCAT would give NULL for one that its server finds too long.
_REQUIRE_PACKET: Final = (
    b"SET SESSION sql_mode = IF(@@max_allowed_packet >= %d, @@sql_mode, 'a value needs a max_allowed_packet of %d');\n"
)
_ESCAPES: Final = {b"\\": b"\\\\", b"\0": b"\\0", b"\t": b"\\t", b"\n": b"\\n", b"\r": b"\\r"}
_TO_ESCAPE: Final = re.compile(rb"[\\\0\t\n\r]")


def dump(conn: Connection, table: TableName, *, where: str = "", with_triggers: bool = True) -> Iterator[bytes]:
    """Yield whole statements for `mysql`. They name no database, and fail if the table exists. Raises RaftctlError."""
    if definition(conn, table) is None:
        raise RefusedError(f"the copy has no table {table}", reason="unknown-table", hint="restore an earlier point")
    is_local = zones.loaded_in_local_time(conn, [table.database])(table)
    order = copy_tables.table_order(conn, table, is_local=is_local, names_database=False, where=where)
    triggers = copy_tables.create_triggers(conn, table) if with_triggers else []
    copy_load.begin_snapshot(conn)
    longest = required = PIECE_BYTES

    def lines() -> Iterator[bytes]:
        nonlocal longest
        for row in conn.raw_rows(str(order["select"]), timeout=LONG_SECONDS):
            cells = [b"NULL" if cell is None else cell for cell in row]
            longest = max(longest, *map(len, cells))
            yield b"\t".join(_TO_ESCAPE.sub(lambda found: _ESCAPES[found[0]], cell) for cell in cells) + b"\n"

    head = [encoded(f"{copy_load.LOADER_SESSION}{order['create']}")]  # it waits, since the SELECT may have an error
    try:
        for statement in Inserts(order, _LIMITS).statements(lines()):
            yield from head
            head.clear()
            if longest > required:
                yield _REQUIRE_PACKET % (required := longest, longest)
            yield statement
    except TooLarge as error:
        raise RefusedError(f"{table}: {error}", reason="too-large") from None
    yield from (*head, *map(encoded, triggers))
