"""Whether an async member may get the role data: it must be fit, and make no other member unfit."""

from __future__ import annotations

from raftctl.cluster.state import ClusterState
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.view import ClusterView


def unfit_as_data(state: ClusterState, view: ClusterView, name: str) -> Refusal | None:
    """Return why the member, which reports, cannot have the role data. None if it can."""
    report = view.members[name].report
    if why := report.fitness.unfit_as_data:
        return Refusal(Reason.INVALID_ROLE, f"{name} would be unfit as a data member: {why}", name)
    own = _filters(view, name)
    if own is None:
        if report.timers is None:  # release 1.0.0 never tells
            return None
        text = f"{name}'s controller has not checked the settings of mysqld yet"
        return Refusal(Reason.NOT_REPORTING, text, name, "try again in some seconds")
    known = {
        m: found for m in state.data_members if m not in state.joining and (found := _filters(view, m)) is not None
    }
    replicas = sorted(known.keys() - {state.primary})
    if not replicas or not (lacking := sorted(frozenset.intersection(*known.values()) - own)):
        return None
    text = (
        f"{name} lacks {', '.join(lacking)}, which all data members have. That would make {', '.join(replicas)} unfit"
    )
    hint = f"set the same on {name}, also in its option file, or first remove it from all data members"
    return Refusal(Reason.INVALID_ROLE, text, name, hint)


def _filters(view: ClusterView, name: str) -> frozenset[str] | None:
    """Return the member's last known filters."""
    shared = view.members[name].report.fitness.shared if name in view.members else None
    return None if shared is None or shared.filters is None else frozenset(shared.filters)
