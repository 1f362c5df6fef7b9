"""Pass Raft's leadership on if the leader waits for data members that another controller hears. For both engines.

Raft keeps any leader that reaches a majority, but a failover may need more members than that.

Leadership cannot circle while the network stays as it is. `lease.better_leaders` gains the primary. The rule here never
loses the primary, and gains at least one data member."""

from __future__ import annotations

from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.plans import Verdict
from raftctl.planner.refusal import Reason
from raftctl.planner.view import ClusterView

# The failover begins by itself after this delay. A leader that hears the primary would not begin it.
_DELAYS = frozenset({Reason.STILL_HEARD, Reason.COOLDOWN})


def next_leaders(state: ClusterState, view: ClusterView, verdict: Verdict) -> tuple[str, ...]:
    """Return the voters that should lead instead of the leader that has reached `verdict`, the best one first."""
    if verdict.successors or not _is_stuck(state, view, verdict):
        return verdict.successors
    gains = {name: _gain(state, view, name) for name in view.voters}
    return tuple(sorted((name for name in gains if gains[name] > 0), key=lambda name: -gains[name]))


def _is_stuck(state: ClusterState, view: ClusterView, verdict: Verdict) -> bool:
    if verdict.command is not None or state.phase in (Phase.UNINITIALIZED, Phase.PREPARING, Phase.SWITCHOVER):
        return False
    if view.waited_seconds < state.settings.silence_deadline or any(one.reason in _DELAYS for one in verdict.refusals):
        return False
    return bool(verdict.refusals) or state.phase is not Phase.STEADY or state.is_short_of_replicas()


def _gain(state: ClusterState, view: ClusterView, voter: str) -> int:
    """Return how many more data members `voter` hears than this leader. 0 if it must not lead."""
    report = view.report(state, voter)
    if report is None or report.unheard is None:
        return 0
    if 2 * len(set(view.voters) - set(report.unheard)) <= len(view.voters):
        return 0  # it would depose this leader, and lose the election
    if view.report(state, state.primary) is not None and not report.hears_primary:
        return 0
    # A member that has just died counts for nobody, although the voter's last report is from before its deadline.
    long_ago = state.settings.silence_deadline + view.members[voter].age
    here = {name for name in state.data_members if name in view.members and view.members[name].age < long_ago}
    return len(set(state.data_members) - set(report.unheard)) - len(here)
