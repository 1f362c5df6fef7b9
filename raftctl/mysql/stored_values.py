"""Read what MySQL stores, where its usual text leaves something out."""

from __future__ import annotations

import re
from typing import Final

from raftctl.mysql.connection.client import Connection, Row, temporarily
from raftctl.mysql.table_definitions import Column, TableName, quoted

LABEL: Final = r"x?'(?:[^']|'')*'"  # of an ENUM or SET, as MySQL prints it
TO_READ_LABELS: Final = "CREATE TEMPORARY TABLES"
_FIRST_ROWS: Final = 1_000_000
_PLAIN_TYPES: Final = "'OBJECT', 'ARRAY', 'STRING', 'BOOLEAN', 'NULL'"
_COMPUTED: Final = """SELECT COLUMN_NAME AS name, DATA_TYPE AS kind, EXTRA LIKE '%%STORED GENERATED%%' AS is_stored,
CONVERT(GENERATION_EXPRESSION USING utf8mb4) AS expression FROM information_schema.COLUMNS
WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s ORDER BY ORDINAL_POSITION"""


def how_computed(conn: Connection, table: TableName) -> list[Row]:
    """Return each column's `name`, `kind`, `is_stored` and `expression`, which is empty unless it is generated."""
    return conn.query(_COMPUTED, table)


def json_types(column: str) -> list[str]:
    """Return expressions for the types that a document's text does not tell, such as DECIMAL and DATE.

    They give three lists of `position:TYPE`: for the document itself, for the members of all its objects, and for the
    cells of all its arrays. Joining them in SQL would limit them to max_allowed_packet."""
    return _over_types(column, "GROUP_CONCAT(part.n, ':', JSON_TYPE(part.v) ORDER BY part.n)")


def json_types_digest(column: str) -> str:
    """Return an expression for a short text that changes with `json_types`, however long those are.

    CRC32 is linear, so two swapped types could cancel out in the sum. The second one, of its digits, prevents that."""
    sums = _over_types(column, "SUM(CRC32(CRC32(CONCAT(part.n, ':', JSON_TYPE(part.v)))))")
    return f"CONCAT_WS('/', {', '.join(sums)})"


def _over_types(column: str, aggregate: str) -> list[str]:
    """A long integer counts too, because its text would become unsigned."""
    is_short_integer = "JSON_TYPE(part.v) = 'INTEGER' AND LENGTH(part.v) < 10"
    nested = [
        f"IFNULL((SELECT {aggregate}"  # noqa: S608 (a quoted name)
        f" FROM JSON_TABLE({column}, '{path}' COLUMNS (n FOR ORDINALITY, v JSON PATH '$')) AS part"
        f" WHERE JSON_TYPE(part.v) NOT IN ({_PLAIN_TYPES}) AND NOT ({is_short_integer})), '')"
        for path in ("$**.*", "$**[*]")
    ]
    return [f"IF(JSON_TYPE({column}) NOT IN ({_PLAIN_TYPES}), CONCAT('1:', JSON_TYPE({column})), '')", *nested]


def may_hide_labels(column: Column) -> bool:
    """MySQL prints the labels in utf8mb3: an emoji becomes `?`, and two codes of Shift JIS can become one character."""
    if column.kind not in ("enum", "set"):
        return False
    converts_back = column.collation.startswith(("utf", "ucs2", "latin"))
    is_plain = column.type.isascii() and "\\" not in column.type
    return "?" in column.type or not (converts_back or is_plain)


def labels(conn: Connection, table: TableName, column: Column) -> dict[int, str]:
    """Return all labels of an ENUM or SET in hex, by their position. Needs TO_READ_LABELS.

    Only a value shows a label's bytes, so a temporary table gets one of each. MySQL logs none of this."""
    positions = range(len(re.findall(LABEL, column.type)))
    values = ", ".join(f"({at}, {at + 1 if column.kind == 'enum' else 1 << at})" for at in positions)
    scratch, setting = (
        f"{quoted(table.database)}.raftctl_labels",
        "SET SESSION transaction_read_only = %s, sql_mode = %s",
    )
    (before,) = conn.query("SELECT @@transaction_read_only, @@sql_mode")
    with temporarily(conn, setting, (0, ""), tuple(before.values())):
        conn.execute(
            f"CREATE TEMPORARY TABLE {scratch} (n INT PRIMARY KEY)"  # noqa: S608 (quoted names)
            f" SELECT 0 AS n, {quoted(column.name)} AS label FROM {'.'.join(map(quoted, table))} LIMIT 0"
        )
        conn.execute(f"INSERT INTO {scratch} (n, label) VALUES {values}")  # noqa: S608
        rows = conn.query(f"SELECT n, HEX(label) AS label FROM {scratch} ORDER BY n")  # noqa: S608
        conn.execute(f"DROP TEMPORARY TABLE {scratch}")
    return {row["n"]: row["label"] for row in rows}


def labels_in_use(conn: Connection, table: TableName, column: Column) -> dict[int, str]:
    """Like `labels`, with SELECT alone. It finds only those that the table's first rows have."""
    name, found = quoted(column.name), dict[int, str]()
    rows = conn.query(
        f"SELECT DISTINCT n, text FROM (SELECT CAST({name} AS UNSIGNED) AS n, HEX({name}) AS text"  # noqa: S608
        f" FROM {'.'.join(map(quoted, table))} LIMIT {_FIRST_ROWS}) AS first_rows WHERE n > 0"
    )
    if column.kind == "enum":
        return {row["n"] - 1: row["text"] for row in rows}
    comma = conn.scalar(f"SELECT CAST(CONVERT(',' USING {quoted(column.collation.partition('_')[0])}) AS BINARY)")
    for row in rows:
        positions, parts = [at for at in range(64) if row["n"] >> at & 1], bytes.fromhex(row["text"]).split(comma)
        if len(positions) == len(parts):
            found |= {at: part.hex() for at, part in zip(positions, parts, strict=True)}
    return found
