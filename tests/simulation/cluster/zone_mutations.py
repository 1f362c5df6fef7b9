"""Break the safety of rule R20 on purpose, as `cluster.mutations` does with the other rules."""

from __future__ import annotations

import msgspec

from raftctl.cluster import commands as c
from raftctl.cluster.settings.zones import is_too_near, passive_under
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.plans import LocalContext, LocalPlan, Verdict
from raftctl.planner.view import ClusterView
from raftctl.reports.observation import MySQLObservation
from tests.simulation.cluster.world import Rules

replace = msgspec.structs.replace


class PassiveAcknowledges(Rules):
    """R20: let the controller of a passive replica turn semi-sync on."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        return super().decide_local(replace(state, passive=()), me, seen, context)


class PassiveTestifies(Rules):
    """R3: let a fenced passive replica stand in for one that acknowledges."""

    def _counted(self, state: ClusterState) -> ClusterState:
        more = state.required_acks + len(state.passive)
        return replace(state, passive=(), required_acks=more) if state.phase is Phase.FAILOVER else state

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        return super().apply(self._counted(state), command, index)

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        return super().decide(self._counted(state), view)


class PassiveAtOnce(Rules):
    """R20: make a replica passive by the log alone, without a lockout."""

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        after = super().apply(state, command, index)
        if isinstance(command, c.Lockout) and is_too_near(state, command.member, state.last_primary):
            return replace(after, locked=state.locked, passive=tuple(sorted({*state.passive, command.member})))
        return after


class PassiveUnasked(Rules):
    """R20: let a switchover make a replica passive that may be connected to the target."""

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        if isinstance(command, c.Promote) and state.phase is Phase.SWITCHOVER:
            passive = passive_under(state, command.target, state.sync_set)
            command = replace(command, sync_set=state.sync_set, locked=state.locked, passive=passive)
        return super().apply(state, command, index)


class PromotesWithoutPassive(Rules):
    """R20: let all replicas acknowledge to a new primary."""

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        return super().apply(state, replace(command, passive=()) if isinstance(command, c.Promote) else command, index)


class StrictFallsBack(Rules):
    """R20: go on in one zone, whatever the policy."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        return super().decide(replace(state, settings=replace(state.settings, durability_policy="available")), view)


class LowersBeforeLockout(Rules):
    """R20: lower k to 1 while a replica in the primary's zone still acknowledges."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        if state.phase is Phase.STEADY and state.settings.durability == "zone" and state.source_acks > 1:
            return Verdict(c.ChangeAcks(based_on=state.version, required_acks=1, source_acks=1, why=""))
        return super().decide(state, view)
