"""Find transactions in the binary log of a running server, by their GTIDs.

The server reads the files (SHOW BINLOG EVENTS), so they may be encrypted and the transactions compressed. The search
goes backwards, because the wanted transactions are usually recent. The server can only read forwards, but it skips
events much faster than a client receives them. So a file is first divided into pages, and these are read last to
first.

The server refuses to read an event above `max_allowed_packet`, and a compressed transaction is one event. A page ends
before such an event, and the next one begins after its transaction."""

from __future__ import annotations

import bisect
import contextlib
import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.errors import MySQLError
from raftctl.mysql.binlog.events import EventType, MalformedEvent, parse_gtid
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.connection.errors import NotVerified
from raftctl.mysql.replication.dump_request import binary_log
from raftctl.waiting import Deadline

PAGE_EVENTS: Final = 2000
_OVERLAP_EVENTS: Final = 50  # a transaction of up to this many events is whole in one of the pages
_FIRST_POSITION: Final = 4
_HEADER_BYTES: Final = 19
_PARSE_ERROR: Final = 1064
_CANNOT_READ: Final = 1220  # ER_ERROR_WHEN_EXECUTING_COMMAND: no such file, or an event that is too large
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
            if error.code != _CANNOT_READ:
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
            rows, ends_file = _readable_rows(conn, page, limit, deadline)
            for transaction in reversed(split([row.event for row in rows], ends_file=ends_file)):
                gtid = transaction.gtid
                if gtid not in found and wanted.has(gtid.uuid, gtid.first, gtid.tag):
                    found.add(gtid)
                    yield transaction
            if len(found) == count:
                return


def _pages(conn: Connection, start: Position, deadline: Deadline) -> list[Position]:
    pages = [start]
    while (offset := _next_page(conn, pages, deadline)) > pages[-1].offset:
        pages.append(Position(start.file, offset))
    return pages


def _next_page(conn: Connection, pages: list[Position], deadline: Deadline) -> int:
    """Return its offset, 0 at the end of the file."""
    try:
        rows = _rows(conn, pages[-1], PAGE_EVENTS, 1, deadline)
    except MySQLError as error:
        if error.code == _CANNOT_READ and (offset := _after_unreadable(conn, pages, deadline)) > pages[-1].offset:
            return offset
        raise
    if not rows:
        return 0
    # All events of a compressed transaction have the same position.
    return rows[0].offset if rows[0].offset > pages[-1].offset else rows[0].end


def _readable_rows(conn: Connection, page: Position, limit: int, deadline: Deadline) -> tuple[list[_Row], bool]:
    """Return the rows before the first event that the server cannot read, and whether they end the file."""

    def attempt(skip: int, count: int) -> list[_Row] | None:
        try:
            return _rows(conn, page, skip, count, deadline)
        except MySQLError as error:
            if error.code != _CANNOT_READ:
                raise
            return None

    if (rows := attempt(0, limit)) is not None:
        return rows, len(rows) < limit
    readable = bisect.bisect_left(range(limit), True, key=lambda skip: attempt(skip, 1) is None)
    return _rows(conn, page, 0, readable, deadline) if readable else [], False


def _after_unreadable(conn: Connection, pages: list[Position], deadline: Deadline) -> int:
    """Return the end of the transaction at which the last page breaks off, 0 if that is unknown."""
    for page in reversed(pages):
        rows, _ = _readable_rows(conn, page, PAGE_EVENTS, deadline)
        if starts := [row.offset for row in rows if row.event.kind.startswith("Gtid")]:
            return _end_of_transaction(conn, Position(page.file, starts[-1]), deadline)
    return 0


def _end_of_transaction(conn: Connection, start: Position, deadline: Deadline) -> int:
    """Its GTID event has its length, but SHOW BINLOG EVENTS does not show that. So fetch it as a replica would."""
    with connect(conn.endpoint, connect_timeout=deadline.left, timeout=deadline.left) as other:
        for event in binary_log(other, variables.gtid_purged(other), start):
            if event[4] in (EventType.GTID, EventType.GTID_TAGGED):
                with contextlib.suppress(MalformedEvent):
                    return start.offset + parse_gtid(event[4], event[_HEADER_BYTES:])[1]
                break
    return 0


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
