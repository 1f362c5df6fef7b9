"""Start this member's backup jobs, tell them what the cluster has committed, and report how they do.

The jobs are processes outside the controller's unit. Nothing here waits for them or for the repository."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import logging
import os
import sys
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from raftctl.backoff import Backoff
from raftctl.backup.job_clock import BOOTED, Booted
from raftctl.backup.link import LINE_BYTES_MAX, SOCKET, Message
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.commands import CompareSoon, Rejection
from raftctl.cluster.comparisons import ALL_TABLES, Occasion
from raftctl.cluster.events import Event
from raftctl.controller.coordination.messages import Propose
from raftctl.controller.watchers.base import Watcher
from raftctl.controller.watchers.data.comparisons import ComparisonWatch
from raftctl.errors import HostError, UsageError
from raftctl.hosts.boot import kernel_boot_id
from raftctl.hosts.job_launcher import launch
from raftctl.hosts.services import SystemdServices
from raftctl.member_files.backup import BackupSettings, load_settings
from raftctl.member_files.layout import HostLayout
from raftctl.migrations.files import former_copies
from raftctl.planner.backup_duties import last_rebuild, lineage_of, order_for
from raftctl.planner.evidence.cluster_time import SAME_ERROR_SECONDS, PrimaryClockLog
from raftctl.reports.backups import BackupReport, Duty, JobStatus, Order, Question, Schedule, Summary
from raftctl.reports.facts import MemberReport

logger = logging.getLogger(__name__)

SILENCE_SECONDS: Final = 30.0  # until a job counts as dead, or as not started
SETTLE_SECONDS: Final = 1.0  # after a change of primary, the processors are the cluster's
MAINTENANCE_SECONDS: Final = 25 * 3600.0  # at the latest; it also follows each scheduled base backup
# A member that only restarts is not worth a base backup. It gets some intervals of the archive to come back.
RETURN_INTERVALS: Final = 5
RETURN_SECONDS_MAX: Final = 300.0
_PAUSES: Final = {Duty.ARCHIVE: (1.0, 30.0), Duty.BASE: (10.0, 3600.0)}
_ASKING_PAUSES: Final = (3600.0, 7 * 86400.0)


@dataclasses.dataclass
class _Job:
    pauses: Backoff
    status: JobStatus = dataclasses.field(default_factory=JobStatus)
    heard_at: float = 0.0
    wanted_since: float | None = None
    failed: tuple[JobStatus, ...] = ()


class BackupWatch(Watcher):
    """`settings` is None while backups are off. `bootstrap` restarts the controller when it changes them."""

    what = "looking after backups"
    pause_seconds = 0.5

    def set_up(self) -> None:
        self._layout = HostLayout(str(self._context.directory.parent))
        self._started, self._problem = self._context.clock(), ""
        self._wall, self._primary_clock = self._context.log.wall, PrimaryClockLog()
        self._booted = BOOTED.load(self._context.directory)
        self._boot = kernel_boot_id()
        self._jobs = {duty: _Job(Backoff(*_PAUSES[duty]), heard_at=self._context.clock()) for duty in Duty}
        self._told: Summary | None = None  # by this host's archiver
        self._caught_up_at = self._asked_at = 0.0
        self._question = 0, 0, 0  # the last one asked: its serial, its index in the log, and the round before it
        self._answered, self._asking = 0, Backoff(*_ASKING_PAUSES)
        self._restorable_at = self._context.clock()
        self._tidying = Backoff(SILENCE_SECONDS, MAINTENANCE_SECONDS)
        self.summary: Summary | None = None
        self.settings: BackupSettings | None = None
        try:
            self.settings = load_settings(self._layout.backup)
        except UsageError as error:
            self._problem = f"{error}; {error.hint}"

    @property
    def report(self) -> BackupReport | None:
        if self.settings is None and not self._problem:
            return None
        broken = JobStatus(error=self._problem) if self._problem else None
        rebuilt, rebuilt_at = last_rebuild(self._context.log.state)
        now = self._wall.now()
        return BackupReport(
            now=now,
            since=now - (self._context.clock() - self._started),
            schedule=self.settings.schedule if self.settings else Schedule(),
            interval_seconds=self.settings.archive_interval_seconds if self.settings else 60.0,
            summary=self.summary,
            archive=broken or self._jobs[Duty.ARCHIVE].status,
            base=broken or self._jobs[Duty.BASE].status,
            caught_up_at=self._caught_up_at,
            failed=self._jobs[Duty.BASE].failed,
            rebuilt_member=rebuilt,
            rebuilt_at=rebuilt_at,
        )

    async def run(self) -> None:
        while self.settings is not None:
            try:
                server = await asyncio.start_unix_server(
                    self._serve, self._context.directory / SOCKET, limit=LINE_BYTES_MAX
                )
            except OSError as error:  # backups must not end the controller
                self._problem = f"cannot create {self._context.directory / SOCKET}: {error}"
                await asyncio.sleep(SILENCE_SECONDS)
            else:
                self._problem = ""
                with contextlib.closing(server):
                    await super().run()

    async def check(self) -> None:
        order, now = self._order(), self._context.clock()
        self._learn(order.summary)
        if order.unrestorable is None:
            self._restorable_at = now
        elif now - self._restorable_at < self._return_seconds:
            order = replace(order, unrestorable=None)
        if self.summary and order.executed is not None and order.executed <= self.summary.archived:
            self._caught_up_at = self._wall.now()
        if self._jobs[Duty.BASE].status.runs:
            self._tidying.reset()
        elif self.settings and self._tidying.is_due(now):
            self._tidying.failed(now)
            threading.Thread(target=self._tidy, args=(self.settings.work_dir,), daemon=True).start()  # it may hang
        for duty, job in self._jobs.items():
            if job.status.runs and now - job.heard_at > SILENCE_SECONDS:
                self._ended(job, f"the {duty} job does not answer; see `journalctl -u raftctl-{duty}`")
            if job.status.runs:
                continue
            if duty not in order.duties or not self._is_due(duty, order, now):
                job.wanted_since = None
                if duty is Duty.ARCHIVE and order.executed is not None:
                    job.status = JobStatus()
                continue
            job.wanted_since = job.wanted_since or now
            if now - job.wanted_since >= SETTLE_SECONDS and job.pauses.is_due(now):
                await self._start(duty, job)
        await self._remember_time(order)
        await self._have_compared(order)

    async def _have_compared(self, order: Order) -> None:
        """Ask for the comparison that the last verification of this member needs, unless one is under way.

        Ask again after a round that this member has missed. A member that lags may miss each, so the pause grows."""
        context, question = self._context, order.summary.verified.question if order.summary else None
        if question is None or question.member != context.me or not order.can_be_compared:
            return
        known, since_ms = context.log.state.comparisons, 1000 * question.since
        last = known.last_round if known.last_round and known.last_round.began_ms >= since_ms else None
        is_compared = last is not None and context.me not in last.missed
        asked, index, asked_after_ms = self._question
        ended_ms = last.began_ms if last else 0
        asks_again = not question.tables and ended_ms > asked_after_ms and self._asking.is_due(context.clock())
        is_asked = asked == question.serial and context.log.applied_index >= index
        is_open = any(context.me in known.due[name].askers for name in question.tables if name in known.due)
        if is_compared or (question.tables and is_asked and not is_open):
            self._answered = question.serial
        elif (asked != question.serial or asks_again) and (
            question.tables or self._mysqld.watcher(ComparisonWatch).round_began_ms < max(since_ms, ended_ms + 1)
        ):
            await self._ask_for_comparison(question, ended_ms)

    async def _ask_for_comparison(self, question: Question, last_round_ms: int) -> None:
        context, tables = self._context, question.tables or (ALL_TABLES,)
        command = CompareSoon(member=context.me, tables=tables, occasion=Occasion.VERIFICATION)
        result = await context.ask_leader(Propose(command))
        if result.applied or result.reason == Rejection.NOTHING_TO_DO:
            if self._question[0] == question.serial:
                self._asking.failed(context.clock())
            else:
                self._asking.reset()
            self._question = question.serial, result.index, last_round_ms

    async def _remember_time(self, order: Order) -> None:
        """The jobs of a cluster's restore cannot ask this controller."""
        if order.booted is None:
            return
        saved = self._booted
        if self._context.me in order.wrong_clocks:
            if saved is None or saved.boot != self._boot or abs(saved.at - order.booted) >= SAME_ERROR_SECONDS:
                self._booted = Booted(self._boot, order.booted)
                await self._save(BOOTED, self._booted)
        elif saved is not None:
            self._booted = None
            with contextlib.suppress(OSError):
                await self._in_thread(BOOTED.remove, self._context.directory)

    @property
    def _return_seconds(self) -> float:
        assert self.settings is not None
        return min(RETURN_INTERVALS * self.settings.archive_interval_seconds, RETURN_SECONDS_MAX)

    def _is_due(self, duty: Duty, order: Order, now: float) -> bool:
        if duty is Duty.ARCHIVE:
            return True
        if self.summary is None or self.settings is None:
            return False
        job = self._jobs[duty]
        needs_maintenance = now - job.heard_at > MAINTENANCE_SECONDS or job.status.is_maintaining
        is_due = self.summary.is_base_due(self.settings.schedule, self._wall.now()) or order.owes_base(self.summary)
        return needs_maintenance or is_due

    async def _start(self, duty: Duty, job: _Job) -> None:
        job.status, job.heard_at = replace(job.status, runs=True), self._context.clock()
        try:
            await self._in_thread(self._launch, duty)
        except HostError as error:
            self._ended(job, f"cannot start the {duty} job: {error}")

    def _launch(self, job: str) -> None:
        argv = [sys.executable, "-P", "-m", "raftctl", "controller", f"backup-{job}", "--config", self._layout.config]
        launch(job, argv, isinstance(self._context.services, SystemdServices))

    def _tidy(self, work_dir: str) -> None:
        """A killed job, or a loss of power, leaves a copy of all data. Its CLONE may even go on."""
        if os.path.lexists(Path(work_dir, f"raftctl-{Duty.BASE}")) or former_copies(work_dir):
            with contextlib.suppress(HostError):
                self._launch("tidy")

    def _ended(self, job: _Job, error: str) -> None:
        job.status = replace(job.status, runs=False, error=error, ended_at=self._wall.now())
        job.failed = (*job.failed[-1:], job.status) if error else ()
        job.wanted_since = None
        job.pauses.failed(self._context.clock())  # also without an error: only a new result ends the pause

    def _order(self) -> Order:
        context, state = self._context, self._context.log.state
        reports: Mapping[str, MemberReport] = {}
        knows_time = self._wall.is_settled()
        if self._mysqld.confirmed and knows_time:  # an unconfirmed state may name a primary of long ago
            reports = {name: one for name, one in context.reports().items() if context.hears(name)}
            reports = {**reports, context.me: replace(self._report, backup=self.report)}
        order = order_for(context.me, state, reports, lineage_of(state, context.cluster_id))
        order = replace(order, changes=order.changes + self._asked_at, answered=self._answered)
        return self._with_time(order, state.last_primary) if knows_time else order

    def _with_time(self, order: Order, primary: str) -> Order:
        clocks = self._wall.compare()
        self._primary_clock.note(primary, clocks.wrong.get(primary, 0.0), self._wall.now())
        errors = tuple(self._primary_clock.errors)
        return replace(order, booted=clocks.booted, wrong_clocks=clocks.wrong, clock_errors=errors)

    def _learn(self, summary: Summary | None) -> None:
        before, self.summary, base = self.summary, summary or self.summary, self._jobs[Duty.BASE]
        if before and summary and (summary.last_backup, summary.has_gap) != (before.last_backup, before.has_gap):
            base.pauses.reset()
            if not base.status.runs:
                base.status, base.heard_at = JobStatus(changed_at=base.status.changed_at), self._context.clock()
                base.failed = ()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        last: Message | None = None
        try:
            while line := await reader.readline():
                self._heard(last := from_json(line, Message))
                writer.write(to_json(self._order()) + b"\n")
                await writer.drain()
        except OSError, ValueError, msgspec.DecodeError:
            pass
        finally:
            writer.close()
            if last is not None and last.duty and last.status.runs:
                self._ended(self._jobs[last.duty], f"the {last.duty} job was killed")

    def _heard(self, message: Message) -> None:
        if message.duty is None:
            self._asked_at = message.status.changed_at or self._asked_at
            return
        job, status, summary = self._jobs[message.duty], message.status, message.summary
        if status.error and status.error != job.status.error:
            logger.warning("the %s job has failed: %s", message.duty, status.error)
        job.status = replace(status, changed_at=status.changed_at or job.status.changed_at)
        job.heard_at = self._context.clock()
        if not status.runs:
            self._ended(job, status.error)
        if summary is not None and summary != self._told:
            if summary.has_gap and not (self.summary and self.summary.has_gap):
                self._context.history.add(Event.ARCHIVE_GAP, "the archive lacks transactions; a base backup is due")
            verified = summary.verified
            if self.summary and verified.outcome.is_failure and verified.why != self.summary.verified.why:
                self._context.history.add(Event.VERIFICATION_FAILED, verified.why)
            self._told = summary
            self._learn(summary)
            job.pauses.reset()
