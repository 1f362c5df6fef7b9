"""Tell which tables a logged statement is about, and shorten it to a line without secrets. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import partial
from typing import Final, NamedTuple

from raftctl.mysql.binlog.statements import Name, Statement

EVERY_TABLE: Final = ""  # in place of a table's name
SUMMARY_LENGTH: Final = 200
_DDL: Final = ("CREATE", "ALTER", "DROP", "RENAME", "TRUNCATE", "GRANT", "REVOKE")
_DML: Final = {"INSERT": "INSERT", "REPLACE": "INSERT", "LOAD": "INSERT", "UPDATE": "UPDATE", "DELETE": "DELETE"}
_HOLDS_NO_DATA: Final = ("INDEX", "KEY", "PRIMARY", "FOREIGN", "CHECK", "CONSTRAINT", "DEFAULT")  # after DROP
_MAINTENANCE: Final = ("ANALYZE", "OPTIMIZE", "REPAIR")
_WITHOUT_TABLE: Final = ("USER", "ROLE", "EVENT", "FUNCTION", "PROCEDURE", "LIBRARY", "TABLESPACE", "SERVER")
_OBJECTS: Final = ("TABLE", "TABLES", "VIEW", "INDEX", "TRIGGER", "DATABASE", "SCHEMA", *_WITHOUT_TABLE)
_PART: Final = r"(`(?:[^`]|``)+`|[^.`]+)"


class Change(NamedTuple):
    """`kind`: INSERT, UPDATE, DELETE, DDL or OTHER. `removes`: it takes away rows, columns or tables.

    What is logged as a statement has neither `table` nor `rows`. Otherwise `rows` is None unless they were counted."""

    kind: str
    removes: bool = False
    table: Name | None = None
    rows: int | None = None


class Effect(NamedTuple):
    """`mentioned`: all that could be a table in a statement that changes rows: only a parser could tell which is.

    `is_partial`: a statement was too long to read, and may name more. `row_bytes`: the size of its row events.
    `new_names`: each old and new name, in order. `empties`: it drops or truncates the whole of its `tables`."""

    summary: str
    tables: tuple[Name, ...] = ()
    mentioned: frozenset[Name] = frozenset()
    is_ddl: bool = False
    changes: tuple[Change, ...] = ()
    is_partial: bool = False
    row_bytes: int = 0
    new_names: tuple[tuple[Name, Name], ...] = ()
    empties: bool = False


def parse_table(text: str) -> Name | None:
    """Read `db.table`. A part with a dot or a backtick needs backticks."""
    if (match := re.fullmatch(rf"{_PART}\.{_PART}", text)) is None:
        return None
    schema, name = (part[1:-1].replace("``", "`") if part[0] == "`" else part for part in match.groups())
    return Name(schema, EVERY_TABLE if match[2] == "*" else name)


def format_table(table: Name) -> str:
    """The reverse of `parse_table`."""
    return ".".join(f"`{part.replace('`', '``')}`" if re.search(r"[.`*]", part) else part or "*" for part in table)


def effect_of(text: str, schema: str) -> Effect:
    # In its log, MySQL turns the version comments that it has skipped into plain ones.
    read = partial(Statement, text, schema=schema, checks_versions=False)
    statement, summary = read(), _summary(read())
    verb = _verb_after_with(read()) if statement.take("WITH") else _take_any(statement, *_DDL, *_DML, *_MAINTENANCE)
    if verb in _DML:
        change = Change(_DML[verb], removes=verb == "DELETE")
        return Effect(summary, mentioned=frozenset(_all_names(statement)), changes=(change,))
    if verb == "TRUNCATE":
        statement.take("TABLE")
        kind = "TABLE"
    else:
        kind = "" if verb in ("", "GRANT", "REVOKE") else _go_past(statement, *_OBJECTS)
    named = list(filter(None, _tables(statement, verb, kind)))
    change = Change("DDL", _removes(read())) if verb in _DDL else Change("OTHER")
    return Effect(
        summary,
        tuple(dict.fromkeys(named)),
        is_ddl=verb in _DDL,
        changes=(change,),
        new_names=tuple(zip(named[::2], named[1::2], strict=False)) if verb in ("RENAME", "ALTER") else (),
        empties=change.removes and verb != "ALTER",
    )


def _verb_after_with(statement: Statement) -> str:
    """No common table expression has the word DELETE, and MySQL logs no SELECT."""
    return _go_past(statement, "DELETE") or "UPDATE"


def _removes(statement: Statement) -> bool:
    """Whether this DDL takes data away from a table."""
    if statement.take("DROP"):
        return bool(_take_any(statement, "TABLE", "TABLES", "DATABASE", "SCHEMA"))
    if not statement.take("ALTER", "TABLE"):
        return statement.take("TRUNCATE")
    statement.name()
    while word := _go_past(statement, "DROP", "TRUNCATE", "EXCHANGE", "DISCARD", "ENGINE"):
        if word == "DROP":  # a partition, or a column with or without the word COLUMN
            removes = not _take_any(statement, *_HOLDS_NO_DATA)
        elif word == "ENGINE":
            statement.take("=")
            removes = (statement.identifier() or "").upper() == "BLACKHOLE"
        else:  # these words may also name a column
            removes = bool(_take_any(statement, "PARTITION", "TABLESPACE")) and not statement.take("BY")
        if removes:
            return True
    return False


def _tables(statement: Statement, verb: str, kind: str) -> Iterator[Name | None]:
    """`statement` stands after the `kind` of object."""
    if not statement.take("IF", "EXISTS"):
        statement.take("IF", "NOT", "EXISTS")
    if kind in ("DATABASE", "SCHEMA") and verb == "DROP":
        yield Name(statement.identifier() or "", EVERY_TABLE)
    elif kind in ("INDEX", "TRIGGER"):
        if own := statement.name():
            statement.schema = own.schema
        if _go_past(statement, "ON"):
            yield statement.name()
    elif kind in ("TABLE", "TABLES", "VIEW"):
        yield statement.name()
        while _take_any(statement, ",", "TO"):
            yield statement.name()
        while verb == "ALTER" and _go_past(statement, "RENAME", "TABLE"):  # as in EXCHANGE PARTITION p WITH TABLE t
            if not _take_any(statement, "COLUMN", "INDEX", "KEY"):
                _take_any(statement, "TO", "AS", "=")
                yield statement.name()


def _take_any(statement: Statement, *words: str) -> str:
    word = statement.upcoming.upper()
    return word if word in words and statement.take(word) else ""


def _go_past(statement: Statement, *words: str) -> str:
    """Return the first of these keywords that comes, "" if none does."""
    while not (word := _take_any(statement, *words)) and statement.skip():
        pass
    return word


def _all_names(statement: Statement) -> Iterator[Name]:
    while not statement.has_ended:
        if not statement.upcoming.startswith("'") and not statement.upcoming.isdigit() and (name := statement.name()):
            yield name
        else:
            statement.skip()


def _summary(statement: Statement) -> str:
    """Leave out the comments, and end before the first string that is not part of an account's name."""
    summary, end = "", statement.offset
    while (token := statement.upcoming) and len(summary) <= SUMMARY_LENGTH:
        gap = " " if statement.offset > end else ""
        end = statement.offset + len(token)
        statement.skip()
        is_string = token[0] in "'\"" and not (summary.endswith("@") or statement.upcoming == "@")
        if is_string or token.upper() == "IDENTIFIED":
            return one_line(f"{summary} ...")
        summary += gap + token
    return one_line(summary)


def one_line(text: str) -> str:
    short = text if len(text) <= SUMMARY_LENGTH else f"{text[:SUMMARY_LENGTH]}..."
    return short if short.isprintable() else "".join(sign if sign.isprintable() else "?" for sign in short)
