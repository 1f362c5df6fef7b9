"""Which cluster states are the same for a search.

A field counts unless it is named here. So a new field can make a search larger, but never blind."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from raftctl.cluster.state import ClusterState

_BLANK: Final = ClusterState()
_DECIDE_NOTHING: Final = (
    *("history", "founded_ms", "last_change", "last_failover", "last_rebuild"),  # for people and backups
    *("settings_number", "settings_before", "chosen"),  # for later changes of the settings
    *("founding_attempts", "handover_attempts"),  # they prolong waits, and in a search every wait is over
)


def without(state: ClusterState, *fields: str) -> ClusterState:
    return replace(state, **{name: getattr(_BLANK, name) for name in fields})


def essence(state: ClusterState) -> ClusterState:
    """Return what can decide something in a search. Its version is 1, and an outdated report has the version 0.

    Such a report is from before an aborted switchover if that was the last decision. After further decisions it may
    be from either side, and the search takes the side on which the planner refuses less.

    A witness's log is named after a version, so each new one gets the same number here. A search must give it one of
    its own, which is negative, because no log's number may exceed the version."""
    unread = () if state.settings.failover_prefer_zone else ("switch_back",)
    is_just_aborted = state.aborted_version == state.version
    return replace(without(state, *_DECIDE_NOTHING, *unread), version=1, aborted_version=int(is_just_aborted))
