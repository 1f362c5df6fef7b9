"""Whether a member serves as the primary or has ceased to, as far as its own controller can tell."""

from __future__ import annotations

from raftctl.cluster.state import ClusterState
from raftctl.reports.group_view import GroupView
from raftctl.reports.observation import MySQLObservation


def has_role(state: ClusterState, me: str, seen: MySQLObservation) -> bool:
    """In multi-primary mode, every member of the group has it."""
    return not seen.read_only and (
        is_elected(seen.group) if state.engine.traits.elects_primary else state.primary == me
    )


def lacks_role(state: ClusterState, me: str, seen: MySQLObservation, *, lease_is_over: bool) -> bool:
    """A primary that is read-only for a moment keeps its role: its clients would only come back to it.

    A member that is cut off sees no new entry of the log. So its group's view counts, or else its lease. In a
    group, it does not even become read-only while commits wait for the majority."""
    if state.engine.traits.elects_primary:
        return not is_elected(seen.group)
    return seen.read_only and (state.primary != me or lease_is_over)


def is_elected(group: GroupView | None) -> bool:
    return group is not None and group.is_primary and group.has_majority
