"""The SQL that a source computes results with, and the functions that it calls. Only reads."""

from __future__ import annotations

import dataclasses
import functools
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from raftctl.errors import MySQLError
from raftctl.mysql.binlog.statements import Statement
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.sources.copy_snapshot import catalogue
from raftctl.mysql.sources.programs import Program, read_programs
from raftctl.mysql.table_definitions import TableName

STATEMENT: Final = "statement"  # the kind of what an application has sent

# The fourth column is the name of a stored generated column. A TIMESTAMP's default is the same instant in every zone.
_OF_TABLES: Final = (
    """SELECT TABLE_SCHEMA, TABLE_NAME, GENERATION_EXPRESSION, IF(EXTRA LIKE 'STORED%%', COLUMN_NAME, '') FROM COLUMNS
    WHERE TABLE_SCHEMA IN {copied} AND GENERATION_EXPRESSION <> ''""",
    """SELECT TABLE_SCHEMA, TABLE_NAME, EXPRESSION, '' FROM STATISTICS
    WHERE TABLE_SCHEMA IN {copied} AND EXPRESSION <> ''""",
    """SELECT TABLE_SCHEMA, TABLE_NAME, CHECK_CLAUSE, '' FROM CHECK_CONSTRAINTS JOIN TABLE_CONSTRAINTS
    USING (CONSTRAINT_SCHEMA, CONSTRAINT_NAME) WHERE CONSTRAINT_SCHEMA IN {copied} AND CONSTRAINT_TYPE = 'CHECK'""",
)
_OF_WRITES: Final = (
    """SELECT TABLE_SCHEMA, TABLE_NAME, CONCAT_WS(' ', COLUMN_DEFAULT, EXTRA) FROM COLUMNS JOIN TABLES
    USING (TABLE_SCHEMA, TABLE_NAME) WHERE TABLE_SCHEMA IN {copied} AND TABLE_TYPE = 'BASE TABLE'
    AND DATA_TYPE <> 'timestamp' AND (EXTRA LIKE 'DEFAULT_GENERATED%%' OR EXTRA LIKE '%%on update%%')""",
    """SELECT DISTINCT TABLE_SCHEMA, TABLE_NAME, 'FULLTEXT' FROM STATISTICS
    WHERE TABLE_SCHEMA IN {copied} AND INDEX_TYPE = 'FULLTEXT'""",
)
_TIMESTAMPS: Final = """SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME FROM COLUMNS
WHERE TABLE_SCHEMA IN {copied} AND DATA_TYPE = 'timestamp'"""
_STATEMENTS: Final = """SELECT SCHEMA_NAME, DIGEST_TEXT FROM performance_schema.events_statements_summary_by_digest
WHERE SCHEMA_NAME IN {copied} AND COUNT_STAR > SUM_ERRORS
AND DIGEST_TEXT REGEXP '^(SELECT|INSERT|UPDATE|DELETE|REPLACE|WITH) '"""
_ROUTINE_TYPES: Final = """SELECT PARAMETER_NAME, DATA_TYPE FROM information_schema.PARAMETERS
WHERE SPECIFIC_SCHEMA = %s AND SPECIFIC_NAME = %s AND ROUTINE_TYPE = %s AND PARAMETER_NAME IS NOT NULL"""
_ROW_TYPES: Final = """SELECT COLUMN_NAME, DATA_TYPE FROM information_schema.COLUMNS
WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s"""
_OUT_OF_SIGHT: Final = (1044, 1054, 1109, 1142, 1146)  # no such table or column, or no privilege for it
# After these, a name with a parenthesis is no call of a built-in or loadable function.
_NO_CALL_AFTER: Final = frozenset({".", "INTO", "INSERT", "IGNORE", "CALL", "TABLE", "REFERENCES", "KEY", "INDEX"})


class Token(NamedTuple):
    text: str
    offset: int

    @property
    def word(self) -> str:
        """A keyword or a name in upper case, without its backticks. A string keeps its quotes."""
        return self.text.strip("`").upper()


class Call(NamedTuple):
    """`name` is in upper case."""

    name: str
    arguments: tuple[str, ...]


class Generated(NamedTuple):
    """What MySQL computes for each copied row: a column, an index or a CHECK. `stored_in`: the column, if stored."""

    table: TableName
    expression: str
    stored_in: str


