"""Find out whether a rebuild could succeed, before the leader takes this member out of the sync set (rule R23)."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.controller.watchers.base import Watcher
from raftctl.controller.watchers.data.kept_data import KeptDataWatch
from raftctl.errors import MySQLError
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.members.rebuilds import channels_in_the_way, is_candidate

CHECK_SECONDS: Final = 15.0


class RebuildObstacleWatch(Watcher):
    """It looks only while the leader may want a rebuild. Until it has looked, the leader asks for none."""

    what = "checking whether a rebuild could succeed"
    pause_seconds = CHECK_SECONDS
    expected = (MySQLError, OSError)

    def set_up(self) -> None:
        self._is_candidate = False
        self._found: str | None = None

    def add_facts(self, known: Circumstances, _probe: ProbeResult, /) -> Circumstances:
        return msgspec.structs.replace(known, rebuild_obstacle=self._found)

    def decided(self) -> None:
        was_candidate, self._is_candidate = self._is_candidate, is_candidate(self._context.log.state, self._report)
        if not self._is_candidate:
            self._found = None
        elif not was_candidate:
            self.poke()

    async def check(self) -> None:
        if self._is_candidate and (found := await self._find()) != self._found:
            self._found = found
            self._mysqld.poke()

    async def _find(self) -> str:
        context, report = self._context, self._report
        if channels := channels_in_the_way(context.reports(), context.me, context.log.state.primary):
            return f"it would delete the replication channels {', '.join(repr(one.name) for one in channels)}"
        try:
            await self._in_thread(self._mysqld.watcher(KeptDataWatch).require_room, report)
        except OSError as error:
            return f"its data cannot be kept: {error}"
        return await self._mysqld.clone_mismatch()
