"""How large a copied value may be, and a short look for larger ones on the source. Only reads.

`hosts/programs/inserts.py` sends a large value in pieces, so only the value itself must fit into max_allowed_packet."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

from raftctl.errors import MySQLError, RaftctlError
from raftctl.mysql.connection.client import Connection, Row
from raftctl.mysql.sources.copy_snapshot import catalogue
from raftctl.mysql.table_definitions import TableName, quoted, shown
from raftctl.waiting import Deadline, in_background

FOUND: Final = (
    "{0} has a value that is larger than this cluster's max_allowed_packet of {1}. "
    "Run `raftctl config set mysqld.max_allowed_packet=1G`"
)
POSSIBLE: Final = (
    "max_allowed_packet is {1} here, but {2} on the source, so a value in {0} may be too large for the copy. "
    "Run `raftctl config set mysqld.max_allowed_packet={2}`"
)
SAMPLE_ROWS: Final = 1000
_TABLE_MILLISECONDS: Final = 1000
_SEARCH_SECONDS: Final = 10.0
_EVENT_BYTES_MAX: Final = 1 << 30
_EVENT_OVERHEAD_BYTES: Final = 1 << 14  # the header of a row event, and the lengths of its values
_UNBOUNDED: Final = """'json', 'geometry', 'linestring', 'polygon', 'multipoint', 'multilinestring', 'multipolygon',
'geomcollection'"""
# Tables with long rows come first, in case the time runs out.
_COLUMNS: Final = f"""SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name, COLUMN_NAME AS part, DATA_TYPE AS kind
FROM COLUMNS JOIN TABLES USING (TABLE_SCHEMA, TABLE_NAME) WHERE TABLE_SCHEMA IN {{copied}} AND ENGINE = 'InnoDB'
AND GENERATION_EXPRESSION = '' AND (DATA_TYPE IN ({_UNBOUNDED}) OR CHARACTER_OCTET_LENGTH > {{limit}})
ORDER BY AVG_ROW_LENGTH DESC, 1, 2, ORDINAL_POSITION"""  # noqa: S608 (constants)


class Large(NamedTuple):
    """Columns as `db.table.column`. `found`: they have too large a value. `possible`: not all their rows were read."""

    found: list[str]
    possible: list[str]


def limits(primary: Connection, members: Sequence[Callable[[], Connection]]) -> dict[str, int]:
    """Return the `limits` of the order for pipe_dump.py. `members` log in; one that is down does not count.

    A row reaches the replicas as one event, whatever the number of its values."""

    def receives(log_in: Callable[[], Connection]) -> int:
        with contextlib.suppress(RaftctlError), log_in() as conn:
            return int(conn.scalar("SELECT @@replica_max_allowed_packet"))
        return _EVENT_BYTES_MAX

    answers = [in_background(partial(receives, log_in)) for log_in in members]
    return {
        "value_bytes": int(primary.scalar("SELECT @@GLOBAL.max_allowed_packet")),
        "row_bytes": min((answer.result() for answer in answers), default=_EVENT_BYTES_MAX) - _EVENT_OVERHEAD_BYTES,
    }


def search(source: Connection, databases: Sequence[str], limit_bytes: int) -> Large:
    """If the source takes larger values than `limit_bytes`, read the first rows of each table that can hold one."""
    large, deadline = Large([], []), Deadline(_SEARCH_SECONDS)
    if int(source.scalar("SELECT @@GLOBAL.max_allowed_packet")) <= limit_bytes:
        return large
    rows = catalogue(source, _COLUMNS.replace("{limit}", str(limit_bytes)), databases)
    for table, group in itertools.groupby(rows, lambda row: TableName(row["db"], row["name"])):
        columns = list(group)
        sizes, is_whole = ([0] * len(columns), False) if deadline.has_passed else _sample(source, table, columns)
        for column, size in zip(columns, sizes, strict=True):
            if size > limit_bytes:
                large.found.append(f"{table}.{shown(column['part'])}")
            elif not is_whole:
                large.possible.append(f"{table}.{shown(column['part'])}")
    return large


def _sample(source: Connection, table: TableName, columns: Sequence[Row]) -> tuple[list[int], bool]:
    """Return each column's longest value in the first rows, and whether these are all rows."""
    lengths = ", ".join(f"{_length(column)} AS c{at}" for at, column in enumerate(columns))
    longest = ", ".join(f"IFNULL(MAX(c{at}), 0)" for at in range(len(columns)))
    try:
        (row,) = source.query(
            f"SELECT /*+ MAX_EXECUTION_TIME({_TABLE_MILLISECONDS}) */ COUNT(*), {longest}"  # noqa: S608 (quoted names)
            f" FROM (SELECT {lengths} FROM {'.'.join(map(quoted, table))} LIMIT {SAMPLE_ROWS}) AS first_rows"
        )
    except MySQLError:
        if not source.is_open:
            raise
        return [0] * len(columns), False
    count, *sizes = map(int, row.values())
    return sizes, count < SAMPLE_ROWS


def _length(column: Row) -> str:
    """A document must fit both as it is stored and as text."""
    name = quoted(column["part"])
    if column["kind"] == "json":
        return f"GREATEST(JSON_STORAGE_SIZE({name}) - JSON_STORAGE_FREE({name}), LENGTH({name}))"
    return f"LENGTH({name})"
