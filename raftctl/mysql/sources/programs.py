"""Whether the triggers, views, routines and events of moved databases would work in the cluster. Only reads.

An applier runs none of them, so the first to notice would be the application. No statement is run or parsed here: a
program *uses* each `database.name` in its text, and each name after a word such as INTO."""

from __future__ import annotations

import dataclasses
import functools
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from raftctl.advice import Advice, Verbatim
from raftctl.mysql.binlog.statements import Name, Statement
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.variables import column, read
from raftctl.mysql.sources.copy_snapshot import catalogue
from raftctl.mysql.sources.grants import OwnGrants, may_allow
from raftctl.mysql.table_definitions import SYSTEM_SCHEMAS, TableName, quoted

_EVENTS: Final = """SELECT 'event', EVENT_SCHEMA, EVENT_NAME, DEFINER, EVENT_DEFINITION, '', STATUS = 'DISABLED',
TIME_ZONE FROM EVENTS WHERE EVENT_SCHEMA IN {copied}"""
_PROGRAMS: Final = (
    """SELECT 'view', TABLE_SCHEMA, TABLE_NAME, IF(SECURITY_TYPE = 'DEFINER', DEFINER, ''), VIEW_DEFINITION
    FROM VIEWS WHERE TABLE_SCHEMA IN {copied}""",
    """SELECT LOWER(ROUTINE_TYPE), ROUTINE_SCHEMA, ROUTINE_NAME, IF(SECURITY_TYPE = 'DEFINER', DEFINER, ''),
    IFNULL(ROUTINE_DEFINITION, '') FROM ROUTINES WHERE ROUTINE_SCHEMA IN {copied}""",
    """SELECT 'trigger', TRIGGER_SCHEMA, TRIGGER_NAME, DEFINER, ACTION_STATEMENT, EVENT_OBJECT_TABLE
    FROM TRIGGERS WHERE TRIGGER_SCHEMA IN {copied}""",
    _EVENTS,
)
_PARENTS: Final = """SELECT CONSTRAINT_SCHEMA, CONSTRAINT_NAME, UNIQUE_CONSTRAINT_SCHEMA, REFERENCED_TABLE_NAME
FROM REFERENTIAL_CONSTRAINTS WHERE CONSTRAINT_SCHEMA IN {copied} AND UNIQUE_CONSTRAINT_SCHEMA NOT IN {copied}"""
_READ_ONLY: Final = (
    "SELECT SCHEMA_NAME FROM SCHEMATA_EXTENSIONS WHERE SCHEMA_NAME IN {copied} AND OPTIONS = 'READ ONLY=1'"
)
_NAMES: Final = (
    "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = %s",
    "SELECT ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = %s",
)
_ROLES: Final = "SELECT FROM_USER, FROM_HOST FROM mysql.role_edges WHERE TO_USER = %s AND TO_HOST = %s"
_TO_RUN: Final = {"trigger": "TRIGGER", "event": "EVENT", "procedure": "EXECUTE", "function": "EXECUTE"}
# The words before the name of a table or routine, and the privilege that they need.
_VERBS: Final = {
    ("KEY", "UPDATE"): "",  # a column follows
    ("INTO",): "INSERT",
    ("UPDATE",): "UPDATE",
    ("DELETE", "FROM"): "DELETE",
    ("FROM",): "SELECT",
    ("JOIN",): "SELECT",
    ("CALL",): "EXECUTE",
}


class Program(NamedTuple):
    """`definer`: "" if it runs with its caller's privileges. `table`: a trigger's.

    `is_off`: a disabled event. `time_zone`: an event's."""

    kind: str
    database: str
    name: str
    definer: str
    text: str
    table: str = ""
    is_off: bool = False
    time_zone: str = ""

    def __str__(self) -> str:
        return f"the {self.kind} {TableName(self.database, self.name)}"


@dataclasses.dataclass
class Findings:
    """`broken`: would fail here. `missing`: only the source has it, which a lag can cause too. `warnings`: may fail.

    `unchecked`: what could not be found out. It may hide anything, so it is refused like what is broken.
    `events_on`, `events_off`: by their status on the source, as far as its account sees them."""

    broken: list[str] = dataclasses.field(default_factory=list)
    missing: list[str] = dataclasses.field(default_factory=list)
    warnings: list[str] = dataclasses.field(default_factory=list)
    unchecked: list[str] = dataclasses.field(default_factory=list)
    events_on: set[Name] = dataclasses.field(default_factory=set)
    events_off: set[Name] = dataclasses.field(default_factory=set)

    def joined(self, other: Findings) -> Findings:
        return dataclasses.replace(
            self,
            broken=self.broken + other.broken,
            warnings=self.warnings + other.warnings,
            unchecked=self.unchecked + other.unchecked,
        )

    @property
    def obstacles(self) -> list[str]:
        """What only `--accept-differences` lets pass."""
        return self.broken + self.unchecked


def read_programs(conn: Connection, databases: Sequence[str]) -> list[Program]:
    return [Program(*row.values()) for sql in _PROGRAMS for row in catalogue(conn, sql, databases)]