@functools.lru_cache(maxsize=1024)
def tokens(text: str) -> tuple[Token, ...]:
    statement, found = Statement(text, checks_versions=False), []
    while not statement.has_ended:
        found.append(Token(statement.upcoming, statement.offset))
        statement.skip()
    return tuple(found)


def calls(text: str) -> Iterator[Call]:
    """Yield each unqualified name with a parenthesis. Only MySQL can tell which of them are functions."""
    found = tokens(text)
    opened: list[tuple[str, list[int]]] = []  # the name before each open parenthesis, and where its arguments begin
    for at, token in enumerate(found):
        if token.text == "(":
            is_call = at > 0 and (at == 1 or found[at - 2].word not in _NO_CALL_AFTER)
            opened.append((found[at - 1].word if is_call else "", [token.offset + 1]))
        elif token.text == "," and opened:
            opened[-1][1].append(token.offset + 1)
        elif token.text == ")" and opened:
            name, starts = opened.pop()
            ends = [*(start - 1 for start in starts[1:]), token.offset]
            arguments = (text[start:end].strip() for start, end in zip(starts, ends, strict=True))
            if re.fullmatch(r"[A-Z_]\w*", name, re.ASCII):
                yield Call(name, tuple(filter(None, arguments)))


@dataclasses.dataclass(frozen=True)
class Definition:
    """A program, the expressions of a table, or a statement of an application."""

    program: Program
    words: frozenset[str]
    calls: frozenset[Call]

    @classmethod
    def of(cls, program: Program) -> Definition:
        return cls(program, frozenset(token.word for token in tokens(program.text)), frozenset(calls(program.text)))

    def __str__(self) -> str:
        is_sent = self.program.kind == STATEMENT
        return f"a statement that was sent to {self.program.database}" if is_sent else str(self.program)


def names(definitions: Iterable[Definition]) -> tuple[str, ...]:
    return tuple(sorted(set(map(str, definitions))))


class Expressions:
    """All that the source's account sees of these databases. Raises MySQLError."""

    def __init__(self, source: Connection, databases: Sequence[str]) -> None:
        self._source, self._databases = source, list(databases) or [""]
        self.generated = [
            Generated(TableName(database, table), _unescaped(text), column)
            for database, table, text, column in self._rows(*_OF_TABLES)
        ]
        of_tables = defaultdict(list)
        for one in self.generated:
            of_tables[one.table].append(one.expression)
        for database, table, text in self._rows(*_OF_WRITES):
            of_tables[TableName(database, table)].append(_unescaped(text))
        programs = [
            *read_programs(source, self._databases),
            *(Program("table", *table, "", "; ".join(texts), table.table) for table, texts in of_tables.items()),
            *(Program(STATEMENT, database, "", "", text) for database, text in self._rows(_STATEMENTS)),
        ]
        self.definitions = [Definition.of(program) for program in programs]
        self.timestamps: dict[TableName, set[str]] = defaultdict(set)  # the columns' names in upper case
        for database, table, name in self._rows(_TIMESTAMPS):
            self.timestamps[TableName(database, table)].add(name.upper())

    def types_in(self, program: Program) -> dict[str, str]:
        """Return the data type of each parameter, local variable and `NEW.column`, by its name in upper case."""
        source, types = self._source, dict[str, str]()
        for row in source.query(_ROUTINE_TYPES, (program.database, program.name, program.kind.upper())):
            types[row["PARAMETER_NAME"].upper()] = row["DATA_TYPE"]
        for row in source.query(_ROW_TYPES, (program.database, program.table)):
            types |= {f"{version}.{row['COLUMN_NAME'].upper()}": row["DATA_TYPE"] for version in ("NEW", "OLD")}
        words = " ".join(token.word for token in tokens(program.text))
        for declared, kind in re.findall(r"\bDECLARE (\w+(?: , \w+)*) (\w+)", words):
            types |= dict.fromkeys(declared.split(" , "), kind.lower())
        return types

    def _rows(self, *queries: str) -> Iterator[tuple[str, ...]]:
        """An early series lacks some of these tables, and the account may not read performance_schema."""
        for sql in queries:
            try:
                yield from (tuple(row.values()) for row in catalogue(self._source, sql, self._databases))
            except MySQLError as error:
                if error.code not in _OUT_OF_SIGHT:
                    raise


def _unescaped(text: str) -> str:
    """information_schema escapes a table's expressions once more than SQL does."""
    return re.sub(r"\\(['\\])", r"\1", text)
