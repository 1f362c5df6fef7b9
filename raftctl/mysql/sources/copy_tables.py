"""The statements that create a copied table, and that read its rows as they are stored.

mysqldump cannot do this: it converts text to one character set, and rounds FLOAT and the numbers in JSON.
`hosts/programs/inserts.py` turns the rows into statements."""

from __future__ import annotations

import re
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, temporarily
from raftctl.mysql.sources.grants import OwnGrants
from raftctl.mysql.stored_values import LABEL, TO_READ_LABELS, json_types, labels, labels_in_use, may_hide_labels
from raftctl.mysql.table_definitions import Column, TableName, column_of, quoted, shown

_COLUMNS: Final = """SELECT COLUMN_NAME AS name, DATA_TYPE AS kind, COLUMN_TYPE AS type, COLLATION_NAME AS collation,
IS_NULLABLE AS nullable, GENERATION_EXPRESSION <> '' AS is_generated FROM information_schema.COLUMNS
WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s ORDER BY ORDINAL_POSITION"""
_TRIGGERS: Final = """SELECT TRIGGER_NAME AS name FROM information_schema.TRIGGERS
WHERE EVENT_OBJECT_SCHEMA = %s AND EVENT_OBJECT_TABLE = %s ORDER BY ACTION_ORDER"""
_EXACT_NUMBERS: Final = frozenset({"tinyint", "smallint", "mediumint", "int", "bigint", "decimal"})
_STORED_AS_NUMBERS: Final = frozenset({"enum", "set", "bit", "year"})


def create_database(conn: Connection, name: str) -> str:
    return f"{_show_create(conn, f'DATABASE {quoted(name)}')};\n"


def create_table_as_printed(conn: Connection, table: TableName) -> str:
    """Unlike `table_order`, this reads no row and makes no temporary table. So some labels may be question marks."""
    return f"USE {quoted(table.database)};\n{_show_create(conn, 'TABLE ' + '.'.join(map(quoted, table)))};\n"


def create_triggers(conn: Connection, table: TableName) -> list[str]:
    """Return statements for `mysql`. They create each trigger in the current database, under its own settings."""
    return [_create_trigger(conn, table, row["name"]) for row in conn.query(_TRIGGERS, table)]


def _create_trigger(conn: Connection, table: TableName, name: str) -> str:
    row = _shown_as_stored(conn, f"TRIGGER {quoted(table.database)}.{quoted(name)}")
    settings = ", ".join(
        f"{one} = '{row[one]}'" for one in ("sql_mode", "character_set_client", "collation_connection")
    )
    text, end = row["SQL Original Statement"], ";;"
    while end in text:
        end += ";"
    return f"SET SESSION {settings};\nDELIMITER {end}\n{text}\n{end}\nDELIMITER ;\n"


def table_order(
    conn: Connection, table: TableName, *, is_local: bool = False, names_database: bool = True, where: str = ""
) -> dict[str, object]:
    """Return a table's part of the order for pipe_dump.py.

    `is_local`: it is created and filled in the member's default time zone, not in UTC. Without
    `names_database`, it is created in the loader's current one. `where`: a condition for the rows."""
    name, rows = ".".join(map(quoted, table)), conn.query(_COLUMNS, table)
    with temporarily(conn, "SET SESSION time_zone = IF(%s, @@GLOBAL.time_zone, '+00:00')", (is_local,), (False,)):
        create = _show_create(conn, f"TABLE {name}")  # it prints a TIMESTAMP's default in the session's zone
    for column in map(column_of, rows):
        if may_hide_labels(column):
            read = labels if TO_READ_LABELS in OwnGrants(conn).on(table.database) else labels_in_use
            create = _with_labels(create, column, read(conn, table, column))
        elif column.kind == "float":
            create = _with_exact_default(conn, name, create, column)
    columns = [column_of(row) for row in rows if not row["is_generated"]]
    cells = [_instant(column) if is_local and column.kind == "timestamp" else _cell(column) for column in columns]
    types = [one for column in columns if column.kind == "json" for one in json_types(f"copied.{quoted(column.name)}")]
    nulls = "".join(f", ISNULL({quoted(column.name)})" for column in columns)
    selected = ", ".join([*(expression for expression, _ in cells), *types, f"CONCAT(''{nulls})"])
    session = f"SET SESSION time_zone = {'DEFAULT' if is_local else repr('+00:00')};\n"
    use, target = (f"USE {quoted(table.database)};\n", name) if names_database else ("", quoted(table.table))
    condition = f" WHERE {where}\n" if where else ""
    return {
        "name": str(table),
        "create": f"{session}{use}{create};\n",
        "session": session,
        "select": f"SELECT {selected} FROM {name} AS copied{condition};\n",  # noqa: S608 (quoted names)
        "insert": f"INSERT INTO {target} ({', '.join(quoted(column.name) for column in columns)}) VALUES ",  # noqa: S608
        "columns": [shown(column.name) for column in columns],
        "forms": [form for _, form in cells],
    }


