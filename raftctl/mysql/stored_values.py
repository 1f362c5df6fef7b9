"""Read what MySQL stores, where its usual text leaves something out. SELECT is the only privilege needed."""

from __future__ import annotations

import re
from typing import Final

from raftctl.mysql.connection.client import Connection
from raftctl.mysql.table_definitions import Column, TableName, quoted

LABEL: Final = r"x?'(?:[^']|'')*'"  # of an ENUM or SET, as MySQL prints it
_PLAIN_TYPES: Final = "'OBJECT', 'ARRAY', 'STRING', 'BOOLEAN', 'NULL'"


def json_types(column: str) -> str:
    """Return an expression for the types that a document's text does not tell, such as DECIMAL and DATE.

    It gives three lists of `position:TYPE`, with `/` between them: for the document itself, for the members of all its
    objects, and for the cells of all its arrays. A long integer is listed, because its text would become unsigned."""
    is_short_integer = "JSON_TYPE(part.v) = 'INTEGER' AND LENGTH(part.v) < 10"
    lists = [
        "IFNULL((SELECT GROUP_CONCAT(part.n, ':', JSON_TYPE(part.v) ORDER BY part.n)"  # noqa: S608 (a quoted name)
        f" FROM JSON_TABLE({column}, '{path}' COLUMNS (n FOR ORDINALITY, v JSON PATH '$')) AS part"
        f" WHERE JSON_TYPE(part.v) NOT IN ({_PLAIN_TYPES}) AND NOT ({is_short_integer})), '')"
        for path in ("$**.*", "$**[*]")
    ]
    root = f"IF(JSON_TYPE({column}) NOT IN ({_PLAIN_TYPES}), CONCAT('1:', JSON_TYPE({column})), '')"
    return f"CONCAT_WS('/', {root}, {', '.join(lists)})"


def may_hide_labels(column: Column) -> bool:
    """MySQL prints the labels in utf8mb3: an emoji becomes `?`, and two codes of Shift JIS can become one character."""
    return column.kind in ("enum", "set") and ("?" in column.type or "x'" in column.type or not column.type.isascii())


def labels(conn: Connection, table: TableName, column: Column) -> list[str]:
    """Return the labels of an ENUM or SET in hex, also those that no row uses.

    A recursive query takes its column types from its first part. So MySQL turns the later numbers into labels."""
    count, number = len(re.findall(LABEL, column.type)), "n + 1" if column.kind == "enum" else "1 << n"
    conn.execute("SET SESSION cte_max_recursion_depth = 70000")
    rows = conn.query(
        f"WITH RECURSIVE labels (n, label) AS (SELECT 0, typed.{quoted(column.name)}"  # noqa: S608 (quoted names)
        f" FROM (SELECT 1) AS one LEFT JOIN {'.'.join(map(quoted, table))} AS typed ON FALSE"
        f" UNION ALL SELECT n + 1, {number} FROM labels WHERE n < {count})"
        " SELECT HEX(label) AS label FROM labels WHERE n > 0 ORDER BY n"
    )
    return [row["label"] for row in rows]
