"""Run the administrator's programs (hooks), and decide when those about a change of primary are due.

`outside_fencing` decides about `fence`, and `raftctl.controller.notifications` about `on_event`."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import logging
import secrets
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from raftctl.cluster.commands import Record
from raftctl.cluster.events import Event
from raftctl.cluster.request_bodies import PlannedRequest, RemoveRequest, SwitchoverRequest
from raftctl.cluster.state import ClusterState
from raftctl.controller.coordination.history import History
from raftctl.controller.coordination.leader import Leader
from raftctl.controller.coordination.messages import OperationResult, PlannedSwitchover, refused
from raftctl.controller.process.tasks import in_own_thread, until, wait_for
from raftctl.hosts.hook_launcher import RUN_DIRECTORY, SPARE_SECONDS, HookExit, HookLauncher
from raftctl.hosts.hook_process import ENDED
from raftctl.member_files.config import ControllerConfig
from raftctl.member_files.state_file import StateFile
from raftctl.planner.local import role_hooks as rules
from raftctl.planner.local.role_hooks import AFTER_DEMOTE, AFTER_PROMOTE, RoleRecord, Standing
from raftctl.planner.refusal import Reason, Refusal
from raftctl.reports.hook_facts import FAILURE_SECONDS, HookFacts, HookFailure

logger = logging.getLogger(__name__)


HOOK_SECONDS: Final = 60.0

FILE: Final = StateFile("hooks.json", RoleRecord)
LOOK_SECONDS: Final = 0.5  # changes of the state and of mysqld end the pause at once
SUCCESSOR_SECONDS: Final = 2.0  # `after_demote` waits this long to learn who takes over
SAVE_SECONDS: Final = 1.0  # a stalled disk delays a hook no longer
RETRY_SECONDS: Final = 5.0
STOP_SECONDS: Final = 8.0  # systemd gives the controller 15 s to stop
HISTORY_SECONDS: Final = 0.5
_POLL_SECONDS: Final = 0.05

BEFORE_SWITCHOVER: Final = "before_switchover"
_VERDICT_POLL_SECONDS: Final = 0.1

Verdict = tuple[bool, str]  # whether the hook agrees, and a line on how it ended; a second one adds its output


@dataclasses.dataclass(kw_only=True)
class Hooks:
    """Runs the hooks of this host. `programs` maps an event to its program."""

    me: str
    cluster: str
    programs: Mapping[str, str]
    launcher: HookLauncher
    timeout: float = HOOK_SECONDS

    @classmethod
    def of(cls, config: ControllerConfig) -> Hooks:
        if config.services.kind == "systemd":
            launcher = HookLauncher(RUN_DIRECTORY, with_systemd=True)
        else:
            launcher = HookLauncher(Path(config.directory) / "hook-runs")
        return cls(me=config.node, cluster=config.cluster, programs=config.hooks, launcher=launcher)

    async def run(
        self,
        event: str,
        state: ClusterState,
        about: Mapping[str, str],
        *,
        name: str = "",
        stdin: str = "",
        is_routine: bool = False,
    ) -> HookExit:
        """Run the program of `event`, with the variables `about` besides the usual ones. Never raises.

        With a `name` from `new_run_name`, one can `end` it, and a later controller can `collect` the result. Cancelling
        does not end the program. `is_routine`: it runs so often that the log gets only failures."""
        program, variables = self.programs[event], self._variables(event, state) | dict(about)
        run = partial(self.launcher.run, name or new_run_name(event), program, variables, self.timeout, stdin=stdin)
        outcome = await in_own_thread(run)
        level = logging.DEBUG if is_routine and outcome.status == 0 else logging.INFO
        logger.log(level, "hook %s (%s): %s", event, program, outcome.full_text)
        return outcome

    def end(self, name: str) -> None:
        """Have a run killed, because this member is no longer the primary. This does not wait."""
        self.launcher.end(name)

    async def end_earlier_runs(self, event: str) -> None:
        """End the runs that a controller before this one has left."""
        for name in await in_own_thread(partial(self.launcher.names, f"{event}-")):
            self.end(name)
            await self.collect(name)

    async def collect(self, name: str) -> HookExit | None:
        """Wait for a hook that an earlier controller started. Return None if it has left no result."""
        outcome = await in_own_thread(partial(self.launcher.collect, name, self.timeout + SPARE_SECONDS))
        if outcome is not None and outcome.output:
            logger.info("hook %s: %s", name, outcome.full_text)
        return outcome

    def _variables(self, event: str, state: ClusterState) -> dict[str, str]:
        return {
            "RAFTCTL_EVENT": event,
            "RAFTCTL_CLUSTER": self.cluster,
            "RAFTCTL_MEMBER": self.me,
            "RAFTCTL_EPOCH": str(state.epoch),
            "RAFTCTL_PRIMARY": state.primary,
            "RAFTCTL_PRIMARY_ADDRESS": _mysql_address(state, state.primary),
            "RAFTCTL_PREVIOUS_PRIMARY": state.previous_primary,
        }


def new_run_name(event: str) -> str:
    """Return a new name for one run of a hook."""
    return f"{event}-{secrets.token_hex(6)}"


def _mysql_address(state: ClusterState, member: str) -> str:
    return (state.members[member].mysql or "") if member in state.members else ""


@dataclasses.dataclass(kw_only=True)
class RoleHooks:
    """Runs `after_promote` and `after_demote` on this host, one at a time. `planner.local.role_hooks` says when.

    Nothing in a change of primary waits for them. A file remembers what is due, so a hook is not missed if the
    controller or the host dies. It runs a second time if its result was lost.

    `is_current()` is False while a starting controller replays old log entries."""

    hooks: Hooks
    history: History
    directory: Path
    cluster_id: str
    state: Callable[[], ClusterState]
    is_current: Callable[[], bool]
    standing: Callable[[], Standing]
    now_ms: Callable[[], int]

    def __post_init__(self) -> None:
        self._is_used = any(event in self.hooks.programs for event in (AFTER_PROMOTE, AFTER_DEMOTE))
        stored = FILE.load(self.directory) if self._is_used else None
        self._record = stored if stored and stored.cluster_id == self.cluster_id else None
        self._wake = asyncio.Event()
        self._saving = ThreadPoolExecutor(1, thread_name_prefix="hooks")
        self._saved: asyncio.Future[bool] | None = None

    def state_changed(self, before: ClusterState, _: ClusterState) -> None:
        self._begin_record(before)
        self.look()

    def look(self) -> None:
        """Note what mysqld does now. Call it after each change: a short time without writes counts, too."""
        self._begin_record(self.state())
        if self._record is not None:
            self._keep(rules.observed(self._record, self.standing()))
            self._wake.set()
            if rules.is_overtaken(self._record, self.state(), self.hooks.me, is_current=self.is_current()):
                self.hooks.end(self._record.run_name)

    def facts(self) -> HookFacts:
        if (record := self._record) is None:
            return HookFacts()
        pending = rules.pending(record, self.state(), self.hooks.me, self.standing())
        failed = record.failed
        if failed and (failed.hook not in self.hooks.programs or self.now_ms() - failed.at_ms > 1000 * FAILURE_SECONDS):
            failed = None
        return HookFacts(tuple(hook for hook in pending if hook in self.hooks.programs), failed)

    async def run(self) -> None:
        if self._record is not None and self._record.running:
            self._ended(await self._looking(self.hooks.collect(self._record.run_name)))
        while self._is_used:
            if event := self._due():
                await self._run(event)
            else:
                self._wake.clear()
                await wait_for(self._wake, LOOK_SECONDS)

    async def leave(self) -> None:
        """Before the controller stops: let the hooks end, and their results reach the history."""
        if self._is_busy() and await self.finished(STOP_SECONDS):
            await asyncio.sleep(HISTORY_SECONDS)

    async def finished(self, seconds: float) -> bool:
        """Wait until no hook runs or is due. Return False if that takes longer than `seconds`."""
        return await until(lambda: not self._is_busy(), timeout=seconds, every=_POLL_SECONDS)

    def _is_busy(self) -> bool:
        return bool(self._due() or (self._record is not None and self._record.running))

    def _due(self) -> str | None:
        self.look()
        return rules.due(self._record, self.state(), self.standing()) if self._record is not None else None

    async def _run(self, event: str) -> None:
        is_set = event in self.hooks.programs
        state = await self._after_demotion() if event == AFTER_DEMOTE and is_set else self.state()
        assert self._record is not None
        record = rules.begun(self._record, event, new_run_name(event), state.epoch)
        if not is_set:
            self._keep(rules.ended(msgspec.structs.replace(record, failed=None), has_run=True))
            return
        self._keep(record)
        assert self._saved is not None
        await asyncio.wait([self._saved], timeout=SAVE_SECONDS)
        if event == AFTER_PROMOTE and self.standing() is not Standing.OPEN:
            self._ended(None)
            return
        outcome = await self._looking(self.hooks.run(event, state, {}, name=record.run_name))
        self._ended(outcome, state.epoch)
        if not outcome.began:
            await asyncio.sleep(RETRY_SECONDS)

    async def _looking[T](self, hook: Coroutine[Any, Any, T]) -> T:
        """Wait for the hook, and `look` meanwhile: a lease can end, or the state be confirmed, without any news."""
        running = asyncio.create_task(hook)
        try:
            while not running.done():
                await asyncio.wait([running], timeout=LOOK_SECONDS)
                self.look()
        finally:
            running.cancel()
        return running.result()

    async def _after_demotion(self) -> ClusterState:
        """Return the state as `after_demote` is told it: with the successor as the primary, or with none."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SUCCESSOR_SECONDS):
                while not self._successor() and self.standing() is not Standing.OPEN:
                    self._wake.clear()
                    await wait_for(self._wake, _POLL_SECONDS)
        return msgspec.structs.replace(self.state(), primary=self._successor(), previous_primary=self.hooks.me)

    def _successor(self) -> str:
        primary = self.state().primary
        return primary if self.is_current() and primary != self.hooks.me else ""

    def _ended(self, outcome: HookExit | None, epoch: int | None = None) -> None:
        assert self._record is not None
        record, has_run = self._record, False
        if outcome is not None:
            has_failed, has_run = outcome.status not in (0, ENDED), outcome.began and outcome.status != ENDED
            self.history.add(
                Event.HOOK, f"{record.running}: {outcome.text}", epoch=epoch, detail={"failed": has_failed}
            )
            failed = HookFailure(record.running, outcome.text, self.now_ms()) if has_failed else None
            record = msgspec.structs.replace(record, failed=failed)
        self._keep(rules.ended(record, has_run=has_run))

    # --- the file --------------------------------------------------------------------------------------

    def _begin_record(self, state: ClusterState) -> None:
        if self._record is None and self._is_used and self.is_current():
            self._keep(rules.first_record(self.cluster_id, state, self.hooks.me))

    def _keep(self, record: RoleRecord) -> None:
        if record != self._record:
            self._record = record
            self._saved = asyncio.wrap_future(self._saving.submit(FILE.try_save, self.directory, record))