def _cell(column: Column) -> tuple[str, str]:
    """Return what to select, and the form in which it is written back."""
    name = quoted(column.name)
    if column.kind in _EXACT_NUMBERS:
        return name, "number"
    if column.kind in _STORED_AS_NUMBERS:
        return f"CAST({name} AS UNSIGNED)", "number"
    if column.kind in ("float", "double"):
        return f"CAST({name} AS DOUBLE)", "bytes"  # without quotes, -0 would lose its sign
    if column.collation.startswith("utf8mb4_") and column.kind != "json":
        return name, "utf8mb4"  # the loader's own character set, which MySQL parses faster than bytes
    return name, "json" if column.kind == "json" else "bytes"


def _instant(column: Column) -> tuple[str, str]:
    """A local time is ambiguous where the clocks go back, so it needs its offset. The zero date can have none."""
    name = quoted(column.name)
    return f"CONCAT({name}, IF(UNIX_TIMESTAMP({name}) > 0, '+00:00', ''))", "utf8mb4"


def _show_create(conn: Connection, what: str) -> str:
    return list(_shown_as_stored(conn, what).values())[1]


def _shown_as_stored(conn: Connection, what: str) -> dict[str, str]:
    """A string in an expression may have any character set, so the text keeps its bytes."""
    setting = "SET SESSION sql_quote_show_create = ON, character_set_results = %s"
    with temporarily(conn, setting, ("binary",), ("utf8mb4",)):
        (row,) = conn.query(f"SHOW CREATE {what}")
    return {key: one.decode(errors="surrogateescape") if isinstance(one, bytes) else one for key, one in row.items()}


def _with_labels(create: str, column: Column, in_hex: dict[int, str]) -> str:
    found = re.search(rf"(?m)^  {re.escape(quoted(column.name))} {column.kind}\(({LABEL}(?:,{LABEL})*)\)", create)
    if found is None:
        raise MySQLError(f"cannot find the labels of {column.name} in {create[:200]!r}", hint="make it a VARCHAR")
    exact = (f"X'{in_hex[at]}'" if at in in_hex else text for at, text in enumerate(re.findall(LABEL, found[1])))
    return create[: found.start(1)] + ",".join(exact) + create[found.end(1) :]


def _with_exact_default(conn: Connection, table: str, create: str, column: Column) -> str:
    """MySQL prints six digits of a FLOAT's default. DEFAULT() has all, but needs a row, which the table may lack."""
    name = quoted(column.name)
    found = re.search(rf"(?m)^  {re.escape(name)} float[a-zA-Z ]* DEFAULT '([^']+)'", create)
    if found is None:
        return create
    row = f"SELECT copied.{name} FROM (SELECT 1) AS one LEFT JOIN {table} AS copied ON FALSE LIMIT 1"  # noqa: S608
    exact = conn.scalar(f"SELECT CAST(DEFAULT({name}) AS DOUBLE) FROM ({row}) AS one_row")  # noqa: S608 (quoted names)
    return create if exact is None else f"{create[: found.start(1)]}{exact!r}{create[found.end(1) :]}"
