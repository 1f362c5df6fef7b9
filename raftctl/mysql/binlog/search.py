"""Find transactions in the binary log of a running server, by their GTIDs.

The server reads the files (SHOW BINLOG EVENTS), so they may be encrypted and the transactions compressed. The search
goes backwards, because the wanted transactions are usually recent. The server can only read forwards, but it skips
events much faster than a client receives them. So a file is first divided into pages, and these are read last to
first."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import NotVerified
from raftctl.waiting import Deadline

PAGE_EVENTS: Final = 2000
_OVERLAP_EVENTS: Final = 50  # a transaction of up to this many events is whole in one of the pages
_FIRST_POSITION: Final = 4
_PARSE_ERROR: Final = 1064
_NO_SUCH_LOG: Final = 1220  # ER_ERROR_WHEN_EXECUTING_COMMAND
_GTID: Final = re.compile(r"SET @@SESSION\.GTID_NEXT= '([0-9a-f-]{36})(?::(\w+))?:([0-9]+)'")
_BETWEEN_TRANSACTIONS: Final = frozenset({"Rotate", "Stop"})


class Position(NamedTuple):
    file: str
    offset: int


class LoggedEvent(NamedTuple):
    kind: str  # as in the column Event_type
    info: str


class LoggedTransaction(NamedTuple):
    """A transaction's events after its GTID. Of a long one, `events` may be only the first: see `is_whole`."""

    gtid: Interval
    events: tuple[LoggedEvent, ...]
    is_whole: bool


class _Row(NamedTuple):
    offset: int
    end: int
    event: LoggedEvent


def end_of_log(conn: Connection) -> Position:
    """Return where the next transaction will be written."""
    try:
        (row,) = conn.query("SHOW BINARY LOG STATUS")
    except MySQLError as error:
        if error.code != _PARSE_ERROR:
            raise
        (row,) = conn.query("SHOW MASTER STATUS")  # before 8.2
    return Position(_text(row["File"]), int(row["Position"]))


def newest_first(
    conn: Connection, wanted: GTIDSet, *, timeout: float, after: Position | None = None
) -> Iterator[LoggedTransaction]:
    """Yield those of the `wanted` transactions that the binary log still has. They must be committed.

    `after`: they are probably behind this position; that only saves time. Raises MySQLError, and NotVerified after
    `timeout` seconds. Close `conn` afterwards: its results have no character set any more."""
    deadline = Deadline(timeout)
    conn.execute("SET SESSION character_set_results = binary, sql_quote_show_create = ON")  # statements have any bytes
    for file in _files_backwards(conn, deadline):
        head = [row.event for row in _rows(conn, Position(file, _FIRST_POSITION), 0, 2, deadline)]
        earlier = GTIDSet.parse(next((event.info for event in head if event.kind == "Previous_gtids"), ""))
        starts = [after] if after is not None and after.file == file else []
        yield from _in_file(conn, [*starts, Position(file, _FIRST_POSITION)], wanted - earlier, deadline)
        wanted &= earlier
        if not wanted:
            return


def _files_backwards(conn: Connection, deadline: Deadline) -> Iterator[str]:
    """SHOW BINARY LOGS opens every file, and no replica can connect meanwhile. So count down as far as that works."""
    file = end_of_log(conn).file
    while True:
        yield file
        stem, _, number = file.rpartition(".")
        before = f"{stem}.{int(number) - 1:06d}"
        try:
            _rows(conn, Position(before, _FIRST_POSITION), 0, 1, deadline)
        except MySQLError as error:
            if error.code != _NO_SUCH_LOG:
                raise
            break
        file = before
    names = [_text(row["Log_name"]) for row in conn.query("SHOW BINARY LOGS", timeout=deadline.left)]
    yield from reversed(names[: names.index(file)] if file in names else [])


def _in_file(
    conn: Connection, starts: list[Position], wanted: GTIDSet, deadline: Deadline
) -> Iterator[LoggedTransaction]:
    found: set[Interval] = set()
    count, limit = wanted.count(), PAGE_EVENTS + _OVERLAP_EVENTS
    if not count:
        return
    for start in starts:
        for page in reversed(_pages(conn, start, deadline)):
            events = [row.event for row in _rows(conn, page, 0, limit, deadline)]
            for transaction in reversed(split(events, ends_file=len(events) < limit)):
                gtid = transaction.gtid
                if gtid not in found and wanted.has(gtid.uuid, gtid.first, gtid.tag):
                    found.add(gtid)
                    yield transaction
            if len(found) == count:
                return


def _pages(conn: Connection, start: Position, deadline: Deadline) -> list[Position]:
    pages = [start]
    while rows := _rows(conn, pages[-1], PAGE_EVENTS, 1, deadline):
        # All events of a compressed transaction have the same position.
        offset = rows[0].offset if rows[0].offset > pages[-1].offset else rows[0].end
        if offset <= pages[-1].offset:
            break
        pages.append(Position(start.file, offset))
    return pages


def split(events: list[LoggedEvent], *, ends_file: bool) -> list[LoggedTransaction]:
    """Group consecutive events into transactions. Events before the first GTID are left out."""
    starts = [at for at, event in enumerate(events) if event.kind.startswith(("Gtid", "Anonymous_Gtid"))]
    transactions = []
    for at, end in zip(starts, [*starts[1:], len(events)], strict=False):
        if match := _GTID.fullmatch(events[at].info):
            gtid = Interval(match[1], match[2] or "", int(match[3]), int(match[3]))
            own = tuple(event for event in events[at + 1 : end] if event.kind not in _BETWEEN_TRANSACTIONS)
            transactions.append(LoggedTransaction(gtid, own, is_whole=ends_file or end < len(events)))
    return transactions


def _rows(conn: Connection, start: Position, skip: int, count: int, deadline: Deadline) -> list[_Row]:
    if deadline.has_passed:
        raise NotVerified(f"{conn.endpoint}: the search in the binary log took too long")
    rows = conn.query("SHOW BINLOG EVENTS IN %s FROM %s LIMIT %s, %s", (*start, skip, count), timeout=deadline.left)
    return [
        _Row(int(row["Pos"]), int(row["End_log_pos"]), LoggedEvent(_text(row["Event_type"]), _text(row["Info"])))
        for row in rows
    ]


def _text(value: str | bytes | None) -> str:
    if not isinstance(value, bytes):
        return value or ""
    try:
        return value.decode()
    except UnicodeDecodeError:  # a statement is logged in its client's character set
        return value.decode("latin-1")
