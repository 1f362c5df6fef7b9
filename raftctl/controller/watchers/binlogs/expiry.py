"""Keep mysqld from purging binary logs that are not archived, while their disk has room.

Every member does so, because each may become the archiver. `planner/local/binlog_expiry.py` decides."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Final

import msgspec

from raftctl.cluster.events import Event
from raftctl.cluster.state import Phase
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.controller.watchers.binlogs.backups import BackupWatch
from raftctl.errors import MySQLError
from raftctl.member_files.state_file import StateFile
from raftctl.mysql.binlog import expiry
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import StatementTimeout
from raftctl.mysql.observe.files import ServerFiles
from raftctl.planner.local.binlog_expiry import HoldDecision, Means, is_near, verdict_when_near
from raftctl.reports.backups import BackupReport

CHECK_SECONDS: Final = 2.0
NEXT_FILE_SECONDS: Final = 0.1
HUNG_SECONDS: Final = 60.0  # a statement that hangs keeps its session, and these must not pile up
SAVE_SECONDS: Final = 600.0


class Hold(msgspec.Struct, frozen=True):
    """Stored before a hold begins, and removed after its end. `was_persisted`: the DBA's value, "" if none."""

    was_persisted: str = ""


class Reached(msgspec.Struct, frozen=True):
    """How far the archive had come, for controllers that restart while the repository does not answer."""

    complete_to: float


HOLD: Final = StateFile("binlog-hold.json", Hold, if_damaged=Hold())
REACHED: Final = StateFile("archive-reached.json", Reached, names_format=False)


def release(conn: Connection, directory: Path) -> None:
    """End a hold, unless the DBA has turned the expiry off meanwhile. Raises MySQLError and OSError."""
    if (hold := HOLD.load(directory)) is None:
        return
    if (switch := expiry.read_switch(conn)) and (switch.is_on or switch.is_own):
        expiry.resume(conn, was_persisted=hold.was_persisted)
    HOLD.remove(directory)


class BinlogExpiryWatch(Watcher):
    what = "keeping binary logs for the archive"
    pause_seconds = CHECK_SECONDS
    expected = (MySQLError, OSError)

    def set_up(self) -> None:
        self._session, self._directory = Session(self._context, timeout=10.0), self._context.directory
        self._hold, self._reached = HOLD.load(self._directory), REACHED.load(self._directory)
        self._verdict = HoldDecision.HOLD if self._hold else HoldDecision.NOT_NEEDED
        self._ahead_seconds = 0.0  # of this host's clock, by which mysqld dates and purges its files
        self._seen_on: Connection | None = None  # the last connection on which the switch was read

    def decided(self) -> None:
        if self._hold and self._context.log.state.leaving == self._context.me:
            self.poke()  # the removal may be over before the next check

    async def check(self) -> None:
        self.pause_seconds = CHECK_SECONDS
        told, files, state = self._mysqld.watcher(BackupWatch).report, self._mysqld.files, self._context.log.state
        if not (told or self._hold) or files is None or self._mysqld.last_probe.observation is None:
            return
        if state.phase is Phase.UNINITIALIZED and not self._hold:
            return
        if state.leaving == self._context.me or (state.members and self._context.me not in state.members):
            told = None  # it will not hear of the archive again
        wall = self._context.log.wall
        self._ahead_seconds = wall.compare().wrong.get(self._context.me, 0.0)
        try:
            self._tell(await self._in_thread(self._settle, told, files))
            if told and self._verdict is HoldDecision.HOLD and self._is_calm and wall.is_settled():
                has_purged = await self._in_thread(self._purge, told, files)
                self.pause_seconds = NEXT_FILE_SECONDS if has_purged else CHECK_SECONDS
        except StatementTimeout:
            self.pause_seconds = HUNG_SECONDS
            raise

    def _tell(self, verdict: HoldDecision) -> None:
        last, self._verdict, history = self._verdict, verdict, self._context.history
        if verdict is last:
            return
        if verdict is HoldDecision.HOLD:
            history.add(Event.BINLOGS_HELD, verdict.value)
        elif verdict is not HoldDecision.NOT_NEEDED:
            history.add(Event.BINLOGS_NOT_HELD, f"binary logs may expire before they are archived: {verdict.value}")
        elif last is HoldDecision.HOLD:
            history.add(Event.BINLOGS_RELEASED, verdict.value)

    # --- in the thread ---------------------------------------------------------------------------------

    def _settle(self, told: BackupReport | None, files: ServerFiles) -> HoldDecision:
        conn = self._session.open()
        is_wanted = told is not None and is_near(
            expiry.expiry_seconds(conn),
            behind_seconds=told.now - self._complete_to(told) + abs(self._ahead_seconds),
            interval_seconds=told.interval_seconds,
            last=self._verdict,
        )
        if not (is_wanted or self._hold) and conn is self._seen_on:
            return HoldDecision.NOT_NEEDED
        switch = expiry.read_switch(conn)
        if switch == expiry.Switch(is_on=False, is_own=True, persisted="OFF"):
            self._remember(Hold())  # the file may be lost
        self._seen_on = conn
        if switch and not switch.is_on and not (switch.is_own and self._hold):
            return HoldDecision.NOT_NEEDED  # the DBA keeps all files
        verdict = (
            verdict_when_near(_means(conn, files, switch), self._verdict) if is_wanted else HoldDecision.NOT_NEEDED
        )
        if verdict is not HoldDecision.HOLD:
            release(conn, self._directory)
            self._hold = None
        elif switch and (switch.is_on or switch.persisted != "OFF"):
            expiry.pause(conn, was_persisted=self._remember(Hold(switch.persisted)).was_persisted)
        return verdict

    def _remember(self, hold: Hold) -> Hold:
        """The first one counts: later, mysqld has raftctl's own value."""
        if self._hold is None:
            HOLD.save(self._directory, hold)
            self._hold = hold
        return self._hold

    def _complete_to(self, told: BackupReport) -> float:
        known = told.summary or self._reached or Reached(told.since)
        if self._reached is None or abs(known.complete_to - self._reached.complete_to) > SAVE_SECONDS:
            self._reached = Reached(known.complete_to)
            REACHED.try_save(self._directory, self._reached)
        return known.complete_to

    def _purge(self, told: BackupReport, files: ServerFiles) -> bool:
        conn, summary = self._session.open(), told.summary
        now = told.now + min(self._ahead_seconds, 0.0)  # a file must be old by both clocks
        return summary is not None and expiry.purge_oldest(conn, files, archived=summary.archived, now=now)


def _means(conn: Connection, files: ServerFiles, switch: expiry.Switch | None) -> Means:
    disk = shutil.disk_usage(Path(files.datadir, variables.read(conn, "log_bin_basename")).parent)
    return Means(
        has_switch=switch is not None,
        may_purge=expiry.may_purge(conn),
        free_bytes=disk.free,
        total_bytes=disk.total,
        file_bytes=int(variables.read(conn, "max_binlog_size")),
    )
