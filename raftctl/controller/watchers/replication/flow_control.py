"""Keep a slow secondary from throttling its MySQL group. Otherwise a handover would help only until its queue is full.

The writers ignore the queue of a member whose `group_replication_flow_control_mode` is DISABLED."""

from __future__ import annotations

from typing import Final

from raftctl import presence
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.mysql.group import plugin
from raftctl.planner.group.settings import may_fall_behind

_MARK: Final = "flow-control-off"  # raftctl has turned it off, not the DBA. A restart of mysqld turns it on again


class FlowControlWatch(Watcher):
    what = "keeping the group's flow control"
    pause_seconds = 2.0
    expected = (MySQLError, OSError)

    def set_up(self) -> None:
        self._mark = self._context.directory / _MARK
        self._is_off = presence.exists(self._mark)
        self._session = Session(self._context)

    async def check(self) -> None:
        seen, state = self._mysqld.last_probe.observation, self._context.log.state
        if seen is None or seen.group is None or not self._mysqld.confirmed:
            return
        is_due = may_fall_behind(state, seen.group, is_slow=self._mysqld.memory.is_slow, already=self._is_off)
        if is_due or self._is_off:
            await self._in_thread(self._turn_off if is_due else self._turn_on)

    def _turn_off(self) -> None:
        if plugin.has_flow_control(self._session.open()):
            self._mark.touch(0o600)
            self._is_off = True
            plugin.set_flow_control(self._session.open(), on=False)

    def _turn_on(self) -> None:
        plugin.set_flow_control(self._session.open(), on=True)
        self._mark.unlink(missing_ok=True)
        self._is_off = False
