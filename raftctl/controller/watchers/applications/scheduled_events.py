"""Let scheduled events follow the primary: what was enabled runs on the new primary, and only there.

Each replica regularly asks the primary for its list of events, and saves it. A new primary corrects its list by the
statements in its binary log that came later, and then sets each event's status. A replica that still has an enabled
event, as after a demotion or a CLONE, disables it. Neither logs this: ALTER EVENT would stop the applier of a replica
that lacks the event, and mysqldump leaves events out by default.

All this has its own thread and connections, and begins only when the new primary accepts writes."""

from __future__ import annotations

import contextlib
import logging
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Final

import msgspec

from raftctl.backoff import Backoff
from raftctl.cluster.events import Event
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Phase
from raftctl.controller.process.tasks import in_own_thread
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.controller.watchers.sources.passwords import SourceWatch
from raftctl.errors import MySQLError
from raftctl.member_files.state_file import StateFile
from raftctl.mysql import scheduled_events as sql
from raftctl.mysql.accounts import changing_accounts
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import AccessDenied, NotVerified, StatementTimeout
from raftctl.planner.local.scheduled_events import came_after, lacking, may_have_run, statuses
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.scheduled_events import EventChange, EventList, EventName, EventStatus

FILE: Final = StateFile("scheduled-events.json", EventList, if_damaged=EventList(), names_format=False)
ROUND_SECONDS: Final = 2.0
RETRY_SECONDS_MAX: Final = 30.0
SAVE_SECONDS: Final = 60.0  # if only the GTIDs have changed. They say how much of the binary log a new primary reads
SEARCH_SECONDS: Final = 300.0
_LOOK_SECONDS: Final = 0.25  # between two looks whether this member has become the primary
_CALL_SECONDS: Final = 5.0
_SAME_START_SECONDS: Final = 2  # a server's start time is computed from two rounded numbers
_NAMES_SHOWN: Final = 10
_HOW_TO_ENABLE: Final = "Run `ALTER EVENT ... ENABLE` for those that must run"


