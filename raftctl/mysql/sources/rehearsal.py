"""Create the source's definitions on a throwaway server as the copy would, and collect what that server refuses."""

from __future__ import annotations

import contextlib
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final

import msgspec

from raftctl.advice import Advice, Verbatim
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, temporarily
from raftctl.mysql.connection.variables import pairs
from raftctl.mysql.sources import copy_load, copy_tables
from raftctl.mysql.sources.copy_snapshot import SchemaObject, catalogue, objects
from raftctl.mysql.sources.differences import listed
from raftctl.mysql.sources.programs import Findings
from raftctl.mysql.table_definitions import TableName, quoted

_CHOSEN: Final = """SELECT VARIABLE_NAME, VARIABLE_VALUE FROM performance_schema.global_variables
JOIN performance_schema.variables_info USING (VARIABLE_NAME)
WHERE VARIABLE_SOURCE <> 'COMPILED' AND VARIABLE_VALUE > ''"""
_LIBRARIES: Final = """SELECT CONCAT('INSTALL COMPONENT ', QUOTE(component_urn)) AS statement FROM mysql.component
WHERE component_urn NOT REGEXP 'log_|telemetry|audit|scheduler|replication' UNION ALL
SELECT CONCAT('CREATE ', IF(type = 'aggregate', 'AGGREGATE', ''), ' FUNCTION `', REPLACE(name, '`', '``'), '` RETURNS ',
  ELT(ret + 1, 'STRING', 'REAL', 'INTEGER', 'STRING', 'DECIMAL'), ' SONAME ', QUOTE(dl)) FROM mysql.func"""
_DEFINERS: Final = """SELECT DEFINER FROM VIEWS WHERE TABLE_SCHEMA IN {copied}
UNION SELECT DEFINER FROM ROUTINES WHERE ROUTINE_SCHEMA IN {copied}"""
_OTHER_ENGINES: Final = (
    "SELECT TABLE_SCHEMA, TABLE_NAME FROM TABLES WHERE TABLE_SCHEMA IN {copied} AND ENGINE <> 'InnoDB'"
)
_ORDER: Final = ("BASE TABLE", "FUNCTION", "PROCEDURE", "TRIGGER", "VIEW")
# A database, table or function is missing. It has failed itself, or other checks look for it on the real servers.
_MISSING: Final = frozenset({1049, 1109, 1146, 1305, 1356})
_NAMED_ELSEWHERE: Final = frozenset({1044, 1045, 1142, 1143, 1227, 1345, 1360, 1449})  # a privilege or a definer
_UNREADABLE: Final = 0  # in the place of an error's code: the source does not show the definition
_UNKNOWN_DIRECTORY: Final = 3121  # the throwaway server knows none of the member's
_CHANGE: Final = "Change it on the source"
_REPLACE_FUNCTION: Final = (
    "Use a function that is built in here, or compute the value in a trigger. Change it on the source"
)
_FIXES: Final = {
    1063: "Since MySQL 8.4, AUTO_INCREMENT needs an integer. Change the column's type on the source",
    1064: "On the source, quote a name that is a reserved word here, or replace syntax that MySQL has removed",
    1118: "Shorten its rows on the source, or run `raftctl config set mysqld.innodb_strict_mode=OFF`",
    1418: "Declare it DETERMINISTIC, NO SQL or READS SQL DATA on the source, "
    "or run `raftctl config set mysqld.log_bin_trust_function_creators=ON`",
    1812: Advice("Run ", Verbatim("ALTER TABLE ... TABLESPACE innodb_file_per_table"), " on the source"),
    3185: "Give each member a keyring, or remove the encryption on the source",
    3510: Advice("Run ", Verbatim("ALTER TABLE ... TABLESPACE innodb_file_per_table"), " on the source"),
    3750: "Add a primary key on the source, or run `raftctl config set mysqld.sql_require_primary_key=OFF`",
    **dict.fromkeys((3758, 3763, 3770, 3814), _REPLACE_FUNCTION),
    1123: "On the source, write CAST(... AS CHAR) around each argument that is a number",
}


class RefusedDefinition(msgspec.Struct, frozen=True):
    """A definition that the throwaway server has refused, with MySQL's error."""

    kind: str
    database: str
    name: str
    code: int
    error: str


def summary(refusals: Iterable[RefusedDefinition]) -> Findings:
    """Name together what fails alike, such as the same table in a thousand databases."""
    alike = defaultdict(list)
    for one in refusals:
        name = str(TableName(one.database, one.name)) if one.name else one.database
        alike[one.kind, one.code, one.error].append(name)
    found = Findings()
    for (kind, code, error), names in alike.items():
        if code == _UNKNOWN_DIRECTORY:
            fix = "Each member needs that directory, and innodb_directories must name it"
            found.warnings.append(f"the table {listed(names)} has a DATA DIRECTORY. {fix}")
        elif code == _UNREADABLE:
            fix = "Create it again there, in a session with the default collation of utf8mb4, or drop it"
            found.broken.append(f"the source cannot show the {kind} {listed(names)} to mysqldump: {error}. {fix}")
        else:
            found.broken.append(
                f"the {kind} {listed(names)} cannot be created here: {error}. {_FIXES.get(code, _CHANGE)}"
            )
    return found


def chosen_options(member: Connection) -> list[str]:
    """Return an option for each variable of a running server that somebody has set."""
    return [f"--loose-{name}={value}" for name, value in pairs(member, _CHOSEN).items()]


def libraries(member: Connection) -> tuple[str, ...]:
    """Return the statements that load a server's functions. Components that report to the outside are left out."""
    return tuple(row["statement"] for row in member.query(_LIBRARIES))


