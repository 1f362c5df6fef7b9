"""Members that find something out about a source, and share one log."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

from raftctl.cluster.state import CLUSTER_VERSION, OutsideSource, SourceLogin
from raftctl.controller.watchers.sources.findings import SourceFindingsWatch
from tests.support.builders.instant_log import InstantLog
from tests.support.builders.planner_builders import a_state
from tests.support.builders.watched_mysqld import a_mysqld

SOURCE = OutsideSource("old", "0123abcd", SourceLogin("old", 3306, "move"), server_uuid="theirs")
CHANNEL = SOURCE.channel


class Members:
    """Without `has_leader`, each proposal is lost."""

    def __init__(self, directory: Path, version: int = CLUSTER_VERSION) -> None:
        self.log = InstantLog(a_state(sources={SOURCE.name: SOURCE}, cluster_version=version))
        self.directory, self.has_leader = directory, True

    def start(self, name: str, *, confirmed: bool = True) -> SourceFindingsWatch:
        """Return the watcher of a controller that has just started."""
        (directory := self.directory / name).mkdir(exist_ok=True)
        context = SimpleNamespace(
            me=name, directory=directory, log=self.log, report_now=lambda: None, ask_leader=self._ask_leader
        )
        mysqld = a_mysqld(context)
        mysqld.confirmed = confirmed
        return mysqld.watcher(SourceFindingsWatch)

    def files(self, name: str) -> list[str]:
        return sorted(file.name for file in (self.directory / name).iterdir())

    async def _ask_leader(self, request) -> None:
        if self.has_leader:
            await self.log.propose(request.command)
