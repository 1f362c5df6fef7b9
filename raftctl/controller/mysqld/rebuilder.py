"""Replace this mysqld's data by a CLONE, and end a CLONE that cannot succeed. `clone_watch.py` has its state.

This runs on the event loop. The statements run on the threads of ActionExecutor and FencingEscalation."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import enum
import logging
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Executor
from functools import partial
from typing import Final

from raftctl.advice import Advice, Verbatim
from raftctl.cluster.commands import CancelRebuild
from raftctl.cluster.events import Event
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules.group import needed_reporters
from raftctl.cluster.state import ClusterState, MemberRole, Phase
from raftctl.controller.coordination.messages import request_for
from raftctl.controller.mysqld.clone_watch import BLOCKED_SECONDS, ClonedData, CloneWatch
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.mysqld.executor import ActionExecutor
from raftctl.controller.watchers.data.kept_data import KeptDataWatch
from raftctl.errors import HostError, MySQLError
from raftctl.hosts.held_process import StillExiting
from raftctl.mysql.binlog.reader import BinlogError
from raftctl.mysql.blockers import free_clone
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.connection.errors import NotVerified, StatementTimeout
from raftctl.mysql.erasing import Clearance, OnlyCopy, clear
from raftctl.mysql.replication.clone import CloneProgress, Mismatch, discard_prepared_xa, is_donor_busy
from raftctl.planner.evidence.high_water import Held
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import ProbeResult
from raftctl.planner.local.waiting import Job
from raftctl.planner.members.donors import near_donor, neighbours
from raftctl.planner.members.rebuilds import channels_in_the_way, may_cancel_itself
from raftctl.planner.refusal import REBUILD
from raftctl.planner.semi_sync.sync_set import GONE_SECONDS
from raftctl.reports.facts import MySQLState
from raftctl.reports.observation import OtherChannel
from raftctl.waiting import ANSWER_SECONDS, POLL_SECONDS, Deadline

logger = logging.getLogger(__name__)


_MIB: Final = 20  # bytes >> 20 are MiB
_GIB: Final = 30
_NO_ROOM: Final = 3873  # ER_CLONE_DISK_SPACE
FREE_SECONDS: Final = 2.0  # for each statement that ends what blocks a CLONE
STALL_STEP_SECONDS: Final = 10  # the note counts a stall in such steps, because each new note is reported at once
REFUSALS_MAX: Final = 4  # so many attempts that erase nothing end a requested rebuild
NEIGHBOUR_SECONDS: Final = 5.0  # for a replica in this zone to report that it has applied what the primary has
MISMATCH_SECONDS: Final = ANSWER_SECONDS - 5.0  # the leader takes a later answer for consent


class _Course(enum.Enum):
    """What the controller does about an attempt."""

    GO_ON = enum.auto()  # it advances, or there is none
    UNBLOCK = enum.auto()  # it may be waiting for a lock on this server
    GIVE_UP = enum.auto()  # it is aborted before the CLONE statement, so mysqld is whole and stays up
    KILL = enum.auto()  # it is aborted by killing mysqld


@dataclasses.dataclass(kw_only=True)
class Rebuilder:
    """Runs one CLONE at a time.

    The thread `acting` runs the CLONE. The thread `killing` can `kill` mysqld meanwhile. `verdict` says whether the
    copied data are intact. `ended` is called after each attempt with the error, "" if there is none.
    `high_water` returns what mysqld has held (rule R16)."""

    context: MysqldContext
    keeper: KeptDataWatch
    high_water: Callable[[], Held]
    clone_watch: CloneWatch
    executor: ActionExecutor
    acting: Executor
    killing: Executor
    kill: Callable[[], None]
    verdict: Callable[[str, int], bool | None]
    errant: Callable[[], GTIDSet] = GTIDSet  # what somebody has written to this replica
    keep_backlogs: Callable[[], Awaitable[None]] = lambda: asyncio.sleep(0)  # those of the sources
    ended: Callable[[str], None]
    _task: asyncio.Task[None] | None = dataclasses.field(default=None, init=False)  # keeps the task alive
    _aborted: str | None = dataclasses.field(default=None, init=False)  # why mysqld was killed during this attempt
    _blocked: str | None = dataclasses.field(default=None, init=False)  # why blockers could not be ended
    _tried_neighbour: bool = dataclasses.field(default=False, init=False)  # since this member last replicated
    _told_of: str = dataclasses.field(default="", init=False)  # the last saved file that the history names
    _refusals: int = dataclasses.field(default=0, init=False)  # since this member last replicated
    _freed_at: float = dataclasses.field(default=float("-inf"), init=False)

    @property
    def running(self) -> bool:
        """Whether a CLONE is running. Nothing else may change mysqld then."""
        return self.clone_watch.running

    def begin(self, action: do.Rebuild) -> bool:
        """Start a CLONE. Return False if a retry is not due yet, or the start cannot be recorded on disk."""
        now = self.context.clock()
        is_new = (action.donor, action.why) != (self.clone_watch.donor, self.clone_watch.why)
        is_due = self.clone_watch.pauses.is_due(now, writes_wait=self._writes_wait())
        if not is_due and not is_new:  # new requests do not wait
            return False
        try:
            self.clone_watch.begin(donor=action.donor, why=action.why, now=now)
        except OSError as error:  # without the mark on disk, an interrupted CLONE could count as complete
            self.clone_watch.pauses.refused(now)
            self.ended(f"CLONE from {action.donor}: {error}")
            return False
        self._aborted = None
        self._task = asyncio.get_running_loop().create_task(self._rebuild(action, self.context.log.state.epoch))
        return True

    async def _rebuild(self, action: do.Rebuild, epoch: int) -> None:
        failure, goes_on = "", False
        is_requested = self.context.me in self.context.log.state.rebuilds
        channels = channels_in_the_way(self.context.reports(), self.context.me, action.donor)  # a later probe may fail
        try:
            if not self.clone_watch.is_marked:  # before a working mysqld is killed or taken offline (rule R23)
                await self._ask_mysql(self.executor.check_clone, action.donor)
            self._require_wanted(is_requested=is_requested)
            self._require_dispensable(channels)
            clearance = await self._clear(action.donor, epoch)
            if clearance is None:
                await self._restart_to_keep()
                return
            if near := await self._near_donor(action.donor, epoch):
                self.clone_watch.donor, self.clone_watch.replica_epoch, self._tried_neighbour = near, epoch, True
            self._require_wanted(is_requested=is_requested)
            self.context.history.add(Event.REBUILD_STARTED, action.why, epoch=epoch)
            for one in channels:
                why = f"the rebuild deletes the replication channel {one.name!r} from {one.source}"
                self.context.history.add(Event.DATA_NOT_KEPT, why, epoch=epoch)
            await self._ask_mysql(self.executor.rebuild, self.clone_watch.donor, clearance)
            if self._aborted:  # to the statement, a kill looks like the restart after a complete copy
                raise MySQLError(self._aborted)
        except (MySQLError, HostError, OSError) as error:
            if goes_on := isinstance(error, StatementTimeout) and self.clone_watch.outlives_its_session():
                return
            failure = Advice(
                f"CLONE from {self.clone_watch.donor}: ", error.what if isinstance(error, OnlyCopy) else str(error)
            )
            writes_wait = self._writes_wait()
            self.clone_watch.lost(failure, self.context.clock(), is_queued=is_donor_busy(error))
            self.clone_watch.failed(self.context.clock(), is_queued=is_donor_busy(error), writes_wait=writes_wait)
            logger.warning("rebuild failed: %s", error)
            if isinstance(error, MySQLError) and error.code == _NO_ROOM:
                with contextlib.suppress(OSError):
                    if removal := await self._make_room():
                        fix = ". Free some space, or move the kept data to another disk, and run here: "
                        failure = Advice(failure, fix, Verbatim(removal))
            if isinstance(error, NotVerified):
                # The applier cannot be stopped, so kill mysqld. It then starts with the applier off until the rebuild.
                await self.end_mysqld()
        finally:
            self.clone_watch.running = goes_on
            self.ended(failure)

    async def _make_room(self) -> str:
        """Delete a kept copy, or else return how a person does that. Raises OSError."""
        room = await self._act(self.keeper.clone_needs_room, not self._can_wait())
        if room.is_freed:  # that is progress, so many copies must not add up to a long pause or a cancellation
            self._refusals = 0
            self.clone_watch.pauses.reset()
            self.clone_watch.pauses.began(self.context.clock())
        return room.removal

    async def mismatch(self) -> str:
        """Return why MySQL would never CLONE the primary into this server, "" if nothing shows that.

        A member that replicates must not give that up for a CLONE whose check hangs (rule R23)."""
        if self.running or self.clone_watch.is_marked:
            return ""
        try:
            async with asyncio.timeout(MISMATCH_SECONDS):
                await asyncio.to_thread(self.executor.check_clone, self.context.log.state.primary)
        except Mismatch as error:
            return str(error)
        except TimeoutError:
            return f"MySQL's own check has not ended within {MISMATCH_SECONDS:g} s" if self._replicates() else ""
        except (MySQLError, OSError) as error:  # for example, this member's account is locked until it is admitted
            logger.info("cannot check a CLONE yet: %s", error)
        return ""

    async def _ask_mysql(self, step: Callable[..., None], *arguments: object) -> None:
        """Check or run the CLONE. Raises MySQLError.

        If MySQL refuses a person's request for good, cancel it, so that this member replicates again."""
        context = self.context
        try:
            await self._act(step, *arguments)
        except MySQLError as error:
            if not self.clone_watch.is_marked and not is_donor_busy(error):
                self._refusals += 1
                is_hopeless = isinstance(error, Mismatch) or self._refusals >= REFUSALS_MAX
                if is_hopeless and may_cancel_itself(context.log.state, context.me):
                    cancel = CancelRebuild(member=context.me, why=f"CLONE from {self.clone_watch.donor}: {error}")
                    await context.ask_leader(request_for(context.log.state, cancel))
            raise

    def _require_wanted(self, *, is_requested: bool) -> None:
        """Raise MySQLError if the reason for this attempt has gone while it was being prepared."""
        if self._aborted:
            raise MySQLError(self._aborted)
        state, me = self.context.log.state, self.context.me
        if is_requested and not self.clone_watch.is_marked and me in state.cancelled_rebuilds:
            raise MySQLError("the rebuild is cancelled")

    def _require_dispensable(self, channels: Sequence[OtherChannel]) -> None:
        """Raise OnlyCopy if the rebuild must wait for a person, because it would delete these channels."""
        if channels and not self._is_accepted() and self._can_wait():
            names = ", ".join(repr(one.name) for one in channels)
            fix = Advice("Remove them, or run ", REBUILD.about(self.context.me))
            raise OnlyCopy(
                Advice(f"the rebuild would delete the replication channels {names} and their relay logs. ", fix)
            )

    def _is_accepted(self) -> bool:
        """Whether an earlier CLONE, or a person, has given the present data up."""
        return self.clone_watch.is_cleared or self.context.me in self.context.log.state.accepted_rebuilds

    async def _near_donor(self, primary: str, epoch: int) -> str:
        """Return a replica to copy instead of `primary`, or "". Whatever fails with one, the primary comes next."""
        context = self.context
        if self._tried_neighbour or self.clone_watch.is_marked or not neighbours(context.log.state, context.me):
            return ""
        held, deadline = await context.held_by(primary, for_clone=True), Deadline(NEIGHBOUR_SECONDS)
        while (state := context.log.state).epoch == epoch:
            reports = {name: report for name, report in context.reports().items() if context.hears(name)}
            if (near := near_donor(state, context.me, reports, held)) or deadline.has_passed:
                return near
            await asyncio.sleep(POLL_SECONDS)
        raise MySQLError("the primary has changed")

    async def _act[T](self, step: Callable[..., T], *arguments: object) -> T:
        return await asyncio.get_running_loop().run_in_executor(self.acting, step, *arguments)

    async def _clear(self, donor: str, epoch: int) -> Clearance | None:
        """Secure what only this member has before a CLONE from `donor` (rule R15).

        Return None if mysqld must restart first, so that its data directory is copied. Raises MySQLError if the CLONE
        must not start: the donor lacks or has not applied what the cluster must keep, or nothing can be secured."""
        executed, purged = await self._act(self.executor.executed)
        foreign = await self._act(self.executor.foreign)  # the donor may have these GTIDs
        held = await self.context.held_by(donor, for_clone=True)  # ask the donor last: it continues to write
        state = self.context.log.state
        if gone := state.required_gtids - held:
            raise MySQLError(f"{donor} lacks {gone.count()} transactions that the cluster must keep")
        alone = (executed - held) | foreign | (executed & self.high_water().given_up)
        saved, why_not = await self._save(alone, donor, epoch)
        covered = await self._act(self.keeper.covered, self._written_here(alone))
        unsaved = alone - saved - (covered or GTIDSet())
        is_accepted = self._is_accepted()
        try:
            await self.keep_backlogs()
        except (OSError, MySQLError) as error:
            self._do_without("a source's backlog", error, epoch, must_wait=not is_accepted and self._can_wait())
        if is_accepted:
            if unsaved:
                self.context.history.add(Event.ERRANT_NOT_SAVED, f"{donor} lacks {unsaved}: {why_not}", epoch=epoch)
            return clear(unsaved, accepted=True)
        surplus = "" if covered and executed <= covered else self._surplus()
        if not unsaved and not surplus and covered is not None:
            return clear(unsaved)
        is_missed = bool(unsaved & purged or (unsaved and state.may_lack_writes))  # else nobody acknowledged them
        is_precaution, what = False, f"transactions that {donor} lacks ({why_not})"
        why = f"the data from before a rebuild, with {unsaved.count()} transactions that {donor} lacks: {unsaved}"
        if surplus:
            is_missed, what = True, f"rows of {surplus} that {donor} lacks"
            why = f"the data from before a rebuild, with {what}"
        elif not unsaved:
            is_precaution = not (self.high_water().lost and executed)  # after a reset, GTIDs say nothing about the rows
            what = "rows written with sql_log_bin = 0" if is_precaution else "rows whose GTIDs were reset"
            why = "the data from before a rebuild. Rows that were written with sql_log_bin = 0 are only here"
        is_needed = await self._was_written(alone)
        keep = partial(self.keeper.request, is_precaution=is_precaution, is_missed=is_missed, is_needed=is_needed)
        try:
            await self._act(keep, executed, why)
        except (OSError, MySQLError) as error:
            self._do_without(what, error, epoch, must_wait=not is_precaution or (is_needed and self._can_wait()))
            return clear(unsaved)
        return None  # the pre-start check tells the history when the copy is complete

    def _surplus(self) -> str:
        """Name the tables of which this member has rows that the primary lacks, and applications may have seen."""
        report = self.context.reports().get(self.context.me)
        if report is None:
            return ""
        differs = report.differs
        was_primary = self.context.log.state.previous_primary == self.context.me
        is_wanted = differs is not None and (was_primary or not differs.is_certain)
        return ", ".join((*report.fitness.surplus, *([differs.tables] if differs and is_wanted else ())))

    def _do_without(self, what: str, error: Exception, epoch: int, *, must_wait: bool) -> None:
        """A copy of `what` has failed. Raise OnlyCopy if the rebuild `must_wait` for it, else tell the history."""
        me = self.context.me
        if must_wait:
            fix = Advice("Free some space. To erase that instead, run ", REBUILD.about(me))
            raise OnlyCopy(
                Advice(f"{me} may have the only copy of {what}, and cannot keep it: {error}. ", fix)
            ) from None
        self.context.history.add(Event.DATA_NOT_KEPT, f"the rebuild may erase {what}: {error}", epoch=epoch)

    async def _was_written(self, alone: GTIDSet) -> bool:
        """Whether somebody has written past replication. The last semi-sync primary's own UUID does not prove that."""
        state = self.context.log.state
        was_primary = state.engine.traits.uses_channel and state.previous_primary == self.context.me
        errant = alone & self.errant() if was_primary else self._written_here(alone)
        report = self.context.reports().get(self.context.me)
        return bool(errant or (report and report.differs)) or await self._act(self.keeper.was_written)

    def _written_here(self, alone: GTIDSet) -> GTIDSet:
        """Return those of `alone` that did not come by replication. In a MySQL group, only their UUID tells."""
        report = self.context.reports().get(self.context.me)
        seen = report.observation if report else None
        return (alone & self.errant()) | (alone.restrict(seen.server_uuid) if seen else GTIDSet())

    def _can_wait(self) -> bool:
        """Whether no write waits for this rebuild. A MySQL group that has a donor also takes writes."""
        return not (self.context.log.state.engine.traits.uses_channel and self._writes_wait())

    def _writes_wait(self) -> bool:
        """A dead replica stays in the sync set while nobody can take its place. Only the primary's commits show that.

        They count once that replica has had time for a reboot, and only if this member could acknowledge them."""
        context, state = self.context, self.context.log.state
        report = context.reports().get(state.primary)
        hang = report is not None and report.mysql is not None and report.mysql.commits_wait_seconds >= GONE_SECONDS
        me = state.members.get(context.me)
        could_help = me is not None and me.role is MemberRole.DATA
        return state.is_short_of_acks() or (hang and could_help and context.hears(state.primary))

    async def _save(self, alone: GTIDSet, donor: str, epoch: int) -> tuple[GTIDSet, str]:
        """Copy the transactions `alone` from the binary log to a file. Return those in files, and why not all are."""
        before = await self._act(self.executor.saved) if alone else GTIDSet()  # by the pre-start check, for example
        if alone <= before:
            path = await self._act(self.executor.last_removed) if alone else ""
            if path not in ("", self._told_of) and self.context.log.state.may_lack_writes:
                self._record_saved(alone, path, donor, epoch)  # mysqld has kept these, so it had committed them
            return before, ""
        try:
            saved = await self._act(self.executor.save, alone - before)
        except (OSError, BinlogError) as error:
            return before, str(error)
        self._record_saved(saved.gtids, saved.path, donor, epoch)
        self.keeper.poke()
        return before | saved.gtids, "the binary logs do not have them"

    def _record_saved(self, gtids: GTIDSet, path: str, donor: str, epoch: int) -> None:
        why = f"{gtids.count()} transactions that {donor} lacks; saved in {path}"
        detail: dict[str, str | int | float | bool] = {"count": gtids.count(), "gtids": str(gtids), "saved": path}
        self.context.history.add(Event.ERRANT_SAVED, why, epoch=epoch, detail=detail)
        self._told_of = path

    async def _restart_to_keep(self) -> None:
        """Kill mysqld, so that the pre-start check copies its data. The rebuild is then planned again."""
        try:
            await asyncio.get_running_loop().run_in_executor(self.killing, self.kill)
        except StillExiting:
            pass
        except HostError:
            self.keeper.withdraw()
            raise
        self.keeper.poke()
        self.clone_watch.pauses.killed(self.context.clock())

    async def watch(
        self, probe: ProbeResult, clone: CloneProgress | None, state: ClusterState, *, confirmed: bool
    ) -> ClonedData:
        """Check the CLONE. If it is complete, record that. If it must be aborted, kill mysqld.

        `confirmed` is False after the controller starts, until a majority confirms that `state` is up to date."""
        clone_watch, now = self.clone_watch, self.context.clock()
        if probe.observation or probe.state is MySQLState.DOWN:
            clone_watch.adopt(clone, now)
        uuid = probe.observation.server_uuid if probe.observation else ""
        copy = clone_watch.state(clone, sound=self.verdict(uuid, probe.session))
        if copy is ClonedData.COMPLETE:
            self._record_completion(state.epoch, now)
        elif copy is ClonedData.NONE:
            self._forget_attempts()
        course, why = self._course(clone, state, now, confirmed=confirmed)
        match course:
            case _Course.GO_ON:
                self._blocked = None
            case _Course.UNBLOCK:
                if now - self._freed_at >= BLOCKED_SECONDS:
                    await self._free(state.epoch)
            case _Course.GIVE_UP:
                self._aborted, self._blocked = f"aborted: {why}", None
            case _Course.KILL:
                await self._abort_by_kill(why, now)
        return copy

    def _course(
        self, clone: CloneProgress | None, state: ClusterState, now: float, *, confirmed: bool
    ) -> tuple[_Course, str]:
        """Decide about the running attempt. The text is the reason for an abort."""
        clone_watch = self.clone_watch
        copies_replica = clone_watch.replica_epoch > 0
        primary = state.primary if confirmed and not copies_replica else ""
        futile = clone_watch.is_futile(primary, clone, now)  # this also notes the progress
        # Before the statement is sent, the attempt ends by itself.
        abort = _Course.KILL if clone_watch.is_sent else _Course.GIVE_UP
        if confirmed and clone_watch.running:
            if self._group_needs_report(state):
                why = "the MySQL group is down. It cannot start again until this member reports its GTIDs"
                return _Course.KILL, why
            if copies_replica and clone_watch.replica_epoch != state.epoch:
                return abort, "the primary changes, and the donor may have writes that the next one lacks"
        if futile:
            return abort, futile
        return (_Course.UNBLOCK if clone_watch.may_be_blocked(now) else _Course.GO_ON), ""

    def _record_completion(self, epoch: int, now: float) -> None:
        clone_watch = self.clone_watch
        self.keeper.cloned()
        clone_watch.completed()
        took = f" in {now - clone_watch.began:.1f} s: {clone_watch.why}" if clone_watch.donor else ""
        self.context.history.add(Event.REBUILT, f"CLONE from {clone_watch.donor or 'the primary'}{took}", epoch=epoch)

    def _forget_attempts(self) -> None:
        """Once this member replicates again, its failed attempts do not count against the next rebuild."""
        has_tried = self._tried_neighbour or bool(self.clone_watch.donor)
        if has_tried and not self.running and self._replicates():
            self._tried_neighbour, self._refusals = False, 0
            self.clone_watch.pauses.reset()

    async def _abort_by_kill(self, why: str, now: float) -> None:
        logger.warning("aborting the CLONE from %s: %s", self.clone_watch.donor, why)
        self._aborted = f"aborted: {why}"
        await self.end_mysqld()
        if self._task is None or self._task.done():  # an earlier process of the controller began it
            self.clone_watch.lost(failure := f"CLONE from {self.clone_watch.donor}: {self._aborted}", now)
            self.ended(failure)

    def _replicates(self) -> bool:
        report = self.context.reports().get(self.context.me)
        is_replica = report is not None and report.mysql is not None and report.mysql.state is MySQLState.REPLICA
        return is_replica and self.context.me not in self.context.log.state.rebuilds

    async def _free(self, epoch: int) -> None:
        """End what blocks the CLONE on this server. The donor's sessions and transactions are never touched."""

        def run[T](step: Callable[[Connection], T]) -> T:
            with connect(self.context.endpoint, timeout=FREE_SECONDS) as conn:
                return step(conn)

        history, self._blocked = self.context.history, None
        try:
            if users := await asyncio.to_thread(run, partial(free_clone, timeout=FREE_SECONDS)):
                history.add(Event.SESSIONS_ENDED, f"sessions of users {', '.join(users)} blocked a CLONE", epoch=epoch)
            if count := await asyncio.to_thread(run, discard_prepared_xa):
                why = f"{count} prepared XA transactions blocked a CLONE; the donor keeps its own, and they are copied"
                history.add(Event.XA_DISCARDED, why, epoch=epoch, detail={"count": count})
        except MySQLError as error:
            self._blocked = str(error)
        self._freed_at = self.context.clock()

    def _group_needs_report(self, state: ClusterState) -> bool:
        """Whether the MySQL group is down, and needs this member's GTIDs to start again."""
        is_lost = state.engine.traits.needs_all_reports and state.phase is Phase.FAILOVER
        return is_lost and self.context.me in needed_reporters(state)

    async def end_mysqld(self) -> None:
        """Kill mysqld. This uses a separate thread, so it also works during a CLONE."""
        try:
            await asyncio.get_running_loop().run_in_executor(self.killing, self.kill)
        except HostError as error:
            logger.warning("cannot kill mysqld: %s", error)

    def job(self) -> Job:
        job = self.clone_watch.job(self.context.clock())
        return job._replace(is_opaque=False) if self._blocked else job

    def note(self, progress: CloneProgress | None) -> str:
        """Describe the progress of the CLONE in one line. Return "" if nothing is being copied."""
        if not self.running:
            return self.keeper.note
        parts = []
        if progress is not None and progress.state == "In Progress":
            parts.append(progress.stage.lower())
            if progress.dropped_tables:
                parts.append(f"{progress.dropped_tables} tables dropped since mysqld's start")
            if total := progress.bytes_estimated:
                parts.append(f"{100 * progress.bytes_done // total} % of {total >> _MIB} MiB")
                if gibibytes := progress.bytes_done >> _GIB:  # one percent of a terabyte takes minutes
                    parts.append(f"{gibibytes} GiB copied")
            if limit := self.context.log.state.settings.rebuild_max_bandwidth:
                parts.append(f"at most {limit} MiB/s")
        if steps := int(self.clone_watch.stalled_seconds(self.context.clock()) // STALL_STEP_SECONDS):
            parts.append(f"no progress for {steps * STALL_STEP_SECONDS} s")
            parts += [self._blocked] if self._blocked else []
        return f"CLONE: {', '.join(parts)}" if parts else ""
