"""Commit a requested command. Call this only on a leader whose state is current."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from raftctl.cluster.apply import apply
from raftctl.cluster.commands import AnyCommand, ChangeSettings, InitCluster
from raftctl.cluster.timers import version_for
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.operations import OperationResult, refused, rejected
from raftctl.planner.timers import refuse_change
from raftctl.planner.versions import raise_version
from raftctl.planner.view import ClusterView


async def commit(log: ClusterLog, command: AnyCommand, view: Callable[[], ClusterView]) -> OperationResult:
    """Carry out the command. If it needs a higher cluster version, raise that first.

    Raises NotLeader, ProposalLost and TimeoutError."""
    state, version = log.state, command.needs_version
    if isinstance(command, ChangeSettings):
        if refusals := refuse_change(state, command.settings):
            return refused(refusals)
        version = version_for(state, command.settings)
    if version > state.cluster_version and not isinstance(command, InitCluster):
        # The version never falls, so it must not rise for a change that fails anyway.
        if rejection := apply(msgspec.structs.replace(state, cluster_version=version), command, 0)[1].rejection:
            return rejected(rejection)
        if isinstance(rise := raise_version(state, view(), version, by=command.by), list):
            return refused(rise)
        await log.propose(rise)
    if rejection := (await log.propose(command)).rejection:
        return rejected(rejection)
    return OperationResult(applied=True, index=log.applied_index)
