"""What a controller does before a stop that lasts. `planner/primary/controller_stop.py` has the decisions.

It works as usual meanwhile. Only a stop that is known to last counts: in doubt, the controller is expected back."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
import os
from collections.abc import Awaitable, Callable
from typing import Final

from raftctl.cluster.state import ClusterState
from raftctl.controller.coordination.messages import CONTROLLER_STOPS, MemberRequest, OperationResult
from raftctl.controller.process.tasks import notify, until
from raftctl.errors import HostError
from raftctl.hosts.services import ServiceManager
from raftctl.member_files import restore_mark
from raftctl.member_files.layout import HostLayout
from raftctl.planner.primary.controller_stop import is_switching, may_leave, refuse_stop_switchover
from raftctl.planner.refusal import Refusal
from raftctl.raftnode.raft_node import RaftStatus
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.waiting import Deadline

logger = logging.getLogger(__name__)

SERVICE_SECONDS: Final = 2.0
TOGETHER_SECONDS: Final = 1.5  # controllers that one command stops on several hosts have ended within this time
ASKING_SECONDS: Final = 4.0  # many refusals last only a moment, and so does an election
SWITCHOVER_SECONDS: Final = 35.0  # by then, the leader has cancelled a switchover that does not advance
ROLE_SECONDS: Final = 10.0
STOP_SECONDS: Final = 90  # for all of this, the hooks and the stop itself, instead of the unit's TimeoutStopSec
_EXTENSION: Final = f"EXTEND_TIMEOUT_USEC={STOP_SECONDS * 1_000_000}"
_POLL_SECONDS: Final = 0.05
_ASKING_PAUSE_SECONDS: Final = 0.25


async def stop_lasts(services: ServiceManager, layout: HostLayout, state_directory: str) -> bool:
    """Whether the service manager stops this controller for good, and raftctl itself has not asked for that."""

    def look() -> bool:
        is_own = os.path.lexists(layout.restart_pending)
        is_restored = os.path.lexists(f"{state_directory}/{restore_mark.HOLD.name}")
        return not (is_own or is_restored) and services.is_controller_stopped_for_good(timeout=SERVICE_SECONDS)

    try:
        return await asyncio.wait_for(asyncio.to_thread(look), SERVICE_SECONDS)
    except (HostError, TimeoutError) as error:
        why = str(error) or "timeout"
        logger.warning("cannot tell a stop from a restart, so the other members expect this one back: %s", why)
        return False


@dataclasses.dataclass(kw_only=True)
class Shutdown:
    """`ask(request, timeout)` goes to the leader, and never raises."""

    me: str
    state: Callable[[], ClusterState]
    raft: Callable[[], RaftStatus]
    report: Callable[[], MemberReport]
    ask: Callable[[MemberRequest, float], Awaitable[OperationResult]]

    def __post_init__(self) -> None:
        self._deadline: Deadline | None = None  # for the switchovers that others begin during this stop
        self._has_asked = False  # for a switchover. One that was aborted is not tried again

    async def prepare(self) -> None:
        """Switch over, if the primary is here. Return when the switchover has ended, or has taken too long."""
        notify(_EXTENSION)
        epoch = self.state().epoch
        if self._has_the_primary():
            await self._switch_over()
        await self.finish_switchover(since=epoch)

    async def finish_switchover(self, *, since: int) -> None:
        """Stay for a switchover that is under way, or has begun after the epoch `since`, whoever has asked for it.

        If that makes this member the primary, switch over again."""
        if not is_switching(self.state()) and self.state().epoch == since:
            return
        await self._await_switchover()
        if self._has_the_primary() and not self._has_asked:
            notify(_EXTENSION)
            self._deadline = None
            await self._switch_over()
            await self._await_switchover()

    async def _await_switchover(self) -> None:
        logger.info("this controller stops when the change of the primary has ended")
        self._deadline = self._deadline or Deadline(SWITCHOVER_SECONDS)
        has_ended = await until(
            lambda: not is_switching(self.state()), timeout=self._deadline.left, every=_POLL_SECONDS
        )
        if not (has_ended and await until(self._may_leave, timeout=ROLE_SECONDS, every=_POLL_SECONDS)):
            logger.warning("this controller stops although the change of the primary is not complete")

    def _has_the_primary(self) -> bool:
        mysql = self.report().mysql
        return mysql is not None and mysql.state is MySQLState.PRIMARY and self.state().primary == self.me

    async def _switch_over(self) -> None:
        self._has_asked = True
        await until(self._refusal, timeout=TOGETHER_SECONDS, every=_POLL_SECONDS)
        if why := await self._begin_switchover():
            logger.warning("no switchover before this stop: %s", why)

    async def _begin_switchover(self) -> str:
        """Return why none has begun, "" if one has."""
        deadline = Deadline(ASKING_SECONDS)
        while not is_switching(self.state()):
            if refusal := self._refusal():
                return refusal.text
            result = await self.ask(CONTROLLER_STOPS, ASKING_SECONDS)
            if result.applied:
                return await self._learn(result.index)
            if deadline.has_passed:
                return result.text
            await asyncio.sleep(_ASKING_PAUSE_SECONDS)
        return ""

    async def _learn(self, index: int) -> str:
        has_learned = await until(
            lambda: self.raft().applied_index >= index, timeout=ASKING_SECONDS, every=_POLL_SECONDS
        )
        return "" if has_learned else "the leader's decision has not arrived"

    def _refusal(self) -> Refusal | None:
        raft = self.raft()
        return refuse_stop_switchover(self.state(), self.me, voters=raft.voters, running=raft.connected)

    def _may_leave(self) -> bool:
        return may_leave(self.state(), self.report())
