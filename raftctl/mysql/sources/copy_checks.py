"""What would make the copy of an outside source fail, or leave it incomplete. Only reads.

Whether MySQL takes a definition is not listed here: `rehearsal.py` tries each."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Sequence
from typing import Any, Final

from raftctl.advice import Advice, Verbatim
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.variables import column, pairs
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.sources import large_values, retention
from raftctl.mysql.sources.copy_snapshot import catalogue
from raftctl.mysql.sources.differences import listed
from raftctl.mysql.sources.grants import OwnGrants
from raftctl.mysql.sources.programs import ProgramCheck
from raftctl.mysql.stored_values import TO_READ_LABELS

SYSTEM_DATABASES: Final = frozenset({"mysql", "sys", "information_schema", "performance_schema"})
# Without SELECT, TRIGGER or EVENT, MySQL hides objects and gives no error.
_TO_DUMP: Final = frozenset({"SELECT", "SHOW VIEW", "TRIGGER", "EVENT", "LOCK TABLES"})
_ON_ROUTINES: Final = frozenset({"CREATE ROUTINE", "ALTER ROUTINE"})
_TO_LOAD: Final = _ON_ROUTINES | {
    *("SELECT", "INSERT", "CREATE", "DROP", "ALTER", "REFERENCES", "CREATE VIEW", "TRIGGER", "EVENT"),
    "CREATE TEMPORARY TABLES",  # for the parts of a large document
}

_TABLES: Final = "SELECT TABLE_SCHEMA, TABLE_NAME FROM TABLES WHERE TABLE_SCHEMA IN {copied} AND "
_COLUMNS: Final = """SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME FROM COLUMNS JOIN TABLES
USING (TABLE_SCHEMA, TABLE_NAME) WHERE TABLE_SCHEMA IN {copied} AND TABLE_TYPE = 'BASE TABLE' AND """
_ROUTINES: Final = "SELECT ROUTINE_SCHEMA, ROUTINE_NAME FROM ROUTINES WHERE ROUTINE_SCHEMA IN {copied} AND "
_SIZE: Final = """SELECT COUNT(*), IFNULL(SUM(DATA_LENGTH), 0), IFNULL(SUM(INDEX_LENGTH), 0) FROM TABLES
WHERE TABLE_SCHEMA IN {copied} AND TABLE_TYPE = 'BASE TABLE'"""
_DEFINERS: Final = (
    "SELECT TABLE_SCHEMA, TABLE_NAME, DEFINER FROM VIEWS WHERE TABLE_SCHEMA IN {copied}",
    "SELECT ROUTINE_SCHEMA, ROUTINE_NAME, DEFINER FROM ROUTINES WHERE ROUTINE_SCHEMA IN {copied}",
    "SELECT TRIGGER_SCHEMA, TRIGGER_NAME, DEFINER FROM TRIGGERS WHERE TRIGGER_SCHEMA IN {copied}",
    "SELECT EVENT_SCHEMA, EVENT_NAME, DEFINER FROM EVENTS WHERE EVENT_SCHEMA IN {copied}",
)
_FOREIGN_KEYS: Final = """SELECT TABLE_SCHEMA, TABLE_NAME, REFERENCED_TABLE_SCHEMA, REFERENCED_TABLE_NAME,
  LOWER(GROUP_CONCAT(REFERENCED_COLUMN_NAME ORDER BY ORDINAL_POSITION)) FROM KEY_COLUMN_USAGE
WHERE TABLE_SCHEMA IN {copied} AND REFERENCED_TABLE_NAME IS NOT NULL GROUP BY 1, 2, 3, 4, CONSTRAINT_NAME"""
_UNIQUE_KEYS: Final = """SELECT TABLE_SCHEMA, TABLE_NAME, LOWER(GROUP_CONCAT(COLUMN_NAME ORDER BY SEQ_IN_INDEX)),
  INDEX_NAME FROM STATISTICS WHERE TABLE_SCHEMA IN {copied} AND NOT NON_UNIQUE GROUP BY 1, 2, 4"""
_OF_ONLINE_CHANGE: Final = "TABLE_NAME REGEXP '^_.+_(gho|new)$'"  # gh-ost and pt-online-schema-change
_ENABLED_EVENTS: Final = (
    "SELECT EVENT_SCHEMA, EVENT_NAME FROM EVENTS WHERE EVENT_SCHEMA IN {copied} AND STATUS = 'ENABLED'"
)


@dataclasses.dataclass
class CopyPlan:
    """`problems` forbid the copy, and so does what is `unchecked`, unless the DBA accepts differences.

    `bytes`: InnoDB's estimate of rows and indexes; `row_bytes`: without indexes."""

    problems: list[str] = dataclasses.field(default_factory=list)
    warnings: list[str] = dataclasses.field(default_factory=list)
    unchecked: list[str] = dataclasses.field(default_factory=list)
    bytes: int = 0
    tables: int = 0
    row_bytes: int = 0


