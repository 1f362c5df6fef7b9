"""Read and switch scheduled events, and find their changes in the binary log."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Final, NamedTuple, cast

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.binlog.search import newest_first
from raftctl.mysql.binlog.statements import Statement
from raftctl.mysql.connection.client import Connection, temporarily
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.mysql.connection.session_settings import COLLATION
from raftctl.mysql.connection.variables import gtid_purged
from raftctl.mysql.write_gate import WriteGate
from raftctl.reports.scheduled_events import EventChange, EventList, EventName, EventStatus

_UNKNOWN_SCHEMA: Final = 1049
_STATUSES: Final = {"ENABLED": EventStatus.ENABLED, "DISABLED": EventStatus.DISABLED}
_SERVER: Final = """
SELECT @@GLOBAL.gtid_executed AS executed, @@GLOBAL.event_scheduler AS scheduler, @@server_uuid AS server_uuid,
       UNIX_TIMESTAMP() - CAST(VARIABLE_VALUE AS SIGNED) AS started
FROM performance_schema.session_status WHERE VARIABLE_NAME = 'Uptime'
"""
# EXECUTE_AT is in the event's time zone.
_EVENTS: Final = """
SELECT EVENT_SCHEMA AS db, EVENT_NAME AS name, STATUS AS status, DEFINER AS definer,
       CHARACTER_SET_CLIENT AS charset, COLLATION_CONNECTION AS collation,
       UNIX_TIMESTAMP(IFNULL(CONVERT_TZ(EXECUTE_AT, TIME_ZONE, '+00:00'), EXECUTE_AT)) AS due
