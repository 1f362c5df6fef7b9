"""What decides how a table takes a write: defaults, generated values, constraints, triggers and partitions.

A replica applies finished rows, so a difference in these shows only after it has become the primary."""

from __future__ import annotations

import collections
import re
from collections.abc import Iterator, Sequence
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.binlog.statements import Statement
from raftctl.mysql.connection.client import Connection, Row
from raftctl.mysql.printed_expressions import is_constant, normalized, with_compared
from raftctl.mysql.table_definitions import PRIMARY, Definition, TableName, column_of, quoted, shown

_Rules = Iterator[tuple[str, object]]

_COLUMNS: Final = """SELECT COLUMN_NAME AS name, DATA_TYPE AS kind, COLUMN_TYPE AS type, COLLATION_NAME AS collation,
IS_NULLABLE AS nullable, EXTRA AS extra, CAST(COLUMN_DEFAULT AS BINARY) AS preset, GENERATION_EXPRESSION AS expression,
SRS_ID AS srid FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s"""
_UNIQUE: Final = """SELECT INDEX_NAME AS name, COLUMN_NAME AS part, SUB_PART AS prefix, EXPRESSION AS expression
FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s AND NON_UNIQUE = 0"""
_REFERENCES: Final = """SELECT CONSTRAINT_NAME AS name, COLUMN_NAME AS part, REFERENCED_TABLE_SCHEMA AS db,
REFERENCED_TABLE_NAME AS parent, REFERENCED_COLUMN_NAME AS target FROM information_schema.KEY_COLUMN_USAGE
WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s AND REFERENCED_TABLE_NAME IS NOT NULL ORDER BY ORDINAL_POSITION"""
_ACTIONS: Final = """SELECT CONSTRAINT_NAME AS name, CONCAT(UPDATE_RULE, ',', DELETE_RULE) AS actions
FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE CONSTRAINT_SCHEMA = %s AND TABLE_NAME = %s"""
_CHECKS: Final = """SELECT CONSTRAINT_NAME AS name FROM information_schema.TABLE_CONSTRAINTS
WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s AND CONSTRAINT_TYPE = 'CHECK' AND ENFORCED = 'YES'"""
_CLAUSE: Final = """SELECT CHECK_CLAUSE FROM information_schema.CHECK_CONSTRAINTS
WHERE CONSTRAINT_SCHEMA = %s AND CONSTRAINT_NAME = %s"""
_TRIGGERS: Final = """SELECT TRIGGER_NAME AS name, ACTION_STATEMENT AS body, ACTION_TIMING, EVENT_MANIPULATION,
ACTION_ORDER, DEFINER, SQL_MODE FROM information_schema.TRIGGERS
WHERE EVENT_OBJECT_SCHEMA = %s AND EVENT_OBJECT_TABLE = %s"""
_PARTITIONS: Final = """SELECT PARTITION_NAME, PARTITION_METHOD, PARTITION_EXPRESSION, PARTITION_DESCRIPTION,
SUBPARTITION_NAME, SUBPARTITION_METHOD, SUBPARTITION_EXPRESSION FROM information_schema.PARTITIONS
WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s AND PARTITION_NAME IS NOT NULL
ORDER BY PARTITION_ORDINAL_POSITION, SUBPARTITION_ORDINAL_POSITION"""
_CLOCKS: Final = ("timestamp", "datetime")
_CASTS: Final = {
    "bigint": "DECIMAL(30, 9)",
    "year": "YEAR",
    "date": "DATE",
    "time": "TIME",
    "datetime": "DATETIME",
    "timestamp": "DATETIME",
}


def write_rules(conn: Connection, table: TableName, defined: Definition) -> frozenset[tuple[str, str]]:
    """Return pairs of what a DBA calls the part, and a text that is equal wherever the part acts alike.

    The names of constraints are left out: tools for online schema changes rename them."""
    columns = conn.query(_COLUMNS, table)
    expressions = _Expressions(conn, columns)
    rules = [
        *_columns(conn, table, defined, columns, expressions),
        *_unique_keys(conn, table, expressions),
        *_foreign_keys(conn, table),
    ]
    clauses = [conn.scalar(_CLAUSE, (table.database, row["name"])) for row in conn.query(_CHECKS, table)]
    rules += [(f"check {expressions.text(clause)}", "") for clause in clauses]
    triggers = conn.query(_TRIGGERS, table)
    rules += [(f"trigger {shown(row['name'])}", {**row, "body": list(_words(_text(row["body"])))}) for row in triggers]
    if rows := conn.query(_PARTITIONS, table):
        rules.append(("partitions", [[normalized(_text(one)) for one in row.values()] for row in rows]))
    return frozenset((part, repr(value)) for part, value in rules)


