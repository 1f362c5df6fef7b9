"""Look at an outside server, and write the statements that a DBA needs after a cutover."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import SourceLogin
from raftctl.errors import MySQLError
from raftctl.host_port import join_address
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.mysql.connection.variables import gtid_executed, gtid_purged
from raftctl.mysql.replication.dump_request import ask_for_binary_log
from raftctl.mysql.sources.channel import SYSTEM_TABLES, patterns
from raftctl.mysql.sources.login import connect_to_source
from raftctl.mysql.table_definitions import quoted
from raftctl.reports.sources import SourceFacts
from raftctl.secret import Secret

CALL_SECONDS: Final = 5.0
UNUSABLE: Final = (MySQLError, OSError, ValueError, LookupError, TypeError)  # anything may listen at that address
_NO_SUCH_DATABASE: Final = (1049, 1102, 1059)  # unknown; a name that none can have; too long
_VARIABLES: Final = """SHOW GLOBAL VARIABLES WHERE Variable_name IN ('version', 'server_id', 'server_uuid', 'gtid_mode',
  'log_bin', 'binlog_format', 'log_slave_updates', 'log_replica_updates', 'lower_case_table_names', 'read_only',
  'sync_binlog')"""


def read_variables(conn: Connection) -> dict[str, str]:
    return {row["Variable_name"]: row["Value"] for row in conn.query(_VARIABLES)}


def survey(login: SourceLogin, password: Secret, databases: Sequence[str], *, in_full: bool) -> SourceFacts:
    """Log in, and change nothing. `in_full`: also ask for its sources, filters, `databases` and binary log."""
    try:
        with connect_to_source(login, password, timeout=CALL_SECONDS) as conn:
            variables = read_variables(conn)
            if (variables.get("gtid_mode"), variables.get("log_bin")) != ("ON", "ON"):
                return SourceFacts(variables=variables)
            facts = SourceFacts(variables=variables, executed=gtid_executed(conn), purged=gtid_purged(conn))
            if in_full:
                facts = replace(_with_filters(conn, facts), upstreams=_upstreams(conn))
                facts = replace(facts, databases=find_databases(conn, databases))
                ask_for_binary_log(conn, facts.executed)
            return facts
    except UNUSABLE as error:
        return SourceFacts(error=str(error)[:500] or type(error).__name__)


def find_databases(conn: Connection, names: Sequence[str]) -> dict[str, bool | None]:
    """MySQL tells that a database does not exist only to an account that could use it."""
    found: dict[str, bool | None] = dict.fromkeys(names, True)
    for name in names:
        try:
            conn.execute(f"USE {quoted(name)}")
        except MySQLError as error:
            if not conn.is_open:
                raise
            found[name] = False if error.code in _NO_SUCH_DATABASE else None
    return found


def _with_filters(conn: Connection, facts: SourceFacts) -> SourceFacts:
    try:
        (row,) = conn.query(f"SHOW {'BINARY LOG' if conn.scalar('SELECT 0 /*!80200 + 1 */') else 'MASTER'} STATUS")
    except AccessDenied:
        return replace(facts, hides_status=True)
    only, without = (tuple(filter(None, row[key].split(","))) for key in ("Binlog_Do_DB", "Binlog_Ignore_DB"))
    return replace(facts, logs_only=only, logs_not=without)


def _upstreams(conn: Connection) -> dict[str, str]:
    what, word = ("REPLICA", "Source") if conn.scalar("SELECT 0 /*!80022 + 1 */") else ("SLAVE", "Master")
    try:
        rows = conn.query(f"SHOW {what} STATUS")
    except AccessDenied:
        return {}
    return {join_address(row[f"{word}_Host"], row[f"{word}_Port"]): str(row[f"{word}_Server_Id"]) for row in rows}


def way_back(host: str, port: int, databases: Sequence[str], skipped: GTIDSet) -> list[str]:
    """Return what makes the old source a replica of the cluster. `skipped`: it must not get these, such as the copy."""
    wanted, ignored = ", ".join(map(_text, patterns(databases))), ", ".join(map(_text, SYSTEM_TABLES))
    return [
        *([f"SET GLOBAL gtid_purged = '+{skipped}';"] if skipped else []),
        (
            f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = {_text(host)}, SOURCE_PORT = {port}, SOURCE_AUTO_POSITION = 1,"
            " SOURCE_SSL = 1 FOR CHANNEL 'way_back';"
        ),
        (
            f"CHANGE REPLICATION FILTER REPLICATE_WILD_DO_TABLE = ({wanted}), REPLICATE_WILD_IGNORE_TABLE = ({ignored})"
            " FOR CHANNEL 'way_back';"
        ),
        "START REPLICA USER = '<user>' PASSWORD = '<password>' FOR CHANNEL 'way_back';",
    ]


def enabling(events: Iterable[Sequence[str]]) -> list[str]:
    """Without DEFINER, ALTER EVENT would give the event to whoever runs the statement."""
    return [
        f"ALTER DEFINER = {quoted(user)}@{quoted(host)} EVENT {quoted(schema)}.{quoted(name)} ENABLE;"
        for schema, name, definer in events
        for user, _, host in [definer.rpartition("@")]
    ]


def _text(value: str) -> str:
    return "'" + value.replace("\\", "\\\\").replace("'", "''") + "'"
