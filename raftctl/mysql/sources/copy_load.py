"""How mysqldump and mysql are called for a copy, and what happens on the primary before and after them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from raftctl.cluster.state import SourceLogin
from raftctl.errors import MySQLError
from raftctl.mysql import erasing, option_files
from raftctl.mysql.binlog.statements import Statement
from raftctl.mysql.connection import session_settings
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.sessions import end_sessions
from raftctl.mysql.sources.copy_snapshot import catalogue
from raftctl.mysql.sources.login import authorities_file
from raftctl.mysql.table_definitions import TableName, quoted
from raftctl.secret import Secret

_LOADER: Final = "raftctl source copy"  # a named lock, by which a later run finds the loader's session
_LOCK_SECONDS: Final = 30
# The loader takes whatever the source could store: an invalid date, an id of 0, the empty value of an ENUM. Like an
# applier, it also takes a foreign key to a column that is not unique.
LOADER_SESSION: Final = f"""{session_settings.BASIC}, explicit_defaults_for_timestamp = ON
/*!80030 , sql_generate_invisible_primary_key = OFF */ /*!80400 , restrict_fk_on_non_standard_key = OFF */;
SET NAMES utf8mb4;
SET SESSION sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', foreign_key_checks = OFF, unique_checks = OFF;
"""
FIRST_STATEMENTS: Final = f"{LOADER_SESSION}DO GET_LOCK('{_LOADER}', 0);\n"
SNAPSHOT: Final = f"""{session_settings.BASIC};
SET NAMES utf8mb4;
SET SESSION character_set_results = binary, sql_mode = 'ALLOW_INVALID_DATES', group_concat_max_len = {1 << 30},
  net_write_timeout = 3600, wait_timeout = 3600;
START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY;
SAVEPOINT no_table;
"""
AFTER_TABLE: Final = "ROLLBACK TO SAVEPOINT no_table;\n"  # frees the metadata lock, for which DDL would wait
_BOTH: Final = ("--default-character-set=utf8mb4", "--max-allowed-packet=1G")
_DUMP: Final = (
    *("--single-transaction", "--no-data", "--no-create-db"),
    "--set-gtid-purged=OFF",  # otherwise it takes the global read lock, and turns off the loader's binary log
    "--skip-events",  # they would start to run; see `create_events`
    "--skip-tz-utc",  # the loader keeps its time zone; see `zones.loaded_in_local_time`
    "--skip-add-locks",  # LOCK TABLES would hold up a fence
    *("--skip-add-drop-table", "--skip-disable-keys", "--no-tablespaces", "--skip-column-statistics"),
    "--loose-skip-masking-policies",  # they belong to no database
)
_MYSQL: Final = (
    *("--batch", "--skip-reconnect", "--comments"),
    *("--binary-mode", "--local-infile=0"),  # the source can neither run a client command nor read a file
)
_READ: Final = ("--quick", "--unbuffered", "--skip-column-names", "--skip-binary-as-hex")


class SourceEvent(NamedTuple):
    database: str
    name: str
    statement: str
    settings: tuple[str, ...]  # sql_mode, time_zone, collation_connection


def begin_snapshot(conn: Connection) -> None:
    """Let this session read as the reader of pipe_dump.py does."""
    for statement in SNAPSHOT.split(";\n")[:-1]:
        conn.execute(statement)


def read_order(login: SourceLogin, password: Secret) -> dict[str, object]:
    """Return the reader's part of the order for pipe_dump.py. Like the other parts, it has a password."""
    return _at_source("reading the source", login, password, [*_MYSQL, *_READ])


def dump_orders(
    login: SourceLogin, password: Secret, databases: Sequence[str], tables: Sequence[TableName]
) -> list[dict[str, object]]:
    """Dump all but the tables. That takes two runs: ignoring a table drops its triggers, --no-create-info the views."""
    ignored = "".join(f"ignore-table={option_files.quoted('.'.join(table))}\n" for table in tables)
    rest = [*_DUMP, "--databases", "--", *databases]
    return [
        _at_source("dumping views and routines", login, password, ["--routines", "--skip-triggers", *rest], ignored),
        _at_source("dumping triggers", login, password, ["--no-create-info", "--triggers", *rest]),
    ]


