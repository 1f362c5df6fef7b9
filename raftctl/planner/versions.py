"""When the leader raises the cluster version (`cluster/versions.py`)."""

from __future__ import annotations

from raftctl import __version__
from raftctl.cluster.commands import RaiseVersion
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.view import ClusterView


def raise_version(state: ClusterState, view: ClusterView) -> RaiseVersion | None:
    """Return the command if every member, voting or not, reports now that it knows a higher version."""
    reports = [view.report(state, name) for name in state.members]
    known = min((report.knows_version if report else 0 for report in reports), default=0)
    if state.phase is not Phase.STEADY or known <= state.cluster_version:
        return None
    why = f"all members know cluster version {known}"
    return RaiseVersion(based_on=state.version, version=known, program=__version__, why=why)