class ScheduledEventsWatch(Watcher):
    what = "keeping scheduled events"
    pause_seconds = _LOOK_SECONDS
    log_level = logging.INFO

    def set_up(self) -> None:
        context = self._context
        self._session = Session(context, _CALL_SECONDS, _CALL_SECONDS, on_connect=_require_privilege)
        self._known = self._saved = FILE.load(context.directory)  # None: it has never seen another one as the primary
        self._saved_at, self._next_round = context.clock(), 0.0
        self._primary_ended: float | None = None
        self._notes: list[tuple[Event, str]] = []  # from the thread, for the history
        self._begin_epoch(0)
        context.log.listen(self._state_changed)

    def _begin_epoch(self, epoch: int) -> None:
        self._epoch = epoch
        self._has_taken_over = False
        self._owed: dict[EventName, EventStatus] = {}  # what this primary has yet to set
        self._strays: set[EventName] = set()  # those of `_owed` that were still enabled when this member took over
        self._said: set[tuple[Event, str]] = set()
        self._error, self._retry = "", Backoff(ROUND_SECONDS / 2, RETRY_SECONDS_MAX)

    def _state_changed(self, before: ClusterState, after: ClusterState) -> None:
        if before.serving not in ("", self._context.me, after.primary):
            self._primary_ended = time.time()

    def answer(self) -> EventList | None:
        """Return this primary's list, None if it has none yet."""
        state = self._context.log.state
        leads = (state.primary, state.epoch) == (self._context.me, self._epoch)
        return self._known if leads and self._has_taken_over else None

    async def check(self) -> None:
        state, report, now = self._context.log.state, self._report, self._context.clock()
        if state.phase is not Phase.STEADY or report.mysql is None or report.epoch != state.epoch:
            return
        leads = state.primary == self._context.me
        if not (_can_commit(state, report) if leads else report.mysql.state is not MySQLState.UNKNOWN):
            return
        if state.epoch != self._epoch:
            self._begin_epoch(state.epoch)
        elif now < self._next_round:
            return
        self._next_round = now + ROUND_SECONDS
        await (self._lead() if leads else self._follow(state.primary, report))
        await self._save_list()

    async def _attempt(self, work: Callable[[], None]) -> MySQLError | None:
        """Run `work` in a thread, and return its error. After an error, skip it for longer and longer."""
        if not self._retry.is_due(self._context.clock()):
            return None
        try:
            await in_own_thread(work)
        except MySQLError as error:
            self._error = self._log_if_new(error, self._error)
            self._retry.failed(self._context.clock())
            return error
        self._error = ""
        self._retry.reset()
        return None

    async def _save_list(self) -> None:
        known, saved, now = self._known, self._saved, self._context.clock()
        if known is None or known == saved:
            return
        is_same = saved and (known.events, known.scheduler) == (saved.events, saved.scheduler)
        if is_same and saved and _same_process(known, saved) and now - self._saved_at < SAVE_SECONDS:
            return
        await self._save(FILE, known)
        self._saved, self._saved_at = known, now

    # --- as a replica ----------------------------------------------------------------------------------

    async def _follow(self, primary: str, report: MemberReport) -> None:
        self._known = known = await self._context.events_of(primary) or self._known or EventList()
        decided = {name for name, status in known.events if status is not EventStatus.REPLICA_SIDE}
        is_replica = report.mysql is not None and report.mysql.state is MySQLState.REPLICA
        if decided and (is_replica or self._has_several_primaries()):
            await self._attempt(lambda: self._disable_strays(primary, decided))

    def _disable_strays(self, primary: str, names: set[EventName]) -> None:
        """Disable those of the primary's events `names` that are enabled here."""
        conn = self._session.open()
        for event in sql.read_events(conn):
            if event.status is EventStatus.ENABLED and event.name in names:
                if self._context.log.state.primary != primary:
                    return
                with changing_accounts(conn) as gate:
                    sql.set_status(conn, event, EventStatus.REPLICA_SIDE, gate)

    # --- as the primary --------------------------------------------------------------------------------

    async def _lead(self) -> None:
        error = await self._attempt(self._keep)
        if error and self._known is not None and (self._owed or not self._has_taken_over):
            self._warn(f"cannot take over the scheduled events yet: {_explained(error)}")
        notes, self._notes = self._notes, []
        for note in notes:
            if note not in self._said:  # a failure repeats in every round
                self._said.add(note)
                self._context.history.add(*note, epoch=self._epoch)

    def _keep(self) -> None:
        conn, known = self._session.open(), self._known
        current = sql.read_list(conn)
        changed_elsewhere: set[EventName] = set()
        if known is not None and not (self._has_taken_over and _same_process(known, current)):
            self._strays = set()
            if known.server_uuid not in ("", current.server_uuid):
                self._strays = {name for name, status in current.events if status is EventStatus.ENABLED}
                self._warn_of_lacking(conn, known, current)
            self._owed = self._decide(conn, known, current)
            self._keep_scheduler(conn, known, current)
        elif known is not None and self._has_several_primaries() and current.events != known.events:
            before, self._owed = self._owed, self._decide(conn, known, current)
            changed_elsewhere = self._owed.keys() - before.keys()
        # Do not read the list again: it could have new events, which nobody has decided about.
        events = tuple((name, self._owed.get(name, status)) for name, status in current.events)
        scheduler = sql.read_scheduler(conn)
        self._set_statuses(conn, changed_elsewhere)
        self._strays &= self._owed.keys()
        self._known, self._has_taken_over = msgspec.structs.replace(current, events=events, scheduler=scheduler), True

    def _warn_of_lacking(self, conn: Connection, known: EventList, current: EventList) -> None:
        if not lacking(known, dict(current.events), ()):
            return
        with self._session.another() as reader:
            later = self._changes(reader, sql.read_list(conn).gtids - known.gtids)
            if names := lacking(known, dict(current.events), later):
                self._warn(f"the new primary lacks these enabled events: {_listed(names)}. Create them again")

    def _has_several_primaries(self) -> bool:
        seen = self._report.observation
        return seen is not None and seen.group is not None and seen.group.has_several_primaries

    def _decide(self, conn: Connection, known: EventList, current: EventList) -> dict[EventName, EventStatus]:
        """Return the status to give each event that replication has disabled here, and each stray that must not run."""
        disabled = {name for name, status in current.events if status is EventStatus.REPLICA_SIDE}
        events = {event.name: event for event in sql.read_events(conn) if event.name in disabled | self._strays}
        if not events:
            return {}
        if known.server_uuid and sql.are_purged(conn, came_after(known, current)):
            self._warn("check the status of recently changed events: the binary log of that time is purged")
        with self._session.another() as reader:
            later = self._changes(reader, sql.read_list(conn).gtids - known.gtids)  # `current.gtids` may be too old
            found = statuses(events, known, later, ignore_case=sql.schemas_ignore_case(conn))
        if unknown := (events.keys() & disabled) - found.keys():
            self._warn(f"it is unknown whether these events were enabled: {_listed(unknown)}. {_HOW_TO_ENABLE}")
        # This member's own transactions came after the previous primary's, so they do not count.
        before = current.gtids - current.gtids.restrict(current.server_uuid)
        ended = None if self._has_several_primaries() else self._primary_ended  # the others stay writable
        ran = [
            name
            for name, status in found.items()
            if status is EventStatus.ENABLED
            and may_have_run(events[name].due, now=time.time(), unchanged=before <= known.gtids, primary_ended=ended)
        ]
        if ran:
            self._warn(f"the previous primary may have run these one-time events: {_listed(ran)}. {_HOW_TO_ENABLE}")
        found |= dict.fromkeys(ran, EventStatus.DISABLED)
        return {
            name: status
            for name, status in found.items()
            if status not in (EventStatus.REPLICA_SIDE, events[name].status)
        }

    def _changes(self, reader: Connection, gtids: GTIDSet) -> Iterator[EventChange]:
        gtids = self._mysqld.watcher(SourceWatch).without_theirs(gtids)  # a source's events run there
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
            self._warn("no event runs, because event_scheduler is OFF. To run them: `SET GLOBAL event_scheduler = ON`")
        elif current.scheduler != wanted:
            self._notes.append((Event.EVENTS_ENABLED, "event_scheduler is now ON, as it was on the primary before"))

    def _set_statuses(self, conn: Connection, changed_elsewhere: set[EventName]) -> None:
        """Set what is owed. Log it only for events that another writable member has just changed.

        That stops the event there at once. Every replica has such an event, because it has applied that change."""
        enabled: list[EventName] = []
        failed: dict[str, list[EventName]] = {}
        try:
            for name in sorted(self._owed):
                try:
                    enabled += [name] if self._set_status(conn, name, logged=name in changed_elsewhere) else []
                except MySQLError as error:
                    if not conn.is_open or type(error) not in (MySQLError, AccessDenied):  # the others would fail too
                        raise
                    failed.setdefault(_explained(error), []).append(name)
        finally:
            if enabled:
                self._notes.append((Event.EVENTS_ENABLED, f"enabled as on the previous primary: {_listed(enabled)}"))
        for why, names in failed.items():
            self._warn(f"cannot set the status of {_listed(names)}: {why}")

    def _set_status(self, conn: Connection, name: EventName, *, logged: bool) -> bool:
        """Return whether this has enabled the event. It is read again first, because the DBA may have changed it."""
        status = None
        for event in sql.read_events(conn, name):
            if event.status is EventStatus.REPLICA_SIDE or name in self._strays:
                status = self._owed[name]
                with contextlib.nullcontext() if logged else sql.unlogged(conn):
                    sql.set_status(conn, event, status)
        self._owed.pop(name, None)
        return status is EventStatus.ENABLED

    def _warn(self, why: str) -> None:
        self._notes.append((Event.EVENTS_NOT_ENABLED, why))


def _require_privilege(conn: Connection) -> None:
    if not sql.can_see_events(conn):  # the error ends the session: only a new one gets new privileges
        raise AccessDenied("raftctl's MySQL account lacks the privilege EVENT")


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
