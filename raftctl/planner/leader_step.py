"""All that the leader decides in one round. The controller and the simulation both drive this class.

One round: call `decide`, carry its verdict out, and call `applied` if the log has taken the command. Call
`state_changed` for each new state, also on a follower. `now` is monotonic, and `now_ms` is the cluster's time."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from raftctl.advice import Advice
from raftctl.cluster.commands import AnyCommand, Lockout
from raftctl.cluster.rules.maintenance import expired
from raftctl.cluster.settings.zones import is_too_near
from raftctl.cluster.state import ClusterState
from raftctl.planner.engines import rules_for
from raftctl.planner.local.pacing import ReadmissionBackoff
from raftctl.planner.members.absences import end_of_stop
from raftctl.planner.plans import Verdict
from raftctl.planner.primary.handover import quicker_leaders
from raftctl.planner.primary.lease import next_leaders
from raftctl.planner.refusal import REJOIN, Reason, Refusal
from raftctl.planner.settings.timers import next_step
from raftctl.planner.settings.variables import take_back
from raftctl.planner.view import ClusterView


def _by_engine(state: ClusterState, view: ClusterView) -> Verdict:
    return rules_for(state.engine).decide(state, view)


class LeaderStep:
    """Only tests pass a `planner`."""

    def __init__(self, planner: Callable[[ClusterState, ClusterView], Verdict] = _by_engine) -> None:
        self._planner = planner
        self._readmissions = ReadmissionBackoff()

    def decide(
        self, state: ClusterState, view: ClusterView, *, leader: str, now: float, now_ms: int, is_time_settled: bool
    ) -> Verdict:
        """The engine's planner comes first. A pause or a drain expires only once `is_time_settled`."""
        resting = self._readmissions.resting(state.epoch, now)
        verdict = self._planner(state, replace(view, resting=tuple(resting)))
        command = (
            self._with_count(verdict.command, state, now)
            or (expired(state, now_ms) if is_time_settled else None)
            or take_back(state, view)
            or end_of_stop(state, view, now_ms)
        )
        successors = next_leaders(state, view, verdict)
        if not (successors or command):
            successors = quicker_leaders(state, view, leader)
            command = None if successors else next_step(state, view)
        refusals = (*verdict.refusals, *(_rests(member, lockouts) for member, lockouts in resting.items()))
        return replace(verdict, command=command, refusals=refusals, successors=successors)

    def _with_count(self, command: AnyCommand | None, state: ClusterState, now: float) -> AnyCommand | None:
        if isinstance(command, Lockout) and (number := self._readmissions.number(command.member, state.epoch, now)) > 1:
            return replace(command, why=f"{command.why} ({number} lockouts in a row)")
        return command

    def applied(self, command: AnyCommand, before: ClusterState, now: float) -> None:
        """Take a command of `decide` that the log has applied to the state `before`."""
        if isinstance(command, Lockout) and _has_failed(before, command.member):
            self._readmissions.locked_out(command.member, before.epoch, now)

    def state_changed(self, before: ClusterState, after: ClusterState, now: float) -> None:
        for member in set(before.locked) - set(after.locked):  # also after `raftctl member rejoin`
            self._readmissions.admitted(member, after.epoch, now)


def _has_failed(state: ClusterState, member: str) -> bool:
    """Whether a lockout of this replica counts as flapping: raftctl has no reason of its own for it."""
    becomes_passive = member in state.acknowledgers and is_too_near(state, member, state.primary)
    is_planned = member in state.rebuilds or member in state.comparisons.differing or becomes_passive
    return state.engine.traits.counts_acks and not is_planned


def _rests(member: str, lockouts: int) -> Refusal:
    text = f"{member} was locked out {lockouts} times in a row, so it is admitted after a pause"
    return Refusal(Reason.FLAPPING, Advice(f"{text}. ", REJOIN.about(member), " admits it now"), member)
