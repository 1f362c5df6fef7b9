"""Break each part of rule R16 on purpose, as `cluster.mutations` does with the other rules."""

from __future__ import annotations

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence.high_water import Held, HighWater, accepting_loss
from raftctl.planner.local import actions as do
from raftctl.planner.local.memory import Memory
from raftctl.planner.plans import LocalContext, LocalPlan, Verdict
from raftctl.planner.view import ClusterView, Seen
from raftctl.reports.observation import MySQLObservation
from tests.simulation.cluster.world import Rules

replace = msgspec.structs.replace


class _Misremembers(Rules):
    def before_look(self, water: HighWater, state: ClusterState, me: str) -> None:
        raise NotImplementedError

    def memory(self, me: str, now: float, held: Held) -> Memory:
        memory, before_look = super().memory(me, now, held), self.before_look

        class Tampered(HighWater):
            def note(self, state: ClusterState, me: str, session: int, seen: MySQLObservation, now: float) -> str:
                before_look(self, state, me)
                return super().note(state, me, session, seen, now)

        memory.high_water = Tampered(held)
        return memory


class OverlooksShorterRelayLog(_Misremembers):
    """R16: remember only what mysqld has executed."""

    def before_look(self, water: HighWater, state: ClusterState, me: str) -> None:
        water.held = replace(water.held, received=GTIDSet())


class OverlooksOlderData(_Misremembers):
    """R16: remember only what mysqld has not executed yet."""

    def before_look(self, water: HighWater, state: ClusterState, me: str) -> None:
        water.held = replace(water.held, executed=GTIDSet())


class OverlooksReset(_Misremembers):
    """R16: take each reset of the relay log for raftctl's own."""

    def before_look(self, water: HighWater, state: ClusterState, me: str) -> None:
        water.begins(do.ForgetSource())


class EveryEpochPromotes(_Misremembers):
    """R16: let the primary start afresh in each epoch, also after a cancelled switchover."""

    def before_look(self, water: HighWater, state: ClusterState, me: str) -> None:
        if state.primary == me and (state.incarnation, state.epoch) > water.held.promoted:
            water.held = Held()


class NoEpochPromotes(_Misremembers):
    """R16: hold a loss against the new primary although a person has accepted it."""

    def before_look(self, water: HighWater, state: ClusterState, me: str) -> None:
        water.held = replace(water.held, promoted=(state.incarnation, state.epoch))


class StoresNothing(Rules):
    """R16: start a controller without what its mysqld has held."""

    def memory(self, me: str, now: float, held: Held) -> Memory:
        return super().memory(me, now, Held())


class OpensWithLess(Rules):
    """R16: let a primary that has lost transactions accept writes."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        return super().decide_local(state, me, seen, replace(context, lost=GTIDSet()))


class ProvesWithLess(Rules):
    """R16: accept the proof of a previous primary that has gone backwards during the failover."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        return super().decide(state, accepting_loss(view) if state.phase is Phase.FAILOVER else view)


class ForgetsCommits(Rules):
    """R16: let the leader forget what the primary has committed."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        members = {m: replace(seen, committed=GTIDSet()) for m, seen in view.members.items()}
        return super().decide(state, replace(view, members=members))


class OverlooksUnreplicated(Rules):
    """R16: promote a replica without what the primary has outside its binary log."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        def replicated(seen: Seen) -> Seen:
            mysql = seen.report.mysql and replace(seen.report.mysql, unreplicated=GTIDSet())
            return replace(seen, report=replace(seen.report, mysql=mysql))

        return super().decide(state, replace(view, members={m: replicated(s) for m, s in view.members.items()}))


class DonatesWithLess(Rules):
    """R16: let a member copy a primary that has lost transactions."""

    def has_gone_back(self, held: Held, seen: MySQLObservation) -> bool:
        return False
