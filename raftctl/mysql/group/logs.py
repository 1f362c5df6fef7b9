"""What a server's last errors, its error log and its binary log say about Group Replication."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from typing import Final

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.binlog.reader import MAGIC, binlog_files, open_binlog
from raftctl.mysql.connection.client import Connection, Row
from raftctl.mysql.observe.files import ServerFiles
from raftctl.reports.error_numbers import told
from raftctl.reports.error_texts import applier_failure, without_data
from raftctl.reports.group_view import GroupView

ORIGINS_PER_SECOND: Final = 10_000_000  # a group's origin is the Unix time of its bootstrap, in units of 100 ns
_SEE_THE_LOG: Final = 3092  # ER_GROUP_REPLICATION_CONFIGURATION, whatever the cause is
_APPLIER_FAILED: Final = 3094  # ER_GROUP_REPLICATION_APPLIER_INIT_ERROR
_COMMUNICATION_FAILED: Final = (3096, 3097)  # ER_GROUP_REPLICATION_COMMUNICATION_LAYER_SESSION_ERROR, _JOIN_ERROR
_TEXT_MAX: Final = 400
_ERRORS: Final = """
SELECT ERROR_CODE AS code, DATA AS text FROM performance_schema.error_log
WHERE LOGGED >= %s AND PRIO = 'Error' AND SUBSYSTEM = 'Repl' ORDER BY LOGGED LIMIT 2
"""
# Error 3030 only says that another worker has failed.
_FAILED = (
    "WHERE CHANNEL_NAME IN ('group_replication_applier', 'group_replication_recovery')"
    " AND LAST_ERROR_NUMBER NOT IN (0, 3030) ORDER BY LAST_ERROR_TIMESTAMP DESC LIMIT 1"
)
_ERROR = "CONCAT(LAST_ERROR_TIMESTAMP, '|', LAST_ERROR_NUMBER, '|', LAST_ERROR_MESSAGE)"
_CHANNEL_ERRORS = f"""
SELECT (SELECT {_ERROR} FROM performance_schema.replication_applier_status_by_worker {_FAILED}) AS worker,
       (SELECT {_ERROR} FROM performance_schema.replication_applier_status_by_coordinator {_FAILED}) AS coordinator,
       (SELECT {_ERROR} FROM performance_schema.replication_connection_status {_FAILED}) AS receiver
"""  # noqa: S608 (contains only constants)
_FIRST_VIEWS: Final = """
SELECT DATA AS text FROM performance_schema.error_log WHERE ERROR_CODE = 'MY-011503' AND DATA LIKE '% on view %:1.%'
"""
_FIRST_VIEW: Final = re.compile(r" on view (\d+):1\.")


def shown(message: str, code: str = "") -> str:
    """Return a replication error as one short line. `code`: that of a line of the error log."""
    text = without_data(f"[{code}] {message}").removeprefix(f"[{code}] ")
    return " ".join(text.removeprefix("Plugin group_replication reported: ").split())[:_TEXT_MAX]


def read_errors(conn: Connection, view: GroupView, *, timeout: float | None) -> GroupView:
    """Return `view` with the error that has stopped the applier or the recovery, if any."""
    return with_errors(view, conn.query(_CHANNEL_ERRORS, timeout=timeout)[0])


def with_errors(view: GroupView, row: Row) -> GroupView:
    """Add the row of the query `_CHANNEL_ERRORS` to the view. A worker's message has the most detail."""
    applier = row["worker"] or row["coordinator"]
    if not (found := applier or row["receiver"]):
        return view
    at, code, message = found.split("|", 2)
    if not applier:
        return msgspec.structs.replace(view, error=f"recovery: {shown(told(int(code), message))} (MySQL error {code})")
    failure = applier_failure(int(code), message)
    return msgspec.structs.replace(view, error=f"applier: {failure}", failure=failure, failed_at=at)


@contextlib.contextmanager
def explained(conn: Connection) -> Iterator[None]:
    """Give a failure of START GROUP_REPLICATION its cause, which MySQL only writes to the error log."""
    began = str(conn.scalar("SELECT NOW(6)"))
    try:
        yield
    except MySQLError as error:
        causes: dict[str, None] = {}
        if error.code in (_SEE_THE_LOG, _APPLIER_FAILED, *_COMMUNICATION_FAILED):
            with contextlib.suppress(MySQLError):
                causes = dict.fromkeys(shown(row["text"], row["code"]) for row in conn.query(_ERRORS, (began,)))
        if not causes:
            raise
        raise MySQLError(f"{conn.endpoint}: {' '.join(causes)} (MySQL error {error.code})", code=error.code) from None


def last_bootstrap(conn: Connection) -> int:
    """Return the origin of the last group that this server has bootstrapped, 0 if its error log shows none."""
    found = (_FIRST_VIEW.search(row["text"]) for row in conn.query(_FIRST_VIEWS))
    return max((int(view[1]) for view in found if view), default=0)


def logged_since(files: ServerFiles, origin: int) -> GTIDSet:
    """Return the transactions that the server has logged since the group with this origin began.

    Raises BinlogError, OSError."""
    since, found = origin // ORIGINS_PER_SECOND, GTIDSet()
    for path in reversed(binlog_files(files)):
        with open_binlog(path, owner=files.owner) as binlog:
            # Once one is new enough, all later ones count: a session can set its own clock.
            created = binlog.time_at(len(MAGIC))
            has_begun, gtids = created > since, []
            for transaction in binlog.transactions():
                has_begun = has_begun or binlog.time_at(transaction.offset) >= since
                if has_begun:
                    gtids.append(transaction.gtid)
            found |= GTIDSet(gtids)
        if created < since:
            break
    return found
