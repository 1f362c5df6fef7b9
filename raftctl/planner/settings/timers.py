"""The steps by which the leader changes the Raft timers of a running cluster (`cluster/settings/timers.py`)."""

from __future__ import annotations

from typing import Final

from raftctl.cluster.commands import AdvanceTimers
from raftctl.cluster.settings.timers import is_settled, timers_of, times_of, what_is_wrong
from raftctl.cluster.state import ClusterState, Settings
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.view import ClusterView

OLD_LEADER_TIMEOUTS: Final = 1.25  # a former leader grants leases for one election timeout; clocks may differ


def refuse_change(state: ClusterState, wanted: Settings) -> list[Refusal]:
    """Return why the cluster must not get the timers of `wanted`. It may always go back to its previous ones."""
    if times_of(wanted) in (timers_of(state).wanted, times_of(state.settings_before or state.settings)):
        return []
    wrong = what_is_wrong(*times_of(wanted))
    return [Refusal(Reason.INVALID_SETTINGS, wrong)] if wrong else []


def next_step(state: ClusterState, view: ClusterView) -> AdvanceTimers | None:
    """Return the next step of a change, None if none is due."""
    if (timers := state.timers) is None:
        return None
    heard = {name: report.timers for name in state.members if (report := view.report(state, name))}
    # Members that are silent are not awaited. When they return, the pre-vote keeps them from causing an election.
    listened = view.listening_seconds >= state.settings.silence_deadline or heard.keys() == state.members.keys()
    if not listened or any(serial != timers.serial for serial in heard.values()):
        return None
    if not is_settled(state):
        return AdvanceTimers(serial=timers.serial, why="the timers are in force")
    # A controller shortens its own lease when it applies a shorter timeout. `listening_seconds` begins anew then.
    is_late = view.listening_seconds >= OLD_LEADER_TIMEOUTS * timers.lease_timeout
    if is_late and heard.get(state.primary) == timers.serial and timers.lease_timeout > timers.election_timeout:
        return AdvanceTimers(serial=timers.serial, why="no longer lease from before can still run")
    return None
