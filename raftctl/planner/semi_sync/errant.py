"""Decide when the leader requests the rebuild of a replica with errant transactions (rule R23).

Such a replica is spared while it applies. Once a conflict has stopped its applier, it would be of no use after a
failover, and writes would wait for its copy. So it is rebuilt now, while the cluster can do without it.

The request is in the log, so it counts as a planned absence, and a person can cancel it. It accepts no loss: the member
first keeps what only it has (rule R15). If writes wait already, the member decides by itself (`replica.py`)."""

from __future__ import annotations

import msgspec

from raftctl.cluster.commands import BeginRebuild
from raftctl.cluster.state import ClusterState
from raftctl.planner.evidence import witness
from raftctl.planner.members.absences import refuse_absence
from raftctl.planner.members.membership import Membership
from raftctl.planner.members.rebuilds import is_left_to_a_person, is_stopped_by_conflict, may_request
from raftctl.planner.semi_sync.sync_set import able_without
from raftctl.planner.view import ClusterView


def rebuild_errant(state: ClusterState, view: ClusterView, rules: Membership) -> BeginRebuild | None:
    """Return the request for one member at a time."""
    if not may_request(state, view):
        return None
    for name in state.data_members:
        report = view.up(state, name)
        if report is None or report.version != state.version:
            continue
        if not is_stopped_by_conflict(report) or is_left_to_a_person(state, name):
            continue
        decided = rules.request_rebuild(state, view, name, by="raftctl")
        if isinstance(decided, BeginRebuild) and _can_do_without(state, view, name):
            why = "it has errant transactions, and a conflict stops its applier"
            return msgspec.structs.replace(decided, why=why)
    return None


def _can_do_without(state: ClusterState, view: ClusterView, name: str) -> bool:
    """The member may still acknowledge. Even with the policy `available`, no write has fewer copies for this."""
    has_witness = bool(witness.candidate(state, view, state.primary))
    others_suffice = len(able_without(state, view, name)) + has_witness >= state.source_acks
    return others_suffice and refuse_absence(state, view, name) is None
