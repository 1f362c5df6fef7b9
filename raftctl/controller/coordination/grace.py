"""Before a requested switchover begins, let the transactions that are open now finish.

Writes go on meanwhile, and the log holds nothing. So a long transaction costs the other clients no pause, a failover
does not wait, and a command that ends leaves nothing behind."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from raftctl.cluster.request_bodies import PlannedRequest, SwitchoverRequest
from raftctl.cluster.state import ClusterState
from raftctl.controller.coordination.leader import Leader
from raftctl.controller.coordination.messages import OperationResult, refused
from raftctl.planner.evidence.reports import may_drain
from raftctl.planner.refusal import Reason, Refusal
from raftctl.reports import clients
from raftctl.reports.clients import YOUNG_SECONDS, ClientSession
from raftctl.waiting import Deadline

_POLL_SECONDS: Final = 0.1


@dataclasses.dataclass(kw_only=True)
class Grace:
    """`transactions_of(primary)` returns what a switchover would break there; None if that does not answer."""

    leader: Leader
    state: Callable[[], ClusterState]
    transactions_of: Callable[[str], Awaitable[list[ClientSession] | None]]

    async def carry_out(self, request: PlannedRequest, dry_run: bool, is_wanted: Callable[[], bool]) -> OperationResult:
        """Like `Leader.carry_out`. `is_wanted()` is False once the operator has hung up."""
        if not isinstance(request, SwitchoverRequest):
            return await self.leader.carry_out(request, dry_run=dry_run)
        plan, state = await self.leader.carry_out(request, dry_run=True), self.state()
        primary, grace = state.primary, state.settings.switchover_grace
        report = self.leader.view().report(state, primary)
        if not (plan.plan and report and may_drain(state, report)):
            return await self.leader.carry_out(request, dry_run=dry_run)
        waiting = latest = await self.transactions_of(primary) or []
        if dry_run:
            steps = (*clients.steps_of_drain(primary, grace, waiting), *plan.plan)
            return msgspec.structs.replace(plan, plan=steps, grace_seconds=grace)
        is_late, deadline = bool(waiting), Deadline(grace)
        while waiting and not deadline.has_passed and is_wanted() and self.state().primary == primary:
            await asyncio.sleep(min(_POLL_SECONDS, deadline.left))
            if (answer := await self.transactions_of(primary)) is not None:
                waiting, latest = clients.still_open(waiting, answer), answer
        if self.state().primary != primary or (is_late and not is_wanted()):
            text = "no switchover: the request was cancelled, or another change of primary began"
            return refused([Refusal(Reason.CHANGE_UNDER_WAY, text)])
        if changing := [one for one in latest if one.changes_schema and (one in waiting or one.exceeds(YOUNG_SECONDS))]:
            text = f"writes would wait for a schema change on {primary}: {clients.named(changing)}"
            hint = "nothing was changed. Wait until it has ended, or end it with KILL"
            return refused([Refusal(Reason.CHANGE_UNDER_WAY, text, primary, hint)])
        return await self.leader.carry_out(request)
