"""Recognise the logged events that a replay cannot repeat, or may repeat with other rows. Pure.

The log has neither a table's definition nor its triggers, so a statement counts if it *can* give other rows."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from typing import Final

from raftctl.mysql.binlog.events import EventType, MalformedEvent, decoded, parse_query
from raftctl.mysql.binlog.statements import Statement
from raftctl.reports.backups import Hazard

# MySQL compresses only transactions that consist of row events, so these never hide in a payload.
SUSPECTS: Final = frozenset(map(int, (EventType.QUERY, EventType.LOAD_QUERY, EventType.INCIDENT)))

_CHANGES_ROWS: Final = {"INSERT", "REPLACE", "UPDATE", "DELETE", "WITH", "LOAD", "SELECT"}  # SELECT calls a function
_BUILT_IN: Final = {"INNODB", "MYISAM", "MEMORY", "HEAP", "CSV", "ARCHIVE", "BLACKHOLE", "MERGE", "MRG_MYISAM"}
_VOLATILE: Final = {
    *("UUID", "UUID_SHORT", "RAND", "RANDOM_BYTES", "SYSDATE", "USER", "CURRENT_USER", "SESSION_USER", "SYSTEM_USER"),
    *("CURRENT_ROLE", "ROLES_GRAPHML", "FOUND_ROWS", "ROW_COUNT"),
}
# A session's div_precision_increment, default_week_format and block_encryption_mode are not logged.
_USES_SESSION: Final = {"/", "WEEK", "AES_ENCRYPT", "AES_DECRYPT"}


def hazard_of_event(kind: int, body: bytes) -> Hazard | None:
    """`kind`: one of SUSPECTS. `body` has no checksum."""
    if kind == EventType.INCIDENT:
        return Hazard.INCIDENT
    if kind == EventType.LOAD_QUERY:
        return Hazard.STATEMENT
    try:
        _, text, collation = parse_query(body)
    except MalformedEvent:  # a field of a later MySQL must not stop the archive
        return Hazard.STATEMENT
    return hazard_of(decoded(text, collation))


def hazard_of(text: str) -> Hazard | None:
    # In its log, MySQL turns the version comments that it has skipped into plain ones.
    statement = Statement(text, checks_versions=False)
    if statement.upcoming.upper() in _CHANGES_ROWS:
        return Hazard.STATEMENT
    if statement.take("CREATE", "TABLESPACE"):
        files = (name for word, name in itertools.pairwise(_words(statement)) if word == "DATAFILE")
        return Hazard.TABLESPACE_FILE if any("/" in name for name in files) else None
    if statement.take("CREATE", "TABLE"):
        statement.take("IF", "NOT", "EXISTS")
        statement.name()
        return _of_new_table(list(_words(statement)))
    if statement.take("ALTER", "TABLE"):
        statement.name()
        found = set(map(_of_alteration, _clauses(_words(statement))))
        return next((hazard for hazard in Hazard if hazard in found), None)
    return None


def _words(statement: Statement) -> Iterator[str]:
    """Names and strings keep their quotes, so that none is taken for a keyword."""
    while word := statement.upcoming:
        yield word.upper()
        statement.skip()


def _clauses(words: Iterator[str]) -> Iterator[list[str]]:
    clause: list[str] = []
    for word, depth in _nested(words):
        if word == "," and not depth:
            yield clause
            clause = []
        else:
            clause.append(word)
    yield clause


def _nested(words: Iterator[str]) -> Iterator[tuple[str, int]]:
    """Yield each word with the number of parentheses that are open after it."""
    depth = 0
    for word in words:
        depth += (word == "(") - (word == ")")
        yield word, depth


def _of_new_table(words: Sequence[str]) -> Hazard | None:
    """With `binlog_format = ROW`, MySQL logs CREATE TABLE ... SELECT without its query."""
    if {"SELECT", "TABLE"} & set(words) or ("VALUES", "ROW") in itertools.pairwise(words):
        return Hazard.STATEMENT
    return Hazard.ENGINE if _names_other_engine(words) else None


def _of_alteration(clause: Sequence[str]) -> Hazard | None:
    verb = clause[0] if clause else ""
    if verb == "IMPORT":
        return Hazard.IMPORT
    if verb not in ("ADD", "MODIFY", "CHANGE"):
        return Hazard.ENGINE if verb not in ("DROP", "RENAME", "ALTER") and _names_other_engine(clause) else None
    if _numbers_rows(clause):
        return Hazard.NUMBERING
    computed = set(_expressions(clause, "DEFAULT")) if verb == "ADD" else set()  # another clause fills no rows with it
    if "STORED" in clause:
        computed.update(_expressions(clause, "AS"))
    return Hazard.EXPRESSION if computed & (_VOLATILE | _USES_SESSION) else None


def _numbers_rows(clause: Sequence[str]) -> bool:
    """An existing column counts too: MySQL numbers its NULLs and zeros. SERIAL is a type only after a column's name."""
    if "AUTO_INCREMENT" in clause:
        return True
    before_a_name = ("ADD", "MODIFY", "CHANGE", "COLUMN", "INDEX", "KEY", "UNIQUE", "AFTER", "(", ",")
    return any(word == "SERIAL" and before not in before_a_name for before, word in itertools.pairwise(clause))


def _expressions(clause: Sequence[str], keyword: str) -> Iterator[str]:
    """Yield the words in the parentheses that follow `keyword`."""
    for at, pair in enumerate(itertools.pairwise(clause)):
        if pair == (keyword, "("):
            inside = itertools.takewhile(lambda one: one[1], _nested(iter(clause[at + 1 :])))
            yield from (word for word, _ in inside)


def _names_other_engine(words: Sequence[str]) -> bool:
    options = (word for word, depth in _nested(iter(words)) if not depth and word != "=")
    engines = (name.strip("`'\"") for word, name in itertools.pairwise(options) if word == "ENGINE")
    return any(name not in _BUILT_IN for name in engines)
