"""Report the servers of `restore --into` that run on this host, so that nobody forgets one."""

from __future__ import annotations

from raftctl.controller.watchers.base import Watcher
from raftctl.member_files import side_servers
from raftctl.reports.backups import SideServer


class SideServerWatch(Watcher):
    what = "looking for restored servers"
    checks_at_start = True
    pause_seconds = 2.0

    def set_up(self) -> None:
        self.running: tuple[SideServer, ...] = ()

    async def check(self) -> None:
        self.running = await self._in_thread(side_servers.running, self._context.directory)