class Rehearsal:
    """Only reads at the `source`. `stage` is a session on an empty server. Raises MySQLError."""

    def __init__(self, source: Connection, stage: Connection, databases: Sequence[str], *, has_keyring: bool) -> None:
        self._source, self._stage, self._databases = source, stage, databases
        self._has_keyring = has_keyring
        self._refusals: list[RefusedDefinition] = []

    def run(self, loading: Iterable[str], progress: Callable[[float], object]) -> list[RefusedDefinition]:
        """`loading`: from `libraries`."""
        self._prepare(loading)
        for name in self._databases:
            self._try("database", name, "", partial(self._statements_of_database, name))
        skipped = {tuple(row.values()) for row in catalogue(self._source, _OTHER_ENGINES, self._databases)}
        found = [one for one in objects(self._source, self._databases) if one.kind in _ORDER and one[1:] not in skipped]
        waiting = []
        for number, one in enumerate(sorted(found, key=lambda one: (_ORDER.index(one.kind), one))):
            progress(number / len(found))
            if not self._try_object(one) and one.kind == "VIEW":
                waiting.append(one)
        while len(left := [one for one in waiting if not self._try_object(one)]) < len(waiting):  # views of views
            waiting = left
        self._try_events()
        return self._refusals

    def _prepare(self, loading: Iterable[str]) -> None:
        """The real servers judge the accounts, so here each definer may do everything."""
        stage = self._stage
        self._source.execute("SET NAMES utf8mb4")  # like mysqldump: whether a view opens can depend on the collation
        for row in catalogue(self._source, _DEFINERS, self._databases):
            account = "@".join(map(quoted, row["DEFINER"].rpartition("@")[::2]))
            stage.execute(f"CREATE USER IF NOT EXISTS {account} ACCOUNT LOCK")
            stage.execute(f"GRANT ALL ON *.* TO {account}")
        for statement in loading:
            with contextlib.suppress(MySQLError):  # it may need another one, and a definition that needs it will tell
                stage.execute(statement)
        stage.allow_several_statements()
        stage.execute(copy_load.FIRST_STATEMENTS)

    def _try_object(self, one: SchemaObject) -> bool:
        if one.kind == "BASE TABLE":
            table = TableName(one.database, one.name)
            return self._try("table", *table, partial(self._statements_of_table, table))
        return self._try(one.kind.lower(), one.database, one.name, lambda: self._statements_of(one))

    def _statements_of_database(self, name: str) -> list[str]:
        return [self._without_keys(copy_tables.create_database(self._source, name))]

    def _statements_of_table(self, table: TableName) -> list[str]:
        return [self._without_keys(copy_tables.create_table_as_printed(self._source, table))]

    def _without_keys(self, statement: str) -> str:
        """The first encrypted table would store a new master key, perhaps in the members' key server."""
        return statement.replace("ENCRYPTION='Y'", "ENCRYPTION='N'") if self._has_keyring else statement

    def _statements_of(self, one: SchemaObject) -> list[str]:
        """Return what mysqldump would write: the text in its own character set, under its own sql_mode."""
        setting = "SET SESSION sql_quote_show_create = ON, character_set_results = %s"
        with temporarily(self._source, setting, ("binary",), ("utf8mb4",)):
            (row,) = self._source.query(f"SHOW CREATE {one.kind} {one}")
        shown = {key: value.decode(errors="surrogateescape") for key, value in row.items() if isinstance(value, bytes)}
        text = next((text for key, text in shown.items() if key.startswith(("Create ", "SQL Original"))), "")
        names = ("sql_mode", "character_set_client", "collation_connection")
        session = ", ".join(f"{name} = '{re.sub(r'[^0-9A-Za-z_,]', '', shown.get(name, ''))}'" for name in names)
        return [f"SET NAMES utf8mb4; USE {quoted(one.database)}; SET SESSION {session}", text] if text else []

    def _try_events(self) -> None:
        """The real servers judge the time zones."""
        try:
            events = copy_load.read_events(self._source, self._databases)
        except MySQLError as error:
            self._require_source(error)
            return
        self._stage.execute("SET NAMES utf8mb4")
        for event in events:
            mode, _, collation = event.settings
            try:
                copy_load.create_events(self._stage, [event._replace(settings=(mode, "+00:00", collation))])
            except MySQLError as error:
                self._note("event", event.database, event.name, error)

    def _try(self, kind: str, database: str, name: str, read: Callable[[], list[str]]) -> bool:
        """Return False if the definition needs something that is missing."""
        try:
            statements = read()
        except MySQLError as error:
            self._require_source(error)
            if error.code not in _MISSING | _NAMED_ELSEWHERE:
                self._refusals.append(RefusedDefinition(kind, database, name, _UNREADABLE, _said(error, self._source)))
            return True
        try:
            for statement in statements:
                self._stage.execute(statement.encode(errors="surrogateescape"))
        except MySQLError as error:
            self._note(kind, database, name, error)
            return error.code not in _MISSING
        return True

    def _note(self, kind: str, database: str, name: str, error: MySQLError) -> None:
        if not self._stage.is_open:
            raise error
        if error.code not in _MISSING:
            self._refusals.append(RefusedDefinition(kind, database, name, error.code, _said(error, self._stage)))

    def _require_source(self, error: MySQLError) -> None:
        if not self._source.is_open:
            raise error


def _said(error: MySQLError, server: Connection) -> str:
    """The server has no rows, so it quotes at most a definition, to the administrator who has to correct it."""
    text = " ".join(error.full_text.removeprefix(f"{server.endpoint}: ").split())
    return re.sub(r"; check the manual .* to use near ", " near ", text)