def uses(program: Program) -> Iterator[tuple[Name, str]]:
    """Yield each name that may be a table or routine, and the privilege for it; "" if it may as well be a column."""
    statement = Statement(program.text, checks_versions=False)
    while not statement.has_ended:
        privilege = next((needs for words, needs in _VERBS.items() if statement.take(*words)), "")
        while privilege and statement.take("("):  # as MySQL prints the joins of a view
            pass
        name = None if statement.upcoming.startswith("'") else statement.name()
        if name is None:
            statement.skip()
        elif name.schema or privilege:
            yield Name(name.schema or program.database, name.name), privilege


class _Server:
    def __init__(self, conn: Connection, databases: Sequence[str]) -> None:
        self.conn, self.grants = conn, OwnGrants(conn)
        self.programs = read_programs(conn, databases)
        self._names = functools.cache(self._read_names)

    def has(self, used: Name) -> bool:
        return used.name.lower() in self._names(used.schema)

    def _read_names(self, database: str) -> set[str]:
        return {name.lower() for sql in _NAMES for name in column(self.conn, sql, (database,))}


class ProgramCheck:
    """`here` is the DBA's session on the primary. Raises MySQLError."""

    def __init__(self, source: Connection, here: Connection, databases: Sequence[str]) -> None:
        self._source, self._here, self._databases = _Server(source, databases), _Server(here, databases), databases
        self._grants_of = functools.cache(self._read_grants)
        self._found = Findings()

    def before_copy(self) -> Findings:
        """Find what the source's programs need outside the copied databases.

        A view cannot be created without it. For all others, there is time until the cutover."""
        found, for_views = self._found, list[str]()
        for program in self._source.programs:
            for used, privilege in uses(program):
                if used.schema not in self._databases and not program.is_off:
                    self._check_exists(str(program), used, privilege)
            (for_views if program.kind == "view" else found.warnings).extend(found.broken)
            found.broken.clear()
        return Findings(broken=list(dict.fromkeys(for_views)), warnings=list(dict.fromkeys(found.warnings)))

    def before_cutover(self) -> Findings:
        found, present = self._found, set(map(str, self._here.programs))
        for program in self._source.programs:
            if program.kind == "event":
                (found.events_off if program.is_off else found.events_on).add(Name(program.database, program.name))
            if str(program) not in present and not program.is_off:
                found.missing.append(f"{program} exists only on the source. Create it here")
        off_there = {str(program) for program in self._source.programs if program.is_off}
        for program in self._here.programs:
            if not program.is_off and str(program) not in off_there:
                self._check_definer(program)
                for used, privilege in uses(program):
                    self._check_exists(str(program), used, privilege)
        for database, name, *parent in map(dict.values, catalogue(self._here.conn, _PARENTS, self._databases)):
            self._check_exists(f"the foreign key {TableName(database, name)}", Name(*parent), "REFERENCES")
        self._check_writable()
        found.broken, found.warnings = list(dict.fromkeys(found.broken)), list(dict.fromkeys(found.warnings))
        return found

    def _check_writable(self) -> None:
        """A DBA may close a database of the source by ALTER SCHEMA, which the channel repeats here."""
        for row in catalogue(self._here.conn, _READ_ONLY, self._databases):
            name = quoted(row["SCHEMA_NAME"])
            self._found.broken.append(
                Advice(f"the database {name} is read-only here. Run ", Verbatim(f"ALTER SCHEMA {name} READ ONLY = 0"))
            )

    def _check_exists(self, user: str, used: Name, privilege: str) -> None:
        """What the source lacks too is an alias, a temporary table, or was broken before the move."""
        if self._here.has(used):
            return
        text = f"{user} uses {TableName(*used)}, which does not exist here. Create it here"
        is_hidden = "SELECT" not in self._source.grants.on(used.schema)
        if self._source.has(used):
            self._found.broken.append(text)
        elif privilege and is_hidden and used.schema not in self._databases:
            self._found.warnings.append(text)

    def _check_definer(self, program: Program) -> None:
        if not program.definer:
            return
        whose = f"the definer {program.definer} of {program}"
        if (grants := self._grants_of(program.definer)) is None:
            self._found.broken.append(f"{whose} does not exist here. Create that account, with its grants")
            return
        needed = _TO_RUN.get(program.kind)
        if needed and not may_allow(grants, needed, program.database, program.table or program.name):
            self._found.broken.append(f"{whose} lacks the privilege {needed} here. Grant it")
        for used, privilege in uses(program):
            is_checked = privilege and used.schema.lower() not in SYSTEM_SCHEMAS and self._here.has(used)
            if is_checked and not may_allow(grants, privilege, *used):
                self._found.warnings.append(f"{whose} lacks {privilege} on {TableName(*used)} here. Grant it")

    def _read_grants(self, definer: str) -> frozenset[str] | None:
        """Return them with all roles that may be active. None if there is no such account."""
        conn, (user, _, host) = self._here.conn, definer.rpartition("@")
        if not conn.scalar("SELECT COUNT(*) FROM mysql.user WHERE user = %s AND host = %s", (user, host)):
            return None
        if read(conn, "mandatory_roles"):  # SHOW GRANTS FOR leaves them out, so no privilege is known to be missing
            return frozenset({"GRANT ALL PRIVILEGES ON *.* TO anybody"})
        roles = ", ".join("@".join(map(quoted, row.values())) for row in conn.query(_ROLES, (user, host)))
        return column(conn, f"SHOW GRANTS FOR {quoted(user)}@{quoted(host)}" + (f" USING {roles}" if roles else ""))
