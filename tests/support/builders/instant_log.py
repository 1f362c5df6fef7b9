"""A cluster log without Raft, and the leader's part in changing settings."""

from __future__ import annotations

import asyncio
from typing import Any

from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import Outcome
from raftctl.cluster.settings.timers import asked_for
from raftctl.cluster.state import ClusterState
from raftctl.cluster.versions import CLUSTER_VERSION
from raftctl.consensus.types import Entry, EntryKind
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.leader import commit
from raftctl.controller.coordination.messages import OperationResult
from raftctl.migrations.log import edge
from raftctl.planner.settings.timers import next_step
from raftctl.planner.view import ClusterView
from tests.support.builders.planner_builders import a_state, a_view


class _Raft:
    def __init__(self, log: InstantLog) -> None:
        self._log = log

    async def propose(self, data: bytes, timeout: float) -> Outcome:
        self._log.entries.append(data)
        return self._log.apply(Entry(len(self._log.entries), 1, EntryKind.COMMAND, data))


class InstantLog(ClusterLog):
    """Commits each proposal at once. `entries` are the encoded commands."""

    def __init__(self, state: ClusterState | None = None) -> None:
        super().__init__()
        self.load_snapshot(edge.write_snapshot(state or a_state()))
        self.attach(_Raft(self))
        self.entries: list[bytes] = []

    def append(self, command: c.AnyCommand) -> Outcome:
        return asyncio.run(self.propose(command))

    def view(self, *, listening: float = 0.0, **serials: Any) -> ClusterView:
        """Every member confirms the newest timers, unless `serials` has another serial for it, or "silent"."""
        view, members = a_view(self.state), {}
        for name, seen in view.members.items():
            serial = serials.get(name, self.timers.serial)
            if serial != "silent":
                members[name] = replace(seen, report=replace(seen.report, timers=serial, knows_version=CLUSTER_VERSION))
        return replace(view, members=members, listening_seconds=listening, lease_timeout=self.timers.lease_timeout)

    def set(self, **changes: Any) -> OperationResult:
        wanted = replace(asked_for(self.state), **changes)
        command = c.ChangeSettings(replaces=self.state.settings_number, settings=wanted)
        return asyncio.run(commit(self, command))

    def advance(self, **view: Any) -> None:
        if step := next_step(self.state, self.view(**view)):
            assert self.append(step).applied

    def change(self, **changes: Any) -> None:
        assert self.set(**changes).applied
        self.advance()