FROM information_schema.EVENTS
"""
_MAY_RUN: Final = """
SELECT @@GLOBAL.event_scheduler = 'ON' AND EXISTS (SELECT 1 FROM information_schema.EVENTS WHERE STATUS = 'ENABLED')
"""


class ScheduledEvent(NamedTuple):
    name: EventName
    status: EventStatus
    definer: str
    charset: str
    collation: str
    due: float | None  # the Unix time of a one-time event


def can_see_events(conn: Connection) -> bool:
    """Whether this session has the privilege EVENT. Without it, information_schema lists no events and gives no error.

    SHOW GRANTS would also show a privilege that was granted after the login, which the session does not get."""
    try:
        conn.query("SHOW EVENTS FROM raftctl_no_such_schema")
    except AccessDenied:
        return False
    except MySQLError as error:
        if error.code != _UNKNOWN_SCHEMA:
            raise
    return True


def read_list(conn: Connection) -> EventList:
    server = conn.query(_SERVER)[0]  # first: the events must be at least as new as the GTIDs
    return EventList(
        gtids=GTIDSet.parse(server["executed"]),
        events=tuple(sorted((event.name, event.status) for event in read_events(conn))),
        scheduler=server["scheduler"],
        server_uuid=server["server_uuid"],
        started=int(server["started"]),
    )


def read_events(conn: Connection, name: EventName | None = None) -> list[ScheduledEvent]:
    """Return all events, or the one with this name."""
    rows = conn.query(f"{_EVENTS} WHERE EVENT_SCHEMA = %s AND EVENT_NAME = %s", name) if name else conn.query(_EVENTS)
    return [
        ScheduledEvent(
            name=(row["db"], row["name"]),
            status=_STATUSES.get(row["status"], EventStatus.REPLICA_SIDE),
            definer=row["definer"],
            charset=row["charset"],
            collation=row["collation"],
            due=None if row["due"] is None else float(row["due"]),
        )
        for row in rows
    ]


def are_purged(conn: Connection, gtids: GTIDSet) -> bool:
    """Whether the binary log lacks some of these transactions."""
    return bool(gtids & gtid_purged(conn))


def schemas_ignore_case(conn: Connection) -> bool:
    return bool(conn.scalar("SELECT @@GLOBAL.lower_case_table_names"))


def set_status(
    conn: Connection, event: ScheduledEvent, status: EventStatus, gate: WriteGate | Connection | None = None
) -> None:
    """Set the event's status. On a replica, `gate` runs the statement in the session `conn`.

    If the session logs it, it disables the event on all replicas, and stops the applier of those that lack the event.
    ALTER EVENT keeps the schedule, time zone and sql_mode. But it takes the definer and the character sets from the
    session, so these are given as they are."""
    user, _, host = event.definer.rpartition("@")
    clause = "ENABLE" if status is EventStatus.ENABLED else "DISABLE"
    if status is EventStatus.REPLICA_SIDE:
        clause += " ON REPLICA" if conn.scalar("SELECT 0 /*!80200 + 1 */") else " ON SLAVE"
    sql = f"ALTER DEFINER = {_quoted(user)}@{_quoted(host)} EVENT {'.'.join(map(_quoted, event.name))} {clause}"
    converted = f"CONVERT(%s USING {_quoted(event.charset)})"
    (row,) = conn.query(f"SELECT HEX({converted}) AS code, CONVERT({converted} USING utf8mb4) AS back", (sql, sql))
    if row["back"] != sql:
        raise MySQLError(f"its name or definer cannot be written in its character set {event.charset}")
    conn.execute("SET SESSION lock_wait_timeout = %s", (max(int(conn.timeout) - 1, 1),))
    charsets = "SET SESSION character_set_client = %s, collation_connection = %s"
    with temporarily(conn, charsets, (event.charset, event.collation), ("utf8mb4", COLLATION)):
        (gate or conn).execute(cast("str", bytes.fromhex(row["code"])))  # PyMySQL sends bytes as they are


def unlogged(conn: Connection) -> contextlib.AbstractContextManager[None]:
    return temporarily(conn, "SET SESSION sql_log_bin = %s", (0,), (1,))


def _quoted(name: str) -> str:
    return "`" + name.replace("`", "``") + "`"


def read_scheduler(conn: Connection) -> str:
    return str(conn.scalar("SELECT @@GLOBAL.event_scheduler"))


def set_scheduler(conn: Connection, *, on: bool) -> None:
    """Start or stop the scheduler. It may have stopped because of super_read_only, although it shows ON."""
    conn.execute(f"SET GLOBAL event_scheduler = {'ON' if on else 'OFF'}")


@contextlib.contextmanager
def scheduler_paused(conn: Connection) -> Iterator[None]:
    """Let no event start in the `with` block. Without super_read_only, an event of root could write to a replica."""
    may_run = bool(conn.scalar(_MAY_RUN))
    if may_run:
        set_scheduler(conn, on=False)
    try:
        yield
    finally:
        if may_run and conn.is_open:
            set_scheduler(conn, on=True)


def changes(conn: Connection, gtids: GTIDSet, *, timeout: float) -> Iterator[EventChange]:
    """Yield what the transactions `gtids` did to events, the newest first. See `newest_first` for the rest."""
    for transaction in newest_first(conn, gtids, timeout=timeout):
        for event in transaction.events[:1]:
            if event.kind == "Query" and (change := parse_change(event.info)):
                yield change


def parse_change(info: str) -> EventChange | None:
    """Return what a logged statement does to an event, None if it is about something else."""
    statement = Statement(info)
    if statement.take("DROP"):
        return _parse_drop(statement)
    creates = statement.take("CREATE")
    if not (creates or statement.take("ALTER")) or not _reaches_event(statement):
        return None
    if_new = statement.take("IF", "NOT", "EXISTS")
    if (name := statement.name()) is None:
        return None
    status, new_name = EventStatus.ENABLED if creates else None, None
    while not (statement.take("DO") or statement.take("COMMENT")):
        if statement.take("RENAME", "TO"):
            new_name = statement.name()
        elif statement.take("ENABLE"):
            status = EventStatus.ENABLED
        elif statement.take("DISABLE"):
            status = EventStatus.REPLICA_SIDE if statement.take("ON") else EventStatus.DISABLED
        elif not statement.skip():
            break
    return EventChange(new_name or name, status, renamed_from=name if new_name else None, if_new=if_new)


def _parse_drop(statement: Statement) -> EventChange | None:
    is_schema = statement.take("DATABASE") or statement.take("SCHEMA")
    if not is_schema and not statement.take("EVENT"):
        return None
    statement.take("IF", "EXISTS")
    name = (statement.identifier() or "", "") if is_schema else statement.name()
    return EventChange(name, drops=True) if name else None


def _reaches_event(statement: Statement) -> bool:
    """Go past `[DEFINER = account] EVENT`. Return False if the statement is about another kind of object."""
    if statement.take("DEFINER", "="):
        statement.skip()
        if statement.take("@"):
            statement.skip()
            while statement.take("."):  # a host without quotes
                statement.skip()
        statement.take("(", ")")  # of CURRENT_USER
    return statement.take("EVENT")