def load_order(user: str, password: Secret, socket: str) -> dict[str, object]:
    arguments = ["--protocol=SOCKET", f"--socket={socket}", *_BOTH, *_MYSQL]
    return {"name": "loading", "files": [_login_file(user, password)], "arguments": arguments}


def _at_source(
    name: str, login: SourceLogin, password: Secret, arguments: Sequence[str], options: str = ""
) -> dict[str, object]:
    files = [
        _login_file(login.user, password, options),
        *([("ssl-ca", authorities_file(login))] if login.authorities else []),
    ]
    server = ("--protocol=TCP", f"--host={login.host}", f"--port={login.port}", f"--ssl-mode={login.tls}")
    return {"name": name, "files": files, "arguments": [*server, *_BOTH, *arguments]}


def _login_file(user: str, password: Secret, options: str = "") -> tuple[str, str]:
    word = option_files.quoted(password.reveal())
    return "defaults-file", f"[client]\nuser={option_files.quoted(user)}\npassword={word}\n{options}"


def remove_earlier_copy(conn: Connection, databases: Sequence[str], *, timeout: float) -> None:
    """End the loader of an interrupted copy, and drop its databases."""

    def loaders() -> frozenset[int]:
        return frozenset(filter(None, [conn.scalar("SELECT IS_USED_LOCK(%s)", (_LOADER,))]))

    end_sessions(conn, loaders, timeout=_LOCK_SECONDS)
    conn.execute("SET SESSION foreign_key_checks = OFF, lock_wait_timeout = %s", (_LOCK_SECONDS,))
    clearance = erasing.clear(erasing.NOTHING, accepted=True)  # the confirmed plan of `source add` names them
    for name in databases:
        erasing.erase(conn, clearance, f"DROP DATABASE IF EXISTS {quoted(name)}", timeout=timeout)


def read_events(conn: Connection, databases: Sequence[str]) -> list[SourceEvent]:
    events, listing = [], "SELECT EVENT_SCHEMA, EVENT_NAME FROM EVENTS WHERE EVENT_SCHEMA IN {copied} ORDER BY 1, 2"
    conn.execute("SET SESSION sql_quote_show_create = ON")
    for database, name in map(dict.values, catalogue(conn, listing, databases)):
        (row,) = conn.query(f"SHOW CREATE EVENT {quoted(database)}.{quoted(name)}")
        settings = (row["sql_mode"], row["time_zone"], row["collation_connection"])
        events.append(SourceEvent(database, name, row["Create Event"], settings))
    return events


def create_events(conn: Connection, events: Sequence[SourceEvent]) -> None:
    """Create them as replication would: disabled on this side. A failover keeps that. Changes the session."""
    status = "DISABLE ON REPLICA" if conn.scalar("SELECT 0 /*!80200 + 1 */") else "DISABLE ON SLAVE"
    for event in events:
        conn.execute(f"USE {quoted(event.database)}")
        conn.execute("SET SESSION sql_mode = %s, time_zone = %s, collation_connection = %s", event.settings)
        conn.execute(_with_status(event.statement, status))


def _with_status(text: str, status: str) -> str:
    """Replace the status in the text of SHOW CREATE EVENT, unless it is a plain DISABLE."""
    statement = Statement(text)
    while not statement.take("PRESERVE") and statement.skip():
        pass
    start = statement.offset
    if statement.take("ENABLE") or (statement.take("DISABLE", "ON") and statement.skip()):
        return f"{text[:start]}{status} {text[statement.offset :]}"
    if statement.take("DISABLE"):
        return text
    raise MySQLError(f"cannot find the status in {text[:200]}", hint="drop this event on the source during the copy")
