"""When the leader raises the cluster version (`cluster/versions.py`), and what must wait for an upgrade."""

from __future__ import annotations

from raftctl import __version__
from raftctl.cluster.commands import RaiseVersion
from raftctl.cluster.names import is_long
from raftctl.cluster.state import ClusterState, Member, Phase
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.view import ClusterView


def raise_version(state: ClusterState, view: ClusterView) -> RaiseVersion | None:
    """Return the command if every member, voting or not, reports now that it knows a higher version."""
    reports = [view.report(state, name) for name in state.members]
    known = min((report.knows_version if report else 0 for report in reports), default=0)
    if state.phase is not Phase.STEADY or known <= state.cluster_version:
        return None
    why = f"all members know cluster version {known}"
    return RaiseVersion(based_on=state.version, version=known, program=__version__, why=why)


def too_old_for(state: ClusterState, view: ClusterView, new: Member) -> list[Refusal]:
    """Return a refusal for each member that may be unable to work with the name of `new`.

    This is no cluster version, which would end the way back to 1.0.0 for clusters with short names too.
    1.0.0 cannot be installed later either: it refuses an inventory with such a name."""
    if not is_long(new.name, runs_mysql=new.mysql is not None):
        return []
    hint = "start it and upgrade it with `raftctl bootstrap`, or give the new member a name of at most 19 characters"
    return [
        Refusal(Reason.NEEDS_UPGRADE, f"{name} does not answer, or its raftctl is too old for this name", name, hint)
        for name in state.members
        if not ((report := view.report(state, name)) and report.long_names)
    ]
