"""Find out which scheduled events were enabled at the point of a restore.

The data do not tell: a replica disables every event. So a base backup has the primary's list, and the archive has the
statements that came later."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from raftctl.backup.scratch_server import ScratchServer
from raftctl.backup.site import Site
from raftctl.backup.storage.catalog import Route
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql import scheduled_events as sql
from raftctl.mysql.binlog.events import EventType, parse_query
from raftctl.mysql.binlog.reader import has
from raftctl.mysql.binlog.segments import HEADER, has_checksums, transactions
from raftctl.mysql.connection.client import Connection
from raftctl.planner.local.scheduled_events import statuses
from raftctl.reports.scheduled_events import EventChange, EventList, EventName, EventStatus
from raftctl.waiting import Deadline

FILE: Final = "scheduled-events.json"  # in the controller's directory, and in a base backup
_LIST_SECONDS: Final = 10.0
_START_BYTES: Final = 16384  # an event's status stands before its body


class Events(msgspec.Struct, frozen=True):
    """`known`: the list by which the new primary's controller sets each status. `undecided`: these stay disabled."""

    known: EventList
    undecided: tuple[str, ...]

    def all_disabled(self) -> tuple[EventList, list[str]]:
        """Return the list for a copy of another cluster, and the names of the events that run in that one."""
        events = tuple((name, EventStatus.DISABLED) for name, _ in self.known.events)
        enabled = [".".join(name) for name, status in self.known.events if status is EventStatus.ENABLED]
        return msgspec.structs.replace(self.known, events=events), enabled


def keep_list(site: Site, aside: ScratchServer) -> None:
    """Put the controller's list into the copy for a base backup. Raises OSError and MySQLError.

    The list is a few seconds old, and the archive lacks an event that was created just before it began. So wait."""
    with site.connect() as conn:
        names = {event.name for event in sql.read_events(conn)}
    for _ in Deadline(_LIST_SECONDS).tries(0.5):
        known = EventList()
        with contextlib.suppress(FileNotFoundError, msgspec.DecodeError):
            known = from_json(Path(site.scratch.parent, FILE).read_bytes(), EventList)
        if names <= dict(known.events).keys():
            break
    with aside.new_file(aside.data / FILE) as file:
        file.write(to_json(known))


def events_at(site: Site, route: Route, time: float, aside: ScratchServer, conn: Connection) -> Events:
    """`conn` is a session on the restored copy, which has the state of `time`. Raises RaftctlError and OSError."""
    try:
        known: EventList = from_json(aside.read(aside.data / FILE), EventList)
    except msgspec.DecodeError:
        known = EventList()
    events = {event.name: event for event in sql.read_events(conn)}
    later = _newest_first(site, route.history, route.gtids - known.gtids)
    found: dict[EventName, EventStatus]
    found = {name: event.status for name, event in events.items() if event.status is not EventStatus.REPLICA_SIDE}
    found |= statuses(events, known, later, ignore_case=sql.schemas_ignore_case(conn))
    undecided = events.keys() - found.keys()
    for name, event in events.items():
        # MySQL does not log that a one-time event has run, and it must not run twice.
        if found.get(name) is EventStatus.ENABLED and event.due is not None and event.due <= time:
            found[name] = EventStatus.DISABLED
            undecided.add(name)
    listed = tuple(sorted(found.items()))
    known = EventList(gtids=route.gtids, events=listed, scheduler=known.scheduler, server_uuid="the backup")
    return Events(known, tuple(sorted(map(".".join, undecided))))


def disable_all(conn: Connection) -> None:
    """Disable the events that are enabled in a copy. The controller tries again, and reports, where that fails."""
    for event in sql.read_events(conn):
        if event.status is EventStatus.ENABLED:
            with contextlib.suppress(MySQLError):
                sql.set_status(conn, event, EventStatus.DISABLED)


def _newest_first(site: Site, history: str, gtids: GTIDSet) -> Iterator[EventChange]:
    pieces = []
    for piece in site.repository.catalog().pieces(history):
        if piece.segment.statements and (wanted := piece.gtids & gtids):
            pieces.append((piece.segment, wanted))
            gtids -= wanted
    for segment, wanted in reversed(pieces):
        changes = []
        for file in site.repository.fetch([segment]):
            for transaction in transactions(file):
                file.seek(transaction.offset)
                size = transaction.end - transaction.offset - 4 * has_checksums(transaction.description)
                if has(wanted, transaction.gtid) and (change := _change(file.read(min(size, _START_BYTES)))):
                    changes.append(change)
        yield from reversed(changes)


def _change(transaction: bytes) -> EventChange | None:
    event = transaction[HEADER.unpack_from(transaction)[3] :]
    if event[4] != EventType.QUERY:
        return None
    schema, text, _ = parse_query(event[HEADER.size :])
    if text.startswith(b"BEGIN"):
        return None
    return sql.parse_change((b"use `%b`; %b" % (schema.replace(b"`", b"``"), text)).decode(errors="replace"))
