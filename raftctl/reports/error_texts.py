"""Decide what may leave its host of an error text of MySQL, which can quote a row, a statement or a password hash.

Whoever reads such a text passes it through here at once. Nothing is blanked out, because a row can hold any text: the
error's number decides. Of a text that may quote data, a part is taken only from where the server puts a name, and a
statement gives only keywords."""

from __future__ import annotations

import itertools
import re
from typing import Final

from raftctl.reports.applier_failure import ApplierFailure
from raftctl.reports.error_numbers import FULL_TEXT, TEMPLATE_OF, may_quote_data, told
from raftctl.reports.observation import APPLIER_FATAL, RELAY_LOG_UNREADABLE

NO_SPACE: Final = (1021, 1114)
_MEANINGS: Final = {
    "duplicate key": (1022,),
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
    "full disk or table": NO_SPACE,
    "lock wait timeout": (1205,),
    "deadlock": (1213,),
    "read-only schema": (3989,),
    "missing primary key": (3750,),
    "unreadable relay log": RELAY_LOG_UNREADABLE,
    "fatal error": (APPLIER_FATAL,),
}
_MEANING_OF: Final = TEMPLATE_OF | {code: meaning for meaning, codes in _MEANINGS.items() for code in codes}
_KEYWORD: Final = re.compile(
    "ALTER|ANALYZE|CREATE|DELETE|DROP|FLUSH|GRANT|INSERT|OPTIMIZE|RENAME|REPAIR|REPLACE|REVOKE|SET|TRUNCATE|UPDATE"
    "|DATABASE|EVENT|FUNCTION|HOSTS|INDEX|LOGS|PASSWORD|PRIVILEGES|PROCEDURE|ROLE|SCHEMA|TABLES?|TRIGGER|USER|VIEW"
    "|UNIQUE"
)
_NAME_LENGTH_MAX: Final = 130  # of a database and a table

_GTID: Final = re.compile(
    r"(?:Coordinator stopped [^']*)?Worker \d+ failed executing transaction '([0-9a-f-]{36}(?::[a-z_]\w*)?:[0-9]+)'"
)
_WORKER: Final = re.compile(r"Worker \d+ failed executing transaction '[^']*'[^;]*; ")
_OF_ROWS: Final = re.compile(
    r"Could not execute \w+ event on table (.+?); |Column \d+ of table '(.+?)' cannot be converted"
    r"|Error executing row event: 'Table '(.+?)' doesn't exist"
)
_QUERY: Final = re.compile(r"Error '.*?' on query\. Default database: '.*?'\. Query: '(.*)", re.DOTALL)
_NAME: Final = r"(?:`[^`]+`|[\w$]+)"
_BEFORE_TABLE: Final = rf"TABLE\s+(?:IF\s+(?:NOT\s+)?EXISTS\s+)?|(?:[a-z]+\s+)?INDEX\s+{_NAME}\s+ON\s+"
_OF_STATEMENT: Final = re.compile(rf"(?i)\s*[a-z]+\s+(?:{_BEFORE_TABLE})({_NAME}(?:\.{_NAME})?)")
_IN_LOG: Final = re.compile(r"(?:Replica|Slave)(?: SQL[^:]*)?: (.*)", re.DOTALL)
_APPLIER_NUMBER: Final = re.compile(r"Error_code: MY-([0-9]{6})$")
_LINE_NUMBER: Final = re.compile(r"\[MY-([0-9]{6})\]")
_OF_REPLICATION: Final = 10584  # the number of a line with the error of a receiver or an applier
# InnoDB's messages have no fixed templates, but it prints a row, a page or an indexed word only after one of these.
# The last two are from CHECK TABLE and from the report of a crash.
RECORD: Final = re.compile(r"TUPLE|RECORD\b|[Pp]age dump|len \d+; hex|(?<=[a-z] )word\b|(?<=misplaced row) |^Query \(")
_DAMAGES: Final = {
    "MY-011971": "a page's log sequence number is in the future",
    "MY-012562": "the redo log ends before the newest page",
}
_PLACE: Final = re.compile(
    r"(?:table|index) `[^`]+`(?:\.`[^`]+`)?|space=\d+, page number=\d+|[\w./#@$-]+\.ibd\b", re.IGNORECASE
)


def without_data(line: str) -> str:
    """Return what may be told of a line of the error log, or of a message of CHECK TABLE."""
    code = int(numbered[1]) if (numbered := _LINE_NUMBER.search(line)) else 0
    if code in (0, _OF_REPLICATION) and (found := _IN_LOG.search(line)):
        number = _APPLIER_NUMBER.search(line)  # a long line is cut off before it
        return str(applier_failure(int(number[1]) if number else 0, found[1]))
    if may_quote_data(code):
        return f"{told(code, line)} (MySQL error {code})"
    return f"{line[: record.start()].rstrip()} ..." if (record := RECORD.search(line)) else line


def damage(code: str, message: str) -> str:
    """Return the number of InnoDB's message about damaged data, and the places that it names before any row."""
    places = dict.fromkeys(_PLACE.findall(RECORD.split(message, 1)[0]))
    return f"{code}: {', '.join([_DAMAGES.get(code, 'corruption'), *map(_shown_name, places)])}; {FULL_TEXT}"


def applier_failure(code: int, message: str) -> ApplierFailure:
    """`message`: of a worker or the coordinator, as performance_schema has it."""
    gtid, worker = _GTID.match(message), _WORKER.match(message)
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
        table=_shown_name(table),
        is_in_statement=bool(query),
        statement=" ".join(keywords),
    )


def _shown_name(name: str) -> str:
    return "".join(letter for letter in name if letter.isprintable() and letter != "`")[:_NAME_LENGTH_MAX]
