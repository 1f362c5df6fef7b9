"""Configure this host's mysqld as the cluster has decided.

A loop probes mysqld, asks `planner/local/step.py`, and runs its actions. Probes, actions and fencing
each have their own thread and connections. So fencing never waits for a probe or an action."""

from __future__ import annotations

import asyncio
import logging
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final, cast

import msgspec

from raftctl import presence, waiting
from raftctl.cluster.events import Event, Severity
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Engine, Phase
from raftctl.controller.coordination.history import entry_for
from raftctl.controller.fencing import FencingEscalation
from raftctl.controller.log_texts import of_action
from raftctl.controller.mysqld.clone_watch import ClonedData, CloneWatch
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.mysqld.death_watch import DeathWatch
from raftctl.controller.mysqld.executor import ActionExecutor
from raftctl.controller.mysqld.fencer import Fencer
from raftctl.controller.mysqld.observer import Observer
from raftctl.controller.mysqld.rebuilder import Rebuilder
from raftctl.controller.mysqld.source_names import must_move, with_source_name
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.controller.process.tasks import rest, start_task, wait_for
from raftctl.controller.vip.in_controller import VipWatch
from raftctl.controller.watchdog.protocol import WatchdogFiles
from raftctl.controller.watchers.applications.client_usage import ClientUsageWatch
from raftctl.controller.watchers.applications.former_writers import FormerWriters
from raftctl.controller.watchers.applications.router_metadata import RouterMetadataWatch
from raftctl.controller.watchers.applications.scheduled_events import ScheduledEventsWatch
from raftctl.controller.watchers.applications.server_objects import ServerObjectsWatch
from raftctl.controller.watchers.applications.session_drain import SessionDrain
from raftctl.controller.watchers.base import Watcher
from raftctl.controller.watchers.binlogs.backups import BackupWatch
from raftctl.controller.watchers.binlogs.expiry import BinlogExpiryWatch
from raftctl.controller.watchers.binlogs.rotation import BinlogRotationWatch
from raftctl.controller.watchers.data import high_water
from raftctl.controller.watchers.data.comparisons import ComparisonWatch
from raftctl.controller.watchers.data.emptied import EmptiedWatch
from raftctl.controller.watchers.data.errant import ErrantRepairWatch, ErrantWatch
from raftctl.controller.watchers.data.kept_data import KeptDataWatch
from raftctl.controller.watchers.data.rebuild_obstacles import RebuildObstacleWatch
from raftctl.controller.watchers.data.relaxed import RelaxedWatch
from raftctl.controller.watchers.data.rewrites import RewriteWatch
from raftctl.controller.watchers.data.side_servers import SideServerWatch
from raftctl.controller.watchers.data.table_donor import TableDonorWatch
from raftctl.controller.watchers.data.unsynced import RelayLogWatch
from raftctl.controller.watchers.health import pulse
from raftctl.controller.watchers.health.blocked_applier import BlockedApplierWatch
from raftctl.controller.watchers.health.corruption import CorruptionWatch
from raftctl.controller.watchers.health.disk import DiskWatch
from raftctl.controller.watchers.health.fitness import FitnessWatch
from raftctl.controller.watchers.health.gauges import GaugeWatch
from raftctl.controller.watchers.health.logins import LoginWatch
from raftctl.controller.watchers.health.progress import ProgressWatch, record_first_write
from raftctl.controller.watchers.replication.failsafe import FailsafeWatch
from raftctl.controller.watchers.replication.flow_control import FlowControlWatch
from raftctl.controller.watchers.replication.flusher import FlusherWatch
from raftctl.controller.watchers.replication.moved_names import MovedNameWatch
from raftctl.controller.watchers.replication.rehearsals import RehearsalWatch
from raftctl.controller.watchers.replication.server_certificates import CertificateWatch
from raftctl.controller.watchers.replication.witness_log import WitnessLogWatch
from raftctl.controller.watchers.sources.backlog import BacklogWatch
from raftctl.controller.watchers.sources.findings import SourceFindingsWatch
from raftctl.controller.watchers.sources.history import SourceHistoryWatch
from raftctl.controller.watchers.sources.passwords import SourceWatch
from raftctl.controller.watchers.variables import VariablesWatch
from raftctl.errors import HostError, MySQLError
from raftctl.mysql.binlog.saved import newest
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import LockWaitTimeout, StatementTimeout
from raftctl.mysql.group.plugin import prove_commit
from raftctl.mysql.observe.files import ServerFiles
from raftctl.mysql.replication.clone import CloneProgress
from raftctl.planner.engines import MysqldRules, rules_for
from raftctl.planner.evidence.high_water import Held
from raftctl.planner.evidence.reports import awaits_last_writes, is_first_write_near, news
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import Memory
from raftctl.planner.local.pacing import CHANGING_SECONDS, STEADY_SECONDS, is_step_of_change
from raftctl.planner.local.proofs import Answer
from raftctl.planner.local.rejoining import Pointed
from raftctl.planner.local.step import LocalStep, Turn
from raftctl.planner.local.waiting import Job
from raftctl.planner.plans import LocalPlan
from raftctl.planner.primary.lease import Lease
from raftctl.reports.facts import Kept, MemberReport, MySQLState
from raftctl.reports.observation import MySQLObservation

