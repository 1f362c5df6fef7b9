"""Let scheduled events follow the primary: what was enabled runs on the new primary, and only there.

Each replica regularly asks the primary for its list of events, and saves it. A new primary corrects its list by the
statements in its binary log that came later, and then sets each event's status. These statements are replicated, which
disables the events on all other members. A replica that still has an enabled event, as after a CLONE, names it in its
question, and the primary repeats the statement.

All this has its own thread and connections, and begins only when the new primary accepts writes."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import replace
from typing import Final

import msgspec

from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.events import Event
from raftctl.cluster.facts import MemberReport, MySQLState
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.scheduled_events import EventChange, EventList, EventName, EventStatus
from raftctl.cluster.state import ClusterState, Phase
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.process.tasks import in_own_thread, rest
from raftctl.durable_file import write_durably
from raftctl.errors import MySQLError
from raftctl.mysql import scheduled_events as sql
from raftctl.mysql.client import Connection, connect
from raftctl.mysql.errors import AccessDenied, NotVerified, StatementTimeout
from raftctl.mysql.group import never_wait
from raftctl.mysql.sessions import WATCHER
from raftctl.planner.scheduled_events import may_have_run, statuses

logger = logging.getLogger(__name__)

FILE: Final = "scheduled-events.json"
ROUND_SECONDS: Final = 2.0
SAVE_SECONDS: Final = 60.0  # if only the GTIDs have changed. They say how much of the binary log a new primary reads
SEARCH_SECONDS: Final = 300.0
_LOOK_SECONDS: Final = 0.25  # between two looks whether this member has become the primary
_CALL_SECONDS: Final = 5.0
_SAME_START_SECONDS: Final = 2  # a server's start time is computed from two rounded numbers
_NAMES_SHOWN: Final = 10
_BY_HAND: Final = "Run ALTER EVENT ... ENABLE for those that must run"

AskPrimary = Callable[[str, tuple[EventName, ...]], Awaitable[EventList | None]]


class EventKeeper:
    """`report()` returns this member's latest report. `ask(primary, enabled)` returns what `answer` does there."""

    def __init__(self, context: MysqldContext, *, report: Callable[[], MemberReport], ask: AskPrimary) -> None:
        self._context = context
        self._report = report
        self._ask = ask
        self._file = context.directory / FILE
        self._conn: Connection | None = None
        self._known = self._saved = self._load()  # None: this member has never seen another one as the primary
        self._saved_at = context.clock()
        self._primary_ended: float | None = None
        self._notes: list[tuple[Event, str]] = []  # from the thread, for the history
        self._begin_epoch(0)
        context.log.listen(self._state_changed)

    def _begin_epoch(self, epoch: int) -> None:
        self._epoch = epoch
        self._has_taken_over = False
        self._owed: dict[EventName, EventStatus] = {}  # what this primary has yet to set
        self._strays: set[EventName] = set()  # enabled on a replica
        self._said: set[tuple[Event, str]] = set()
        self._first: GTIDSet | None = None  # a replica with these transactions has seen the primary take over
        self._named: set[tuple[str, EventName]] = set()  # the strays that this replica has named, with its UUID

    def _load(self) -> EventList | None:
        try:
            known: EventList = from_json(self._file.read_bytes(), EventList)
        except FileNotFoundError:
            return None
        except (OSError, ValueError, msgspec.DecodeError):
            return EventList()
        return known

    def _state_changed(self, before: ClusterState, after: ClusterState) -> None:
        if before.primary not in ("", self._context.me, after.primary):
            self._primary_ended = time.time()

    def answer(self, enabled: Iterable[EventName]) -> EventList | None:
        """Return this primary's list, None if it has none yet. `enabled`: the asking replica's enabled events."""
        state = self._context.log.state
        if not (
            self._has_taken_over and self._known and (state.primary, state.epoch) == (self._context.me, self._epoch)
        ):
            return None
        self._strays = self._strays | (set(enabled) & dict(self._known.events).keys())
        return self._known

    async def run(self) -> None:
        due = 0.0
        while True:
            await rest(_LOOK_SECONDS)
            state, report, now = self._context.log.state, self._report(), self._context.clock()
            if state.phase is not Phase.STEADY or report.mysql is None or report.epoch != state.epoch:
                continue
            leads = state.primary == self._context.me
            if not (_can_commit(state, report) if leads else report.mysql.state is not MySQLState.UNKNOWN):
                continue
            if state.epoch != self._epoch:
                self._begin_epoch(state.epoch)
            elif now < due:
                continue
            due = now + ROUND_SECONDS
            await (self._lead() if leads else self._follow(state.primary, report))
            await self._save()

    # --- as a replica ----------------------------------------------------------------------------------

    async def _follow(self, primary: str, report: MemberReport) -> None:
        self._known = self._known or EventList()
        seen, strays = report.observation, set()
        if seen is not None and self._first is not None and self._first <= seen.gtid_executed:
            with contextlib.suppress(MySQLError):
                strays = {(seen.server_uuid, name) for name in await in_own_thread(self._enabled)} - self._named
        if answer := await self._ask(primary, tuple(name for _, name in strays)):
            self._known, self._named = answer, self._named | strays
            self._first = answer.gtids if self._first is None else self._first

    def _enabled(self) -> list[EventName]:
        return [event.name for event in sql.read_events(self._open()) if event.status is EventStatus.ENABLED]

    # --- as the primary --------------------------------------------------------------------------------

    async def _lead(self) -> None:
        strays, self._strays = self._strays, set()
        try:
            await in_own_thread(lambda: self._keep(strays))
        except MySQLError as error:
            self._strays |= strays
            logger.info("cannot keep the scheduled events: %s", error)
            if self._known is not None and (self._owed or not self._has_taken_over):
                self._warn(f"cannot take over the scheduled events yet: {_explained(error)}")
        notes, self._notes = self._notes, []
        for note in notes:
            if note not in self._said:  # a failure repeats in every round
                self._said.add(note)
                self._context.history.add(*note, epoch=self._epoch)

    def _keep(self, strays: set[EventName]) -> None:
        conn = self._open()
        current = sql.read_list(conn)
        if self._known is not None and not (self._has_taken_over and _same_process(self._known, current)):
            self._owed = self._decide(conn, self._known, current)
            self._keep_scheduler(conn, self._known, current)
        elif self._known is not None and self._has_several_primaries() and current.events != self._known.events:
            self._owed = self._decide(conn, self._known, current)  # another member may have changed an event
        if self._owed or strays or not self._has_taken_over:
            self._set_statuses(conn, strays)
            current = sql.read_list(conn)
        events = tuple((name, self._owed.get(name, status)) for name, status in current.events)
        self._known, self._has_taken_over = msgspec.structs.replace(current, events=events), True

    def _has_several_primaries(self) -> bool:
        seen = self._report().observation
        return seen is not None and seen.group is not None and seen.group.has_several_primaries

    def _decide(self, conn: Connection, known: EventList, current: EventList) -> dict[EventName, EventStatus]:
        """Return the status to give each event that replication has disabled here."""
        events = {event.name: event for event in sql.read_events(conn) if event.status is EventStatus.REPLICA_SIDE}
        if not events:
            return {}
        if known.server_uuid and sql.are_purged(conn, current.gtids - known.gtids):
            self._warn("check the status of recently changed events: the binary log of that time is purged")
        with self._connect() as reader:
            later = self._changes(reader, current.gtids - known.gtids)
            found = statuses(events, known, later, ignore_case=sql.schemas_ignore_case(conn))
        if unknown := events.keys() - found.keys():
            self._warn(f"it is unknown whether these events were enabled: {_listed(unknown)}. {_BY_HAND}")
        # This member's own transactions came after the previous primary's, so they do not count.
        before = current.gtids - current.gtids.restrict(current.server_uuid)
        ran = [
            name
            for name, status in found.items()
            if status is EventStatus.ENABLED
            and may_have_run(
                events[name].due, now=time.time(), unchanged=before <= known.gtids, primary_ended=self._primary_ended
            )
        ]
        if ran:
            self._warn(f"the previous primary may have run these one-time events: {_listed(ran)}. {_BY_HAND}")
        found |= dict.fromkeys(ran, EventStatus.DISABLED)
        return {name: status for name, status in found.items() if status is not EventStatus.REPLICA_SIDE}

    def _changes(self, reader: Connection, gtids: GTIDSet) -> Iterator[EventChange]:
        try:
            yield from sql.changes(reader, gtids, timeout=SEARCH_SECONDS)
        except (NotVerified, StatementTimeout) as error:  # another attempt would take as long
            self._warn(f"check the status of recently changed events: {error}")

    def _keep_scheduler(self, conn: Connection, known: EventList, current: EventList) -> None:
        """Give `event_scheduler` the value that it had on the previous primary, or before this mysqld's restart."""
        has_work = EventStatus.ENABLED in (*self._owed.values(), *dict(current.events).values())
        if not has_work or (_same_process(known, current) and not self._owed):
            return
        wanted = known.scheduler if known.scheduler in ("ON", "OFF") else current.scheduler
        if current.scheduler == "DISABLED":
            self._warn("no event runs, because event_scheduler is DISABLED. Change the option, and restart mysqld")
            return
        sql.set_scheduler(conn, on=wanted == "ON")
        if wanted != "ON":
            self._warn("no event runs, because event_scheduler is OFF. To run them: SET GLOBAL event_scheduler = ON")
        elif current.scheduler != wanted:
            self._notes.append((Event.EVENTS_ENABLED, "event_scheduler is now ON, as it was on the primary before"))

    def _set_statuses(self, conn: Connection, strays: set[EventName]) -> None:
        enabled: list[EventName] = []
        failed: dict[str, list[EventName]] = {}
        try:
            for name in sorted({*self._owed, *strays}):
                try:
                    enabled += [name] if self._set_status(conn, name, is_stray=name in strays) else []
                except MySQLError as error:
                    if not conn.is_open or type(error) not in (MySQLError, AccessDenied):  # the others would fail too
                        raise
                    failed.setdefault(_explained(error), []).append(name)
        finally:
            if enabled:
                self._notes.append((Event.EVENTS_ENABLED, f"enabled as on the previous primary: {_listed(enabled)}"))
        for why, names in failed.items():
            self._warn(f"cannot set the status of {_listed(names)}: {why}")

    def _set_status(self, conn: Connection, name: EventName, *, is_stray: bool) -> bool:
        """Return whether this has enabled the event. It is read again first, because the DBA may have changed it."""
        status = None
        for event in sql.read_events(conn, name):
            if event.status is not EventStatus.REPLICA_SIDE:
                if is_stray:
                    sql.set_status(conn, event, event.status)
            else:
                status = self._owed.get(name, EventStatus.DISABLED)
                sql.set_status(conn, event, status)
                if name not in self._owed:
                    self._warn(f"{_listed([name])} was enabled only on a replica, and is now disabled")
        self._owed.pop(name, None)
        return status is EventStatus.ENABLED

    def _warn(self, why: str) -> None:
        self._notes.append((Event.EVENTS_NOT_ENABLED, why))

    # --- mysqld and the disk ---------------------------------------------------------------------------

    def _open(self) -> Connection:
        if self._conn is None or self._conn.has_hung_up():
            self._conn = self._connect()
            try:
                if not sql.can_see_events(self._conn):
                    raise AccessDenied("raftctl's MySQL account lacks the privilege EVENT")
            except MySQLError:
                self._conn.close()  # only a new session gets new privileges
                raise
        return self._conn

    def _connect(self) -> Connection:
        endpoint = replace(self._context.endpoint, program=WATCHER)
        conn = connect(endpoint, connect_timeout=_CALL_SECONDS, timeout=_CALL_SECONDS)
        never_wait(conn)
        return conn

    async def _save(self) -> None:
        known, saved, now = self._known, self._saved, self._context.clock()
        if known is None or known == saved:
            return
        is_same = saved and (known.events, known.scheduler) == (saved.events, saved.scheduler)
        if is_same and saved and _same_process(known, saved) and now - self._saved_at < SAVE_SECONDS:
            return
        try:
            await asyncio.to_thread(write_durably, self._file, to_json(known))
        except OSError as error:
            logger.warning("cannot write %s: %s", self._file, error)
        self._saved, self._saved_at = known, now


def _can_commit(state: ClusterState, report: MemberReport) -> bool:
    seen = report.observation
    is_primary = report.mysql is not None and report.mysql.state is MySQLState.PRIMARY
    return is_primary and seen is not None and seen.writable and seen.semi_sync.can_commit(state.source_acks)


def _same_process(one: EventList, other: EventList) -> bool:
    return one.server_uuid == other.server_uuid and abs(one.started - other.started) <= _SAME_START_SECONDS


def _explained(error: MySQLError) -> str:
    return f"{error}. Run `raftctl bootstrap`, which grants it" if isinstance(error, AccessDenied) else str(error)


def _listed(names: Iterable[EventName]) -> str:
    texts = sorted(".".join(name) for name in names)
    more = f" and {len(texts) - _NAMES_SHOWN} more" if len(texts) > _NAMES_SHOWN else ""
    return ", ".join(texts[:_NAMES_SHOWN]) + more
