"""Change the cluster's settings as the leader, the Raft timers included (`cluster/timers.py`)."""

from __future__ import annotations

import asyncio

import msgspec

from raftctl.cluster.apply import apply
from raftctl.cluster.commands import ChangeSettings
from raftctl.cluster.rejection import Rejection
from raftctl.cluster.timers import times_of, with_times
from raftctl.consensus.types import NotLeader
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.operations import OUTCOME_UNKNOWN, OperationResult, refused, rejected
from raftctl.planner.timers import begin_change, next_step, refuse_change
from raftctl.planner.versions import raise_version
from raftctl.planner.view import ClusterView
from raftctl.raftnode.raft_node import ProposalLost


class SettingsChanger:
    """Makes one change at a time. Call it only on a leader whose state is current.

    Its methods raise NotLeader, ProposalLost and TimeoutError."""

    def __init__(self, log: ClusterLog) -> None:
        self._log = log
        self._lock = asyncio.Lock()

    async def change(self, command: ChangeSettings, view: ClusterView, *, me: str) -> OperationResult:
        """Carry out an operator's command. `apply` gets the other settings first, because it may reject them."""
        async with self._lock:
            log, wanted = self._log, command.settings
            if command.replaces != log.state.settings_number:
                return rejected(Rejection.STALE)
            retimes = times_of(wanted) != log.timers.wanted
            if retimes and (refusals := refuse_change(log.state, view, wanted, first=log.stored.settings)):
                return refused(refusals)
            others = with_times(wanted, *times_of(log.stored.settings))
            alone = retimes and others == log.stored.settings
            if not alone:
                stored = msgspec.structs.replace(command, replaces=log.stored.settings_number, settings=others)
                if refusal := await self._raise_version_for(stored, view):
                    return refusal
                if rejection := (await log.propose(stored)).rejection:
                    return rejected(rejection)
            if retimes:
                timers, why = begin_change(log.timers, wanted, stored_number=log.stored.settings_number, alone=alone)
                try:
                    outcome = await log.propose(timers.record(log.state, member=me, why=why, by=command.by))
                except (NotLeader, ProposalLost, TimeoutError) as error:
                    if alone:
                        raise
                    return _by_half(str(error) or "no majority of the controllers confirmed them in time")
                if log.timers != timers:  # a record whose proposal had timed out came first
                    stale = outcome.rejection or Rejection.STALE
                    return rejected(stale) if alone else _by_half("another change of them came first")
            return OperationResult(applied=True, index=log.applied_index)

    async def _raise_version_for(self, command: ChangeSettings, view: ClusterView) -> OperationResult | None:
        """Raise the cluster version if `command` needs that. Return why not, None if the command can follow."""
        state, version = self._log.stored, command.needs_version
        if version <= state.cluster_version:
            return None
        # The version never falls, so it must not rise for a change that fails anyway.
        if rejection := apply(msgspec.structs.replace(state, cluster_version=version), command, 0)[1].rejection:
            return rejected(rejection)
        if isinstance(rise := raise_version(state, view, version, by=command.by), list):
            return refused(rise)
        await self._log.propose(rise)
        return None

    async def advance(self, view: ClusterView) -> None:
        """Write the next step of a change of the timers, if one is due."""
        log = self._log
        if log.timers_entry is None or self._lock.locked():
            return
        if step := next_step(log.stored, view, log.timers, log.timers_entry, state=log.state):
            timers, why = step
            member = log.state.primary or log.state.previous_primary
            async with self._lock:
                await log.propose(timers.record(log.state, member=member, why=why))


def _by_half(why: str) -> OperationResult:
    text = f"the other settings are changed, but the Raft timers may not be: {why}"
    hint = "check `raftctl config show`, and repeat the command if the timers are still the old ones"
    return OperationResult(applied=False, reason=OUTCOME_UNKNOWN, text=text, hint=hint)