logger = logging.getLogger(__name__)

COMMIT_SECONDS: Final = 2.0
LEAVE_SECONDS: Final = 8.0
GIVE_WAY_SECONDS: Final = 0.05
# After these, pause before the next probe.
_REPEATING: Final = (do.FreeWriters, do.FreeApplier, do.DisconnectReaders, do.EndTransactions, do.EndChannels)
# They add their facts in this order. So a failed rehearsal replaces a failed test write, and that a READ ONLY schema.
WATCHERS: Final[tuple[type[Watcher], ...]] = (
    FailsafeWatch,
    VipWatch,
    SessionDrain,
    FormerWriters,
    RelayLogWatch,
    FlusherWatch,
    WitnessLogWatch,
    RelaxedWatch,
    DiskWatch,
    pulse.PulseWatch,
    GaugeWatch,
    FlowControlWatch,
    ErrantWatch,
    ErrantRepairWatch,
    CorruptionWatch,
    CertificateWatch,
    EmptiedWatch,
    TableDonorWatch,
    RewriteWatch,
    ComparisonWatch,
    FitnessWatch,
    ProgressWatch,
    BlockedApplierWatch,
    LoginWatch,
    MovedNameWatch,
    RehearsalWatch,
    high_water.HighWaterWatch,
    KeptDataWatch,
    RebuildObstacleWatch,
    SideServerWatch,
    SourceWatch,
    SourceFindingsWatch,
    SourceHistoryWatch,
    BacklogWatch,
    VariablesWatch,
    ClientUsageWatch,
    ServerObjectsWatch,
    ScheduledEventsWatch,
    RouterMetadataWatch,
    BackupWatch,
    BinlogExpiryWatch,
    BinlogRotationWatch,
)