class _Expressions:
    """Those of one table.

    MySQL converts a constant to the type of the column that it is compared with, and an ALTER TABLE stores the result:
    `at > 0` becomes `at > '0000-00-00 00:00:00'`. So this lets the server convert all such constants."""

    def __init__(self, conn: Connection, columns: Sequence[Row]) -> None:
        self._conn = conn
        self._names = {shown(row["name"].lower()) for row in columns}
        self._casts = {
            shown(row["name"].lower()): _CASTS[row["kind"]] + "".join(re.findall(r"(?<=time|tamp)\(\d\)", row["type"]))
            for row in columns
            if row["kind"] in _CASTS
        }

    def text(self, stored: str | bytes | None) -> str:
        def convert(side: str, other: str) -> str:
            return self._constant(side, self._casts[other]) if other in self._casts else side

        unescaped = re.sub(r"\\([\\'])", r"\1", _text(stored))  # information_schema escapes it like a string
        return with_compared(normalized(unescaped), convert)

    def _constant(self, side: str, cast: str) -> str:
        """Leave a side that is no constant, or that has no such value."""
        if not is_constant(side, self._names):
            return side
        try:
            value = self._conn.scalar(f"SELECT CONCAT(CAST({side} AS {cast}))")
        except MySQLError:
            if not self._conn.is_open:
                raise
            return side
        if value is None:
            return side
        return _text(value).rstrip("0").removesuffix(".") if cast == _CASTS["bigint"] else f"'{_text(value)}'"


def _columns(
    conn: Connection, table: TableName, defined: Definition, rows: Sequence[Row], expressions: _Expressions
) -> _Rules:
    for row in rows:
        name, preset = shown(row["name"]), row["preset"]
        extra = row["extra"].replace("DEFAULT_GENERATED", "").split()
        yield f"column {name}", (column_of(row), extra, expressions.text(row["expression"]), row["srid"])
        if preset is None:
            continue
        if row["kind"] == "timestamp" and re.match(rb"[12]\d{3}-", preset):
            preset = _timestamp_default(conn, table, row["name"]) if defined.has_durable_rows else ""
        elif "DEFAULT_GENERATED" in row["extra"] or (
            row["kind"] in _CLOCKS and preset.startswith(b"CURRENT_TIMESTAMP")
        ):
            preset = expressions.text(preset)
        yield f"default of {name}", preset


def _timestamp_default(conn: Connection, table: TableName, column: str) -> list[str]:
    """The dictionary has it in the time zone of whoever last altered the table. This opens the table, and uses ours."""
    (row,) = conn.query(f"SHOW CREATE TABLE {'.'.join(map(quoted, table))}")
    name = f"(?:{re.escape(quoted(column))}|{re.escape(column)})"
    return re.findall(rf"(?m)^  {name} timestamp.*? DEFAULT '([^']*)'", _text(row.get("Create Table")))


def _unique_keys(conn: Connection, table: TableName, expressions: _Expressions) -> _Rules:
    for name, rows in _by_name(conn, _UNIQUE, table).items():
        parts = sorted(
            (expressions.text(row["expression"]) or shown(row["part"]))
            + (f"({row['prefix']})" if row["prefix"] else "")
            for row in rows
        )
        yield ("primary key" if name == PRIMARY else f"unique key ({', '.join(parts)})"), parts


def _foreign_keys(conn: Connection, table: TableName) -> _Rules:
    keys = _by_name(conn, _REFERENCES, table)
    actions = _by_name(conn, _ACTIONS, table) if keys else {}
    for name, rows in keys.items():
        targets = [(row["db"], row["parent"], row["target"].lower()) for row in rows]
        does = [row["actions"].replace("NO ACTION", "RESTRICT") for row in actions.get(name, ())]  # alike in InnoDB
        yield f"foreign key ({', '.join(shown(row['part']) for row in rows)})", (targets, does)


def _by_name(conn: Connection, query: str, table: TableName) -> dict[str, list[Row]]:
    groups = collections.defaultdict(list)
    for row in conn.query(query, table):
        groups[row["name"]].append(row)
    return groups


def _text(value: str | bytes | None) -> str:
    return value.decode(errors="backslashreplace") if isinstance(value, bytes) else value or ""


def _words(body: str) -> Iterator[str]:
    """Leave out comments and spacing: some clients strip them when they load a dump."""
    statement = Statement(body, checks_versions=False)
    while not statement.has_ended:
        yield statement.upcoming
        statement.skip()
