"""The users' tables, as the data dictionary describes them. These queries neither open nor lock a table."""

from __future__ import annotations

import dataclasses
import re
from itertools import groupby
from typing import Final, NamedTuple

from raftctl.mysql.connection.client import Connection, Row
from raftctl.mysql.connection.watching import scan

SYSTEM_SCHEMAS: Final = ("mysql", "sys", "information_schema", "performance_schema")
PRIMARY: Final = "PRIMARY"

# Never open such a table: after a restart, that logs a TRUNCATE of a MEMORY table, even on a replica.
WITHOUT_DURABLE_ROWS: Final = frozenset({"MEMORY", "BLACKHOLE", "FEDERATED", "MRG_MYISAM"})

_TABLES: Final = """SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name FROM information_schema.TABLES
WHERE TABLE_TYPE = 'BASE TABLE'"""
_ONE: Final = "WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s"
_ENGINE: Final = "SELECT UPPER(ENGINE) FROM information_schema.TABLES"
_COLUMNS: Final = """SELECT COLUMN_NAME AS name, DATA_TYPE AS kind, COLUMN_TYPE AS type, COLLATION_NAME AS collation,
IS_NULLABLE AS nullable, EXTRA AS extra FROM information_schema.COLUMNS"""
_INDEXES: Final = """SELECT INDEX_NAME AS name, NON_UNIQUE AS repeats, COLUMN_NAME AS part, SUB_PART AS prefix,
COLLATION AS direction FROM information_schema.STATISTICS"""


def quoted(name: str) -> str:
    return "`" + name.replace("`", "``") + "`"


def shown(name: str) -> str:
    """Return the name with backticks only if it has unusual characters."""
    return name if re.fullmatch(r"[\w$-]+", name) else quoted(name)


class TableName(NamedTuple):
    database: str
    table: str

    def __str__(self) -> str:
        return f"{shown(self.database)}.{shown(self.table)}"


@dataclasses.dataclass(frozen=True)
class Column:
    """`kind` is the bare type, such as varchar. `collation` is "" unless the column holds text."""

    name: str
    kind: str
    type: str
    collation: str
    nullable: bool


@dataclasses.dataclass(frozen=True)
class IndexPart:
    """`column` is None for an expression, a virtual column, or only the first characters of a column."""

    column: Column | None
    descending: bool


@dataclasses.dataclass(frozen=True)
class Index:
    name: str
    unique: bool
    parts: tuple[IndexPart, ...]


@dataclasses.dataclass(frozen=True)
class Definition:
    """`columns`: those that are stored. `indexes`: the visible B-trees. `rules`: from `write_rules`, if read."""

    engine: str
    columns: tuple[Column, ...]
    indexes: tuple[Index, ...]
    rules: frozenset[tuple[str, str]] = frozenset()

    @property
    def has_durable_rows(self) -> bool:
        return self.engine not in WITHOUT_DURABLE_ROWS

    @property
    def shape(self) -> str:
        """What must be the same to compare rows. A replica may have other secondary indexes, or another engine."""
        return repr((self.has_durable_rows, self.columns, [one for one in self.indexes if one.name == PRIMARY]))


def databases(conn: Connection) -> set[str]:
    return {row["Database"] for row in scan(conn, "SHOW DATABASES")} - set(SYSTEM_SCHEMAS)


def tables(conn: Connection) -> set[TableName]:
    rows = scan(conn, _TABLES)
    return {TableName(row["db"], row["name"]) for row in rows if row["db"] not in SYSTEM_SCHEMAS}


def definition(conn: Connection, name: TableName) -> Definition | None:
    """Return None if there is no such table, or if it is a view."""
    engine = conn.scalar(f"{_ENGINE} {_ONE}", name)
    rows = conn.query(f"{_COLUMNS} {_ONE} ORDER BY ORDINAL_POSITION", name)
    if not engine or not rows:
        return None
    columns = {row["name"]: column_of(row) for row in rows if "VIRTUAL GENERATED" not in row["extra"]}
    usable = "INDEX_TYPE = 'BTREE' AND IS_VISIBLE = 'YES'"
    rows = conn.query(f"{_INDEXES} {_ONE} AND {usable} ORDER BY INDEX_NAME, SEQ_IN_INDEX", name)

    def part(row: Row) -> IndexPart:
        return IndexPart(None if row["prefix"] else columns.get(row["part"]), row["direction"] == "D")

    indexes = tuple(
        Index(index, not repeats, tuple(map(part, parts)))
        for (index, repeats), parts in groupby(rows, key=lambda row: (row["name"], row["repeats"]))
    )
    return Definition(engine, tuple(columns.values()), indexes)


def column_of(row: Row) -> Column:
    """Leave out what depends on the version of MySQL: `int(11)` is `int`, and `utf8` is `utf8mb3`."""
    full = re.sub(r"^(\w*int|year)\(\d+\)", r"\1", row["type"])
    collation = re.sub(r"^utf8_", "utf8mb3_", row["collation"] or "")
    return Column(row["name"], row["kind"], full, collation, row["nullable"] == "YES")
