"""Fence the old primary from another host, if the old primary's controller is silent.

The Raft leader tries SQL first. A leader without MySQL has no password, so other members run the SQL.
If SQL fails, the leader runs the administrator's program (`hooks.fence`), which may power off the old primary.

Promotion never waits for this fencing, which only disconnects clients sooner. Failover is safe without it:
the old primary cannot finish a write after its replicas stop acknowledging (rule R3)."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
from collections.abc import Awaitable, Callable, Collection
from typing import Final

from raftctl.cluster.commands import Cause
from raftctl.cluster.events import Event
from raftctl.cluster.names import FENCER_USER
from raftctl.cluster.state import ClusterState, Phase
from raftctl.controller.coordination.history import History
from raftctl.controller.coordination.hooks import Hooks
from raftctl.controller.fencing import SOURCES_SECONDS
from raftctl.controller.process.tasks import start_task
from raftctl.errors import MySQLError
from raftctl.host_port import split_address
from raftctl.mysql import fencing
from raftctl.mysql.connection.certificates import expect
from raftctl.mysql.connection.client import Endpoint, Password, connect
from raftctl.mysql.sources.threads import applies, end_channels
from raftctl.planner.engines import rules_for

logger = logging.getLogger(__name__)

CONNECT_SECONDS: Final = 1.0
OFFLINE_SECONDS: Final = 1.0
SESSIONS_SECONDS: Final = 1.0
READ_ONLY_SECONDS: Final = 2.0


@dataclasses.dataclass(kw_only=True)
class OutsideFence:
    """Stops writes on the old primary over the network, from another host.

    `password`: the MySQL password of FENCER_USER, or None if this member has no MySQL.
    `leads()`: whether this member is the Raft leader.
    `current(timeout)`: returns the cluster state, confirmed by a majority. Raises TimeoutError.
    `ask(member, epoch)`: asks another member to stop the writes."""

    me: str
    password: Password | None
    hooks: Hooks
    leads: Callable[[], bool]
    connected: Callable[[], Collection[str]]
    state: Callable[[], ClusterState]
    current: Callable[[float], Awaitable[ClusterState]]
    ask: Callable[[str, int], Awaitable[tuple[str, bool]]]
    history: History
    locate: Callable[[str], tuple[str, int]] = split_address

    def state_changed(self, before: ClusterState, after: ClusterState) -> None:
        """When a failover begins, fence the old primary if its controller seems down."""
        begins = after.phase is Phase.FAILOVER and after.epoch != before.epoch
        if not begins or not self.leads() or after.previous_primary not in after.members:
            return
        if not rules_for(after.engine).needs_lease:
            return  # MySQL's group itself stops a primary that lost the majority
        if after.previous_primary == self.me:
            return  # this controller fences its own mysqld; the `fence` hook would switch this host off
        if after.failover_cause == Cause.HOST_SILENT or after.previous_primary not in self.connected():
            start_task(self._fence(after))

    async def _fence(self, state: ClusterState) -> None:
        member = state.members[state.previous_primary]
        if self.password is not None:
            outcome, fenced = await asyncio.to_thread(self._through_mysql, state)
        else:
            outcome, fenced = await self._through_others(state)
        detail: dict[str, str | int | float | bool] = {"mysql": outcome}
        again = self.state().primary == member.name  # if it is the primary again, the hook must not switch it off
        if not fenced and not again and "fence" in self.hooks.programs:
            host = split_address(member.raft)[0]
            about = {"RAFTCTL_FENCE_MEMBER": member.name, "RAFTCTL_FENCE_ADDRESS": host}
            status, outcome, *_ = await self.hooks.run("fence", state, about)
            fenced, detail["hook"] = status == 0, outcome
        detail["fenced"] = fenced
        why = f"{'fenced' if fenced else 'not reached'}: {outcome}"
        logger.warning("tried to fence %s from another host; %s", member.name, why)
        self.history.add(Event.FENCE_FROM_OUTSIDE, why, epoch=state.epoch, member=member.name, detail=detail)

    async def _through_others(self, state: ClusterState) -> tuple[str, bool]:
        """Ask other members to fence the old primary.

        Ask every connected voter that has MySQL, because some of them may not reach the old primary. The other members
        may be many and far away, so they are the last resort."""
        connected = set(self.connected()) - {state.previous_primary}
        able = [name for name, member in state.members.items() if member.mysql and name in connected]
        able = [name for name in able if state.members[name].vote] or able
        outcomes = await asyncio.gather(*(self.ask(name, state.epoch) for name in able))
        return max(outcomes, key=lambda outcome: outcome[1], default=("no other member with MySQL is connected", False))

    async def serve(self, epoch: int) -> tuple[str, bool]:
        """Fence the old primary at the leader's request. `epoch` identifies the failover.

        Return a message, and whether the old primary now refuses writes. Never raises."""
        try:
            state = await self.current(CONNECT_SECONDS)
        except TimeoutError:
            return "no majority confirms the failover", False
        is_back = state.phase is Phase.STEADY and state.previous_primary in self.connected()
        if self.password is None or state.epoch != epoch or state.previous_primary not in state.members or is_back:
            return "this failover is over", False
        return await asyncio.to_thread(self._through_mysql, state)

    def _through_mysql(self, state: ClusterState) -> tuple[str, bool]:
        """Fence the old primary's mysqld with SQL. Return a message, and whether it succeeded."""
        member = state.members[state.previous_primary]
        assert self.password is not None
        assert member.mysql is not None
        server = state.certificates.get(member.name)
        if server is None:
            return "the certificate of its mysqld is not known", False
        host, port = self.locate(member.mysql)
        there = Endpoint(user=FENCER_USER, password=self.password, host=host, port=port, tls=expect(server))
        try:
            with connect(there, connect_timeout=CONNECT_SECONDS, timeout=READ_ONLY_SECONDS) as conn:
                if self.state().primary == member.name:
                    return "it is the primary again", False
                if state.sources and applies(conn):
                    end_channels(conn, seconds=SOURCES_SECONDS)
                fencing.set_offline(conn, timeout=OFFLINE_SECONDS)
                fencing.end_client_sessions(conn, timeout=SESSIONS_SECONDS)
                if fencing.set_super_read_only(conn, timeout=READ_ONLY_SECONDS):
                    return "its mysqld is offline and read-only", True
                return "its mysqld is offline; its waiting commits cannot be acknowledged", True
        except MySQLError as error:
            return f"its mysqld: {error}", False
