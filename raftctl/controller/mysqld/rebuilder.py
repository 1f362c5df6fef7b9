"""Replace this mysqld's data by a CLONE, and watch its progress.

This runs on the event loop. The statements run on the threads of ActionExecutor and FencingEscalation."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
from collections.abc import Callable
from concurrent.futures import Executor
from functools import partial
from typing import Final, TypeVar

from raftctl.cluster.events import Event
from raftctl.cluster.facts import MySQLState
from raftctl.cluster.group import needed_reporters
from raftctl.cluster.state import ClusterState, Engine, Phase
from raftctl.controller.mysqld.clone_watch import BLOCKED_SECONDS, CloneWatch, Copy
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.mysqld.executor import ActionExecutor
from raftctl.errors import HostError, MySQLError
from raftctl.mysql.binlog import BinlogError
from raftctl.mysql.blockers import free_clone
from raftctl.mysql.client import Connection, connect
from raftctl.mysql.clone import CloneProgress, discard_prepared_xa
from raftctl.mysql.errors import NotVerified
from raftctl.planner import actions as do
from raftctl.planner.memory import ProbeResult

logger = logging.getLogger(__name__)

T = TypeVar("T")

_MIB: Final = 20  # bytes >> 20 are MiB
FREE_SECONDS: Final = 2.0  # for each statement that ends what blocks a CLONE
STALL_STEP_SECONDS: Final = 10  # the note counts a stall in such steps, because each new note is reported at once


@dataclasses.dataclass(kw_only=True)
class Rebuilder:
    """Runs one CLONE at a time.

    The thread `acting` runs the CLONE. The thread `killing` can `kill` mysqld meanwhile. `verdict` says whether the
    copied data are intact. `ended` is called after each attempt with the error, "" if there is none."""

    context: MysqldContext
    clone_watch: CloneWatch
    executor: ActionExecutor
    acting: Executor
    killing: Executor
    kill: Callable[[], None]
    verdict: Callable[[str, int], bool | None]
    ended: Callable[[str], None]
    _task: asyncio.Task[None] | None = dataclasses.field(default=None, init=False)  # keeps the task alive
    _aborted: str | None = dataclasses.field(default=None, init=False)  # why mysqld was killed during this attempt
    _blocked: str | None = dataclasses.field(default=None, init=False)  # why blockers could not be ended
    _freed_at: float = dataclasses.field(default=float("-inf"), init=False)

    @property
    def running(self) -> bool:
        """Whether a CLONE is running. Nothing else may change mysqld then."""
        return self.clone_watch.running

    def begin(self, action: do.Rebuild) -> bool:
        """Start a CLONE. Return False if a retry is not due yet, or the start cannot be recorded on disk."""
        now = self.context.clock()
        is_new = (action.donor, action.why) != (self.clone_watch.donor, self.clone_watch.why)
        if now < self.clone_watch.not_before and not is_new:  # new requests do not wait
            return False
        try:
            self.clone_watch.begin(donor=action.donor, why=action.why, now=now)
        except OSError as error:  # without the mark on disk, an interrupted CLONE could count as complete
            self.clone_watch.failed(now)
            self.ended(f"CLONE from {action.donor}: {error}")
            return False
        self._aborted = None
        self._task = asyncio.get_running_loop().create_task(self._rebuild(action, self.context.log.state.epoch))
        return True

    async def _rebuild(self, action: do.Rebuild, epoch: int) -> None:
        failure = ""
        try:
            await self._save_lost(action.donor, epoch)
            self.context.history.add(Event.REBUILD_STARTED, action.why, epoch=epoch)
            await asyncio.get_running_loop().run_in_executor(self.acting, self.executor.carry_out, action)
            if self._aborted:  # to the statement, a kill looks like the restart after a complete copy
                raise MySQLError(self._aborted)
        except (MySQLError, HostError, OSError) as error:
            failure = f"CLONE from {action.donor}: {error}"
            self.clone_watch.failed(self.context.clock())
            logger.warning("rebuild failed: %s", error)
            if isinstance(error, NotVerified):
                # The applier cannot be stopped, so kill mysqld. It then starts with the applier off until the rebuild.
                await self.end_mysqld()
        finally:
            self.clone_watch.running = False
            self.ended(failure)

    async def _save_lost(self, donor: str, epoch: int) -> None:
        """Before a CLONE from `donor`, save the transactions that only this member has to a file.

        Raises MySQLError in two cases, so that the CLONE does not start:
        - The donor lacks transactions that the cluster must keep, or has not applied all that it received.
        - Saving fails, and acknowledged writes could be lost. `raftctl member rebuild` accepts that loss."""
        loop, history, me = asyncio.get_running_loop(), self.context.history, self.context.me
        executed = await loop.run_in_executor(self.acting, self.executor.executed)
        foreign = await loop.run_in_executor(self.acting, self.executor.foreign)  # the donor may have these GTIDs
        held = await self.context.held_by(donor, for_clone=True)  # ask the donor last: it continues to write
        if gone := self.context.log.state.required_gtids - held:
            raise MySQLError(f"{donor} lacks {gone.count()} transactions that the cluster must keep")
        lost = (executed - held) | foreign
        if lost:  # the pre-start check or an earlier attempt may have saved them
            lost -= await loop.run_in_executor(self.acting, self.executor.saved)
        if not lost:
            return
        try:
            saved = await loop.run_in_executor(self.acting, self.executor.save, lost)
            count = saved.gtids.count()
            why = f"{count} transactions that {donor} lacks; saved in {saved.path}"
            detail: dict[str, str | int | float | bool] = {
                "count": count,
                "gtids": str(saved.gtids),
                "saved": saved.path,
            }
            history.add(Event.ERRANT_SAVED, why, epoch=epoch, detail=detail)
            if rest := lost - saved.gtids:
                raise MySQLError(f"the binary logs no longer have {rest}")
        except (MySQLError, OSError, BinlogError) as error:
            why = f"{me} has transactions that {donor} lacks, and cannot save them before the rebuild: {error}"
            state = self.context.log.state
            if state.may_lack_writes and me not in (*state.rebuilds, *state.joining):
                fix = f"To delete these transactions and rebuild anyway, run `raftctl member rebuild {me}`"
                raise MySQLError(f"{why}. {fix}") from None
            history.add(Event.ERRANT_NOT_SAVED, why, epoch=epoch)

    async def watch(
        self, probe: ProbeResult, clone: CloneProgress | None, state: ClusterState, *, confirmed: bool
    ) -> Copy:
        """Check the CLONE. If it is complete, record that. If it must be aborted, kill mysqld.

        `confirmed` is False after the controller starts, until a majority confirms that `state` is up to date."""
        clone_watch, now = self.clone_watch, self.context.clock()
        if probe.observation or probe.state is MySQLState.DOWN:
            clone_watch.adopt(clone, now)
        uuid = probe.observation.server_uuid if probe.observation else ""
        copy = clone_watch.state(clone, sound=self.verdict(uuid, probe.session))
        if copy is Copy.COMPLETE:
            clone_watch.completed()
            took = f" in {now - clone_watch.began:.1f} s: {clone_watch.why}" if clone_watch.donor else ""
            why = f"CLONE from {clone_watch.donor or 'the primary'}{took}"
            self.context.history.add(Event.REBUILT, why, epoch=state.epoch)
        why = clone_watch.is_futile(state.primary if confirmed else "", clone, now)
        if confirmed and clone_watch.running and self._is_awaited(state):
            why = "the MySQL group is down. It cannot start again until this member reports its GTIDs"
        if why:
            logger.warning("aborting the CLONE from %s: %s", clone_watch.donor, why)
            self._aborted = f"aborted: {why}"
            await self.end_mysqld()
            if self._task is None or self._task.done():  # an earlier process of the controller began it
                self.ended(f"CLONE from {clone_watch.donor}: {self._aborted}")
        elif not clone_watch.may_be_blocked(now):
            self._blocked = None
        elif now - self._freed_at >= BLOCKED_SECONDS:
            await self._free(state.epoch)
        return copy

    async def _free(self, epoch: int) -> None:
        """End what blocks the CLONE on this server. The donor's sessions and transactions are never touched."""

        def run(step: Callable[[Connection], T]) -> T:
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

    def _is_awaited(self, state: ClusterState) -> bool:
        """Whether the MySQL group is down, and needs this member's GTIDs to start again."""
        is_lost = state.engine is Engine.GROUP and state.phase is Phase.FAILOVER
        return is_lost and self.context.me in needed_reporters(state)

    async def end_mysqld(self) -> None:
        """Kill mysqld. This uses a separate thread, so it also works during a CLONE."""
        try:
            await asyncio.get_running_loop().run_in_executor(self.killing, self.kill)
        except HostError as error:
            logger.warning("cannot kill mysqld: %s", error)

    def note(self, progress: CloneProgress | None) -> str:
        """Describe the progress of the CLONE in one line. Return "" if nothing is being copied."""
        if not self.running:
            return ""
        parts = []
        if progress is not None and progress.state == "In Progress":
            parts.append(progress.stage.lower())
            if total := progress.bytes_estimated:
                parts.append(f"{100 * progress.bytes_done // total} % of {total >> _MIB} MiB")
        if steps := int(self.clone_watch.stalled_seconds(self.context.clock()) // STALL_STEP_SECONDS):
            parts.append(f"no progress for {steps * STALL_STEP_SECONDS} s")
            parts += [self._blocked] if self._blocked else []
        return f"CLONE: {', '.join(parts)}" if parts else ""
