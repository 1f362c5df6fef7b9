"""Take from MySQL's message about a stopped applier only what may leave its host.

Nothing is blanked out, because a row can hold any text. A part is taken only from where the server puts a name, and
a statement gives only keywords."""

from __future__ import annotations

import itertools
import re
from typing import Final

from raftctl.reports.applier_failure import ApplierFailure
from raftctl.reports.observation import APPLIER_FATAL, RELAY_LOG_UNREADABLE

_MEANINGS: Final = {
    "duplicate entry": (1022, 1062, 1586),
    "missing row": (1032,),
    "existing database": (1007,),
    "missing database": (1008, 1049),
    "existing table": (1050,),
    "missing table": (1051, 1146),
    "existing column or index": (1060, 1061),
    "missing column or index": (1054, 1091),
    "other type of a column": (1677, 13146),
    "violated foreign key": (1451, 1452),
    "violated CHECK constraint": (3819,),
    "existing or missing account": (1133, 1396, 1410),
    "syntax error": (1064,),
    "full disk or table": (1021, 1114),
    "lock wait timeout": (1205,),
    "deadlock": (1213,),
    "read-only schema": (3989,),
    "missing primary key": (3750,),
    "unreadable relay log": RELAY_LOG_UNREADABLE,
    "fatal error": (APPLIER_FATAL,),
}
_MEANING_OF: Final = {code: meaning for meaning, codes in _MEANINGS.items() for code in codes}
_KEYWORD: Final = re.compile(
    "ALTER|ANALYZE|CREATE|DELETE|DROP|FLUSH|GRANT|INSERT|OPTIMIZE|RENAME|REPAIR|REPLACE|REVOKE|SET|TRUNCATE|UPDATE"
    "|DATABASE|EVENT|FUNCTION|HOSTS|INDEX|LOGS|PASSWORD|PRIVILEGES|PROCEDURE|ROLE|SCHEMA|TABLES?|TRIGGER|USER|VIEW"
)
_NAME_LENGTH_MAX: Final = 130  # of a database and a table

_GTID: Final = re.compile(r"failed executing transaction '([0-9a-f-]{36}(?::[a-z_]\w*)?:[0-9]+)'")
_WORKER: Final = re.compile(r"Worker \d+ failed executing transaction '[^']*'[^;]*; ")
_OF_ROWS: Final = re.compile(
    r"Could not execute \w+ event on table (.+?); |Column \d+ of table '(.+?)' cannot be converted"
    r"|Error executing row event: 'Table '(.+?)' doesn't exist"
)
_QUERY: Final = re.compile(r"Error '.*?' on query\. Default database: '.*?'\. Query: '(.*)", re.DOTALL)
_NAME: Final = r"(?:`[^`]+`|[\w$]+)"
_OF_STATEMENT: Final = re.compile(rf"(?i)\s*[a-z]+\s+TABLE\s+(?:IF\s+(?:NOT\s+)?EXISTS\s+)?({_NAME}(?:\.{_NAME})?)")
_IN_LOG: Final = re.compile(r"(?:Replica|Slave) SQL[^:]*: (.*)", re.DOTALL)
_NUMBER: Final = re.compile(r"Error_code: MY-([0-9]{6})$")


def without_data(line: str) -> str:
    """Return a line of the error log as it is, unless it is an applier's."""
    if not (found := _IN_LOG.search(line)):
        return line
    number = _NUMBER.search(line)  # a long line is cut off before it
    return str(applier_failure(int(number[1]) if number else 0, found[1]))


def applier_failure(code: int, message: str) -> ApplierFailure:
    """`message`: of a worker or the coordinator, as performance_schema has it."""
    gtid, worker = _GTID.search(message), _WORKER.match(message)
    cause = message[worker.end() :] if worker else message
    query = found[1] if (found := _QUERY.match(cause)) else ""
    named = _OF_ROWS.match(cause) or _OF_STATEMENT.match(query)
    table = next(filter(None, named.groups())) if named else ""
    keywords = itertools.takewhile(_KEYWORD.fullmatch, re.findall(r"\w+|\S", query[:100].upper())[:2])
    is_torn = code == APPLIER_FATAL and "relay log" in message.lower()  # see `Channel.is_torn`
    return ApplierFailure(
        code=code,
        meaning="fatal error in the relay log" if is_torn else _MEANING_OF.get(code, ""),
        gtid=gtid[1] if gtid else "",
        table="".join(letter for letter in table if letter.isprintable() and letter != "`")[:_NAME_LENGTH_MAX],
        is_in_statement=bool(query),
        statement=" ".join(keywords),
    )
