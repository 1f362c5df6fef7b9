"""Whether each function that the source's definitions call is the same on a member.

MySQL resolves the body of a trigger or routine only when it runs, so both servers are asked about each name by PREPARE.
In a session without a database, a name that is neither built in nor loaded is an error of its own. For any other name,
the statement fails at a table that does not exist, before the function's own code has run."""

from __future__ import annotations

import enum
import functools
import re
from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.variables import column
from raftctl.mysql.sources.differences import Difference, listed
from raftctl.mysql.sources.expressions import STATEMENT, Call, Definition, Expressions, calls, tokens

_CANNOT_INITIALIZE: Final = 1123  # ER_CANT_INITIALIZE_UDF
_LOADED: Final = "SELECT UPPER(UDF_NAME) FROM performance_schema.user_defined_functions"
# MySQL and its plugins load these for administrators.
_NOT_FOR_APPLICATIONS: Final = re.compile(
    r"(INNODB|MYSQLX|GROUP_REPLICATION|ASYNCHRONOUS_CONNECTION|AUDIT|MYSQLBACKUP|RDS|AURORA|AZURE)_.*"
)
_COMPONENTS: Final = dict.fromkeys(("MD5", "SHA", "SHA1"), "component_classic_hashing")  # since MySQL 9.6
_NUMBERS: Final = re.compile(r"\w*int(eger)?|dec(imal)?|numeric|fixed|float|double|real|bit|year|bool(ean)?")
_EVERYWHERE: Final = (
    "Replication does not carry that: run it on the primary, then `raftctl member rebuild NAME` for each replica"
)


class _Fault(enum.IntEnum):
    """Why a call would not work here as it does on the source."""

    ARGUMENTS = enum.auto()
    MISSING = enum.auto()
    SHADOWED = enum.auto()


class Meaning(enum.Enum):
    """What a server makes of a call."""

    KNOWN = 0  # any other error is that of the missing table
    NOT_ITS_OWN = 1046  # ER_NO_DB_ERROR: it would look for a stored function
    NO_CALL = 1064  # ER_PARSE_ERROR
    OTHER_ARGUMENTS = 1582  # ER_WRONG_PARAMCOUNT_TO_NATIVE_FCT


class Functions:
    """Those of one server. `conn` has no default database. Raises MySQLError."""

    def __init__(self, conn: Connection) -> None:
        self._conn = conn
        self.meaning = functools.cache(self._ask)
        if self.meaning("RAFTCTL_NONE", 0) is not Meaning.NOT_ITS_OWN:
            raise MySQLError(f"{conn.endpoint} does not prepare statements", hint="see max_prepared_stmt_count")
        try:
            self.loaded = column(conn, _LOADED)
        except MySQLError:
            if not conn.is_open:
                raise
            self.loaded = frozenset()

    def objection(self, expression: str) -> MySQLError | None:
        try:
            self._conn.execute("PREPARE raftctl_probe FROM %s", (f"SELECT {expression}",))
        except MySQLError as error:
            if not self._conn.is_open:
                raise
            return error
        return None

    def _ask(self, name: str, count: int) -> Meaning:
        error = self.objection(f"{name}({', '.join(['NULL'] * count)}) FROM performance_schema.raftctl_none")
        return next((one for one in Meaning if error and one.value == error.code), Meaning.KNOWN)


def function_differences(found: Expressions, source: Functions, member: Functions) -> Iterator[Difference]:
    stored = {(one.program.database, one.program.name.upper()) for one in found.definitions if _is_function(one)}
    users: dict[tuple[_Fault, str, bool], set[str]] = defaultdict(set)
    replaced = member.loaded - source.loaded  # if the source knows one of these, it has it built in
    for definition, call, is_certain in _all_calls(found):
        there, here = (one.meaning(call.name, len(call.arguments)) for one in (source, member))
        if there is Meaning.NOT_ITS_OWN:
            if here in (Meaning.KNOWN, Meaning.OTHER_ARGUMENTS) and (definition.program.database, call.name) in stored:
                users[_Fault.SHADOWED, call.name, is_certain].add(str(definition))
        elif there is not Meaning.NO_CALL and here not in (there, Meaning.KNOWN):
            users[_Fault.MISSING, call.name, is_certain].add(str(definition))
        elif call.name in replaced and (error := _objection_to_types(call, definition, found, member)):
            fails = is_certain and error.code == _CANNOT_INITIALIZE
            users[_Fault.ARGUMENTS, call.name, fails].add(str(definition))
    for (fault, name, is_certain), names in sorted(users.items()):
        yield Difference(*_explained(fault, name, source), tuple(sorted(names)), is_certain)
    others = source.loaded - {name for _, name, _ in users}
    lacking = [name for name in others if member.meaning(name, 0) is Meaning.NOT_ITS_OWN]
    if names_left := listed(name for name in lacking if not _NOT_FOR_APPLICATIONS.fullmatch(name)):
        fix = f"If an application calls one, install its component or library. {_EVERYWHERE}"
        yield Difference(f"only the source has loaded the function {names_left}", fix)


def _is_function(definition: Definition) -> bool:
    return definition.program.kind == "function"


def _all_calls(found: Expressions) -> Iterator[tuple[Definition, Call, bool]]:
    """Yield each call, and whether it is certain to run. MySQL judges those of a table when it creates the table."""
    for definition in found.definitions:
        program = definition.program
        if program.kind != "table":
            yield from (
                (definition, call, program.kind != STATEMENT and not program.is_off) for call in definition.calls
            )
        if "PREPARE" in definition.words:
            strings = (token.text[1:-1] for token in tokens(program.text) if token.text[0] in "'\"")
            yield from ((definition, call, False) for text in strings for call in calls(text))


def _objection_to_types(call: Call, definition: Definition, found: Expressions, member: Functions) -> MySQLError | None:
    """MySQL checks those of a view when it creates the view, and a statement's digest has no types."""
    if definition.program.kind in ("view", STATEMENT):
        return None
    return member.objection(_with_stand_ins(call, found.types_in(definition.program)))


def _with_stand_ins(call: Call, types: dict[str, str]) -> str:
    """Return the call with a number or a string in the place of each variable."""
    text = f"{call.name}({', '.join(call.arguments)})"
    found, parts, end = tokens(text), [], 0
    for at, token in enumerate(found):
        for last in (at + 2, at):  # `NEW.column`, or a plain name
            name = "".join(one.word for one in found[at : last + 1])
            if token.offset >= end and name in types and last + 1 < len(found) and found[last + 1].text != "(":
                parts += [text[end : token.offset], "0" if _NUMBERS.fullmatch(types[name]) else "''"]
                end = found[last].offset + len(found[last].text)
    return "".join([*parts, text[end:]])


def _explained(fault: _Fault, name: str, source: Functions) -> tuple[str, str]:
    if fault is _Fault.SHADOWED:
        what = f"{name}() is built in here, and would be called instead of the stored function"
        return what, "On the source, write the database's name before it in each call"
    if fault is _Fault.ARGUMENTS:
        what = f"{name}() is a loadable function here, which unlike the built-in one may take only strings"
        return what, "On the source, write CAST(... AS CHAR) around each argument that is a number"
    what = f"the function {name}() does not exist here"
    if name in source.loaded:
        return what, f"Install its component or library, as on the source. {_EVERYWHERE}"
    if component := _COMPONENTS.get(name):
        return what, f"Replace it on the source, or run `INSTALL COMPONENT 'file://{component}'` here. {_EVERYWHERE}"
    return what, "Replace it on the source"
