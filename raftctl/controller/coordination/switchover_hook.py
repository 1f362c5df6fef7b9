"""Ask the hook `before_switchover` before the leader carries out an operator's request that moves the primary.

The hook runs outside the leader's loop, and the log holds nothing until it has agreed. So it delays no failover.
A planned stop of mysqld does not ask: mysqld stops anyway, and a refusal would only turn it into a failover."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from raftctl.cluster.commands import Record
from raftctl.cluster.events import Event
from raftctl.cluster.request_bodies import PlannedRequest, RemoveRequest, SwitchoverRequest
from raftctl.cluster.state import ClusterState
from raftctl.controller.coordination.hooks import Hooks, mysql_address
from raftctl.controller.coordination.leader import Leader
from raftctl.controller.coordination.messages import OperationResult, PlannedSwitchover, refused
from raftctl.hosts.hook_launcher import SPARE_SECONDS
from raftctl.planner.refusal import Reason, Refusal

BEFORE_SWITCHOVER: Final = "before_switchover"
_POLL_SECONDS: Final = 0.1

Verdict = tuple[bool, str]
"""Whether the hook agrees, and one line that says how it ended."""


@dataclasses.dataclass(kw_only=True)
class SwitchoverHook:
    """`ask(member, planned, seconds)` calls `serve` on another member.

    `earlier_hooks(seconds)` waits for this host's `after_promote` and `after_demote`, and says whether they ended."""

    hooks: Hooks
    leader: Leader
    state: Callable[[], ClusterState]
    leader_name: Callable[[], str]
    ask: Callable[[str, PlannedSwitchover, float], Awaitable[Verdict | None]]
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
            return await self.leader.carry_out(request, dry_run=dry_run)
        plan = move = await self.leader.carry_out(request, dry_run=True)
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
        return await self.leader.carry_out(request)

    async def _refusal(
        self, state: ClusterState, planned: PlannedSwitchover, is_wanted: Callable[[], bool]
    ) -> Refusal | None:
        if self._is_asking:
            return Refusal(Reason.CHANGE_UNDER_WAY, f"another switchover waits for the hook {BEFORE_SWITCHOVER}")
        self._is_asking = True
        asking = asyncio.create_task(self._verdict(state, planned))
        try:
            while not asking.done() and not self._overtaken(state, is_wanted):
                await asyncio.wait([asking], timeout=_POLL_SECONDS)
            if not asking.done():
                overtaken = self._overtaken(state, is_wanted)
                assert overtaken is not None
                await self._record(state.primary, overtaken.text, planned)
                return overtaken
            host, (agrees, text) = asking.result()
            await self._record(host, text, planned)
        finally:
            asking.cancel()
            self._is_asking = False
        if not agrees:
            text = f"the hook {BEFORE_SWITCHOVER} on {host} refused the switchover to {planned.target}: {text}"
            return Refusal(Reason.HOOK_REFUSED, text, host, "nothing was changed. Remove the cause, then try again")
        return self._overtaken(state, is_wanted)

    def _overtaken(self, before: ClusterState, is_wanted: Callable[[], bool]) -> Refusal | None:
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
            "RAFTCTL_TARGET_ADDRESS": mysql_address(state, planned.target),
            "RAFTCTL_REQUESTED_BY": planned.by,
        }
        outcome = await self.hooks.run(BEFORE_SWITCHOVER, state, about)
        return outcome.status == 0, outcome.text