@dataclasses.dataclass(kw_only=True)
class SwitchoverHook:
    """Asks `before_switchover` before the leader carries out an operator's request that moves the primary.

    The hook runs outside the leader's loop, and the log holds nothing until it has agreed. So it delays no failover.
    A planned stop of mysqld does not ask: mysqld stops anyway, and a refusal would only turn it into a failover.

    `ask(member, planned, seconds)` calls `serve` on another member.
    `earlier_hooks(seconds)` waits for this host's `after_promote` and `after_demote`, and says whether they ended."""

    hooks: Hooks
    leader: Leader
    state: Callable[[], ClusterState]
    leader_name: Callable[[], str]
    ask: Callable[[str, PlannedSwitchover, float], Awaitable[Verdict | None]]
    then: Callable[[PlannedRequest, bool, Callable[[], bool]], Awaitable[OperationResult]]  # `Grace.carry_out`
    earlier_hooks: Callable[[float], Awaitable[bool]]

    def __post_init__(self) -> None:
        self._is_asking = False
        self._running: asyncio.Task[Verdict] | None = None

    @property
    def seconds_max(self) -> float:
        """The longest time until a verdict: the wait for earlier hooks, then the hook itself."""
        return 2 * (self.hooks.timeout + SPARE_SECONDS)

    # --- on the leader ---------------------------------------------------------------------------------

    async def carry_out(
        self, request: PlannedRequest, *, dry_run: bool, is_wanted: Callable[[], bool]
    ) -> OperationResult:
        """Like `Leader.carry_out`. `is_wanted()` is False once the operator has hung up."""
        if BEFORE_SWITCHOVER not in self.hooks.programs or not isinstance(request, SwitchoverRequest | RemoveRequest):
            return await self.then(request, dry_run, is_wanted)
        plan = move = await self.then(request, True, is_wanted)
        state = self.state()
        if isinstance(request, RemoveRequest) and plan.plan:
            if request.name != state.primary:
                return await self.leader.carry_out(request, dry_run=dry_run)
            move = await self.leader.carry_out(SwitchoverRequest(by=request.by), dry_run=True)
        if not move.plan:
            return move
        if dry_run:
            steps = (f"the hook {BEFORE_SWITCHOVER} runs, and may refuse", *plan.plan)
            return msgspec.structs.replace(plan, plan=steps, hook_seconds=self.seconds_max)
        if refusal := await self._refusal(state, PlannedSwitchover(state.epoch, move.target, request.by), is_wanted):
            return refused([refusal])
        if isinstance(request, SwitchoverRequest):  # the hook has agreed to this target only
            request = msgspec.structs.replace(request, target=move.target)
        return await self.then(request, False, is_wanted)

    async def _refusal(
        self, state: ClusterState, planned: PlannedSwitchover, is_wanted: Callable[[], bool]
    ) -> Refusal | None:
        if self._is_asking:
            return Refusal(Reason.CHANGE_UNDER_WAY, f"another switchover waits for the hook {BEFORE_SWITCHOVER}")
        self._is_asking = True
        asking = asyncio.create_task(self._verdict(state, planned))
        try:
            while not asking.done() and not self._cancellation(state, is_wanted):
                await asyncio.wait([asking], timeout=_VERDICT_POLL_SECONDS)
            if not asking.done():
                cancellation = self._cancellation(state, is_wanted)
                assert cancellation is not None
                await self._record(state.primary, cancellation.text, planned)
                return cancellation
            host, (agrees, text) = asking.result()
            lines = text.split("\n")  # only the person who has asked gets the second one, with the hook's output
            await self._record(host, lines[0], planned)
        finally:
            asking.cancel()
            self._is_asking = False
        if not agrees:
            text = f"the hook {BEFORE_SWITCHOVER} on {host} refused the switchover to {planned.target}: {lines[-1]}"
            return Refusal(Reason.HOOK_REFUSED, text, host, "nothing was changed. Remove the cause, then try again")
        return self._cancellation(state, is_wanted)

    def _cancellation(self, before: ClusterState, is_wanted: Callable[[], bool]) -> Refusal | None:
        if self.state().epoch != before.epoch:
            return Refusal(Reason.CHANGE_UNDER_WAY, "no switchover: another change of primary began during the hook")
        if not is_wanted():
            return Refusal(Reason.HOOK_REFUSED, "no switchover: the request was cancelled during the hook")
        return None

    async def _record(self, host: str, text: str, planned: PlannedSwitchover) -> None:
        """Write to the history at once, so that the entry is there when the operator gets the answer."""
        why = f"{BEFORE_SWITCHOVER}: {text}"
        detail: dict[str, str | int | float | bool] = {"target": planned.target}
        await self.leader.commit(
            Record(kind=Event.HOOK, member=host, epoch=planned.epoch, why=why, by=planned.by, detail=detail)
        )

    async def _verdict(self, state: ClusterState, planned: PlannedSwitchover) -> tuple[str, Verdict]:
        """Run the hook on the primary. If its controller is silent or lacks the hook: on the target, else here."""
        for host in (state.primary, planned.target):
            if host == self.hooks.me:
                break
            if not self.leader.unheard([host]) and (verdict := await self.ask(host, planned, self.seconds_max)):
                return host, verdict
        return self.hooks.me, await self._run(planned)

    # --- on the host that runs it ----------------------------------------------------------------------

    async def serve(self, member: str, planned: PlannedSwitchover) -> Verdict | None:
        """Run the hook because `member` asks for it. Return None if this host has no such hook."""
        if BEFORE_SWITCHOVER not in self.hooks.programs:
            return None
        if member != self.leader_name():
            return False, f"cannot run it: {member} is not the leader"
        return await self._run(planned)

    async def _run(self, planned: PlannedSwitchover) -> Verdict:
        if self._running is not None and not self._running.done():
            return False, "cannot run it: it still runs for an earlier request"
        self._running = asyncio.create_task(self._run_in_turn(planned))
        return await asyncio.shield(self._running)

    async def _run_in_turn(self, planned: PlannedSwitchover) -> Verdict:
        if not await self.earlier_hooks(self.hooks.timeout + SPARE_SECONDS / 2):
            return False, "cannot run it: earlier hooks of this host have not ended"
        state = self.state()
        if state.epoch > planned.epoch:
            return False, "cannot run it: another change of primary has begun"
        about = {
            "RAFTCTL_TARGET": planned.target,
            "RAFTCTL_TARGET_ADDRESS": _mysql_address(state, planned.target),
            "RAFTCTL_REQUESTED_BY": planned.by,
        }
        outcome = await self.hooks.run(BEFORE_SWITCHOVER, state, about)
        return outcome.status == 0, "\n".join(filter(None, [outcome.text, outcome.output and outcome.full_text]))
