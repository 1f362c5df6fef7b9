"""When the leader may raise the cluster version (`cluster/versions.py`), and what must wait for an upgrade."""

from __future__ import annotations

from raftctl import __version__
from raftctl.cluster.commands import RaiseVersion
from raftctl.cluster.names import is_long
from raftctl.cluster.state import ClusterState, Member
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.view import ClusterView


def raise_version(state: ClusterState, view: ClusterView, version: int, *, by: str) -> RaiseVersion | list[Refusal]:
    """Return the command if every member, voting or not, reports now that it knows `version`."""
    refusals = []
    for name in state.members:
        if (report := view.report(state, name)) is None:
            text = f"{name} does not answer, and this change needs every member to know cluster version {version}"
            hint = f"start it. If it is lost for good, run `raftctl member remove {name}`"
            refusals.append(Refusal(Reason.NEEDS_UPGRADE, text, name, hint))
        elif report.knows_version < version:
            text = f"the raftctl on {name} is too old for cluster version {version}, which this change needs"
            refusals.append(Refusal(Reason.NEEDS_UPGRADE, text, name, "upgrade it with `raftctl bootstrap`"))
    why = f"a change needs cluster version {version}"
    return refusals or RaiseVersion(version=version, program=__version__, why=why, by=by)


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