def existing(conn: Connection, databases: Sequence[str]) -> set[str]:
    rows = catalogue(conn, "SELECT SCHEMA_NAME AS name FROM SCHEMATA WHERE SCHEMA_NAME IN {copied}", databases)
    return {row["name"] for row in rows}


def measured(conn: Connection, databases: Sequence[str]) -> CopyPlan:
    conn.execute("SET SESSION information_schema_stats_expiry = 0")
    tables, rows, indexes = map(int, catalogue(conn, _SIZE, databases)[0].values())
    return CopyPlan(bytes=rows + indexes, tables=tables, row_bytes=rows)


class _Server:
    def __init__(self, conn: Connection) -> None:
        self.conn, self.user = conn, conn.endpoint.user
        self.variables = pairs(conn, "SHOW GLOBAL VARIABLES")
        self.allows = OwnGrants(conn).on

    def has(self, variable: str) -> bool:
        return self.variables.get(variable, "OFF") not in ("OFF", "0")


class CopyCheck:
    """`here` is the DBA's session on the primary. Raises MySQLError."""

    def __init__(self, source: Connection, here: Connection, databases: Sequence[str]) -> None:
        self._source, self._here, self._databases = _Server(source), _Server(here), databases
        self._is_8_0 = ServerVersion.parse(self._here.variables["version"]) < (8, 1)
        self._plan = measured(source, databases)

    def plan(self, replaces: Sequence[str]) -> CopyPlan:
        if system := [name for name in self._databases if name.lower() in SYSTEM_DATABASES]:
            self._refuse(system, "{} belongs to MySQL itself. Leave it out, and create the accounts here by hand")
            return self._plan
        self._refuse(
            set(self._databases) - existing(self._source.conn, self._databases),
            "the source has no database {} that its account can see. Check the spelling and the grants",
        )
        self._refuse(
            existing(self._here.conn, self._databases) - set(replaces),
            "the database {} exists here already, and a copy overwrites nothing. Drop it here, or leave it out",
        )
        for check in (self._privileges, self._retention, self._settings, self._tables, self._keys, self._programs):
            check()
        return self._plan

    def _rows(self, *queries: str) -> list[tuple[Any, ...]]:
        return [tuple(row.values()) for sql in queries for row in catalogue(self._source.conn, sql, self._databases)]

    def _refuse(self, names: Iterable[object], text: str, *more: object) -> None:
        if shown := listed(names):
            self._plan.problems.append(text.format(shown, *more))

    def _warn(self, names: Iterable[object], text: str, *more: object) -> None:
        if shown := listed(names):
            self._plan.warnings.append(text.format(shown, *more))

    def _doubt(self, names: Iterable[object], text: str, *more: object) -> None:
        if shown := listed(names):
            self._plan.unchecked.append(text.format(shown, *more))

    def _privileges(self) -> None:
        source, here = self._source, self._here
        unreadable = {database for database, _ in self._rows(_ROUTINES + "ROUTINE_DEFINITION IS NULL")}
        for name in self._databases:
            lacks = set(_TO_DUMP - source.allows(name))
            sees_routines = source.allows(name) & {"EXECUTE", *_ON_ROUTINES} and name not in unreadable
            if not sees_routines and not source.allows() & {"SELECT", "SHOW_ROUTINE"}:
                lacks.add("SHOW_ROUTINE (on *.*)")
            text = (
                "{1} lacks the privilege {0} for {2}, so the dump would fail or be incomplete. Grant it on the source"
            )
            self._refuse(lacks, text, source.user, name)
            text = "{1} lacks the privilege {0} to load {2} here. Set mysql.admin_user to an account such as root"
            self._refuse(_TO_LOAD - here.allows(name), text, here.user, name)

    def _retention(self) -> None:
        found = retention.read(self._source.conn, self._source.variables)
        problems, warnings = retention.judge(found, self._plan.bytes)
        self._plan.problems += problems
        self._plan.warnings += warnings

    def _settings(self) -> None:
        there, here = self._source.variables, self._here.variables
        if int(limit := there["sql_select_limit"]) < 1 << 62:
            self._refuse(
                [limit], "the source's sql_select_limit would hide all but {} tables from mysqldump. Set it to DEFAULT"
            )
        large = large_values.search(self._source.conn, self._databases, int(here["max_allowed_packet"]))
        self._refuse(large.found, large_values.FOUND, here["max_allowed_packet"])
        self._doubt(large.possible, large_values.POSSIBLE, here["max_allowed_packet"], there["max_allowed_packet"])
        if int(pairs(self._source.conn, "SHOW GLOBAL STATUS LIKE 'Com_xa_prepare'").get("Com_xa_prepare", 0)):
            self._warn(
                [self._source.user],
                "the source runs XA transactions, and one that is prepared in another database when the copy begins "
                "stops the channel. Pause them for that moment, and grant XA_RECOVER_ADMIN to {}",
            )

    def _tables(self) -> None:
        self._refuse(
            self._rows(_TABLES + "ENGINE <> 'InnoDB'"),
            Advice(
                "a snapshot covers only InnoDB tables, not {}. Run ",
                Verbatim("ALTER TABLE ... ENGINE=InnoDB"),
                " on the source",
            ),
        )
        self._refuse(
            self._rows(_TABLES + "TABLE_TYPE = 'VIEW' AND TABLE_COMMENT <> 'VIEW'"),
            "mysqldump stops at the invalid view {}. Repair or drop it on the source",
        )
        self._warn(
            self._rows(_TABLES + "CREATE_OPTIONS LIKE '%%ENCRYPTION=_Y%%'"),
            "the encrypted table {} stops replication on a member without a keyring. Check that each has one",
        )
        self._warn(
            self._rows(_TABLES + _OF_ONLINE_CHANGE),
            "{} looks like the work of an online schema change, whose last step would fail the copy. Let it end first",
        )
        unclear = self._rows(_COLUMNS + "DATA_TYPE IN ('enum', 'set') AND INSTR(COLUMN_TYPE, '?')")
        self._doubt(
            (row for row in unclear if TO_READ_LABELS not in self._source.allows(row[0])),
            "MySQL prints a label of {} as '?', and the copy may keep that if few rows use it. Grant {} on the source",
            TO_READ_LABELS,
        )
        if self._is_8_0:
            odd = (name for name in self._databases if set(name) & set("'\"\\"))
            self._warn(odd, "8.0's mysqldump may fail at the quote or backslash in {}. Then upgrade this cluster first")

    def _keys(self) -> None:
        foreign, unique = self._rows(_FOREIGN_KEYS), self._rows(_UNIQUE_KEYS)
        outward = [row for row in foreign if row[2] not in self._databases]
        text = "a foreign key of {} needs the database {}. Copy that too"
        self._refuse((row[:2] for row in outward), text, listed(row[2] for row in outward))
        if self._here.has("restrict_fk_on_non_standard_key"):
            keys = {row[:3] for row in unique}
            if shown := listed(row[:2] for row in foreign if row[2] in self._databases and row[2:] not in keys):
                text = f"a foreign key of {shown} refers to no unique key. It is copied and works, but "
                sql = Verbatim("SET SESSION restrict_fk_on_non_standard_key = OFF")
                self._plan.warnings.append(Advice(text, "a later ALTER TABLE here may need ", sql))
        keyed = {row[:2] for row in unique if row[3] == "PRIMARY"}
        keyless = set(self._rows(_TABLES + "TABLE_TYPE = 'BASE TABLE'")) - keyed
        self._warn(
            keyless - {row[:2] for row in unique},
            "{} has no unique key, so the channel may lag, and a large one may not be compared. Add a primary key",
        )

    def _programs(self) -> None:
        here, programs = self._here, self._rows(*_DEFINERS)
        if not programs:
            return
        outside = ProgramCheck(self._source.conn, here.conn, self._databases).before_copy()
        self._plan.problems += outside.broken
        self._plan.warnings += outside.warnings
        accounts = column(here.conn, "SELECT CONCAT(user, '@', host) FROM mysql.user")
        orphans = [row for row in programs if row[2] not in accounts]
        text = "the definer {} of {} does not exist here, and accounts are not copied. Create it here, with its grants"
        self._refuse((row[2] for row in orphans), text, listed(row[:2] for row in orphans))
        if not here.allows() & {"SUPER", "SET_USER_ID", "SET_ANY_DEFINER"}:
            self._refuse([here.user], "{} may not name a definer here. Set mysql.admin_user to an account such as root")
        self._warn(
            self._rows(_ENABLED_EVENTS),
            "the event {} still runs on the source, so its copy is disabled. Enable it here after the cutover",
        )