class MysqldReconciler:
    """Keeps this host's mysqld in the state that the cluster decided. Runs on the event loop.

    Pass `returns=True` if `raftctl force-members` has excluded this host, and the host now joins again.
    The host's Raft log may then be empty, although the cluster is not new."""

    def __init__(self, context: MysqldContext, *, lease: Lease, returns: bool = False) -> None:
        self._context = context
        self._log = log = context.log
        self.lease = lease
        self.returns = returns
        self.pre_start_note = ""  # why the pre-start check makes mysqld wait
        self.start_job = Job()
        self._wake = log.watch()
        self._last_writes: MemberReport | None = None  # a previous primary's report that came during a probe
        self._late_report: asyncio.TimerHandle | None = None
        self._pointed: Pointed | None = None  # until the history says that this member follows that source

        self._clone_watch = CloneWatch(context.directory)
        self._probing = ThreadPoolExecutor(1, thread_name_prefix="observer")
        self.observer = Observer(
            endpoint=context.endpoint,
            patience=lambda: log.state.settings.silence_deadline,
            with_group=lambda: log.state.engine is Engine.GROUP,
            is_busy=lambda: self.watcher(pulse.PulseWatch).is_busy(),
            is_in_a_hurry=lambda: log.state.epoch != self.memory.report.epoch,  # a change of primary awaits the report
            prepare=self._prepare_look,
            excuse=lambda seen: self.watcher(EmptiedWatch).tables.excused(seen),  # noqa: PLW0108 (it comes later)
            clock=context.clock,
        )
        self._holdings_lock = asyncio.Lock()
        self._death = DeathWatch(context.endpoint, died=self.poke, is_primary=lambda: log.state.primary == context.me)
        self.memory = Memory(context.me, context.clock(), held=high_water.FILE.load(context.directory) or Held())
        was_primary = presence.exists(WatchdogFiles(context.directory).failsafe)
        self.step = LocalStep(self.memory, lease, context.clock(), was_primary=was_primary, returns=returns)
        self._is_notice_stale = False  # its file could not be removed
        self._read_notice()

        self._escalation = FencingEscalation(endpoint=context.endpoint, services=context.services)
        self._fencer = Fencer(self._escalation, context.history, ended=self._fencing_ended)

        self.watchers: dict[type[Watcher], Watcher] = {kind: kind(context, self) for kind in WATCHERS}
        self.drain = self.watcher(SessionDrain)
        self.keeper = self.watcher(KeptDataWatch)
        self._unsynced = self.watcher(RelayLogWatch).unsynced
        self._relaxed = self.watcher(RelaxedWatch).commits

        self._acting = ThreadPoolExecutor(1, thread_name_prefix="actions")
        kill = self._escalation.killer.kill
        self._executor = ActionExecutor(
            context,
            authorities=self.watcher(CertificateWatch).authorities,
            unsynced=self._unsynced,
            relaxed=self._relaxed,
            spare=self._own_sessions,
            cloning=self._announce_clone,
            kill=kill,
            source_password=self.watcher(SourceWatch).password,
            spare_backlog=lambda: self.watcher(BacklogWatch).spare,
            lifted_delay=lambda: self.watcher(EmptiedWatch).lifted_delay,
            fetch_log=self.watcher(WitnessLogWatch).fetch,
        )
        self._rebuilder = Rebuilder(
            errant=lambda: self.watcher(ErrantWatch).known,
            context=context,
            keeper=self.keeper,
            keep_backlogs=self.watcher(BacklogWatch).before_clone,
            high_water=lambda: self.memory.high_water.held,
            clone_watch=self._clone_watch,
            executor=self._executor,
            acting=self._acting,
            killing=self._escalation.executor,
            kill=kill,
            verdict=self.watcher(CorruptionWatch).verdict,
            ended=self._rebuild_ended,
        )
        self.clone_mismatch = self._rebuilder.mismatch
        log.listen(self._state_changed)

    def watcher[W: Watcher](self, kind: type[W]) -> W:
        return cast(W, self.watchers[kind])

    def _announce_clone(self, shown: str) -> None:
        before = shown or self.watcher(FitnessWatch).last_clone
        self.watcher(EmptiedWatch).before_clone(before)
        self._clone_watch.sending(before)

    def _prepare_look(self, conn: Connection) -> None:
        state = self._log.state
        self._clone_watch.clean_copy(conn, has_sources=bool(state.sources or state.followed))
        self.watcher(EmptiedWatch).tables.prepare(conn)

    # --- reports ---------------------------------------------------------------------------------------

    def report(self, *, seq: int) -> MemberReport:
        """Return the latest report about this host's mysqld. The report gets the number `seq`."""
        epoch = self._log.state.epoch
        serves = self._log.state.serving == self._context.me
        lease = self.lease.remaining(epoch, self._context.clock()) if serves else None
        return msgspec.structs.replace(
            self.memory.report_at(self._context.clock()),
            seq=seq,
            lease_seconds=lease,
            pulse=self.watcher(pulse.PulseWatch).pulse(),
            unanswered_seconds=self.observer.unanswered_seconds,
            gauges=self.watcher(GaugeWatch).for_report,
            schema_change=self.watcher(GaugeWatch).schema_change,
            variables=self.watcher(VariablesWatch).report,
            clientele=self.watcher(ClientUsageWatch).report,
            source_histories=self.watcher(SourceFindingsWatch).report,
            vip=self.watcher(VipWatch).report,
            backup=self.watcher(BackupWatch).report,
            drained_version=self.step.drain.drained_version(self._log.state),
            stopped_epoch=self.memory.proofs.stopped_epoch,
            log_key=self.watcher(WitnessLogWatch).newest_key,
            log_trouble=self.watcher(WitnessLogWatch).trouble,
            comparison_note=self.watcher(ComparisonWatch).note,
        )

    @property
    def observation(self) -> MySQLObservation | None:
        """The result of the last probe. None if mysqld did not answer."""
        return self.last_probe.observation

    @property
    def kept(self) -> tuple[Kept, ...]:
        return (*self.keeper.kept, *self.watcher(BacklogWatch).uncopied)

    @property
    def files(self) -> ServerFiles | None:
        return self.observer.files

    @property
    def still_seconds(self) -> float:
        """How long nothing has moved on mysqld. A copy of its data directory counts as movement."""
        return 0.0 if self.keeper.note else round(self._context.clock() - self.memory.movement.moved_at, 1)

    @property
    def confirmed(self) -> bool:
        return self.step.confirmed

    @property
    def last_probe(self) -> ProbeResult:
        return self.step.last_probe

    @property
    def may_be_writable(self) -> bool:
        return self.step.may_be_writable

    @property
    def is_open_primary(self) -> bool:
        return self.step.is_open_primary(self._log.state, self._context.clock())

    @property
    def takes_clients(self) -> bool:
        return self.step.takes_clients(self._log.state, self._context.clock())

    @property
    def password_in_use(self) -> bool:
        """Whether replication, if there is any, uses the current password."""
        channel = self.observation.channel if self.observation is not None else None
        source = self._log.state.source_of(self._context.me)
        if channel is None and self._log.state.engine.traits.uses_channel:
            return source == self._context.me
        return self._executor.login_in_use(source)

    @property
    def _rules(self) -> MysqldRules:
        return rules_for(self._log.state.engine)

    async def holdings(self, member: str, for_clone: bool) -> GTIDSet:
        """Return this mysqld's GTID set, which `member` compares with its own. Raises MySQLError.

        If `for_clone` is set, refuse until mysqld has applied all received transactions."""
        async with self._holdings_lock:  # one request at a time, so that requests cannot delay the reconciler's probe
            had = self.memory.high_water.held
            probe, _ = await self._probe()
        if (seen := probe.observation) is None:
            raise MySQLError(probe.error)
        if (held := self._rules.holdings(seen)) is None:
            raise MySQLError("mysqld is not the primary of a group that can commit")
        if had.is_lost_in(seen):
            raise MySQLError("mysqld has lost transactions")
        if for_clone and self._clone_watch.is_marked:
            raise MySQLError("its own data are incomplete")
        if for_clone and not seen.gtid_received <= seen.gtid_executed:
            raise MySQLError("mysqld must first apply the transactions that it has received")
        if self._log.state.engine is Engine.GROUP:
            self._require_open_for(member, seen)
            await asyncio.to_thread(prove_commit, self._context.endpoint, timeout=COMMIT_SECONDS)
        return held

    def _require_open_for(self, member: str, seen: MySQLObservation) -> None:
        """Raise MySQLError if this mysqld would not let `member` join the MySQL group now.

        This check saves time: after a refused attempt to join, MySQL needs a minute to give up."""
        place = self._context.members().get(member)
        if seen.group and place and seen.group.lists(place.mysql):
            raise MySQLError(f"{member} cannot join yet: the group has not expelled its previous mysqld process")
        if member in (self.memory.proofs.locked or ()):
            raise MySQLError(f"the replication account of {member} is still locked")

    # --- the loop --------------------------------------------------------------------------------------

    async def run(self) -> None:
        while True:
            await self._give_way()
            self._wake.clear()
            state = self._log.state
            ships = self.watcher(WitnessLogWatch).ships
            known = Circumstances(confirmed=self.confirmed, ships=ships, killed=self._executor.was_killed(state))
            self.step.probes()
            probe, clone = await self._probe()
            copy = await self._rebuilder.watch(probe, clone, state, confirmed=known.confirmed)
            plan = self._decide(probe, state, self._add_facts(known, probe, copy, clone))
            acted = False
            if plan.actions and not self._rebuilder.running and not self._fencer.is_busy:
                acted = await self._act(plan, state)
            if not self._death.is_ready and self.observation is not None:
                await self._death.connect(self._probing)
                await self._fencer.prepare()
            if not acted:
                await wait_for(self._wake, self.memory.rest_seconds(self._log.state, self._context.clock()))

    async def _give_way(self) -> None:
        """Let the clients that have waited for a new primary log in first, unless this member is yet to open."""
        state = self._log.state
        is_primary = state.primary == self._context.me
        is_done = self.step.opened_epoch == state.epoch if is_primary else not self.may_be_writable
        if is_done and is_first_write_near(state, self._context.reports().get(state.primary)):
            self._wake.clear()
            await wait_for(self._wake, GIVE_WAY_SECONDS)

    async def leave(self) -> None:
        """Before the controller stops, sync what is only in memory (rules R13, R21). The host may shut down next."""
        present = ((self._relaxed, self._relaxed.is_marked), (self._unsynced, self._unsynced.exists))
        marks = [mark for mark, exists in present if exists]
        act = partial(asyncio.get_running_loop().run_in_executor, self._acting)
        try:
            async with asyncio.timeout(LEAVE_SECONDS):
                if marks and (await self._probe())[0].state is MySQLState.DOWN:
                    for mark in marks:
                        await act(partial(mark.mysqld_stopped, timeout=LEAVE_SECONDS))
                elif self._relaxed.is_marked:
                    await act(partial(self._executor.carry_out, do.ResumeFsyncs()))
        except (MySQLError, OSError) as error:
            logger.warning("a reboot will count as a loss of power: %s", str(error) or "timeout")
        await self.watcher(FormerWriters).leave()

    def poke(self) -> None:
        """Probe again now."""
        self._wake.set()

    def heard(self, report: MemberReport) -> None:
        state = self._log.state
        if self.memory.stands_by and report.member == state.primary:
            self.poke()
        if report.member == state.previous_primary:
            self._look_for_last_writes(report)
        self.step.heard(report, state, self._context.clock(), self._log.wall.uptime_of(report.member))
        for watcher in self.watchers.values():
            watcher.heard(report)

    def _look_for_last_writes(self, previous: MemberReport) -> None:
        """As a switchover's target, probe if the previous primary has writes that this member has not seen.

        During a probe, decide only after it: it may find them, and a needless one would delay the promotion."""
        if self.step.is_probing and previous.fenced_epoch:
            self._last_writes = previous
        elif awaits_last_writes(self._log.state, self.memory.report, previous):
            self.poke()

    def leased(self) -> None:
        """Act on a new lease. A primary that has stepped down has no use for it."""
        state = self._log.state
        if state.primary == self._context.me or self.memory.proofs.stopped_epoch != state.epoch:
            self.poke()

    def mysqld_starts(self, read_only: bool) -> None:
        """Record that mysqld is about to start, so that probes become frequent again."""
        if read_only != self.step.started_read_only:  # a waiting pre-start check calls this many times a second
            self.poke()
        self.step.mysqld_starts(read_only=read_only)

    def _read_notice(self) -> None:
        """Learn of a read-only start that the pre-start check could not announce to this process."""
        if not self.step.started_read_only and pre_start_protocol.has_notice(self._context.directory):
            self.step.mysqld_starts(read_only=True)

    def _withdraw_notice(self) -> None:
        self._is_notice_stale = not pre_start_protocol.withdraw_notice(self._context.directory)

    # --- probe and decide ------------------------------------------------------------------------------

    async def _probe(self) -> tuple[ProbeResult, CloneProgress | None]:
        record = self._executor.group_record

        def probe() -> tuple[ProbeResult, CloneProgress | None]:
            found = self.observer.probe(with_clone=self._clone_watch.is_marked)
            found = with_source_name(self._context, found)
            return record.judged(found, confirmed=self.confirmed), self.observer.clone

        loop = asyncio.get_running_loop()
        late = loop.call_later(pulse.LOOK_SECONDS, self.watcher(pulse.PulseWatch).poke)
        try:
            found, clone = await loop.run_in_executor(self._probing, probe)
        finally:
            late.cancel()
        return self._with_true_lag(found), clone

    def _with_true_lag(self, probe: ProbeResult) -> ProbeResult:
        if probe.observation is None:
            return probe
        wrong, primary = self._log.wall.compare().wrong, self.step.lag.primary
        seen = self.step.lag.corrected(
            probe.observation,
            uptime=self._context.clock(),
            primary_uptime=self._log.wall.uptime_of(primary),
            ahead_seconds=wrong.get(self._context.me, 0.0) - wrong.get(primary, 0.0),
        )
        return msgspec.structs.replace(probe, observation=seen)

    def _add_facts(
        self, known: Circumstances, probe: ProbeResult, copy: ClonedData, clone: CloneProgress | None
    ) -> Circumstances:
        for watcher in self.watchers.values():
            known = watcher.add_facts(known, probe)
        has_login = self._executor.login_in_use(self._log.state.source_of(self._context.me))
        waited = self.watcher(pulse.PulseWatch).pulse()
        return msgspec.structs.replace(
            known,
            incomplete=copy is ClonedData.INCOMPLETE,
            unverified=copy is ClonedData.UNVERIFIED,
            reports=self._context.reports(),
            password_in_use=has_login and not must_move(self._context, probe),
            is_copy=self._context.is_copy(),
            rebuilding=self._rebuilder.running,
            unanswered_seconds=waited.stalled_seconds if waited else self.observer.unanswered_seconds,
            saved=newest(self._context.directory / pre_start_protocol.SAVED),
            note=self.pre_start_note or self._rebuilder.note(clone),
            job=self.start_job.plus(self._rebuilder.job()).plus(Job(self.keeper.copied_bytes)),
        )

    def _decide(self, probe: ProbeResult, state: ClusterState, known: Circumstances) -> LocalPlan:
        """Decide what to do after a probe of mysqld. The caller must get `state` before the probe."""
        if probe.session != self.last_probe.session:
            self._withdraw_notice()
            if self.observer.files is not None:
                self._remember_files(self.observer.files)
        elif self._is_notice_stale:
            self._withdraw_notice()
        elif probe.observation is None:
            self._read_notice()
        before, was_starting = self.memory.report, self.step.started_read_only
        plan = self.step.observed(state, probe, known, self._log.state, self._context.clock())
        if was_starting and not self.step.started_read_only:
            self._withdraw_notice()
        report = self.memory.report
        if self.memory.went_backwards:
            logger.warning("%s", self.memory.went_backwards)
            self._context.history.add(Event.WENT_BACKWARDS, self.memory.went_backwards)
        if self._pointed and self._pointed.has_rejoined(state, probe.observation, self._context.clock()):
            self._context.history.add(Event.REJOINED, f"follows {self._pointed.source}")
            self._pointed = None
        for watcher in self.watchers.values():
            watcher.decided()
        if previous := self._last_writes:
            self._last_writes = None
            self._look_for_last_writes(previous)
        deaf_seconds = state.settings.deaf_seconds
        if news(report, deaf_seconds) != news(before, deaf_seconds) or (not state.primary and report != before):
            self._report_news(is_about_to_change=is_step_of_change(state, plan))
        return plan

    def _report_news(self, *, is_about_to_change: bool = False) -> None:
        """Report now, or after CHANGING_SECONDS if the next action will outdate the report.

        To send it at once would delay that action. A report that is sent meanwhile replaces the late one."""
        if not is_about_to_change:
            if self._late_report is not None:
                self._late_report.cancel()
            self._late_report = None
            self._context.report_now()
        elif self._late_report is None:
            self._late_report = asyncio.get_running_loop().call_later(CHANGING_SECONDS, self._report_news)

    def _remember_files(self, files: ServerFiles) -> None:
        """A power cut can empty a file that was just rewritten, and mysqld would then start unchecked (rule R9)."""
        directory = self._context.directory
        try:
            if not pre_start_protocol.is_remembered(directory, files):
                pre_start_protocol.remember(directory, files)
                waiting.in_background(partial(pre_start_protocol.remember, directory, files, sync=True))
        except OSError as error:  # the earlier file is still right, unless mysqld's options changed
            logger.warning("cannot write in %s: %s", self._context.directory, error.strerror)

    # --- act -------------------------------------------------------------------------------------------

    async def _act(self, plan: LocalPlan, state: ClusterState) -> bool:
        """Run the actions until one fails or is outdated. Return whether to probe again at once."""
        done = False
        for action in plan.actions:
            if isinstance(action, do.RepairAccounts) and await self.watcher(RehearsalWatch).is_outdated(action, state):
                self.memory.skipped(action, self._context.clock())
                continue
            if (turn := self._turn(action, state)) is Turn.DRAIN:
                await self.drain.wait()
                turn = self._turn(action, state)
            if turn is not Turn.RUN:
                return turn is not Turn.REST
            if isinstance(action, do.Fence):
                self.step.begins(action, self._context.clock())
                self._fencer.fence(action.why)
                return True
            if isinstance(action, do.Rebuild):
                return done or self._rebuilder.begin(action)
            if not await self._do(action, state):
                return done or (isinstance(action, do.WaitApplied) and not self.memory.failure)  # it has rested already
            if action == do.LeaveGroup(kill=True):
                self._context.history.add(Event.MYSQLD_KILLED, f"to take it out of the MySQL group: {plan.note}")
            done = done or not isinstance(action, _REPEATING)
        return done

    def _turn(self, action: do.Action, planned: ClusterState) -> Turn:
        heard = {name: one for name, one in self._context.reports().items() if self._context.hears(name)}
        return self.step.turn(action, planned, self._log.state, heard, self._context.clock())

    async def _do(self, action: do.Action, state: ClusterState) -> bool:
        memory, clock, loop = self.memory, self._context.clock, asyncio.get_running_loop()
        self.step.begins(action, clock())
        if isinstance(action, do.EnableWrites | do.FollowSource):  # mysqld may have restarted since the probe
            self._withdraw_notice()
        try:
            if isinstance(action, do.AskPrimary):
                answer: Answer = await self._context.held_by(action.primary)
            elif isinstance(action, do.DiscardRelayLog):
                held, answer = await self._context.held_by(state.primary) if state.primary else GTIDSet(), None
                await loop.run_in_executor(self._acting, self._executor.discard_relay_log, held, self.keeper)
                self.keeper.poke()
            else:
                answer = await loop.run_in_executor(self._acting, self._executor.carry_out, action, state.epoch)
        except (MySQLError, HostError, OSError) as error:
            before = memory.failure
            code = error.code if isinstance(error, MySQLError) else 0
            lock_wait, is_unanswered = isinstance(error, LockWaitTimeout), isinstance(error, StatementTimeout)
            self.step.failed(action, str(error), lock_wait=lock_wait, code=code, is_unanswered=is_unanswered)
            if memory.failure != before:  # log a failure only once: the action is retried five times a second
                logger.warning("%s", memory.failure)
            return False
        self.step.done(action, state.epoch, clock(), answer)
        if isinstance(action, do.PointTo):
            self._pointed = Pointed(action.primary, clock())
        if isinstance(action, do.EnableWrites):
            self.watcher(VipWatch).poke()  # take the address now
        if isinstance(action, do.EnableWrites | do.StopWriting):
            self._report_news()
        if isinstance(action, do.WaitApplied) and answer:
            return False  # later actions need all transactions applied
        logger.info("done: %s", of_action(action))
        is_routine = isinstance(action, do.RepairAccounts) and self.watcher(RehearsalWatch).repaired(action)
        if not is_routine and (entry := entry_for(action, answer)):
            event, why = entry
            if event.severity is not Severity.INFO:
                logger.warning("%s: %s", event, why)
            self._context.history.add(event, why, epoch=state.epoch)
        takes_over = isinstance(action, do.EnableWrites) and state.phase is Phase.PROMOTING and state.previous_primary
        if takes_over and self.observation:
            start_task(record_first_write(self._context, self.observation, state.epoch))
        return True

    def _fencing_ended(self, why: str, error: str | None) -> None:
        if error is None:
            self.step.done(do.Fence(why), self._log.state.epoch, self._context.clock())
        else:
            self.step.failed(do.Fence(why), error)
        self.poke()

    def _rebuild_ended(self, failure: str) -> None:
        self.memory.rebuilt(failure)
        self.poke()

    def _own_sessions(self) -> list[int]:
        """Return the ids of the controller's MySQL sessions that actions must not kill."""
        sessions = (self.observer.session, self._escalation.session, self._death.session)
        return [session for session in sessions if session is not None]

    def passwords_changed(self) -> None:
        """Use the new passwords for replication and for the accounts on this mysqld."""

        def forget(_: object) -> None:
            self.memory.accounts_changed()
            self.poke()

        # A running action may still use the old passwords, so wait for it.
        loop = asyncio.get_running_loop()
        loop.run_in_executor(self._acting, lambda: None).add_done_callback(forget)

    # --- fencing ---------------------------------------------------------------------------------------

    async def fence_now(self, why: str) -> None:
        """Fence mysqld, unless it is known to be read-only or down. Retry after a failure.

        A member of a MySQL group is then killed, or the group could elect it and make it writable."""
        while self.may_be_writable and self.last_probe.state is not MySQLState.DOWN:
            if await self._fencer.fence(why):
                break
        if (seen := self.memory.report.observation) and seen.group and seen.group.has_majority:
            await self._rebuilder.end_mysqld()

    async def watch_lease(self) -> None:
        """This is a separate task, so fencing never waits for a probe or an action."""
        while True:
            state, now = self._log.state, self._context.clock()
            if fence := self.step.overdue(state, now):
                self._fencer.fence(fence.why)
            await rest(self.lease.next_check(now) if self.step.needs_permission(state) else STEADY_SECONDS)

    def _state_changed(self, before: ClusterState, after: ClusterState) -> None:
        plan = self.step.state_changed(before, after, self._context.clock())
        if after.primary == self._context.me != before.primary:
            self._context.report_now()  # to get its lease
        for action in plan.actions:
            if isinstance(action, do.Fence):
                self._fencer.fence(action.why)
            else:
                logger.warning("killing mysqld: %s", plan.note)
                start_task(self._fencer.kill(plan.note))
